//! Removes the queues that links no longer need from their sources, and retries while a source is unreachable.
//!
//! A link's node does this, in the link's own task, so it never overlaps with a later definition of the same link.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::Instant;

use crate::claim::{Claim, Step};
use crate::client::ClientError;
use crate::cluster::Cluster;
use crate::records::Id;
use crate::{federation, remote_queue};

/// The bounds of the delay between two attempts.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);
/// How long a node retries. The source may have been shut down permanently.
const RETRY_FOR: Duration = Duration::from_secs(7 * 24 * 3600);
/// How long the first attempt after a deletion may delay a new link of the same name.
const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

/// Makes one attempt for a link that was just deleted, so that its queue is usually unbound when the request returns.
pub(crate) async fn run_once(link: &Id, cluster: &Cluster) {
    // A later attempt reports any failure.
    drop(tokio::time::timeout(FIRST_ATTEMPT_TIMEOUT, attempt(link, &[], cluster)).await);
}

/// Removes all of the link's queues and bindings except `needed`.
pub(crate) async fn run(link: &Id, needed: &[Claim], cluster: &Cluster) -> Infallible {
    let (started, mut delay, mut has_warned) = (Instant::now(), RETRY_DELAY_MIN, false);
    loop {
        let remaining = attempt(link, needed, cluster).await;
        if remaining.is_empty() {
            return std::future::pending().await;
        }
        for (claim, error) in &remaining {
            let Some(error) = error else { continue };
            let (queue, source) = (&claim.queue, describe_source(claim));
            if started.elapsed() >= RETRY_FOR {
                tracing::error!(%queue, %source, %error, "failed to unbind a link's former queue; delete it on the source");
                drop(remote_queue::forget(claim, cluster).await);
            } else if !has_warned {
                tracing::warn!(%queue, %source, %error, "failed to unbind a link's former queue; retrying");
            }
        }
        has_warned |= remaining.iter().any(|(_, error)| error.is_some());
        tokio::time::sleep(delay).await;
        delay = RETRY_DELAY_MAX.min(delay * 2);
    }
}

/// Returns the claims that need another attempt, each with its failure unless it only has to wait.
async fn attempt(link: &Id, needed: &[Claim], cluster: &Cluster) -> Vec<(Claim, Option<ClientError>)> {
    let mut obsolete = Claim::read(&cluster.admin.parameters(), link);
    obsolete.retain(|claim| !needed.iter().any(|one| one.is_same(claim)));
    let mut remaining = Vec::new();
    for claim in obsolete {
        match Box::pin(release(&claim, needed, cluster)).await {
            Ok(true) => {}
            Ok(false) => remaining.push((claim, None)),
            Err(error) => remaining.push((claim, Some(error))),
        }
    }
    remaining
}

/// Returns whether the claim's record is gone.
async fn release(claim: &Claim, needed: &[Claim], cluster: &Cluster) -> Result<bool, ClientError> {
    let (reader, own) = (cluster.clone(), claim.clone());
    let reading = warren_broker::blocking(move || federation::claims_like(&own, &reader));
    let Ok(mut wanted) = reading.await else { return Ok(false) };
    wanted.extend_from_slice(needed);
    let stored: Vec<Claim> = wanted.iter().filter_map(|one| remote_queue::recorded(one, cluster)).collect();
    let restored_as = remote_queue::restored_as(cluster);
    match claim.next_step(&wanted, &stored, restored_as.as_deref()) {
        Step::Keep | Step::Wait => return Ok(false),
        Step::Abandon => {
            let (queue, source) = (&claim.queue, describe_source(claim));
            tracing::warn!(%queue, %source, "the original cluster's queue stays bound; delete it once that cluster has stopped and the queue is drained");
        }
        Step::HandOver { unbinds: false } => {}
        Step::HandOver { unbinds: true } => remote_queue::unbind(claim, cluster).await?,
        Step::Compare(successor) => {
            if !remote_queue::is_same_broker(claim, successor, cluster).await? {
                remote_queue::retire(claim, cluster).await?;
            } else if claim.feed != successor.feed {
                remote_queue::unbind(claim, cluster).await?;
            }
        }
        Step::Retire => remote_queue::retire(claim, cluster).await?,
    }
    Ok(remote_queue::forget(claim, cluster).await.is_ok())
}

fn describe_source(claim: &Claim) -> String {
    claim.uris().iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
