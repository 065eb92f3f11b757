//! Applies the queues' settings: runs their timers, admits publishes, records removed messages and emits dead
//! letters.

use warren_message::PublishId;
use warren_message::scheduling::{delivery_time, remove_exchange_delay};
use warren_proto::session::{LeaderFrame, SessionResponse};
use warren_proto::shard::{EnqueuedMessage, PublishKey};
use warren_types::history::Cause;
use warren_types::parking::ParkCause;
use warren_types::{
    Message, Overflow, Position, PositionRange, QueueId, SessionId, SessionPublish, UnixMillis,
};

use super::HostLeader;
use super::backlog::Migrations;
use super::deduplication::{self, KeyLookup};
use super::publish_ids::RefusedIds;
use super::replay::Receipts;
use crate::batcher::PublishExtras;
use crate::lane::LaneId;
use crate::queue::Queue;
use crate::session::leader::Sessions;
use crate::wall_offset::WallOffset;
use crate::{DeadLetter, DeadLetterFailure, DeathReason, Output, QueueDirectory};

/// Maximum number of refused publishes being dead-lettered at a time; further ones are dropped.
const REFUSED_IN_FLIGHT_MAX: usize = 1024;

/// The host-wide state for admitting publishes, and replayed and migrated messages.
#[derive(Debug)]
pub(super) struct Admission {
    /// Number of refused publishes that are being dead-lettered.
    refused_in_flight: usize,
    refused_ids: RefusedIds,
    has_message_keys: bool,
    should_retry: bool,
    wall_offset: WallOffset,
    receipts: Receipts,
    migrations: Migrations,
}

impl Admission {
    pub(super) fn new(has_message_keys: bool, receipts: Receipts) -> Self {
        Self {
            refused_in_flight: 0,
            refused_ids: RefusedIds::default(),
            has_message_keys,
            should_retry: false,
            wall_offset: WallOffset(0),
            receipts,
            migrations: Migrations::default(),
        }
    }

    pub(super) fn receipts_mut(&mut self) -> &mut Receipts {
        &mut self.receipts
    }

    pub(super) fn migrations_mut(&mut self) -> &mut Migrations {
        &mut self.migrations
    }

    pub(super) fn wall_offset(&self) -> WallOffset {
        self.wall_offset
    }

    pub(super) fn set_wall_offset(&mut self, offset: WallOffset) {
        self.wall_offset = offset;
    }

    /// Whether any queue has had message keys. Records of other hosts need not be checked for them.
    pub(super) fn has_message_keys(&self) -> bool {
        self.has_message_keys
    }

    pub(super) fn expect_message_keys(&mut self, has_message_keys: bool) {
        self.has_message_keys |= has_message_keys;
    }

    pub(super) fn has_dead_letters_in_flight(&self) -> bool {
        self.refused_in_flight > 0
    }

    /// Retries the blocked publishes, because what they wait for may have arrived.
    pub(super) fn request_retry(&mut self) {
        self.should_retry = true;
    }

    pub(super) fn take_retry(&mut self) -> bool {
        std::mem::take(&mut self.should_retry)
    }
}

impl Queue {
    /// Responds to the requests that wait for the in-flight dead letters, if they arrived at or before `until`.
    pub(super) fn respond_after_dead_letters(
        &mut self,
        until: UnixMillis,
        sessions: &Sessions,
        outputs: &mut Vec<Output>,
    ) {
        if !self.hosting.has_deferred() {
            return;
        }
        let counts = self.counts();
        for (session, request) in self.hosting.take_deferred(until) {
            let response = SessionResponse::Info(Box::new(counts));
            sessions.send(session, LeaderFrame::Reply { request, response }, outputs);
        }
    }
}

/// A scheduled message that is due this soon may be due by the time its record is proposed.
const NEARLY_DUE_MS: u64 = 60_000;

impl HostLeader {
    /// The time of the next queue timer. Call [`flush`](Self::flush) by then.
    #[must_use]
    pub fn next_timer(&self) -> Option<UnixMillis> {
        self.worklist.next_timer()
    }

    /// Serves the queues whose timer is due.
    pub(super) fn wake(&mut self, now: UnixMillis) {
        while let Some(id) = self.worklist.pop_due(now) {
            if let Some(queue) = self.queues.get_mut(&id) {
                self.worklist.set_timer(queue, None);
                self.worklist.touch(queue);
            }
        }
    }

