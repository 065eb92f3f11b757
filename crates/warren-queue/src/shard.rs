//! The leader's state machine for one host: it admits and batches operations, and enqueues
//! committed messages.
//!
//! `warren-broker`'s shard task feeds it the sessions' frames, and it outputs records to propose
//! and frames to send. `record` builds records, `attach` starts and ends sessions, `consumers`
//! manages consumers, `request` answers requests, and `serve` serves the queues that an input
//! touched. `refresh`, `expiry` and `sweep` do the background work without visiting the `idle` queues.
//! The queues themselves are in `queue`. The machine does not know whether it runs on Raft
//! or in memory, or on which node.

mod attach;
mod backlog;
mod consumers;
mod control;
mod deduplication;
mod delay;
mod expiry;
mod frames;
pub(crate) mod handover;
mod idle;
mod inherited;
mod inspect;
mod lifecycle;
mod message_keys;
mod pace;
mod publish_ids;
mod readers;
mod record;
mod refresh;
mod request;
mod serve;
mod sweep;
mod totals;
mod transit;

pub use control::{ControlError, Controlled, StoredAt};
pub use totals::{Totals, TotalsByType};

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use warren_proto::session::{Counts, HomeFrame, LeaderFrame};
use warren_proto::shard::OpeningState;
use warren_types::{NodeId, QueueHost, QueueId, SessionId, UnixMillis};

use crate::batcher::{Batcher, Completions, INTERNAL_SESSION};
use crate::group_commit::GroupCommit;
use crate::lane::LaneId;
use crate::queue::{Cache, IdleQueue, InFlightLimit, Queue};
use crate::session::leader::{Session, Sessions};
use crate::{Input, LeaderConfig, Output, QueueDirectory, WaitTimes};

/// The leader's state machine for one host. Feed it a batch of inputs with [`step`](Self::step),
/// then call [`flush`](Self::flush).
#[derive(Debug)]
pub struct HostLeader {
    pub(crate) config: LeaderConfig,
    pub(crate) sessions: Sessions,
    /// The queues that have messages or consumers, or were used recently.
    pub(crate) queues: BTreeMap<QueueId, Box<Queue>>,
    /// The queues that are empty and unused. No queue is in both collections.
    idle: idle::IdleQueues,
    /// The queues that the next sweep visits.
    tracked: BTreeSet<QueueId>,
    /// The queues that may have messages in the cache.
    cached: BTreeSet<QueueId>,
    pub(crate) cache: Cache,
    batcher: Batcher,
    group_commit: GroupCommit,
    /// The deadline for proposing the pending operations, if none of them is urgent.
    batch_deadline: Option<UnixMillis>,
    /// Proposed records, in order, with the responses to send once each is applied.
    in_flight: VecDeque<Completions>,
    /// Total size of the messages in proposed records that are not applied yet, in bytes.
    in_flight_bytes: usize,
    /// The queues to serve in the next flush. `Queue::touched` prevents duplicates.
    touched: Vec<QueueId>,
    /// Queues whose first message is waiting for a delivered mark.
    awaiting_mark: BTreeSet<QueueId>,
    /// The nodes that may still claim deliveries from an earlier leader, and their deadline.
    recovery: Option<Recovery>,
    next_sweep: UnixMillis,
    /// The catalogue's revision when the queues' settings were last refreshed.
    refreshed_at: Option<u64>,
    /// The catalogue's settings revision that all queues in use are up to date with.
    refreshed_settings_revision: u64,
    /// The catalogue's last revision that all queues in use are up to date with.
    configured_at: u64,
    /// The id up to which newly declared queues have been refreshed.
    refreshed_to: QueueId,
    /// The running scan for changed settings.
    scan: Option<refresh::Scan>,
    /// When to continue a refresh that is incomplete.
    next_refresh: Option<UnixMillis>,
    shared_settings: refresh::SharedSettings,
    /// The timers of all queues (`Queue::timer`), ordered by time.
    timers: BTreeSet<(UnixMillis, QueueId)>,
    expiry_checks: expiry::ExpiryChecks,
    /// Auto-delete queues whose deletion is deferred, because they lost their last consumer during a
    /// migration.
    deferred_auto_deletes: BTreeSet<QueueId>,
    /// Queues that have moved here, although this node's catalogue still places them elsewhere.
    unannounced: BTreeSet<QueueId>,
    /// Sessions with a request that is waiting for a delivered mark.
    stalled: BTreeSet<SessionId>,
    /// Sessions with a request that must wait until home nodes have claimed their deliveries from an earlier
    /// leader.
    awaiting_claims: BTreeSet<SessionId>,
    /// Queues inherited from an earlier leader whose first message has not been checked for expiry yet.
    unexamined: Vec<QueueId>,
    /// Number of refused publishes that are being dead-lettered.
    refused_in_flight: usize,
    /// Sessions with frames that are waiting for the catalogue.
    waiting: BTreeSet<SessionId>,
    /// Whether a queue has finished loading its keys, or the claims are in, since the waiting frames were last
    /// retried.
    keys_newly_loaded: bool,
    /// The deliveries in flight to consumers.
    in_transit: transit::InFlightDeliveries,
    /// The pressure level of in-flight deliveries when throttled queues were last served.
    last_pressure: transit::DeliveryPressure,
    /// The throttling state of in-memory queues that have grown large.
    paces: BTreeMap<QueueId, pace::Pace>,
    /// Counters of deleted and idle queues.
    retained: TotalsByType,
    inherited: inherited::InheritedCounters,
    /// The id of the latest snapshot of messages that are held back during a migration.
    last_snapshot: u64,
    /// Whether every node can read side lanes, as of the last refresh.
    supports_groups: bool,
    /// Whether any queue has had message keys. Records of other hosts need not be checked for them.
    has_message_keys: bool,
    /// The stage of a planned change of leader, if one is in progress.
    handover: Option<handover::HandoverStage>,
    wait_times: WaitTimes,
}

