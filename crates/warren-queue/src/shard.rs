//! The leader's state machine for one host: it admits and batches operations, and enqueues committed
//! messages.
//!
//! `warren-broker`'s shard task feeds it the sessions' frames, and it outputs records to propose and frames
//! to send. `record` builds records, `attach` starts and ends sessions, `consumers` manages consumers,
//! `request` answers requests, and `tend` serves the queues that an input touched. The queues themselves are
//! in `queue`. The machine does not know whether it runs on Raft or on memory, nor on which node.

mod attach;
mod backlog;
mod consumers;
mod deduplication;
mod delay;
mod inspect;
mod lifecycle;
mod pace;
mod readers;
mod record;
mod request;
mod tend;
mod totals;
mod transit;

pub use totals::{Totals, TotalsByType};

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use warren_proto::session::{Counts, HomeFrame, LeaderFrame};
use warren_proto::shard::{EnqueuedMessage, OpeningState, SettleReason};
use warren_types::{NodeId, PositionRange, QueueHost, QueueId, SessionId, SessionPublish, UnixMillis};

use crate::gather::{Gather, INTERNAL, Promises};
use crate::lane::LaneId;
use crate::patience::GroupCommit;
use crate::queue::{Cache, GiveBack, Queue, Transit};
use crate::session::leader::{Session, Sessions};
use crate::{DeathReason, Input, LeaderConfig, Output, QueueDirectory};

/// The leader's machine of one host. Feed a batch of inputs with [`step`](Self::step), then
/// [`flush`](Self::flush).
#[derive(Debug)]
pub struct HostLeader {
    pub(crate) config: LeaderConfig,
    pub(crate) sessions: Sessions,
    pub(crate) queues: BTreeMap<QueueId, Queue>,
    pub(crate) cache: Cache,
    gather: Gather,
    patience: GroupCommit,
    /// Until when the operations in `gather` may wait, if none is urgent.
    lazy_until: Option<UnixMillis>,
    /// Proposed records, in order, with the responses to send once each is applied.
    in_flight: VecDeque<Promises>,
    /// Bytes of the messages in those records.
    in_flight_bytes: usize,
    /// Queues to serve in the next flush, each once (`Queue::touched`).
    touched: Vec<QueueId>,
    /// Queues whose first message waits for a mark.
    awaiting_mark: BTreeSet<QueueId>,
    /// The nodes that may still claim withheld deliveries, and until when.
    opening: Option<Opening>,
    next_sweep: UnixMillis,
    /// The catalogue's revision at which the queues' settings were taken.
    refreshed_at: Option<u64>,
    /// The revision of the settings then.
    settings_at: u64,
    /// The catalogue's last queue then.
    refreshed_to: QueueId,
    /// The times at which queues must be served, as in `Queue::timer`.
    timers: BTreeSet<(UnixMillis, QueueId)>,
    /// Queues that are deleted when unused (`x-expires`).
    leased: BTreeSet<QueueId>,
    /// Auto-delete queues that lost their last consumer while a migration linked them.
    deferred_auto_deletes: BTreeSet<QueueId>,
    /// Queues that have moved here, of which this node's catalogue does not know yet.
    unannounced: BTreeSet<QueueId>,
    /// When the first of the `leased` queues may be due.
    next_lease: Option<UnixMillis>,
    /// Sessions with a request that is waiting for a mark.
    stalled: BTreeSet<SessionId>,
    /// Sessions with a request that arrived too early for this leader.
    early: BTreeSet<SessionId>,
    /// Queues of an earlier leader whose heads have not been examined.
    unexamined: Vec<QueueId>,
    /// Number of refused publishes that are being dead-lettered.
    refused_out: usize,
    /// Sessions with something that waits for the catalogue.
    waiting: BTreeSet<SessionId>,
    /// Whether a queue's deduplication keys have been read since waiting frames were last tried.
    windows_read: bool,
    /// Deliveries on their way to consumers.
    under_way: transit::UnderWay,
    /// The transit pressure when held-back queues were last served.
    looked_at: transit::TransitPressure,
    /// Queues in memory that have grown.
    paces: BTreeMap<QueueId, pace::Pace>,
    /// Counters of deleted queues.
    deleted: TotalsByType,
    /// The last number of a snapshot of what waits for a backlog.
    last_snapshot: u64,
}

