//! The phases of a leader's term.

use std::collections::{BTreeMap, BTreeSet};

use warren_proto::session::Subscribe;
use warren_types::{NodeId, QueueId, SessionId, UnixMillis};

use crate::LeaderConfig;
use crate::queue::ConsumerKey;

/// The time that healthy nodes need to attach to a new leader. Their reconnect backoff is at most 50 ms.
const REATTACH_MS: u64 = 200;

/// What a leader may decide.
#[derive(Debug)]
pub(super) enum Phase {
    /// Some home nodes have not reported their consumers and deliveries. The leader accepts publishes, and postpones
    /// the decisions that depend on those reports.
    TakingOver(Takeover),
    /// The leader knows all consumers and deliveries.
    Serving,
}

impl Phase {
    pub(super) fn is_taking_over(&self) -> bool {
        matches!(self, Self::TakingOver(_))
    }

    /// Whether even healthy nodes may not have attached yet. Minor decisions wait only for this part of a takeover.
    pub(super) fn is_reattaching(&self) -> bool {
        self.reattach_deadline().is_some()
    }

    pub(super) fn reattach_deadline(&self) -> Option<UnixMillis> {
        if let Self::TakingOver(takeover) = self { takeover.reattach_deadline } else { None }
    }

    /// Returns a subscription that waits for the takeover to end.
    pub(super) fn postponed_mut(&mut self, key: ConsumerKey) -> Option<&mut Subscribe> {
        let Self::TakingOver(takeover) = self else { return None };
        takeover.postponed.subscriptions.get_mut(&key).map(|(_, subscribe)| subscribe)
    }

    /// Whether a consumer has left the queue, and the check for auto-delete waits for the takeover to end.
    pub(super) fn postpones_auto_delete(&self, id: QueueId) -> bool {
        matches!(self, Self::TakingOver(takeover) if takeover.postponed.auto_deletes.contains(&id))
    }
}

/// The nodes that a new leader is waiting for.
#[derive(Debug)]
pub(super) struct Takeover {
    nodes: BTreeSet<NodeId>,
    since: UnixMillis,
    /// When one of `nodes` was last reachable.
    reachable_at: UnixMillis,
    reattach_deadline: Option<UnixMillis>,
    arrivals: u64,
    postponed: Postponed,
}

/// The decisions that wait for the takeover to end.
#[derive(Debug, Default)]
pub(super) struct Postponed {
    /// Each subscription with its place in the order of arrival.
    pub(super) subscriptions: BTreeMap<ConsumerKey, (u64, Subscribe)>,
    pub(super) auto_deletes: BTreeSet<QueueId>,
}

impl Takeover {
    pub(super) fn new(nodes: &[NodeId], now: UnixMillis) -> Self {
        Self {
            nodes: nodes.iter().copied().collect(),
            since: now,
            reachable_at: now,
            reattach_deadline: Some(UnixMillis(now.0.saturating_add(REATTACH_MS))),
            arrivals: 0,
            postponed: Postponed::default(),
        }
    }

    /// Restarts the deadlines.
    pub(super) fn restart(&mut self, now: UnixMillis) {
        (self.since, self.reachable_at) = (now, now);
        self.reattach_deadline = Some(UnixMillis(now.0.saturating_add(REATTACH_MS)));
    }

    pub(super) fn remove(&mut self, node: NodeId) {
        self.nodes.remove(&node);
    }

    pub(super) fn on_reachable(&mut self, node: NodeId, now: UnixMillis) {
        if self.nodes.contains(&node) {
            self.reachable_at = now;
        }
    }

    pub(super) fn on_tick(&mut self, config: &LeaderConfig, now: UnixMillis) {
        self.reattach_deadline.take_if(|deadline| now >= *deadline);
        if now >= config.claim_deadline(self.since, self.reachable_at) {
            self.nodes.clear();
        }
    }

    pub(super) fn postpone_subscription(&mut self, session: SessionId, subscribe: Subscribe) {
        self.arrivals += 1;
        self.postponed.subscriptions.insert((session, subscribe.subscription), (self.arrivals, subscribe));
    }

    pub(super) fn cancel_subscription(&mut self, key: ConsumerKey) {
        let cancelled = self.postponed.subscriptions.remove(&key);
        self.postponed.auto_deletes.extend(cancelled.map(|(_, subscribe)| subscribe.queue));
    }

    /// Drops the subscriptions of a session that has lost its stream, and waits for its node to report them again.
    pub(super) fn on_detached(&mut self, session: SessionId, node: Option<NodeId>, now: UnixMillis) {
        if self.postponed.subscriptions.extract_if(.., |(of, _), _| *of == session).count() > 0 {
            self.nodes.extend(node);
            self.reachable_at = now;
        }
    }

    pub(super) fn postpone_auto_delete(&mut self, id: QueueId) {
        self.postponed.auto_deletes.insert(id);
    }

    /// Takes the postponed subscriptions that an earlier leader accepted, once healthy nodes have had time to attach.
    pub(super) fn take_existing(&mut self) -> BTreeMap<ConsumerKey, (u64, Subscribe)> {
        if self.reattach_deadline.is_some() {
            return BTreeMap::new();
        }
        self.postponed.subscriptions.extract_if(.., |_, (_, subscribe)| subscribe.order.is_some()).collect()
    }

    /// Takes the postponed decisions, if no node is left to wait for.
    pub(super) fn finish(&mut self) -> Option<Postponed> {
        self.nodes.is_empty().then(|| std::mem::take(&mut self.postponed))
    }
}