#[derive(Debug)]
struct Recovery {
    nodes: BTreeSet<NodeId>,
    since: UnixMillis,
    until: UnixMillis,
}

/// A host's statistics, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaderStats {
    /// Number of queues whose full state is in memory.
    pub queues: usize,
    /// Number of queues that are kept in a compact form, because they are empty and unused.
    pub idle_queues: usize,
    /// Number of queues that the next periodic sweep visits.
    pub tracked_queues: usize,
    /// Number of sessions, attached or not.
    pub sessions: usize,
    /// Messages ready in all queues.
    pub ready: u64,
    /// Messages delivered and not settled.
    pub unacked: u64,
    /// Number of consumers.
    pub consumers: u64,
    /// Total size of the loaded messages, in bytes.
    pub cached_bytes: u64,
    /// Total size of the publishes that are not yet proposed, in bytes.
    pub pending_bytes: usize,
    /// Number of records that are proposed but not yet applied.
    pub in_flight: usize,
}

impl HostLeader {
    /// Starts a leader. `recovery` is the replica's state once an entry of the current term is
    /// applied. `nodes` are the nodes whose clients may hold deliveries. Messages that may have
    /// been delivered are withheld until each of these nodes has attached, is reported dead, or has
    /// been unreachable for `claim_grace_ms`.
    #[must_use]
    pub fn open(config: LeaderConfig, recovery: OpeningState, nodes: &[NodeId], now: UnixMillis) -> Self {
        let mut queues: BTreeMap<QueueId, Box<Queue>> = BTreeMap::new();
        let in_use = recovery.queues.iter().filter(|state| !IdleQueue::fits(state)).map(|state| state.queue);
        for stored in in_use.chain(recovery.streams.iter().map(|stream| stream.queue)) {
            let id = LaneId::split(stored).0;
            queues.entry(id).or_insert_with(|| new_queue(&config, id, now));
        }
        let mut idle = idle::IdleQueues::default();
        for state in &recovery.queues {
            let (id, lane) = LaneId::split(state.queue);
            match queues.get_mut(&id) {
                Some(queue) => queue.open(lane, state),
                None => drop(idle.by_id.insert(id, IdleQueue::open(state, now))),
            }
        }
        for stream in recovery.streams {
            if let Some(queue) = queues.get_mut(&stream.queue) {
                queue.recover_stream(stream);
            }
        }
        let mut sessions = Sessions::default();
        let mut batcher = Batcher::default();
        for (id, last_seq) in recovery.sessions {
            if id == INTERNAL_SESSION {
                batcher.internal_seq = last_seq;
                continue;
            }
            sessions.by_id.insert(id, Session::unattached(Some(last_seq), now));
        }
        for (id, refused) in recovery.refused {
            if let Some(session) = sessions.by_id.get_mut(&id) {
                session.rejected = refused.into();
            }
        }
        let until = UnixMillis(now.0.saturating_add(config.claim_grace_ms));
        let mut leader = Self {
            has_message_keys: queues.values().any(|queue| queue.message_keys.is_some()),
            supports_groups: false,
            wait_times: WaitTimes::default(),
            sessions,
            queues,
            idle,
            tracked: BTreeSet::new(),
            cached: BTreeSet::new(),
            cache: Cache::new(config.cache_bytes),
            batcher,
            group_commit: GroupCommit::new(config.publish_delay_ms, now),
            batch_deadline: None,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            touched: Vec::new(),
            awaiting_mark: BTreeSet::new(),
            recovery: Some(Recovery { nodes: nodes.iter().copied().collect(), since: now, until }),
            next_sweep: now,
            refreshed_at: None,
            refreshed_settings_revision: 0,
            configured_at: 0,
            refreshed_to: QueueId(0),
            scan: None,
            next_refresh: None,
            shared_settings: refresh::SharedSettings::default(),
            timers: BTreeSet::new(),
            expiry_checks: expiry::ExpiryChecks::default(),
            deferred_auto_deletes: BTreeSet::new(),
            unannounced: BTreeSet::new(),
            stalled: BTreeSet::new(),
            awaiting_claims: BTreeSet::new(),
            unexamined: Vec::new(),
            refused_in_flight: 0,
            waiting: BTreeSet::new(),
            keys_newly_loaded: false,
            in_transit: transit::InFlightDeliveries::default(),
            last_pressure: transit::DeliveryPressure::default(),
            paces: BTreeMap::new(),
            retained: TotalsByType::default(),
            inherited: inherited::InheritedCounters::default(),
            last_snapshot: 0,
            handover: None,
            config,
        };
        leader.release_if_claimed();
        leader
    }

