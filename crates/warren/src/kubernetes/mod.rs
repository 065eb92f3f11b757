//! Integration with Kubernetes: peer discovery, leaving the cluster on scale-down, and the Helm chart's jobs.

mod api;
mod discovery;
mod jobs;
mod statefulset;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use warren_broker::admin::Operator;

use self::api::ApiError;
pub(crate) use self::discovery::Discovery;
pub(crate) use self::jobs::Job;
use self::statefulset::StatefulSet;

/// Interval between requests for the StatefulSet.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How long a terminating pod waits for an unavailable API. It keeps serving meanwhile, and Kubernetes cannot
/// replace it without the API anyway.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a denied request is retried. A restarted API server denies requests briefly, but an uninstalled
/// release has lost its service account permanently.
const DENIED_TIMEOUT: Duration = Duration::from_secs(10);

async fn fetch(name: &str) -> Result<StatefulSet, ApiError> {
    let object = api::get("apis/apps/v1", format!("statefulsets/{name}")).await?;
    Ok(StatefulSet::new(name, &object))
}

/// Fetches the StatefulSet, and retries after transient errors.
async fn fetch_with_retries(name: &str) -> Result<StatefulSet, ApiError> {
    let started = Instant::now();
    let mut denied_since = None;
    loop {
        let error = match fetch(name).await {
            Ok(statefulset) => return Ok(statefulset),
            Err(error) => error,
        };
        let may_retry = match error.is_denied() {
            true => denied_since.get_or_insert_with(Instant::now).elapsed() < DENIED_TIMEOUT,
            false => error.is_transient() && started.elapsed() < OUTAGE_TIMEOUT,
        };
        if !may_retry {
            return Err(error);
        }
        tracing::warn!(%error, "failed to read the StatefulSet; retrying");
        sleep(RETRY_INTERVAL).await;
    }
}

/// Whether this pod is terminating because the StatefulSet was scaled down. A pod that will be restarted
/// receives the same signal, so the StatefulSet must be queried. If the query fails, this returns `false` and
/// the node remains a member, which loses no data.
pub(crate) async fn is_removed_by_scale_down(name: &str) -> bool {
    let pod = warren_config::host_name();
    let Some(ordinal) = statefulset::ordinal(name, &pod) else {
        tracing::warn!(
            pod,
            statefulset = name,
            "this pod is not part of the StatefulSet; its node remains a member"
        );
        return false;
    };
    match fetch_with_retries(name).await {
        Ok(statefulset) => statefulset.excludes(ordinal),
        Err(error) => {
            tracing::warn!(%error, "failed to check for a scale-down; this node remains a cluster member");
            false
        }
    }
}

/// Resolves when all pods are being stopped. A leaving node must then stop too, because no node is left to
/// take over its replicas. It finishes leaving after the next start.
pub(crate) async fn until_paused(name: &str, admin: Arc<Operator>) {
    loop {
        sleep(RETRY_INTERVAL).await;
        if admin.nodes().iter().all(|node| node.running || node.duty == "leaving") {
            continue;
        }
        match fetch_with_retries(name).await {
            Ok(statefulset) if !statefulset.is_paused() => {}
            Err(error) if error.is_transient() => {}
            Ok(_) | Err(_) => {
                return tracing::warn!("the StatefulSet was stopped or deleted before this node had left");
            }
        }
    }
}
