//! Applies `x-on-duplicate`, which drops a publish or replaces or cancels the waiting messages with the same key.
//!
//! The decision is made when a record is proposed, because only then is the order of publishes in the log known. The
//! publish, the settlement of the messages that it removes, and the changes to their keys share that record.

use std::collections::BTreeMap;

use warren_message::scheduling::{OnDuplicate, message_key, on_duplicate, remove_on_duplicate};
use warren_proto::shard::{Enqueue, EnqueuedMessage, Op, SettleReason};
use warren_types::history::{Cause, RemovalReason};
use warren_types::{Message, Position, PositionRange, QueueId, UnixMillis};

use super::HostLeader;
use crate::PositionSet;
use crate::batcher::{Archives, INTERNAL_SESSION, purged_ranges};
use crate::lane::{self, LaneId};
use crate::queue::{KeyEntry, MessageStatus, Queue, SideChanges, stored_size};

/// What the publishes of one record have decided so far.
#[derive(Default)]
struct Decisions {
    /// The last position that the record assigns in each lane.
    last: BTreeMap<QueueId, Position>,
    /// The stored positions to settle in each lane.
    removed: BTreeMap<QueueId, PositionSet>,
    /// The queues whose keys may have changed.
    queues: Vec<QueueId>,
}

impl HostLeader {
    /// Whether a publish must wait, because it is not known yet which messages with its key are waiting.
    pub(super) fn awaits_message_keys(&self, queues: &[QueueId], message: &Message) -> bool {
        let Some(hash) = hash_of(message).filter(|_| on_duplicate(message).is_some()) else { return false };
        queues.iter().filter_map(|id| self.queues.get(id)).any(|queue| {
            let Some(keys) = &queue.message_keys else { return false };
            keys.is_loading()
                || queue.is_loading_stored_state()
                || (!queue.inventory.withheld().is_empty()
                    && keys.find(hash).any(|(at, _)| queue.inventory.withheld().contains(at)))
        })
    }

    /// Applies the message keys to the operations of a record.
    pub(super) fn apply_message_keys(&mut self, now: UnixMillis, ops: &mut Vec<Op>) {
        let mut decisions = Decisions::default();
        for op in ops.iter_mut() {
            match op {
                Op::Enqueue(enqueue) => self.decide_publishes(now, enqueue, &mut decisions),
                Op::Settle { queue, ranges, .. } => self.release_keys(*queue, ranges, &mut decisions),
                Op::Purge { queue, .. } => {
                    let queue = *queue;
                    let ranges = Vec::from_iter(purged_ranges(op).into_iter().map(lane::stored_range));
                    self.release_keys(queue, &ranges, &mut decisions);
                }
                Op::Return { .. }
                | Op::Reserve { .. }
                | Op::DropQueue { .. }
                | Op::CloseSession { .. }
                | Op::Refuse { .. }
                | Op::Unreserve { .. }
                | Op::Skip { .. }
                | Op::MarkUsed { .. }
                | Op::OpenStream { .. }
                | Op::TrimStream { .. }
                | Op::History(_)
                | Op::Import(_) => {}
            }
        }
        let mut changes = SideChanges::default();
        for id in decisions.queues {
            if let Some(stored) = self.queues.get_mut(&id).and_then(|queue| queue.stored.as_deref_mut()) {
                stored.flush(id, &mut changes);
            }
            if let Some(keys) = self.queues.get_mut(&id).and_then(|queue| queue.message_keys.as_deref_mut()) {
                keys.lane_mut().flush(id, LaneId::MESSAGE_KEYS, &mut changes);
            }
        }
        self.batcher.append_side_changes(changes, ops);
        for (queue, positions) in decisions.removed {
            let (id, lane) = LaneId::split(queue);
            if let Some(queue) = self.queues.get_mut(&id).filter(|queue| queue.settings.history.is_some()) {
                let (mut archives, ranges) =
                    (Archives::default(), Vec::from_iter(positions.ranges().map(|range| lane.range(range))));
                archives.add(
                    id,
                    queue.settings.history,
                    queue.describe(&Cause::new(RemovalReason::Replaced), &ranges),
                );
                ops.extend(archives.take());
            }
            ops.push(Op::Settle {
                queue,
                reason: SettleReason::Dropped,
                ranges: positions.ranges().collect(),
            });
        }
    }