#[derive(Debug)]
struct Opening {
    nodes: BTreeSet<NodeId>,
    since: UnixMillis,
    until: UnixMillis,
}

/// Figures of a host, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaderStats {
    /// Queues known.
    pub queues: usize,
    /// Sessions known, attached or not.
    pub sessions: usize,
    /// Messages ready in all queues.
    pub ready: u64,
    /// Messages delivered and not settled.
    pub unacked: u64,
    /// Consumers.
    pub consumers: u64,
    /// Bytes of loaded messages.
    pub cached_bytes: u64,
    /// Bytes of publishes that wait for a record.
    pub gathered_bytes: usize,
    /// Records proposed and not applied.
    pub in_flight: usize,
}

impl HostLeader {
    /// Starts to lead: `opening` is the replica's state once an entry of the own term is applied. `nodes` are
    /// the nodes whose clients may hold deliveries: messages that may have been delivered are withheld until
    /// each node has attached or is reported dead, or has been unreachable for `claim_grace_ms`.
    #[must_use]
    pub fn open(config: LeaderConfig, opening: OpeningState, nodes: &[NodeId], now: UnixMillis) -> Self {
        let transit = Transit { messages: config.transit_messages, bytes: config.transit_bytes };
        let marks = marks(config.host);
        let mut queues: BTreeMap<QueueId, Queue> = BTreeMap::new();
        for state in &opening.queues {
            let (id, lane) = LaneId::split(state.queue);
            queues.entry(id).or_insert_with(|| Queue::new(id, transit, marks, now)).open(lane, state);
        }
        let mut sessions = Sessions::default();
        let mut gather = Gather::default();
        for (id, last_seq) in opening.sessions {
            if id == INTERNAL {
                gather.internal_seq = last_seq;
                continue;
            }
            sessions.by_id.insert(id, Session::unattached(Some(last_seq), now));
        }
        for (id, refused) in opening.refused {
            if let Some(session) = sessions.by_id.get_mut(&id) {
                session.rejected = refused.into();
            }
        }
        let until = UnixMillis(now.0.saturating_add(config.claim_grace_ms));
        let mut leader = Self {
            sessions,
            queues,
            cache: Cache::new(config.cache_bytes),
            gather,
            patience: GroupCommit::new(config.publish_within_ms, now),
            lazy_until: None,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            touched: Vec::new(),
            awaiting_mark: BTreeSet::new(),
            opening: Some(Opening { nodes: nodes.iter().copied().collect(), since: now, until }),
            next_sweep: now,
            refreshed_at: None,
            settings_at: 0,
            refreshed_to: QueueId(0),
            timers: BTreeSet::new(),
            leased: BTreeSet::new(),
            deferred_auto_deletes: BTreeSet::new(),
            unannounced: BTreeSet::new(),
            next_lease: None,
            stalled: BTreeSet::new(),
            early: BTreeSet::new(),
            unexamined: Vec::new(),
            refused_out: 0,
            waiting: BTreeSet::new(),
            windows_read: false,
            under_way: transit::UnderWay::default(),
            looked_at: transit::TransitPressure::default(),
            paces: BTreeMap::new(),
            deleted: TotalsByType::default(),
            last_snapshot: 0,
            config,
        };
        leader.release_if_claimed();
        leader
    }

