//! Attaches, detaches and closes sessions, and decides which deliveries they may claim and for how
//! long.

use std::collections::BTreeMap;

use warren_proto::session::{Attach, LeaderFrame};
use warren_types::{Generation, NodeId, QueueId, SessionId, SubscriptionId, UnixMillis};

use super::HostLeader;
use super::delivery_counter::DeliveryCounter;
use super::phase::Phase;
use crate::positions::PositionSet;
use crate::queue::ReturnMode;
use crate::session::leader::Session;
use crate::{Output, QueueDirectory, SessionKey};

/// The deliveries of one queue that a home node claims, by consumer.
type Claims = Vec<(Option<SubscriptionId>, PositionSet)>;

impl HostLeader {
    pub(super) fn on_attach(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        key: SessionKey,
        attach: Attach,
        outputs: &mut Vec<Output>,
    ) {
        let id = attach.session;
        if attach.generation != Generation::of(self.config.term) || self.is_stale(key, &attach) {
            outputs.push(Output::Send(key, LeaderFrame::NotLeader));
            return;
        }
        self.close_older_sessions(now, directory, &attach, outputs);
        // Requests from an older stream of this session are resent.
        if let Some(old) = self.detach(id, now) {
            outputs.push(Output::Send(old, LeaderFrame::NotLeader));
        }
        let session = self.sessions.open(id, None, now);
        session.node = Some(attach.node);
        session.incarnation = attach.incarnation;
        session.epoch = attach.epoch;
        session.holds_resources = true;
        session.is_resending = true;
        session.skip_lost(attach.recovered_seq);
        session.resends.clone_from(&attach.resends);
        let claimants = attach.held.iter().filter_map(|held| held.subscription);
        session.highest_subscription = claimants.fold(session.highest_subscription, Ord::max);
        session.returned_before_attach = session.returned_seq;
        let last_seq = session.applied_seq.unwrap_or_default();
        session.reported_seq = 0;
        let rejected = session.take_unreported_rejections(last_seq);
        let gone: Vec<u64> = session.gone.iter().copied().collect();
        self.sessions.bind(id, key);
        if !gone.is_empty() {
            outputs.push(Output::Send(key, LeaderFrame::Gone { seqs: gone }));
        }
        if !rejected.is_empty() {
            // Rejected publishes must be reported before `Attached`, which confirms all other publishes.
            outputs.push(Output::Send(key, LeaderFrame::Confirmed { up_to_seq: last_seq, rejected }));
        }
        let opened_at = self.resends.opened_at();
        outputs.push(Output::Send(key, LeaderFrame::Attached { epoch: attach.epoch, last_seq, opened_at }));

        self.apply_claims(now, directory, id, &attach);
        self.sync_subscriptions(now, directory, id, &attach, outputs);
        self.claim_early(attach.node, id, &attach.early, outputs);
        self.stop_waiting_for(attach.node);
        self.finish_takeover(now, directory, outputs);
    }

    /// Records that the session has lost its stream, and returns that stream. Until the session
    /// reattaches, its consumers are suspended and its deliveries stay held.
    pub(super) fn detach(&mut self, id: SessionId, now: UnixMillis) -> Option<SessionKey> {
        let key = self.sessions.unbind(id, now)?;
        for queue in self.queues.values_mut() {
            if queue.consumers.has_gets() {
                self.worklist.mark_changed(queue.id);
            }
            queue.consumers.cancel_gets(id);
            queue.stop_browsing(id);
        }
        let session = self.sessions.get(&id)?;
        if let Phase::TakingOver(takeover) = &mut self.phase {
            takeover.on_detached(id, session.node, now);
        }
        for (subscription, queue) in &session.subscriptions {
            if let Some(queue) = self.queues.get_mut(queue) {
                queue.consumers.suspend((id, *subscription));
                self.worklist.mark_changed(queue.id);
            }
        }
        Some(key)
    }

    pub(super) fn on_node_dead(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        node: NodeId,
        outputs: &mut Vec<Output>,
    ) {
        let of_node = |session: &Session| session.node == Some(node);
        for id in self.sessions_where(of_node) {
            if let Some(key) = self.detach(id, now) {
                outputs.push(Output::Send(key, LeaderFrame::NotLeader));
            }
            self.release(now, directory, id);
        }
        self.stop_waiting_for(node);
        self.finish_takeover(now, directory, outputs);
    }

    /// Whether deliveries are held for a node that has not attached yet, or has lost its stream.
    #[must_use]
    pub fn awaits_claims(&self) -> bool {
        self.phase.is_taking_over()
            || self.sessions.iter().any(|(_, session)| session.key.is_none() && session.holds_resources)
    }

    /// Restarts the node's grace period. On a saturated link, the node's `Attach` frame can be delayed for
    /// many seconds, and its unconfirmed acks follow that frame. Requeueing its deliveries now would undo
    /// those acks.
    pub(super) fn on_node_reachable(&mut self, now: UnixMillis, node: NodeId) {
        if let Phase::TakingOver(takeover) = &mut self.phase {
            takeover.on_reachable(node, now);
        }
        self.sessions.on_reachable(node, now);
    }

