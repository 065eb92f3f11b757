//! Implements [`Compaction`].

use async_trait::async_trait;
use warren_api::calls::{Compact, Compacted};
use warren_raft::CompactionProgress;
use warren_rpc::PeerStatus;

use super::Operator;
use super::admin::Compaction;
use crate::context::Broker;

#[async_trait]
impl Compaction for Operator {
    async fn compact(&self, id: u64) -> Vec<(String, Option<CompactionProgress>)> {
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
    }
}

/// Responds to [`Compact`].
pub(super) fn respond(broker: &Broker, id: u64) -> Compacted {
    let progress = broker.compact(id);
    let is_finished = progress != CompactionProgress::Running;
    let failure = if let CompactionProgress::Failed(reason) = progress { reason } else { String::new() };
    Compacted { is_finished, failure }
}