    /// Takes one input. Some outputs follow at once, the rest with [`flush`](Self::flush).
    pub fn step(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        input: Input,
        outputs: &mut Vec<Output>,
    ) {
        if self.refreshed_at.is_none() {
            self.refresh(now, directory);
        }
        let new = self.windows_read || self.refreshed_at != Some(directory.revision());
        if !self.waiting.is_empty() && new {
            self.windows_read = false;
            self.go_on(now, directory, outputs);
        }
        match input {
            Input::Frame(key, HomeFrame::Attach(attach)) => {
                self.on_attach(now, directory, key, attach, outputs);
            }
            Input::Frame(key, frame) => match self.sessions.of_stream(key) {
                Some(session) if self.waits(session) => self.keep_waiting(session, frame),
                Some(session) => {
                    self.on_frame(now, directory, session, frame, outputs);
                    if self.waits(session) {
                        self.waiting.insert(session);
                    }
                }
                None => outputs.push(Output::Send(key, LeaderFrame::NotLeader)),
            },
            Input::SessionLost(key) => {
                if let Some(session) = self.sessions.of_stream(key) {
                    self.detach(session, now);
                }
            }
            Input::NodeDead(node) => self.on_node_dead(now, directory, node, outputs),
            Input::NodeReachable(node) => self.on_node_reachable(now, node),
            Input::Applied(records) => {
                for record in records {
                    self.on_applied(now, directory, record, outputs);
                }
            }
            Input::Loaded { queue, messages, end } => {
                let (queue, lane) = LaneId::split(queue);
                if lane.is_bucket() {
                    self.on_delayed_loaded(now, (queue, lane), messages, end);
                } else if let Some(stream) =
                    self.queues.get_mut(&queue).filter(|queue| queue.stream.is_some())
                {
                    stream.stream_loaded(messages, end);
                    touch(stream, &mut self.touched);
                } else if lane == LaneId::KEYS {
                    self.on_keys_loaded(queue, &messages, end);
                } else if let Some(queue) = self.queues.get_mut(&queue) {
                    queue.loaded(lane, messages, end, now, &mut self.cache);
                    touch(queue, &mut self.touched);
                }
            }
            Input::DeadLettered { queue, position } => self.on_dead_lettered(queue, position),
            Input::QueueDeleted(queue) => self.on_queue_deleted(queue, outputs),
            Input::Tick => self.on_tick(now, directory, outputs),
        }
        if !self.early.is_empty() {
            self.answer_early(now, directory, outputs);
        }
    }

    /// Ends a batch of inputs: delivers, proposes waiting operations as far as there are free slots, tells
    /// each session its new marks.
    pub fn flush(&mut self, now: UnixMillis, outputs: &mut Vec<Output>) {
        self.wake(now);
        self.deliver(now, outputs);
        self.propose(now, outputs);
        self.sessions.tell(outputs);
        #[cfg(any(test, debug_assertions))]
        self.check_if_small();
    }

    /// True while session frames should be left unread: too much waits for the log.
    #[must_use]
    pub fn is_full(&self) -> bool {
        let sessions = self.sessions.by_id.values();
        let asks: usize = sessions.map(|session| session.asks.len() + session.early_asks.len()).sum();
        self.gather.bytes() >= self.config.gather_bytes
            || self.gather.items() + asks >= self.config.gather_items
            || self.waiting.iter().filter_map(|id| self.sessions.by_id.get(id)).any(Session::waits_for_much)
    }

    /// The counts of a queue; `None` when this host has not used it.
    #[must_use]
    pub fn counts(&self, queue: QueueId) -> Option<Counts> {
        self.queues.get(&queue).map(Queue::counts)
    }

    /// The counts of all queues that this host has used. The cost is linear in the number of queues.
    #[must_use]
    pub fn list(&self) -> Vec<Counts> {
        self.queues.values().map(Queue::counts).collect()
    }

    /// Statistics for metrics. The cost is linear in the number of queues.
    #[must_use]
    pub fn stats(&self) -> LeaderStats {
        let mut stats = LeaderStats {
            queues: self.queues.len(),
            sessions: self.sessions.by_id.len(),
            cached_bytes: self.cache.used,
            gathered_bytes: self.gather.bytes(),
            in_flight: self.in_flight.len(),
            ..LeaderStats::default()
        };
        for queue in self.queues.values() {
            let counts = queue.counts();
            stats.ready += counts.ready;
            stats.unacked += counts.unacked;
            stats.consumers += u64::from(counts.consumers);
        }
        stats
    }

