//! Confirms that this node still leads a shard, without waiting for any disk.
//!
//! A successor needs the votes of a majority, so none exists while a majority knows no later term. Raft's heartbeats
//! would show the same, but a follower answers them only after its pending sync.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use warren_types::{NodeId, Term};

use crate::group::Group;
use crate::kind;
use crate::replication::wire::decode_number;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// How long a round waits before it asks more followers than a majority needs.
const SPARE_DELAY: Duration = Duration::from_millis(5);

/// A leader's handle for confirming its term.
#[derive(Clone)]
pub struct TermProbe {
    group: Arc<Group>,
    node: NodeId,
    term: Term,
    /// The followers that the last round did not need.
    spare: Arc<Mutex<BTreeSet<u64>>>,
}

impl TermProbe {
    pub(crate) fn new(group: Arc<Group>, node: NodeId, term: Term) -> Self {
        Self { group, node, term, spare: Arc::default() }
    }

    /// Completes once it is certain that no later leader existed at the time of the call, and never otherwise.
    #[must_use]
    pub fn confirm(&self) -> BoxFuture<'static, ()> {
        let probe = self.clone();
        Box::pin(async move {
            while !probe.round().await {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        })
    }

    /// Whether no later leader existed when `node` knew no term after `term`, because the two nodes are a majority.
    #[must_use]
    pub fn is_confirmed_by(&self, node: NodeId, term: Term) -> bool {
        term <= self.term
            && is_majority(&self.voters(), &BTreeSet::from([self.node.0, node.0]))
            && self.group.latest_term() <= self.term.0
    }

    /// During joint consensus, there are two sets of voters.
    fn voters(&self) -> Vec<BTreeSet<u64>> {
        self.group
            .raft
            .server_metrics()
            .borrow_watched()
            .membership_config
            .membership()
            .get_joint_config()
            .clone()
    }

    async fn round(&self) -> bool {
        let (group, sets) = (&self.group, self.voters());
        let others = BTreeSet::from_iter(sets.iter().flatten().copied().filter(|node| *node != self.node.0));
        let timeout = RESPONSE_TIMEOUT + group.peers.extra_timeout();
        let ask = |node| async move {
            if self.spare.lock().contains(&node) {
                tokio::time::sleep(SPARE_DELAY).await;
            }
            (node, group.peers.call(NodeId(node), group.id, kind::TERM, Bytes::new(), timeout).await)
        };
        let mut responses = FuturesUnordered::from_iter(others.iter().copied().map(ask));
        let mut agreed = BTreeSet::from([self.node.0]);
        while !is_majority(&sets, &agreed) {
            let Some((node, response)) = responses.next().await else { return false };
            let agrees =
                response.is_ok_and(|term| decode_number(&term).is_some_and(|term| term <= self.term.0));
            agreed.extend(agrees.then_some(node));
        }
        *self.spare.lock() = &others - &agreed;
        group.latest_term() <= self.term.0
    }
}

fn is_majority(sets: &[BTreeSet<u64>], nodes: &BTreeSet<u64>) -> bool {
    sets.iter().all(|voters| voters.intersection(nodes).count() * 2 > voters.len())
}