    fn release_keys(&mut self, stored: QueueId, ranges: &[PositionRange], decisions: &mut Decisions) {
        let (id, lane) = LaneId::split(stored);
        let keys = self.queues.get_mut(&id).and_then(|queue| queue.message_keys.as_deref_mut());
        if let Some(keys) = keys.filter(|_| lane.holds_messages()) {
            ranges.iter().for_each(|range| keys.release(lane.range(*range)));
            decisions.queues.push(id);
        }
    }

    fn decide_publishes(&mut self, now: UnixMillis, enqueue: &mut Enqueue, decisions: &mut Decisions) {
        let is_internal = enqueue.session == INTERNAL_SESSION;
        let (mut copies, mut replayed) = (Vec::new(), Vec::new());
        for (index, enqueued) in enqueue.messages.iter_mut().enumerate() {
            let EnqueuedMessage { seq, queues, message } = enqueued;
            let mut acted_on = Vec::new();
            queues.retain(|stored| {
                let (id, lane) = LaneId::split(*stored);
                if lane == LaneId::RECEIPTS {
                    self.admission.receipts_mut().on_proposed(id, message, &replayed);
                }
                let Some(queue) = self.queues.get(&id).filter(|_| lane.holds_messages()) else { return true };
                if is_internal {
                    // A scheduled message that is due has had its effect already, and keeps the key that it had. So does
                    // a replayed one.
                    let origin = self.batcher.origin_of(*seq);
                    let hash = match origin {
                        Some(origin) => queue.scheduled_key(origin, message),
                        None => hash_of(message).filter(|_| queue.settings.has_message_keys),
                    };
                    if queue.settings.has_message_keys || queue.message_keys.is_some() {
                        match (self.assign_key(now, *stored, hash, message, decisions), origin) {
                            (Some(to), Some(from)) => self.admission.receipts_mut().on_moved(id, from, to),
                            (position, _) => replayed.extend(position),
                        }
                    }
                    return true;
                }
                if !queue.settings.has_message_keys {
                    return true;
                }
                let hash = hash_of(message);
                let action = hash.and_then(|hash| Some((hash, on_duplicate(message)?)));
                if action.is_some_and(|(hash, action)| !self.act(id, hash, action, decisions)) {
                    self.finish_admission_in(*stored, message);
                    return false;
                }
                self.assign_key(now, *stored, hash, message, decisions);
                acted_on.extend(action.map(|_| *stored));
                action.is_none()
            });
            // Other queues keep the header, so the queues that acted on it get a copy without it.
            if !acted_on.is_empty() {
                let mut copy = EnqueuedMessage { seq: *seq, queues: acted_on, message: message.clone() };
                remove_on_duplicate(&mut copy.message);
                if queues.is_empty() {
                    *enqueued = copy;
                } else {
                    copies.push((index + 1, copy));
                }
            }
        }
        copies.into_iter().rev().for_each(|(index, copy)| enqueue.messages.insert(index, copy));
        enqueue.messages.retain(|enqueued| !enqueued.queues.is_empty());
    }

    /// Carries out a publish's action, and returns whether the publish is stored.
    fn act(&mut self, id: QueueId, hash: [u8; 16], action: OnDuplicate, decisions: &mut Decisions) -> bool {
        let Some(queue) = self.queues.get_mut(&id) else { return false };
        let found = queue.message_keys.iter().flat_map(|keys| keys.find(hash));
        let mut waiting = found.filter(|(at, _)| queue.is_waiting(*at) || self.batcher.is_moving(id, *at));
        if action == OnDuplicate::Drop {
            return waiting.next().is_none();
        }
        for (position, key) in waiting.collect::<Vec<_>>() {
            let lane = LaneId::at(position);
            if lane.is_bucket() {
                if !queue.inventory.scheduled_or_default().take(position, key.wake_at, key.size.into()) {
                    // The message is due, and its move into the queue has not been proposed.
                    let moving = self.batcher.cancel_move(id, position);
                    moving
                        .into_iter()
                        .for_each(|(to, message)| queue.finish_admission(LaneId::split(to).1, &message));
                }
            } else if position > queue.lanes.at(position).tail() {
                queue.message_keys.get_or_insert_default().supersede(position);
            } else {
                queue.remove_waiting(position, key.size, &mut self.cache);
            }
            queue.message_keys.get_or_insert_default().release(PositionRange::one(position));
            decisions.removed.entry(lane.of(id)).or_default().insert(lane::stored(position));
        }
        if action == OnDuplicate::Replace {
            queue.mark_held_as_replaced(hash);
        }
        decisions.queues.push(id);
        self.worklist.touch(queue);
        action == OnDuplicate::Replace
    }

