//! Removes the settings of RabbitMQ 3 that RabbitMQ 4 refuses, and that have no effect in Warren.

use warren_broker::admin::PolicyInfo;
use warren_types::{AMQPValue, FieldTable, table};

use super::Step;

/// The mirroring keys that RabbitMQ 3.11 to 3.13 allow in an operator policy. Amazon MQ sets them in every vhost.
const MIRRORING_KEYS: [&str; 3] = ["ha-mode", "ha-params", "ha-sync-mode"];
const QUEUE_VERSION: &str = "x-queue-version";

pub(super) fn adapt(steps: &mut Vec<Step>) {
    steps.retain_mut(|step| match step {
        Step::Policy(policy) if policy.operator => remove_mirroring(policy),
        Step::Queue { arguments, .. } => {
            if arguments.inner().get(QUEUE_VERSION).and_then(table::integer) == Some(1) {
                *arguments = without(arguments, &[QUEUE_VERSION]);
            }
            true
        }
        _ => true,
    });
}

/// Keeps the policy on the same queues. Returns false if it applies to none.
fn remove_mirroring(policy: &mut PolicyInfo) -> bool {
    if !MIRRORING_KEYS.iter().any(|key| policy.definition.contains_key(key)) {
        return true;
    }
    // The keys restrict a policy to classic queues.
    match policy.apply_to.as_str() {
        "all" | "queues" => "classic_queues".clone_into(&mut policy.apply_to),
        "quorum_queues" | "streams" => return false,
        _ => {}
    }
    policy.definition = without(&policy.definition, &MIRRORING_KEYS);
    // A policy needs a key. Without the policy, one of a lower priority would start to limit its queues.
    if policy.definition.inner().is_empty() {
        policy.definition.insert("queue-version".into(), AMQPValue::LongLongInt(2));
    }
    true
}

fn without(table: &FieldTable, keys: &[&str]) -> FieldTable {
    let mut kept = table.inner().clone();
    kept.retain(|key, _| !keys.contains(&key.as_str()));
    kept.into()
}
