//! Implements [`Compaction`].

use async_trait::async_trait;
use warren_proto::operate::{OperatorRequest, Reply};
use warren_raft::CompactionProgress;
use warren_rpc::PeerStatus;

use super::Operator;
use super::admin::Compaction;
use crate::cluster::requests::NODE_TIMEOUT;
use crate::context::Broker;

#[async_trait]
impl Compaction for Operator {
    async fn compact(&self, id: u64) -> Vec<(String, Option<CompactionProgress>)> {
        let broker = &self.broker;
        let mut replies = broker.broadcast_request(&OperatorRequest::Compact { id }, NODE_TIMEOUT).await;
        replies.push((broker.node(), respond(broker, id)));
        let (catalogue, peers) = (broker.catalogue().read(), broker.peers().table());
        let progress = |node| match replies.iter().find(|(from, _)| *from == node) {
            Some((_, Reply::Compacted { is_finished: false, .. })) => Some(CompactionProgress::Running),
            Some((_, Reply::Compacted { failure, .. })) if failure.is_empty() => {
                Some(CompactionProgress::Done)
            }
            Some((_, Reply::Compacted { failure, .. })) => Some(CompactionProgress::Failed(failure.clone())),
            _ if peers.get(&node).is_some_and(PeerStatus::is_refusing) => None,
            // A node that is only unreachable may be running.
            _ => Some(CompactionProgress::Failed("it does not respond, or runs an older release".to_owned())),
        };
        catalogue.nodes().map(|node| (node.name.clone(), progress(node.id))).collect()
    }
}

/// Responds to [`OperatorRequest::Compact`].
pub(super) fn respond(broker: &Broker, id: u64) -> Reply {
    let progress = broker.compact(id);
    let is_finished = progress != CompactionProgress::Running;
    let failure = if let CompactionProgress::Failed(reason) = progress { reason } else { String::new() };
    Reply::Compacted { is_finished, failure }
}