    /// Handles one input. Some outputs are produced immediately, and the rest by
    /// [`flush`](Self::flush).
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
        self.resume_waiting_if_due(now, directory, outputs);
        match input {
            Input::Frame(key, HomeFrame::Attach(attach)) => {
                self.on_attach(now, directory, key, attach, outputs);
            }
            Input::Frame(key, frame) => match self.sessions.session_for_stream(key) {
                Some(session) if self.has_waiting_frames(session) => self.defer_frame(session, frame),
                Some(session) => {
                    self.on_frame(now, directory, session, frame, outputs);
                    if self.has_waiting_frames(session) {
                        self.waiting.insert(session);
                    }
                }
                None => outputs.push(Output::Send(key, LeaderFrame::NotLeader)),
            },
            Input::SessionLost(key) => {
                if let Some(session) = self.sessions.session_for_stream(key) {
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
            Input::Read { lane, ticket, messages, end } => {
                let (id, lane) = LaneId::split(lane);
                if let Some(queue) = self.queues.get_mut(&id) {
                    queue.on_read((lane, &ticket), (messages, end), now, &mut self.cache);
                    self.keys_newly_loaded |= lane == LaneId::MESSAGE_KEYS;
                    touch(queue, &mut self.touched);
                }
            }
            Input::HeadFound { queue, head } => self.on_head_found(queue, head),
            Input::DeadLettered { queue, position } => self.on_dead_lettered(queue, position),
            Input::QueueDeleted(queue) => self.on_queue_deleted(queue, outputs),
            Input::Tick => self.on_tick(now, directory, outputs),
        }
        if !self.awaiting_claims.is_empty() {
            self.retry_requests_awaiting_claims(now, directory, outputs);
        }
        self.resume_waiting_if_due(now, directory, outputs);
        if self.refreshed_settings_revision != directory.settings_revision() {
            // `flush` has no catalogue, and must not serve a queue with its old settings.
            for id in self.touched.clone() {
                self.reconfigure(now, id, directory);
            }
        }
    }

    /// Ends a batch of inputs: delivers messages, proposes pending operations while there are free
    /// slots, and sends confirms to the sessions.
    pub fn flush(&mut self, now: UnixMillis, outputs: &mut Vec<Output>) {
        self.wake(now);
        self.deliver(now, outputs);
        self.propose(now, outputs);
        self.sessions.send_progress(outputs);
        #[cfg(any(test, debug_assertions))]
        self.check_if_small();
    }

    /// Whether the caller should stop reading session frames, because too many operations are pending or a handover is
    /// about to complete.
    #[must_use]
    pub fn is_full(&self) -> bool {
        let sessions = self.sessions.by_id.values();
        let requests: usize =
            sessions.map(|session| session.requests.len() + session.requests_awaiting_claims.len()).sum();
        // A frame may be waiting for the claims, which are among the frames that would no longer be read.
        let has_claims = self.recovery.as_ref().is_none_or(|recovery| recovery.nodes.is_empty());
        let mut waiting = self.waiting.iter().filter_map(|id| self.sessions.by_id.get(id));
        self.batcher.bytes() >= self.config.max_pending_bytes
            || self.is_flushing()
            || self.batcher.items() + requests >= self.config.max_pending_ops
            || (has_claims && waiting.any(Session::has_too_many_waiting))
    }

    /// Returns the counts of a queue, or `None` if this host has not used it.
    #[must_use]
    pub fn counts(&self, queue: QueueId) -> Option<Counts> {
        self.queues.get(&queue).map(|queue| queue.counts()).or_else(|| self.idle.counts(queue))
    }

    /// The counts of the host's queues. A queue is omitted if all of its counts are known to be 0.
    #[must_use]
    pub fn list(&self) -> Vec<Counts> {
        self.queues.values().map(|queue| queue.counts()).chain(self.idle.list()).collect()
    }

    /// Changes the size of the message cache. Messages that are already cached stay until they are delivered or
    /// another queue needs the space.
    pub fn set_cache_limit(&mut self, bytes: u64) {
        self.cache.limit = bytes;
    }

    /// Statistics for metrics. The cost is linear in the number of queues that are not idle.
    #[must_use]
    pub fn stats(&self) -> LeaderStats {
        let mut stats = LeaderStats {
            queues: self.queues.len(),
            idle_queues: self.idle.by_id.len(),
            tracked_queues: self.tracked.len(),
            sessions: self.sessions.by_id.len(),
            cached_bytes: self.cache.used,
            pending_bytes: self.batcher.bytes(),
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

    /// Returns whether frames are waiting for a catalogue update. If so, call [`step`](Self::step) when the
    /// catalogue changes.
    #[must_use]
    pub fn waits_for_catalogue(&self) -> bool {
        !self.waiting.is_empty()
    }

    fn on_queue_deleted(&mut self, id: QueueId, outputs: &mut Vec<Output>) {
        self.expiry_checks.cancel(id);
        self.inherited.remove(id);
        if self.idle.remove(id).is_some() {
            self.tracked.remove(&id);
            self.batcher.drop_queue(id);
        }
        let Some(mut queue) = self.remove_queue(id) else { return };
        queue.unload(&mut self.cache);
        self.release_in_flight_bytes(id, queue.counted_in_flight_bytes);
        self.clear_pace(id, outputs);
        if let Some(timer) = queue.timer {
            self.timers.remove(&(timer, id));
        }
        self.unannounced.remove(&id);
        for (session, subscription) in queue.consumers.take() {
            if let Some(of) = self.sessions.by_id.get_mut(&session) {
                of.subscriptions.remove(&subscription);
            }
            self.sessions.send(session, LeaderFrame::Cancelled { subscription }, outputs);
        }
        for get in queue.gets.drain(..) {
            self.sessions.send(get.session, request::no_queue_reply(get.request), outputs);
        }
        for (session, requested) in std::mem::take(&mut queue.after_dead_letters) {
            self.sessions.send(session, request::no_queue_reply(requested), outputs);
        }
        for (session, requested) in queue.end_browsing() {
            self.sessions.send(session, request::no_queue_reply(requested), outputs);
        }
        self.batcher.drop_queue(id);
        queue.stored_lanes().into_iter().for_each(|lane| self.batcher.drop_lane(lane.of(id)));
    }

    /// Removes a queue's full state. Its counters stay in the host's totals.
    fn remove_queue(&mut self, id: QueueId) -> Option<Box<Queue>> {
        self.awaiting_mark.remove(&id);
        let queue = self.queues.remove(&id)?;
        self.tracked.remove(&id);
        self.cached.remove(&id);
        self.retained.retain_counters(&queue);
        Some(queue)
    }

    fn on_tick(&mut self, now: UnixMillis, directory: &dyn QueueDirectory, outputs: &mut Vec<Output>) {
        if self.recovery.as_ref().is_some_and(|recovery| now >= recovery.until) {
            self.recovery = None;
            self.release_withheld();
            let ids: Vec<QueueId> = self.queues.keys().copied().collect();
            for id in ids {
                self.auto_delete(now, directory, id, outputs);
            }
        }
        self.expire_sessions(now, directory, outputs);
        // The consumer for which a message was reserved may be gone.
        self.retry_stalled_requests(now, directory, outputs);
        self.update_paces(now, outputs);
        self.check_queues(now, directory, outputs);
        if now >= self.next_sweep {
            self.next_sweep = UnixMillis(now.0.saturating_add(self.config.delete_hold_ms));
            self.sweep(now, directory, outputs);
        }
    }

    /// Returns the queue if it exists. Its full state is created if it is new to this host or idle.
    fn queue(&mut self, now: UnixMillis, id: QueueId, directory: &dyn QueueDirectory) -> Option<&mut Queue> {
        if let Some(queue) = self.queues.get(&id) {
            if queue.configured_at != directory.settings_revision() && self.has_moved_away(id, directory) {
                return None;
            }
        } else {
            let is_deleted = id <= directory.newest() && directory.queue(id).is_none();
            if is_deleted || (self.idle.by_id.contains_key(&id) && self.has_moved_away(id, directory)) {
                return None;
            }
            self.load_queue(now, id, directory);
        }
        self.reconfigure(now, id, directory);
        self.queues.get_mut(&id).map(Box::as_mut)
    }

    /// Creates the full state of a queue that is new to this host or idle.
    fn load_queue(&mut self, now: UnixMillis, id: QueueId, directory: &dyn QueueDirectory) {
        let mut queue = new_queue(&self.config, id, now);
        let settings = directory.settings(id);
        if let Some((mut idle, meter)) = self.idle.remove(id) {
            idle.set_lease(now, settings.as_ref().and_then(|settings| settings.expires_ms));
            queue.resume(idle);
            queue.meter = meter;
        }
        if let Some(settings) = settings {
            queue.configure(self.shared_settings.share(settings));
        }
        queue.configured_at = directory.settings_revision();
        if queue.groups.is_some() {
            touch(&mut queue, &mut self.touched);
        }
        self.retained.release_counters(&queue);
        self.queues.insert(id, queue);
        self.track(id);
        self.schedule_expiry(now, id);
        if directory.is_on_other_host(id) {
            self.unannounced.insert(id);
        }
    }

    /// Whether the queue has moved from this host to another, because this host was unreachable for
    /// too long.
    fn has_moved_away(&self, id: QueueId, directory: &dyn QueueDirectory) -> bool {
        directory.is_on_other_host(id) && !self.unannounced.contains(&id)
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

fn new_queue(config: &LeaderConfig, id: QueueId, now: UnixMillis) -> Box<Queue> {
    let limit =
        InFlightLimit { messages: config.consumer_window_messages, bytes: config.consumer_window_bytes };
    // Delivered marks are needed only if a later leader could redeliver the messages.
    let uses_delivered_marks = match config.host {
        QueueHost::Shard(_) => true,
        QueueHost::Node(_) => false,
    };
    Box::new(Queue::new(id, limit, uses_delivered_marks, now))
}
