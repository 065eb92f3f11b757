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
mod copies;
mod deduplication;
mod delay;
mod deletion;
mod delivery_counter;
mod early;
mod expiry;
mod frames;
mod handover;
mod history;
mod idle;
mod inherited;
mod inspect;
mod invariant;
mod lifecycle;
mod lost_positions;
mod message_keys;
mod pace;
mod parking;
mod phase;
mod pins;
mod publish_ids;
mod readers;
mod record;
mod refresh;
mod relocation;
mod replay;
mod replayed_keys;
mod request;
mod resends;
mod reservations;
mod serve;
mod sweep;
mod takeover;
mod totals;
mod transit;
mod used_settings;
mod vhost_usage;
mod worklist;

pub use control::{ControlError, Controlled, StoredAt};
pub use handover::HandoverStage;
pub use parking::ParkedSample;
pub use pins::{PIN_LEASE_MS, is_pinned};
pub use replay::RECEIPT_GRACE_MS;
pub use totals::{Totals, TotalsByType};
pub use vhost_usage::VhostUsage;

use std::collections::BTreeMap;

use warren_proto::session::{Counts, HomeFrame, LeaderFrame};
use warren_proto::shard::OpeningState;
use warren_types::{NodeId, QueueHost, QueueId, UnixMillis};

use self::phase::{Phase, Takeover};
use crate::batcher::{Batcher, INTERNAL_SESSION};
use crate::lane::LaneId;
use crate::queue::{Cache, IdleQueue, InFlightLimit, Queue};
use crate::session::leader::{Blocker, Sessions};
use crate::{Input, LeaderConfig, Output, QueueDirectory};