    /// Requeues the deliveries of sessions that have not reattached in time, and drops sessions
    /// that never will.
    pub(super) fn expire_sessions(&mut self, now: UnixMillis, directory: &dyn QueueDirectory) {
        let late = |session: &Session, ms: u64| {
            session.key.is_none() && now.0 >= session.lost_at.0.saturating_add(ms)
        };
        let is_overdue = |session: &Session| {
            session.key.is_none() && now >= self.config.claim_deadline(session.lost_at, session.reachable_at)
        };
        for id in self.sessions_where(|session| session.holds_resources && is_overdue(session)) {
            self.release(now, directory, id);
        }
        let forget = self.config.session_expiry_ms;
        for id in self.sessions_where(|session| !session.holds_resources && late(session, forget)) {
            self.close(id);
        }
    }

    /// Returns whether the `Attach` is stale, because the session or its node has attached again since.
    fn is_stale(&self, key: SessionKey, attach: &Attach) -> bool {
        if self.sessions.session_for_stream(key).is_some_and(|session| session != attach.session) {
            return true;
        }
        let repeated =
            self.sessions.get(&attach.session).is_some_and(|session| session.epoch >= attach.epoch);
        repeated || self.sessions_of_node(attach).any(|age| age > (attach.incarnation, attach.session))
    }

    /// Returns the incarnation and id of each session of the attaching node. Newer sessions compare as greater, because
    /// a node that resumes serving without a restart increments its session id.
    fn sessions_of_node(&self, attach: &Attach) -> impl Iterator<Item = (u64, SessionId)> {
        let of_node = self.sessions.iter().filter(|(_, session)| session.node == Some(attach.node));
        of_node.map(|(id, session)| (session.incarnation, *id))
    }

    /// Closes the node's earlier sessions, whose clients are gone.
    fn close_older_sessions(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        attach: &Attach,
        outputs: &mut Vec<Output>,
    ) {
        let older: Vec<_> =
            self.sessions_of_node(attach).filter(|age| *age < (attach.incarnation, attach.session)).collect();
        for (_, id) in older {
            if id == attach.session {
                continue;
            }
            if let Some(key) = self.detach(id, now) {
                outputs.push(Output::Send(key, LeaderFrame::NotLeader));
            }
            self.release(now, directory, id);
            self.close(id);
        }
    }

    fn apply_claims(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        id: SessionId,
        attach: &Attach,
    ) {
        let mut claims: BTreeMap<QueueId, Claims> = BTreeMap::new();
        for held in &attach.held {
            if held.subscription.is_some() && self.idle.contains(held.queue) {
                // The messages are settled, but they still count towards the consumer's prefetch.
                self.queue(now, held.queue, directory);
            }
            let positions = held.ranges.iter().copied().collect();
            claims.entry(held.queue).or_default().push((held.subscription, positions));
        }
        for (queue_id, queue) in &mut self.queues {
            let claims = claims.remove(queue_id).unwrap_or_default();
            if queue.schedule.is_stream() {
                queue.claim_for_readers(id, &claims);
                continue;
            }
            queue.apply_claims(id, claims, &mut self.cache);
            self.worklist.touch(queue);
        }
    }

    /// Replaces the session's consumers with those listed in `attach`.
    fn sync_subscriptions(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        id: SessionId,
        attach: &Attach,
        outputs: &mut Vec<Output>,
    ) {
        let named: BTreeMap<SubscriptionId, QueueId> =
            attach.subscriptions.iter().map(|subscribe| (subscribe.subscription, subscribe.queue)).collect();
        let gone: Vec<SubscriptionId> = self.sessions.get(&id).map_or_else(Vec::new, |session| {
            let gone = |(subscription, queue): (&SubscriptionId, &QueueId)| {
                (named.get(subscription) != Some(queue)).then_some(*subscription)
            };
            session.subscriptions.iter().filter_map(gone).collect()
        });
        for subscription in gone {
            self.unsubscribe(now, directory, id, subscription);
        }
        let mut counter = DeliveryCounter::batch();
        for subscribe in &attach.subscriptions {
            self.subscribe(now, directory, id, subscribe, &mut counter, outputs);
        }
        let queues: std::collections::BTreeSet<QueueId> = named.into_values().collect();
        for queue in queues {
            if let Some(queue) = self.queues.get_mut(&queue) {
                queue.recount(id);
            }
        }
    }

    /// Removes the consumers and requeues the deliveries of a session that is not expected to reattach.
    fn release(&mut self, now: UnixMillis, directory: &dyn QueueDirectory, id: SessionId) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        session.holds_resources = false;
        let subscriptions: Vec<SubscriptionId> = session.subscriptions.keys().copied().collect();
        self.resends.drop_claims(id);
        for queue in self.queues.values_mut() {
            if queue.cancel_relocations(id) {
                self.worklist.touch(queue);
            }
            // The node failed, not its clients, so this does not count as a failed delivery, either
            // here or in the log.
            if !queue
                .return_all_deliveries(
                    id,
                    ReturnMode { delay_ms: None, failed: false, seen: true, maybe_redelivered: false },
                )
                .is_empty()
            {
                self.worklist.touch(queue);
            }
        }
        for subscription in subscriptions {
            self.unsubscribe(now, directory, id, subscription);
        }
    }

    fn close(&mut self, id: SessionId) {
        if let Some(session) = self.sessions.remove(&id)
            // A session without an admitted publish is not in the log.
            && session.admitted_seq.is_some()
        {
            for message in self.batcher.close(id) {
                self.finish_admission(&message);
            }
        }
    }

    fn sessions_where(&self, wanted: impl Fn(&Session) -> bool) -> Vec<SessionId> {
        self.sessions.iter().filter(|(_, session)| wanted(session)).map(|(id, _)| *id).collect()
    }
}
