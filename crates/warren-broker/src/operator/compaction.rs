//! Full compactions, which remove deleted data from the disks.

use futures_util::future::BoxFuture;
use warren_api::calls::{Compact, Compacted};
use warren_raft::CompactionProgress;
use warren_rpc::PeerStatus;

use super::Operator;
use crate::context::Broker;

impl Operator {
    /// Starts a full compaction on every running node that has not seen `id`, and returns each member's name and
    /// progress. A node that is down has no progress. Repeat the call with the same `id` until all have finished.
    pub fn compact(&self, id: u64) -> BoxFuture<'_, Vec<(String, Option<CompactionProgress>)>> {
        Box::pin(async move {
            let broker = &self.broker;
            let replies = self.call_all(Compact { id }).await;
            let (catalogue, peers) = (broker.catalogue().read(), broker.peers().table());
            let progress = |node| match replies.iter().find(|(from, _)| *from == node) {
                Some((_, Compacted { is_finished: false, .. })) => Some(CompactionProgress::Running),
                Some((_, Compacted { failure, .. })) if failure.is_empty() => Some(CompactionProgress::Done),
                Some((_, Compacted { failure, .. })) => Some(CompactionProgress::Failed(failure.clone())),
                _ if peers.get(&node).is_some_and(PeerStatus::is_refusing) => None,
                // A node that is only unreachable may be running.
                _ => Some(CompactionProgress::Failed("it does not respond".to_owned())),
            };
            catalogue.nodes().map(|node| (node.name.clone(), progress(node.id))).collect()
        })
    }
}

/// Responds to [`Compact`].
pub(super) fn respond(broker: &Broker, id: u64) -> Compacted {
    let progress = broker.compact(id);
    let is_finished = progress != CompactionProgress::Running;
    let failure = if let CompactionProgress::Failed(reason) = progress { reason } else { String::new() };
    Compacted { is_finished, failure }
}