/// The leader's state machine for one host. Feed it a batch of inputs with [`step`](Self::step),
/// then call [`flush`](Self::flush).
#[derive(Debug)]
pub struct HostLeader {
    config: LeaderConfig,
    phase: Phase,
    handover: Option<HandoverStage>,
    /// Whether this host of transient queues is moving them to another node.
    is_evacuating: bool,
    sessions: Sessions,
    /// The queues that have messages or consumers, or were used recently.
    queues: BTreeMap<QueueId, Box<Queue>>,
    /// The queues that are empty and unused. No queue is in both collections.
    idle: idle::IdleQueues,
    worklist: worklist::Worklist,
    cache: Cache,
    admission: lifecycle::Admission,
    batcher: Batcher,
    proposals: record::Proposals,
    early: early::EarlyDeliveries,
    resends: resends::ResendTracker,
    catalogue: refresh::CatalogueSync,
    expiry_checks: expiry::ExpiryChecks,
    reservations: reservations::Reservations,
    histories: history::Histories,
    flow: transit::FlowControl,
    metrics: totals::Metrics,
    vhost_totals: vhost_usage::RunningTotals,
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
    pub fn open(config: LeaderConfig, mut recovery: OpeningState, nodes: &[NodeId], now: UnixMillis) -> Self {
        let internal = recovery.sessions.iter().find(|(id, _)| *id == INTERNAL_SESSION);
        let mut batcher = Batcher::new(internal.map_or(0, |(_, last_seq)| *last_seq));
        let resends = resends::ResendTracker::open(&config, &mut recovery, nodes, &mut batcher);
        let used_settings = used_settings::UsedSettings::open(&mut recovery);
        let (histories, receipts) =
            (history::Histories::open(&mut recovery, now), replay::Receipts::open(&mut recovery));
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
                None => idle.get_or_insert(id, now).open(state, now),
            }
        }
        // The deletion of such a queue must find its lane.
        for id in histories.parking().arrival_lanes().filter(|id| !queues.contains_key(id)) {
            idle.get_or_insert(id, now);
        }
        if used_settings.is_stored() {
            queues.values_mut().for_each(|queue| queue.settings.inherit_ttl());
        }
        for stream in recovery.streams {
            if let Some(queue) = queues.get_mut(&stream.queue) {
                queue.recover_stream(stream);
            }
        }
        let mut sessions = Sessions::default();
        for (id, last_seq) in recovery.sessions.into_iter().filter(|(id, _)| *id != INTERNAL_SESSION) {
            sessions.open(id, Some(last_seq), now);
        }
        for (id, refused) in recovery.refused {
            if let Some(session) = sessions.get_mut(&id) {
                session.rejected = refused.into();
            }
        }
        let mut leader = Self {
            phase: Phase::TakingOver(Takeover::new(nodes, now)),
            handover: None,
            is_evacuating: false,
            admission: lifecycle::Admission::new(
                queues.values().any(|queue| queue.message_keys.is_some()),
                receipts,
            ),
            sessions,
            queues,
            idle,
            worklist: worklist::Worklist::default(),
            cache: Cache::new(config.cache_bytes),
            batcher,
            proposals: record::Proposals::new(config.publish_delay_ms, now),
            early: early::EarlyDeliveries::default(),
            resends,
            catalogue: refresh::CatalogueSync::new(used_settings),
            expiry_checks: expiry::ExpiryChecks::new(config.claim_deadline(now, now)),
            reservations: reservations::Reservations::default(),
            histories,
            flow: transit::FlowControl::default(),
            metrics: totals::Metrics::default(),
            vhost_totals: vhost_usage::RunningTotals::default(),
            config,
        };
        if nodes.is_empty() {
            leader.start_serving();
        }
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
        if self.catalogue.revision().is_none() {
            return self.start(now, directory, input, outputs);
        }
        self.resume_waiting_if_due(now, directory, outputs);
        match input {
            Input::Frame(key, HomeFrame::Attach(attach)) => {
                self.on_attach(now, directory, key, attach, outputs);
            }
            Input::Frame(key, frame) => match self.sessions.session_for_stream(key) {
                Some(session) if self.has_waiting_frames(session) => self.defer_frame(session, frame),
                Some(session) => self.on_frame(now, directory, session, frame, outputs),
                None => outputs.push(Output::Send(key, LeaderFrame::NotLeader)),
            },
            Input::SessionLost(key) => {
                if let Some(session) = self.sessions.session_for_stream(key) {
                    self.detach(session, now);
                }
            }
            Input::NodeDead(node) => self.on_node_dead(now, directory, node, outputs),
            Input::NodeRefusing(node) => self.on_node_refusing(now, directory, node, outputs),
            Input::NodeReachable(node) => self.on_node_reachable(now, node),
            Input::Applied(records) => {
                for record in records {
                    self.on_applied(now, directory, record, outputs);
                }
                self.resume_waiting(now, directory, Blocker::Subscription, outputs);
            }
            Input::Loaded { queue, mut messages, end } => {
                let (queue, lane) = LaneId::split(queue);
                if lane == LaneId::RECEIPTS {
                    self.admission.receipts_mut().on_loaded(queue, &messages, end, outputs);
                } else if lane.is_bucket() {
                    self.on_bucket_scanned(queue, lane, &messages, end);
                } else if let Some(stream) =
                    self.queues.get_mut(&queue).filter(|queue| queue.schedule.is_stream())
                {
                    stream.stream_loaded(messages, end);
                    self.worklist.touch(stream);
                } else if let Some(hosted) = self.queues.get_mut(&queue) {
                    hosted.hosting.correct_future_times(now, &mut messages);
                    if lane == LaneId::KEYS {
                        self.on_keys_loaded(queue, &messages, end);
                    } else {
                        hosted.loaded(lane, messages, end, now, &mut self.cache);
                        self.worklist.touch(hosted);
                    }
                }
            }
            Input::Read { lane, ticket, mut messages, end } => {
                let (id, lane) = LaneId::split(lane);
                if let Some(queue) = self.queues.get_mut(&id) {
                    queue.hosting.correct_future_times(now, &mut messages);
                    queue.on_read((lane, &ticket), (messages, end), now, &mut self.cache);
                    if lane == LaneId::MESSAGE_KEYS || lane == LaneId::STATE {
                        self.admission.request_retry();
                    }
                    self.worklist.touch(queue);
                }
                self.measure_inherited();
            }
            Input::HeadFound { queue, head } => self.on_head_found(queue, head),
            Input::TrimPlanned { queue, trim } => self.on_trim_planned(queue, *trim, outputs),
            Input::DeadLettered { queue, position } => {
                self.on_dead_lettered(queue, position, Ok(None), outputs)
            }
            Input::DeadLetterRouted { queue, position, destinations } => {
                self.on_dead_lettered(queue, position, Ok(Some(destinations)), outputs);
            }
            Input::DeadLetterFailed { queue, position, failure } => {
                self.on_dead_lettered(queue, position, Err(failure), outputs);
            }
            Input::QueueDeleted(queue) => self.on_queue_deleted(directory, queue, outputs),
            Input::Tick => self.on_tick(now, directory, outputs),
            Input::CatalogueCurrent => {}
        }
        if self.sessions.is_blocked(Blocker::Claims) {
            self.retry_requests_awaiting_claims(now, directory, outputs);
        }
        self.resume_waiting_if_due(now, directory, outputs);
        if self.catalogue.has_stale_settings(directory) {
            // `flush` has no catalogue, and must not serve a queue with its old settings.
            for id in self.worklist.touched() {
                self.reconfigure(now, id, directory);
            }
        }
    }

    /// Ends a batch of inputs: delivers messages, proposes pending operations while there are free
    /// slots, and sends confirms to the sessions.
    pub fn flush(&mut self, now: UnixMillis, outputs: &mut Vec<Output>) {
        if self.catalogue.used().is_waiting() || self.resends.is_loading() {
            return;
        }
        self.wake(now);
        self.deliver(now, outputs);
        self.propose(now, outputs);
        self.sessions.send_progress(outputs);
        outputs.extend(self.batcher.take_erased());
        #[cfg(any(test, debug_assertions))]
        self.check_if_small();
    }

    /// Whether the caller should stop reading session frames, because too many operations are pending or a handover is
    /// about to complete.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.batcher.bytes() >= self.config.max_pending_bytes
            || self.is_flushing()
            || self.resends.is_loading()
            || self.batcher.items() + self.sessions.pending_requests() >= self.config.max_pending_ops
            // A frame may be waiting for the claims, which are among the frames that would no longer be read.
            || (!self.phase.is_taking_over() && self.sessions.has_too_many_waiting())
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
        self.cache.set_limit(bytes);
    }

    /// Returns the memory that the cached messages take, in bytes.
    #[must_use]
    pub fn cached_bytes(&self) -> u64 {
        self.cache.used() + self.cache.read_ahead_bytes()
    }

    /// Statistics for metrics. The cost is linear in the number of queues that are not idle.
    #[must_use]
    pub fn stats(&self) -> LeaderStats {
        let mut stats = LeaderStats {
            queues: self.queues.len(),
            idle_queues: self.idle.len(),
            tracked_queues: self.worklist.tracked_len(),
            sessions: self.sessions.iter().len(),
            cached_bytes: self.cache.used(),
            pending_bytes: self.batcher.bytes(),
            in_flight: self.proposals.in_flight(),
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
        self.sessions.is_blocked(Blocker::Publish)
    }

    fn on_queue_deleted(&mut self, directory: &dyn QueueDirectory, id: QueueId, outputs: &mut Vec<Output>) {
        self.expiry_checks.cancel(id);
        self.metrics.inherited_mut().remove(id);
        self.metrics.recent_waits_mut().remove(id);
        if let Some((idle, _)) = self.idle.remove(id) {
            self.worklist.remove(id);
            self.batcher.cancel_additions(id);
            let lanes = [
                (LaneId::DEFAULT, true),
                (LaneId::STATE, idle.has_state_lane()),
                (LaneId::SETTINGS, idle.has_settings_lane()),
                (LaneId::ORDER, idle.has_order_lane()),
            ];
            self.drop_lanes(
                directory,
                id,
                lanes.into_iter().filter_map(|(lane, exists)| exists.then_some(lane)).collect(),
                None,
                outputs,
            );
        }
        let Some(mut queue) = self.remove_queue(id) else { return };
        queue.unload(&mut self.cache);
        self.release_in_flight_bytes(id, queue.hosting.counted_in_flight_bytes());
        self.flow.paces().clear(id, outputs);
        self.worklist.set_timer(&mut queue, None);
        self.catalogue.remove(id);
        for (session, subscription) in queue.consumers.take() {
            if let Some(of) = self.sessions.get_mut(&session) {
                of.subscriptions.remove(&subscription);
            }
            self.sessions.send(session, LeaderFrame::Cancelled { subscription }, outputs);
        }
        for get in queue.consumers.take_gets() {
            self.sessions.send(get.session, request::no_queue_reply(get.request), outputs);
        }
        for (session, requested) in queue.hosting.take_deferred(UnixMillis(u64::MAX)) {
            self.sessions.send(session, request::no_queue_reply(requested), outputs);
        }
        for (session, requested) in queue.end_browsing() {
            self.sessions.send(session, request::no_queue_reply(requested), outputs);
        }
        self.batcher.cancel_additions(id);
        let lanes = [LaneId::DEFAULT].into_iter().chain(queue.stored_lanes()).collect();
        self.drop_lanes(directory, id, lanes, Some(&mut queue), outputs);
    }

    /// Removes a queue's full state. Its counters stay in the host's totals.
    fn remove_queue(&mut self, id: QueueId) -> Option<Box<Queue>> {
        let queue = self.queues.remove(&id)?;
        self.worklist.remove(id);
        self.cache.set_read_ahead(id, 0);
        self.metrics.retain_counters(&queue);
        Some(queue)
    }

    fn on_tick(&mut self, now: UnixMillis, directory: &dyn QueueDirectory, outputs: &mut Vec<Output>) {
        self.check_takeover_deadlines(now);
        self.finish_takeover(now, directory, outputs);
        self.expire_sessions(now, directory);
        self.maintain_resends(now, outputs);
        // The consumer for which a message was reserved may be gone.
        self.retry_stalled_requests(now, directory, outputs);
        self.update_paces(now, outputs);
        self.refresh(now, directory);
        self.examine_inherited();
        self.expire_reservations(now, directory);
        self.expire_queues(now, directory);
        self.sweep(now, directory, outputs);
        self.metrics.recent_waits_mut().expire(now);
        self.check_histories(now, directory, outputs);
        self.maintain_receipts(now, directory, outputs);
    }

    /// Returns the queue if it exists. Its full state is created if it is new to this host or idle.
    fn queue(&mut self, now: UnixMillis, id: QueueId, directory: &dyn QueueDirectory) -> Option<&mut Queue> {
        if let Some(queue) = self.queues.get(&id) {
            if queue.settings.revision() != directory.settings_revision()
                && self.has_moved_away(id, directory)
            {
                return None;
            }
        } else {
            let is_deleted = id <= directory.newest() && directory.queue(id).is_none();
            if is_deleted || (self.idle.contains(id) && self.has_moved_away(id, directory)) {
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
            queue.configure(self.catalogue.share(settings));
        }
        queue.settings.set_revision(directory.settings_revision());
        if queue.schedule.is_grouped() {
            self.worklist.touch(&mut queue);
        }
        self.metrics.release_counters(&queue);
        self.queues.insert(id, queue);
        self.track(id);
        self.schedule_expiry(now, id);
        self.catalogue.add(id, directory);
        self.store_settings(id, true, directory);
    }

    /// Whether the queue has moved from this host to another, because this host was unreachable for
    /// too long.
    fn has_moved_away(&self, id: QueueId, directory: &dyn QueueDirectory) -> bool {
        directory.is_on_other_host(id) && !self.catalogue.is_unannounced(id) && !self.is_evacuating
    }

    fn touch(&mut self, id: QueueId) {
        if let Some(queue) = self.queues.get_mut(&id) {
            self.worklist.touch(queue);
        }
    }
}

fn new_queue(config: &LeaderConfig, id: QueueId, now: UnixMillis) -> Box<Queue> {
    let limit = InFlightLimit {
        messages: config.consumer_window_messages,
        bytes: config.consumer_window_bytes,
        unacked: u32::MAX,
    };
    // Delivered marks are needed only if a later leader could redeliver the messages.
    let uses_delivered_marks = match config.host {
        QueueHost::Shard(_) => true,
        QueueHost::Node(..) => false,
    };
    Box::new(Queue::new(id, limit, uses_delivered_marks, now))
}
