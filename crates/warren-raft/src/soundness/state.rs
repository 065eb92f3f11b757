//! The extent to which this node's replicas may take part in Raft.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::sync::watch;
use warren_rpc::{PeerState, Peers};
use warren_types::{Condition, Conditions, GroupId, NodeId};

use crate::soundness::incarnations::Stored;
use crate::types::LogId;

/// How long a Raft message waits for the check with its peer. It is shorter than a vote's timeout.
const CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// The restriction on one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fence {
    /// The replica is sound.
    Open,
    /// The replica accepts entries, but does not campaign, and votes only for a log that reaches this entry.
    Below(LogId),
    /// The replica neither votes nor accepts entries.
    Closed,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) stored: Stored,
    /// The peers that have confirmed this node's history in this run, or `None` if no confirmation is needed.
    pub(crate) confirmed_by: Option<BTreeSet<NodeId>>,
    /// The fences of a reverted node. A group without an entry is closed.
    pub(crate) fences: BTreeMap<GroupId, Fence>,
    /// The shards that have stopped at a record that they cannot apply. The next start tries again.
    pub(crate) halted: BTreeSet<GroupId>,
    /// The shards whose replicas are from before a recovery, and are not set aside yet. No new one can start until then.
    pub(crate) outdated: BTreeSet<GroupId>,
}

impl State {
    fn awaits(&self, node: NodeId) -> bool {
        !self.stored.is_reverted && self.confirmed_by.as_ref().is_some_and(|nodes| !nodes.contains(&node))
    }
}

/// The node's soundness, which all its groups share.
#[derive(Debug, Default)]
pub(crate) struct Soundness {
    pub(crate) state: watch::Sender<State>,
    /// The state that is on disk. The lock is held while a newer one is written.
    pub(crate) saved: tokio::sync::Mutex<Stored>,
}

impl Soundness {
    pub(crate) fn fence(&self, group: GroupId) -> Fence {
        let state = self.state.borrow();
        if state.stored.diverged.contains(&group) {
            Fence::Closed
        } else if state.stored.is_reverted {
            state.fences.get(&group).copied().unwrap_or(Fence::Closed)
        } else {
            Fence::Open
        }
    }

    /// Returns the fence for an election that involves `peer`. It is closed until that peer has checked this node's
    /// history, so a reverted node never forms a majority with a node that knows better.
    pub(crate) async fn election_fence(&self, peers: &Peers, peer: NodeId, group: GroupId) -> Fence {
        // A node that joined while this one was down cannot be asked until the catalogue has caught up.
        let is_known = peers.table().contains_key(&peer);
        if is_known && !self.wait_for_check(peer).await { Fence::Closed } else { self.fence(group) }
    }

    /// Whether a replica accepts messages from `leader`. A leader that this node cannot dial is accepted unchecked,
    /// because a link may work in one direction only.
    pub(crate) async fn follows(&self, peers: &Peers, leader: NodeId, group: GroupId) -> bool {
        let is_awaited = self.state.borrow().awaits(leader);
        let can_ask = || {
            let state = peers.table().get(&leader).map(|peer| peer.state);
            matches!(state, Some(PeerState::Connecting | PeerState::Connected))
        };
        if is_awaited && can_ask() && !self.wait_for_check(leader).await {
            return false;
        }
        self.fence(group) != Fence::Closed
    }

    async fn wait_for_check(&self, peer: NodeId) -> bool {
        let mut state = self.state.subscribe();
        let checked = async { state.wait_for(|state| !state.awaits(peer)).await.is_ok() };
        tokio::time::timeout(CHECK_TIMEOUT, checked).await.unwrap_or(false)
    }

    pub(crate) fn is_reverted(&self) -> bool {
        self.state.borrow().stored.is_reverted
    }

    pub(crate) fn has_diverged(&self, group: GroupId) -> bool {
        self.state.borrow().stored.diverged.contains(&group)
    }

    pub(crate) fn halted(&self) -> BTreeSet<GroupId> {
        self.state.borrow().halted.clone()
    }

    pub(crate) fn outdated(&self) -> BTreeSet<GroupId> {
        self.state.borrow().outdated.clone()
    }

    pub(crate) fn is_halted(&self, group: GroupId) -> bool {
        self.state.borrow().halted.contains(&group)
    }

    /// Returns the health issues that follow from this state.
    pub(crate) fn conditions(&self) -> Conditions {
        let state = self.state.borrow();
        Conditions::default()
            .set(Condition::Reverted, state.stored.is_reverted)
            .set(Condition::Diverged, !state.stored.diverged.is_empty())
            .set(Condition::HaltedShard, !state.halted.is_empty())
    }
}