    /// Something waits for the catalogue: [`step`](Self::step) is due when that changes.
    #[must_use]
    pub fn waits_for_catalogue(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether frames of the session wait for the catalogue.
    fn waits(&self, session: SessionId) -> bool {
        self.sessions.by_id.get(&session).is_some_and(|session| !session.waiting.is_empty())
    }

    fn keep_waiting(&mut self, session: SessionId, frame: HomeFrame) {
        if let Some(session) = self.sessions.by_id.get_mut(&session) {
            session.waiting.push_back(frame);
        }
    }

    fn on_frame(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        session: SessionId,
        frame: HomeFrame,
        outputs: &mut Vec<Output>,
    ) {
        if self.opening.is_some()
            && !matches!(frame, HomeFrame::Settle { .. } | HomeFrame::Return { .. })
            && let Some(session) = self.sessions.by_id.get_mut(&session)
        {
            session.repeats = false;
        }
        match frame {
            // `step` has taken this frame.
            HomeFrame::Attach(_) => {}
            HomeFrame::Publish { first_seq, messages } => {
                self.on_publish(now, directory, session, first_seq, messages, outputs);
            }
            HomeFrame::Subscribe(subscribe) => {
                // Earlier consumers get the ready messages first, also when the new one comes in the same
                // batch.
                let others = |queue: &Queue| queue.touched && !queue.consumers.is_empty();
                if self.queues.get(&subscribe.queue).is_some_and(others) {
                    self.deliver(now, outputs);
                }
                self.subscribe(now, directory, session, &subscribe, outputs);
            }
            HomeFrame::Unsubscribe { subscription } => {
                self.unsubscribe(now, directory, session, subscription, outputs);
            }
            HomeFrame::Settle { seq, queue, ranges, rejected, patient } => {
                if !patient {
                    self.gather.hurry();
                }
                let reason = if rejected { SettleReason::Rejected } else { SettleReason::Acked };
                self.on_settle(session, seq, queue, &ranges, reason);
            }
            HomeFrame::Return { seq, queue, ranges, failed, delivered } => {
                let how = GiveBack { failed, seen: delivered, doubtful: self.may_be_elsewhere(session) };
                self.on_return(session, seq, queue, &ranges, how);
            }
            HomeFrame::Credit { subscription, messages, bytes } => {
                self.update_consumer(session, subscription, |consumer| {
                    consumer.transit_messages = consumer.transit_messages.saturating_sub(messages);
                    consumer.transit_bytes = consumer.transit_bytes.saturating_sub(bytes);
                });
            }
            HomeFrame::SetPrefetch { subscription, prefetch } => {
                self.update_consumer(session, subscription, |consumer| consumer.prefetch = prefetch);
            }
            HomeFrame::Learned { up_to_seq } => {
                if let Some(session) = self.sessions.by_id.get_mut(&session) {
                    session.learned(up_to_seq);
                }
            }
            HomeFrame::Request { request, ask } => {
                self.on_request(now, directory, session, request, ask, outputs);
            }
        }
    }

    fn on_publish(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        id: SessionId,
        first_seq: u64,
        messages: Vec<SessionPublish>,
        outputs: &mut Vec<Output>,
    ) {
        let Some(session) = self.sessions.by_id.get_mut(&id) else { return };
        let before = session.admitted_seq;
        let Some(repeated) = session.admit(first_seq, messages.len() as u64) else {
            if let Some(key) = self.detach(id, now) {
                outputs.push(Output::Send(key, LeaderFrame::NotLeader));
            }
            return;
        };
        let skip = usize::try_from(repeated).unwrap_or(usize::MAX);
        let mut rest = (first_seq..).zip(messages).skip(skip);
        while let Some((seq, mut publish)) = rest.next() {
            let Some(with) = self.admit(now, directory, id, seq, &mut publish, outputs) else {
                let messages = std::iter::once(publish).chain(rest.map(|(_, publish)| publish)).collect();
                if let Some(session) = self.sessions.by_id.get_mut(&id) {
                    let first = seq == first_seq.saturating_add(repeated);
                    session.admitted_seq = if first { before } else { Some(seq.saturating_sub(1)) };
                    session.waiting.push_front(HomeFrame::Publish { first_seq: seq, messages });
                }
                return;
            };
            let SessionPublish { queues, message, .. } = publish;
            // A publish without a queue counts as done: its sequence must be recorded, its body need not.
            let message = if queues.is_empty() { warren_types::Message::default() } else { message };
            self.gather.publish(id, EnqueuedMessage { seq, queues, message }, with);
        }
    }

    /// Resumes sessions that wait because they published to a queue that this node's catalogue did not have.
    /// Later frames wait behind that publish.
    fn go_on(&mut self, now: UnixMillis, directory: &dyn QueueDirectory, outputs: &mut Vec<Output>) {
        self.refresh(now, directory);
        for id in std::mem::take(&mut self.waiting) {
            while let Some(session) = self.sessions.by_id.get_mut(&id)
                && let Some(frame) = session.waiting.pop_front()
            {
                let left = session.waiting.len();
                self.on_frame(now, directory, id, frame, outputs);
                let left_now = self.sessions.by_id.get(&id).map_or(0, |session| session.waiting.len());
                if left_now > left {
                    self.waiting.insert(id);
                    break;
                }
            }
        }
    }

    fn on_settle(
        &mut self,
        session: SessionId,
        seq: u64,
        id: QueueId,
        ranges: &[PositionRange],
        reason: SettleReason,
    ) {
        if let Some(queue) = self.queues.get_mut(&id).filter(|queue| queue.stream.is_some()) {
            queue.stream_settle(session, ranges, reason == SettleReason::Acked);
            touch(queue, &mut self.touched);
        } else if let Some(queue) = self.queues.get_mut(&id) {
            let settled = queue.settle(session, ranges, reason == SettleReason::Acked);
            touch(queue, &mut self.touched);
            if reason == SettleReason::Rejected && queue.has_dead_letter_exchange() {
                for position in settled.iter().flat_map(|range| range.iter()) {
                    queue.depart_unread(position, DeathReason::Rejected);
                }
            } else {
                self.gather.settle(id, reason, settled);
            }
        }
        self.gather.promise_settled(session, seq);
    }

    /// Whether the session may have returned the same messages to an earlier leader, which may have delivered
    /// them to a client whose home node has not attached yet.
    fn may_be_elsewhere(&self, session: SessionId) -> bool {
        self.opening.as_ref().is_some_and(|opening| !opening.nodes.is_empty())
            && self.sessions.by_id.get(&session).is_some_and(|session| session.repeats)
    }

    fn on_return(
        &mut self,
        session: SessionId,
        seq: u64,
        id: QueueId,
        ranges: &[PositionRange],
        mut how: GiveBack,
    ) {
        if let Some(of) = self.sessions.by_id.get_mut(&session) {
            // A repeated return has been counted before.
            how.failed &= seq > of.returned_seq;
            of.returned_seq = of.returned_seq.max(seq);
        }
        if let Some(queue) = self.queues.get_mut(&id).filter(|queue| queue.stream.is_some()) {
            // Nothing is requeued to a stream, because its messages stay for all readers.
            queue.stream_settle(session, ranges, false);
            touch(queue, &mut self.touched);
        } else if let Some(queue) = self.queues.get_mut(&id) {
            let given = queue.give_back(session, ranges, how);
            touch(queue, &mut self.touched);
            if how.failed {
                self.gather.give_back(id, given);
            }
        }
        self.gather.promise_settled(session, seq);
    }

    fn on_queue_deleted(&mut self, id: QueueId, outputs: &mut Vec<Output>) {
        self.awaiting_mark.remove(&id);
        self.keep_counters(id);
        let Some(mut queue) = self.queues.remove(&id) else { return };
        queue.unload(&mut self.cache);
        self.forget_under_way(id, queue.counted_in_transit);
        self.forget_pace(id, outputs);
        if let Some(timer) = queue.timer {
            self.timers.remove(&(timer, id));
        }
        self.leased.remove(&id);
        self.unannounced.remove(&id);
        for (session, subscription) in queue.consumers.take() {
            if let Some(of) = self.sessions.by_id.get_mut(&session) {
                of.subscriptions.remove(&subscription);
            }
            self.sessions.send(session, LeaderFrame::Cancelled { subscription }, outputs);
        }
        for get in queue.gets.drain(..) {
            self.sessions.send(get.session, request::no_queue(get.request), outputs);
        }
        for (session, asked) in std::mem::take(&mut queue.after_dead_letters) {
            self.sessions.send(session, request::no_queue(asked), outputs);
        }
        for (session, asked) in queue.end_browsing() {
            self.sessions.send(session, request::no_queue(asked), outputs);
        }
        self.gather.drop_queue(id);
        queue.stored_lanes().into_iter().for_each(|lane| self.gather.drop_lane(lane.of(id)));
    }

    fn on_tick(&mut self, now: UnixMillis, directory: &dyn QueueDirectory, outputs: &mut Vec<Output>) {
        if self.opening.as_ref().is_some_and(|opening| now >= opening.until) {
            self.opening = None;
            self.release_withheld();
            let ids: Vec<QueueId> = self.queues.keys().copied().collect();
            for id in ids {
                self.auto_delete(now, directory, id, outputs);
            }
        }
        self.expire_sessions(now, directory, outputs);
        // The consumer for which a message was reserved may be gone.
        self.answer_stalled(now, directory, outputs);
        self.look_at_paces(now, outputs);
        self.look_around(now, directory, outputs);
        if now >= self.next_sweep {
            self.next_sweep = UnixMillis(now.0.saturating_add(self.config.delete_hold_ms));
            self.sweep(now, directory, outputs);
        }
    }

    /// Finds changes that no input reported: queues deleted while the host had no leader, deletions that were
    /// not carried out.
    fn sweep(&mut self, now: UnixMillis, directory: &dyn QueueDirectory, outputs: &mut Vec<Output>) {
        let newest = directory.newest();
        self.queues.values_mut().for_each(Queue::relax);
        self.drop_past_buckets(now);
        self.trim_windows(now);
        self.look_at_streams();
        let ids: Vec<(QueueId, bool)> =
            self.queues.iter().map(|(id, queue)| (*id, queue.deleting.is_some())).collect();
        self.unannounced.retain(|id| directory.is_elsewhere(*id));
        let hold = self.config.delete_hold_ms;
        for (id, deleting) in ids {
            let is_deleted = id <= newest && directory.queue(id).is_none();
            let used = self.queues.get(&id).map_or(UnixMillis(0), |queue| queue.last_used);
            let is_past = now.0 >= used.0.saturating_add(hold);
            if is_deleted || self.has_left(id, directory) || (is_past && directory.is_elsewhere(id)) {
                self.on_queue_deleted(id, outputs);
            } else if deleting {
                self.auto_delete(now, directory, id, outputs);
                self.keep_if_not_deleted(now, id);
            }
        }
        self.resume_auto_deletes(now, directory, outputs);
        self.answer_after_dead_letters(outputs);
    }

    /// The queue, if it exists. A queue that is new to this host is created from the catalogue.
    fn queue(&mut self, now: UnixMillis, id: QueueId, directory: &dyn QueueDirectory) -> Option<&mut Queue> {
        if let Some(queue) = self.queues.get(&id) {
            if queue.configured_at != directory.settings_revision() && self.has_left(id, directory) {
                return None;
            }
        } else {
            if id <= directory.newest() && directory.queue(id).is_none() {
                return None;
            }
            let transit =
                Transit { messages: self.config.transit_messages, bytes: self.config.transit_bytes };
            let mut queue = Queue::new(id, transit, marks(self.config.host), now);
            if let Some(settings) = directory.settings(id) {
                if let Some(lease) = settings.expires_ms {
                    self.leased.insert(id);
                    let due = UnixMillis(now.0.saturating_add(lease));
                    self.next_lease = Some(self.next_lease.map_or(due, |next| next.min(due)));
                }
                queue.configure(settings);
            }
            queue.configured_at = directory.settings_revision();
            self.queues.insert(id, queue);
            if directory.is_elsewhere(id) {
                self.unannounced.insert(id);
            }
        }
        self.configure_again(id, directory);
        self.queues.get_mut(&id)
    }

    /// Whether the queue was here and has moved to another host, because this one was silent for long.
    fn has_left(&self, id: QueueId, directory: &dyn QueueDirectory) -> bool {
        directory.is_elsewhere(id) && !self.unannounced.contains(&id)
    }

    /// Applies changed settings to a queue when it is used, without waiting for the next tick.
    fn configure_again(&mut self, id: QueueId, directory: &dyn QueueDirectory) {
        let revision = directory.settings_revision();
        // The declaration of a queue that came here first is no change of settings.
        let is_due = |queue: &&mut Queue| !queue.known || queue.configured_at != revision;
        let Some(queue) = self.queues.get_mut(&id).filter(is_due) else { return };
        queue.configured_at = revision;
        let Some(settings) = directory.settings(id) else { return };
        if settings != queue.settings || !queue.known {
            if settings.expires_ms.is_some() {
                self.leased.insert(id);
            }
            queue.configure(settings);
            touch(queue, &mut self.touched);
        }
    }

    fn touch(&mut self, id: QueueId) {
        if let Some(queue) = self.queues.get_mut(&id) {
            touch(queue, &mut self.touched);
        }
    }
}

fn touch(queue: &mut Queue, touched: &mut Vec<QueueId>) {
    if !std::mem::replace(&mut queue.touched, true) {
        touched.push(queue.id);
    }
}

/// Whether a later leader could deliver again what this one delivers.
fn marks(host: QueueHost) -> bool {
    match host {
        QueueHost::Shard(_) => true,
        QueueHost::Node(_) => false,
    }
}
