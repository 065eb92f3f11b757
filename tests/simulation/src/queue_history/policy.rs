//! Enables history for the queues of the other workloads, whose checks must pass as they do without it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::sleep;
use warren_broker::admin::PolicyInfo;
use warren_types::{AMQPValue, FieldTable};

use super::admin::{AdminClient, RETRY_INTERVAL};
use crate::clients::ClientContext;
use crate::rng::Rng;

/// Sets an operator policy, which does not displace the workloads' own policies.
pub(crate) async fn enable(context: ClientContext, admin: AdminClient, mut rng: Rng) {
    // Some queues have a backlog by then.
    sleep(Duration::from_millis(rng.of([0, 0, 4000]))).await;
    await_upgrade(&context).await;
    let mut definition = FieldTable::default();
    definition.insert("history-ttl".into(), AMQPValue::LongLongInt(rng.of([300, 2000, 3_600_000])));
    definition.insert("history-max-bytes".into(), AMQPValue::LongLongInt(rng.of([2000, 1 << 30])));
    context.trace.record(format_args!("setting the history policy: {definition:?}"));
    let policy = PolicyInfo {
        vhost: "/".to_owned(),
        name: "history".to_owned(),
        operator: true,
        // The history workload's queues keep their own limits.
        pattern: "^[^h]".to_owned(),
        apply_to: "queues".to_owned(),
        priority: 0,
        definition,
        has_legacy_reach: false,
    };
    admin.retry("set the history policy", |admin| async move { admin.put_policy(policy).await }).await;
}

/// Waits until the cluster has the log format that parking needs, which the history workloads check.
pub(super) async fn await_upgrade(context: &ClientContext) {
    while context.controls.is_upgrading.load(Ordering::Relaxed) {
        sleep(RETRY_INTERVAL).await;
    }
}