    /// Records the messages that left the queue in this flush, emits dead letters, and sets the
    /// queue's next timer.
    pub(super) fn record_removals(&mut self, now: UnixMillis, id: QueueId, outputs: &mut Vec<Output>) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        // A failed message stays in the store until its group is held.
        let must_wait = queue.schedule.groups().is_some_and(|groups| groups.has_unresolved_failures());
        if !queue.inventory.dropped().is_empty() && !must_wait {
            let removed = queue.inventory.take_dropped();
            for same in removed.chunk_by(|(a, _), (b, _)| a == b) {
                let Some((reason, _)) = same.first() else { continue };
                let mut positions: Vec<Position> = same.iter().map(|(_, position)| *position).collect();
                positions.sort_unstable();
                self.metrics.count_deaths(&queue.settings, *reason, positions.len() as u64);
                let (mut cause, messages) = (Cause::new(reason.removal_reason()), positions.len() as u64);
                if *reason == DeathReason::DeliveryLimit && queue.settings.parks {
                    let limit = queue.settings.delivery_limit.and_then(|limit| u32::try_from(limit).ok());
                    cause.deliveries = limit.unwrap_or_default().saturating_add(1);
                    cause.parked = Some(ParkCause::DeliveryLimit);
                    outputs.push(Output::Parked { queue: id, cause: ParkCause::DeliveryLimit, messages });
                } else if *reason == DeathReason::DeliveryLimit {
                    outputs.push(Output::DeliveryLimitDropped { queue: id, messages });
                }
                self.batcher.remove(queue, &cause, PositionRange::collect(positions));
            }
        }
        if queue.inventory.dead_letters().is_empty() {
            queue.respond_after_dead_letters(UnixMillis(u64::MAX), &self.sessions, outputs);
        } else if !must_wait && self.handover.is_none() && !queue.is_loading_stored_state() {
            // The stored state has the annotations of the dead letters.
            let settings = std::sync::Arc::clone(&queue.settings);
            for mut dead in queue.inventory.dead_letters_mut().take_due(id, &settings) {
                queue.redeliveries.annotations().apply(dead.position, &mut dead.message);
                if dead.reason == DeathReason::Rejected {
                    queue.redeliveries.count_rejection(&dead.message, now);
                }
                self.metrics.count_deaths(&settings, dead.reason, 1);
                outputs.push(Output::DeadLetter(dead));
            }
        }
        let next = queue.next_timer(now).into_iter().chain(queue.next_head_search()).min();
        self.worklist.set_timer(queue, next);
    }

    /// Settles a dead letter that its destination queues have stored, or parks one that has failed.
    pub(super) fn on_dead_lettered(
        &mut self,
        id: QueueId,
        position: Position,
        destinations: Result<Option<std::sync::Arc<[String]>>, DeadLetterFailure>,
        outputs: &mut Vec<Output>,
    ) {
        let failure = destinations.as_ref().err().copied();
        if position == Position(0) {
            self.admission.refused_in_flight = self.admission.refused_in_flight.saturating_sub(1);
            return;
        }
        let Some(queue) = self.queues.get_mut(&id) else {
            return self.on_abandoned_dead_letter(id, position, failure);
        };
        let failure = failure.filter(|_| queue.settings.parks);
        if let Some(cause) = queue.inventory.dead_letters_mut().complete(position, failure) {
            let cause = Cause { dead_letter_queues: destinations.ok().flatten(), ..cause };
            outputs.extend(cause.parked.map(|cause| Output::Parked { queue: id, cause, messages: 1 }));
            self.metrics.count_dead_letter_stored(&queue.settings);
            // A new leader relies on the stored death being removed in the same record as its message.
            queue.forget_retries(PositionRange::one(position));
            self.worklist.touch(queue);
            self.batcher.remove(queue, &cause, vec![PositionRange::one(position)]);
        }
    }

    /// Admits a publish to each of its queues that exists and accepts it, and chooses its lane in
    /// each. The publish is nacked if a queue refuses it, and reported as gone if all of its queues
    /// are deleted. Returns the data to record with it. Returns `None`, without any effect, if one
    /// of the queues is not in this node's catalogue yet, is still loading its deduplication
    /// keys, or cannot tell yet whether it is full.
    pub(super) fn admit(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        session: SessionId,
        seq: u64,
        publish: &mut SessionPublish,
        outputs: &mut Vec<Output>,
    ) -> Option<PublishExtras> {
        let SessionPublish {
            queues,
            message,
            delay_ms,
            round,
            is_backlog,
            has_trusted_id,
            is_redrive,
            is_move,
            needs_previous,
            awaits_commit,
            ..
        } = publish;
        if *needs_previous
            && let Some(session) = self.sessions.get_mut(&session)
            && session.has_refused_previous(seq)
        {
            session.rejected.push_back(seq);
            queues.clear();
            return Some(PublishExtras { refused: true, is_keyed: false, keys: Vec::new() });
        }
        let publish_id = if *has_trusted_id { PublishId::of(message) } else { None };
        let (is_backlog, is_move) = (*is_backlog, *is_move);
        if publish_id.is_some() && queues.iter().any(|id| self.is_loading_publish_ids(*id)) {
            return None;
        }
        if self.admission.has_message_keys && self.awaits_message_keys(queues, message) {
            return None;
        }
        if *is_redrive
            && queues.iter().filter_map(|id| self.queues.get(id)).any(|queue| queue.is_loading_stored_state())
        {
            return None;
        }
        let wall_offset = self.admission.wall_offset;
        let scheduled_for = delivery_time(message)
            .map(|due| wall_offset.to_host(due))
            .filter(|due| *due > now && !is_backlog);
        // If the time passes before the record is written, `Delayed::due_at` would fall back to a leftover `x-delay`.
        if *delay_ms == 0
            && scheduled_for.is_some_and(|due| due.0 - now.0 < NEARLY_DUE_MS)
            && queues.iter().any(|id| directory.allows_scheduling(*id))
        {
            remove_exchange_delay(message);
        }
        let is_reattaching = self.phase.is_reattaching();
        if queues.len() > 1 {
            let mut unknown = |id: &QueueId| {
                let Some(queue) = self.queue(now, *id, directory) else { return false };
                if !is_backlog && queue.awaits_counts(message, is_reattaching, is_move) {
                    self.admission.request_retry();
                    return true;
                }
                queue.is_loading_keys() || (!queue.settings.is_known() && *id > directory.newest())
            };
            if queues.iter().any(&mut unknown) {
                return None;
            }
        }
        // A publish to several queues has been checked above, and cannot wait once it is in one of them.
        let may_wait = queues.len() == 1 && !is_backlog;
        let may_deliver_early = !(*awaits_commit || is_move || publish_id.is_some());
        let mut is_keyed = false;
        let (mut refused, mut known, mut removed, mut keys) = (false, true, false, Vec::new());
        // The original of a refused move stays in its queue, so a copy in another queue would be a duplicate.
        if is_move && queues.len() > 1 {
            let is_full = |id: &QueueId| {
                let is_scheduled =
                    *delay_ms > 0 || (scheduled_for.is_some() && directory.allows_scheduling(*id));
                self.queues.get(id).is_some_and(|queue| queue.refuses_move(message, is_scheduled))
            };
            if queues.iter().any(is_full) {
                refused = true;
                queues.clear();
            }
        }
        queues.retain_mut(|id| {
            if publish_id.is_some_and(|publish_id| self.is_duplicate_publish(now, *id, publish_id)) {
                return false;
            }
            let Some(queue) = self.queue(now, *id, directory) else {
                removed = true;
                return false;
            };
            if !queue.settings.is_known() && directory.queue(*id).is_none() {
                // A queue above the newest id is still to appear in the catalogue; any other was deleted.
                let is_pending = *id > directory.newest();
                known &= !is_pending;
                removed |= !is_pending;
                return is_pending;
            }
            if queue.usage.deletion().refuses_publishes() {
                refused = true;
                return false;
            }
            let is_stream_client = message.format.is_for_streams();
            let queue = if queue.schedule.stream().is_some_and(|stream| stream.log.is_none()) {
                self.open_stream(*id, is_stream_client, directory);
                let Some(queue) = self.queues.get_mut(id) else { return false };
                queue
            } else {
                queue
            };
            if is_stream_client {
                let is_new = queue.stream_log().and_then(|log| log.admit(message));
                refused |= is_new.is_none();
                return is_new == Some(true);
            }
            let delayed_until =
                (*delay_ms > 0).then(|| UnixMillis(now.0.saturating_add(u64::from(*delay_ms))));
            let due = scheduled_for.filter(|_| directory.allows_scheduling(*id)).or(delayed_until);
            let key = match deduplication::lookup_key(queue, message, *round, due.is_some(), is_backlog, now)
            {
                KeyLookup::NoKey => None,
                KeyLookup::New(key) => Some(key),
                KeyLookup::Duplicate => {
                    queue.meter.total_mut().duplicate += 1;
                    return false;
                }
                KeyLookup::Unknown => {
                    known = false;
                    return true;
                }
            };
            if may_wait && queue.awaits_counts(message, is_reattaching, is_move) {
                // Almost any input can complete the counts.
                self.admission.request_retry();
                known = false;
                return true;
            }
            if is_move && queue.refuses_move(message, due.is_some()) {
                refused = true;
                return false;
            }
            // Migrated messages are never rejected, because the queue would then wait for its backlog
            // forever.
            if !is_backlog && queue.refuses(message, due.is_some()) && !queue.absorbs(message, due.is_some())
            {
                refused = true;
                let dead_letters = queue.settings.overflow == Overflow::RejectPublishDeadLetter
                    && queue.has_dead_letter_exchange();
                let settings = std::sync::Arc::clone(&queue.settings);
                if dead_letters
                    && self.admission.refused_in_flight < REFUSED_IN_FLIGHT_MAX
                    && publish_id.is_none_or(|publish_id| self.admission.refused_ids.insert(*id, publish_id))
                {
                    self.admission.refused_in_flight += 1;
                    self.metrics.count_deaths(&settings, DeathReason::MaxLength, 1);
                    outputs.push(Output::DeadLetter(Box::new(DeadLetter {
                        queue: *id,
                        position: Position(0),
                        reason: DeathReason::MaxLength,
                        failures: 0,
                        message: message.clone(),
                        settings,
                    })));
                }
                return false;
            }
            let lane = match due {
                Some(due) => queue.inventory.scheduled_or_default().choose_lane(due, now, wall_offset),
                None if is_backlog => queue.lane_for_backlog(message),
                None if *is_redrive => queue.lane_for_redrive(message),
                None => queue.lane_for(message),
            };
            let has_state_to_store = if is_move {
                queue.admit_replayed(lane, message, now)
            } else {
                queue.admit(lane, message, now)
            };
            let is_candidate = may_deliver_early
                && lane == LaneId::DEFAULT
                && queue.offer_early(PublishKey { session, seq }, message, now);
            let needs_serving = (has_state_to_store || is_candidate) && !queue.hosting.is_touched();
            let has_message_keys = queue.settings.has_message_keys;
            is_keyed |= has_message_keys;
            if queue.lanes.order().is_unstored() {
                self.store_order(*id);
            }
            self.worklist.mark_changed(*id);
            if needs_serving {
                self.touch(*id);
            }
            self.admission.expect_message_keys(has_message_keys);
            if let Some(stored) = key.and_then(|key| self.record_key(now, (*id, lane), key, message)) {
                keys.push((LaneId::KEYS.of(*id), stored));
            }
            keys.extend(
                publish_id.and_then(|publish_id| self.record_publish_id(now, directory, *id, publish_id)),
            );
            *id = lane.of(*id);
            true
        });
        if known && removed && !refused && queues.is_empty() {
            self.sessions.report_gone(session, seq, outputs);
            // The report is not in the log, so the next leader would confirm the publish unless it is also refused.
            refused = true;
        }
        if refused && let Some(session) = self.sessions.get_mut(&session) {
            session.rejected.push_back(seq);
        }
        known.then_some(PublishExtras { refused, is_keyed, keys })
    }

    /// Stops counting an admitted message as pending, because it will never be applied.
    pub(super) fn finish_admission(&mut self, message: &EnqueuedMessage) {
        message.queues.iter().for_each(|lane| self.finish_admission_in(*lane, &message.message));
    }

    /// Like [`Self::finish_admission`], for one of the message's lanes.
    pub(super) fn finish_admission_in(&mut self, lane: QueueId, message: &Message) {
        let (id, lane) = LaneId::split(lane);
        if let Some(queue) = self.queues.get_mut(&id) {
            queue.finish_admission(lane, message);
            queue.drop_candidates();
            self.worklist.mark_changed(id);
        }
    }
}