    /// Predicts the position of a message that is stored, and adds its key if it has one. Returns the position if so.
    fn assign_key(
        &mut self,
        now: UnixMillis,
        stored: QueueId,
        hash: Option<[u8; 16]>,
        message: &Message,
        decisions: &mut Decisions,
    ) -> Option<Position> {
        let (id, lane) = LaneId::split(stored);
        let queue = self.queues.get_mut(&id)?;
        let position = match decisions.last.get(&stored) {
            Some(last) => last.next(),
            None if lane.is_bucket() => *queue.inventory.scheduled_or_default().predicted(lane),
            None => queue.lanes.get_mut(lane).predicted,
        };
        decisions.last.insert(stored, position);
        if let Some(hash) = hash {
            let wake_at = if lane.is_bucket() {
                queue.inventory.scheduled_or_default().offsets.wake_at(now, message)
            } else {
                UnixMillis(0)
            };
            let key = KeyEntry { hash, size: stored_size(message), wake_at };
            queue.message_keys.get_or_insert_default().add(position, key);
            decisions.queues.push(id);
        }
        hash.map(|_| position)
    }
}

impl Queue {
    /// Returns the key that a scheduled message got when it was published.
    fn scheduled_key(&self, position: Position, message: &Message) -> Option<[u8; 16]> {
        let keys = self.message_keys.as_ref()?;
        // An operator can release a message before the keys are loaded.
        keys.hash_at(position)
            .or_else(|| hash_of(message).filter(|_| keys.is_loading() && self.settings.has_message_keys))
    }

    /// Marks the messages with this key that cannot be removed now, because a consumer or an operator holds them.
    fn mark_held_as_replaced(&mut self, hash: [u8; 16]) {
        for (position, _) in self.message_keys.iter().flat_map(|keys| keys.find(hash)) {
            if matches!(self.status_of(position), Some(MessageStatus::Unacked { .. })) {
                self.stored.get_or_insert_default().mark_replaced(position);
            }
        }
    }

    /// Whether the publish will not make the queue longer, so that no length limit may refuse it.
    pub(super) fn absorbs(&self, message: &Message, is_scheduled: bool) -> bool {
        let Some(hash) = Some(message).filter(|_| self.settings.has_message_keys).and_then(hash_of) else {
            return false;
        };
        let mut found = self.message_keys.iter().flat_map(|keys| keys.find(hash));
        match on_duplicate(message) {
            Some(OnDuplicate::Cancel) => true,
            Some(OnDuplicate::Drop) => found.any(|(at, _)| self.is_waiting(at)),
            Some(OnDuplicate::Replace) => {
                let replaced: Vec<_> = found.filter(|(at, _)| self.is_waiting(*at)).collect();
                let freed = replaced.iter().map(|(_, old)| old.size).fold(0, u32::saturating_add);
                replaced.iter().any(|(at, _)| self.makes_room(*at, freed, message, is_scheduled))
            }
            None => false,
        }
    }

    /// Whether removing the message at `position` makes room for its replacement, which frees `freed` bytes in all.
    fn makes_room(&self, position: Position, freed: u32, replacement: &Message, is_scheduled: bool) -> bool {
        let growth = u64::from(stored_size(replacement).saturating_sub(freed));
        let bytes = self
            .inventory
            .estimated_ready_bytes()
            .saturating_add(self.inventory.admitted_bytes())
            .saturating_add(self.inventory.delayed().bytes)
            .saturating_add(growth);
        // A group's length counts neither scheduled messages nor those that wait for a retry.
        let is_delayed = LaneId::at(position).is_bucket() || self.inventory.retries().contains(position);
        let joins_group = !is_scheduled && (is_delayed || self.is_in_other_group(position, replacement));
        (growth == 0 || self.settings.max_length_bytes.is_none_or(|max| bytes <= max))
            && !(joins_group && self.group_refuses(replacement))
    }

    /// Whether a message that has a key is scheduled or ready, or will be once its record is applied.
    fn is_waiting(&self, position: Position) -> bool {
        let lane = LaneId::at(position);
        if lane.is_bucket() {
            return self.inventory.scheduled().is_some_and(|delayed| delayed.has(position));
        }
        self.lanes.get(lane).is_none_or(|lane| position > lane.tail())
            || matches!(self.status_of(position), Some(MessageStatus::Ready { .. } | MessageStatus::Delayed))
    }
}

pub(super) fn hash_of(message: &Message) -> Option<[u8; 16]> {
    message_key(message).map(u128::to_be_bytes)
}
