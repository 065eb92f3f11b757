//! Appends messages from a history to a queue of this host.
//!
//! Each record of replayed messages also has a *receipt*, which names their positions in the source. A queue
//! refuses the messages for which it has a receipt, so a replay can be repeated after any failure.
//!
//! A receipt also names the messages that were left out for a newer one with their key (`replayed_keys`). Otherwise a
//! repeated replay would append them once a consumer has taken the newer one.

use std::collections::{BTreeMap, VecDeque};

use warren_message::scheduling::{delivery_time, remove_exchange_delay};
use warren_proto::history::{CopyRun, KeyedCopy, ReplayReceipt};
use warren_proto::operate::history::{AppendReplayed, Appended, CountDuplicates, ReplayedMessage};
use warren_proto::shard::{EnqueuedMessage, OpeningState, SettleReason, StoredMessage};
use warren_types::{Message, Position, PositionRange, QueueId, UnixMillis};

use super::copies::{Copies, Duplicate, IsQueued};
use super::message_keys::hash_of;
use super::replayed_keys::{NewestValues, Origins};
use super::{ControlError, HostLeader};
use crate::lane::LaneId;
use crate::{Output, PositionSet, QueueDirectory};

/// A receipt lasts as long as its entries may, but at most 90 days. The positions of scheduled messages can recur
/// after 148 days.
const RECEIPT_MAX_MS: u64 = 90 * 86_400_000;
/// How long a receipt outlasts its entries. A request still sends the entries that expire while it runs, and the
/// source's clock may be behind.
pub const RECEIPT_GRACE_MS: u64 = 600_000;
/// The size at which a record is full. A batch takes several, so that one is replicated while another is synced.
const RECORD_BYTES: usize = 1 << 20;
const RECEIPTS_PER_READ: u32 = 1024;
const READ_BYTES: u64 = 4 << 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Loading {
    /// The receipts of earlier leaders have yet to be requested.
    Due,
    InFlight,
    #[default]
    Done,
}

/// The receipts of one queue.
#[derive(Debug, Default)]
struct QueueReceipts {
    loading: Loading,
    /// The positions that the queue has accepted from each source, including those that are not committed yet.
    received: BTreeMap<QueueId, PositionSet>,
    /// Likewise for the positions that it has left out because of their keys.
    superseded: BTreeMap<QueueId, PositionSet>,
    origins: Origins,
    copies: Copies,
    /// The committed receipts, each with its position in their lane.
    stored: VecDeque<(Position, ReplayReceipt)>,
}

/// The receipts of the host's queues. Only a queue that has received a replay has any.
#[derive(Debug, Default)]
pub(super) struct Receipts(BTreeMap<QueueId, QueueReceipts>);

impl Receipts {
    /// Takes the lanes of receipts out of a replica's state.
    pub(super) fn open(state: &mut OpeningState) -> Self {
        let lanes = state.queues.extract_if(.., |lane| LaneId::split(lane.queue).1 == LaneId::RECEIPTS);
        let unread = || QueueReceipts { loading: Loading::Due, ..QueueReceipts::default() };
        Self(lanes.map(|lane| (LaneId::split(lane.queue).0, unread())).collect())
    }

    /// Accepts a receipt that has been committed or read.
    pub(super) fn on_stored(&mut self, queue: QueueId, position: Position, message: &Message) {
        let (Some(receipts), Ok(mut receipt)) =
            (self.0.get_mut(&queue), ReplayReceipt::decode(&message.body))
        else {
            return;
        };
        let received = receipts.received.entry(receipt.source).or_default();
        receipt.ranges.iter().for_each(|range| _ = received.insert_range(*range));
        let superseded = receipts.superseded.entry(receipt.source).or_default();
        receipt.superseded.iter().for_each(|range| _ = superseded.insert_range(*range));
        receipts.origins.add(queue, receipt.source, &std::mem::take(&mut receipt.keyed));
        receipts.copies.on_stored(position, &receipt);
        receipts.stored.push_back((position, receipt));
    }

    /// Completes a receipt with the positions that its record assigns to the messages with a key.
    pub(super) fn on_proposed(&mut self, queue: QueueId, message: &mut Message, positions: &[Position]) {
        let (Some(receipts), Ok(mut receipt)) =
            (self.0.get_mut(&queue), ReplayReceipt::decode(&message.body))
        else {
            return;
        };
        let place = |(copy, position): (KeyedCopy, &Position)| KeyedCopy { position: *position, ..copy };
        receipt.keyed = receipt.keyed.into_iter().zip(positions).map(place).collect();
        receipts.origins.add(queue, receipt.source, &receipt.keyed);
        message.body = receipt.encode();
    }

    /// Follows a scheduled message that has a key into its queue.
    pub(super) fn on_moved(&mut self, queue: QueueId, from: Position, to: Position) {
        if let Some(receipts) = self.0.get_mut(&queue) {
            receipts.origins.on_moved(from, to);
        }
    }

    pub(super) fn on_loaded(
        &mut self,
        queue: QueueId,
        messages: &[StoredMessage],
        is_end: bool,
        outputs: &mut Vec<Output>,
    ) {
        messages.iter().for_each(|stored| self.on_stored(queue, stored.position, &stored.message));
        if let Some(receipts) = self.0.get_mut(&queue) {
            match messages.last().filter(|_| !is_end) {
                Some(last) => outputs.push(load_receipts(queue, last.position)),
                None => receipts.loading = Loading::Done,
            }
        }
    }

    fn of(&mut self, queue: QueueId) -> Result<Option<&mut QueueReceipts>, ControlError> {
        match self.0.get_mut(&queue) {
            Some(receipts) if receipts.loading != Loading::Done => Err(ControlError::Loading),
            receipts => Ok(receipts),
        }
    }
}

impl HostLeader {
    /// Returns the positions in `source` whose messages a queue has received, and emits [`Output::Removed`] with
    /// `ticket` once all of those are committed.
    ///
    /// # Errors
    /// Returns [`ControlError::Loading`] while the receipts are being read. No output is emitted then.
    pub fn replayed(
        &mut self,
        id: QueueId,
        source: QueueId,
        ticket: u64,
    ) -> Result<Vec<PositionRange>, ControlError> {
        let received =
            self.admission.receipts_mut().of(id)?.and_then(|receipts| receipts.received.get(&source));
        self.batcher.replay(Vec::new(), ticket, None);
        Ok(received.into_iter().flat_map(PositionSet::ranges).collect())
    }

    /// Counts the messages of a dry run that need no copy, and those that would be delivered again.
    ///
    /// # Errors
    /// Returns [`ControlError::Loading`] while the receipts are being read.
    pub fn count_duplicates(
        &mut self,
        now: UnixMillis,
        batch: &CountDuplicates,
        is_queued: IsQueued<'_>,
    ) -> Result<Appended, ControlError> {
        let receipts = self.admission.receipts_mut();
        receipts.of(batch.queue)?;
        Ok(receipts.0.entry(batch.queue).or_default().copies.count(now, batch, is_queued))
    }

    /// Appends the messages that a queue has not received yet, up to the first one that would exceed a length limit.
    /// A message is left out if it could never fit, if the queue has a newer one with its key, or if it has a copy of
    /// the same original. `is_queued` returns whether the store has a message in its queue, by lane and position.
    /// They bypass deduplication, and never displace other messages. Emits [`Output::Removed`] with `ticket` once they
    /// are committed.
    ///
    /// # Errors
    /// Returns a [`ControlError`] if the queue cannot take messages. No output is emitted then.
    pub fn append_replayed(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        batch: AppendReplayed,
        is_queued: IsQueued<'_>,
        ticket: u64,
    ) -> Result<Appended, ControlError> {
        let AppendReplayed { queue: id, source, ttl_ms, messages, selection } = batch;
        let (is_taking_over, wall_offset) = (self.phase.is_taking_over(), self.admission.wall_offset());
        let queue = self
            .queue(now, id, directory)
            .filter(|queue| !queue.usage.deletion().refuses_publishes())
            .ok_or(ControlError::NoQueue)?;
        if queue.schedule.is_stream() {
            return Err(ControlError::Stream);
        }
        let is_loading = queue.is_counting()
            || (queue.is_loading_groups() && queue.has_group_length_limit())
            || queue.message_keys.as_ref().is_some_and(|keys| keys.is_loading());
        if is_loading || !queue.settings.is_known() || (is_taking_over && queue.has_length_limit()) {
            return Err(ControlError::Loading);
        }
        // The keys of a concurrent replay are added when its records are proposed.
        if self.batcher.has_keyed_replay(id) {
            return Err(ControlError::Loading);
        }
        self.admission.receipts_mut().of(id)?;
        let queue = self.queues.get_mut(&id).ok_or(ControlError::NoQueue)?;
        let QueueReceipts { received, superseded, origins, copies, .. } =
            self.admission.receipts_mut().0.entry(id).or_default();
        let (received, superseded) =
            (received.entry(source).or_default(), superseded.entry(source).or_default());
        let (mut result, mut decided, mut newest) =
            (Appended::default(), Vec::new(), NewestValues::new(source, origins));
        for replayed in messages {
            let position = replayed.position;
            if received.contains(position) {
                result.skipped += 1;
                continue;
            }
            if superseded.contains(position) {
                result.superseded += 1;
                continue;
            }
            let origin = replayed.origin_in(source);
            if let Some(duplicate) =
                selection.and_then(|selection| copies.duplicate(id, origin, selection, is_queued))
            {
                result.duplicates += 1;
                if duplicate == Duplicate::SameReplay {
                    received.insert(position);
                    decided.push((position, Decision::Duplicate));
                }
                continue;
            }
            let hash = Some(&replayed.message).filter(|_| queue.settings.has_message_keys).and_then(hash_of);
            if hash.is_some_and(|hash| newest.supersede(queue, hash, &replayed)) {
                result.superseded += 1;
                superseded.insert(position);
                decided.push((position, Decision::Superseded));
                continue;
            }
            let ReplayedMessage { arrived_at, mut message, .. } = replayed;
            if queue.is_oversized(&message) {
                result.oversized += 1;
                continue;
            }
            let due = delivery_time(&message).map(|due| wall_offset.to_host(due));
            let due = due.filter(|due| *due > now && directory.allows_scheduling(id));
            if queue.is_full_for(&message, due.is_some()) {
                break;
            }
            let lane = match due {
                Some(due) => {
                    // It would take effect again if the time passed before the record is written.
                    remove_exchange_delay(&mut message);
                    queue.inventory.scheduled_or_default().choose_lane(due, now, wall_offset)
                }
                None => queue.lane_for(&message),
            };
            queue.admit_replayed(lane, &message, now);
            received.insert(position);
            result.appended += 1;
            // The record's proposal assigns the position.
            let keyed = hash.map(|_| KeyedCopy { position: Position(0), original: position, arrived_at });
            hash.into_iter().for_each(|hash| newest.add(id, hash, position, arrived_at));
            let enqueued = EnqueuedMessage { seq: 0, queues: vec![lane.of(id)], message };
            let run = selection.map(|selection| {
                result.repeated += u64::from(copies.is_repeat(origin, selection));
                copies.on_accepted(origin, selection);
                CopyRun { origin, position: Position(0), count: 1 }
            });
            decided.push((position, Decision::Append(enqueued, keyed, run)));
        }
        let keyed_queue = newest.has_keys().then_some(id);
        self.admission.expect_message_keys(queue.settings.has_message_keys);
        self.worklist.touch(queue);
        self.store_order(id);
        let expires_at = UnixMillis(now.0.saturating_add(ttl_ms.min(RECEIPT_MAX_MS)));
        let selection = selection.map_or(0, |selection| selection.id);
        let receipt =
            ReplayReceipt { source, received_at: now, expires_at, selection, ..ReplayReceipt::default() };
        self.batcher.replay(into_records(id, decided, &receipt), ticket, keyed_queue);
        Ok(result)
    }

    /// Reads the receipts of earlier leaders, and drops those that have expired.
    pub(super) fn maintain_receipts(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        outputs: &mut Vec<Output>,
    ) {
        let has_expired = |ReplayReceipt { source, received_at, expires_at, .. }: &ReplayReceipt| {
            let current_ttl = || match directory.history(*source) {
                Some(limits) => limits.ttl_ms.min(RECEIPT_MAX_MS),
                // Only the source's shard knows the TTL that it had last.
                None if directory.queue(*source).is_some() => RECEIPT_MAX_MS,
                None => 0,
            };
            let is_over = |end_ms: u64| end_ms.saturating_add(RECEIPT_GRACE_MS) <= now.0;
            is_over(expires_at.0) && is_over(received_at.0.saturating_add(current_ttl()))
        };
        for (id, receipts) in &mut self.admission.receipts_mut().0 {
            if receipts.loading == Loading::Due {
                receipts.loading = Loading::InFlight;
                outputs.push(load_receipts(*id, Position(0)));
            }
            receipts.copies.forget_dry_runs(now);
            while let Some((position, expired)) =
                receipts.stored.pop_front_if(|(_, receipt)| has_expired(receipt))
            {
                receipts.copies.on_expired(position, &expired);
                for (by_source, ranges) in
                    [(&mut receipts.received, expired.ranges), (&mut receipts.superseded, expired.superseded)]
                {
                    if let Some(positions) = by_source.get_mut(&expired.source) {
                        ranges.iter().for_each(|range| drop(positions.take_range(*range)));
                    }
                    by_source.retain(|_, positions| !positions.is_empty());
                }
                if receipts.received.is_empty() {
                    receipts.origins = Origins::default();
                }
                self.batcher.settle(
                    *id,
                    SettleReason::Expired,
                    vec![PositionRange::one(LaneId::RECEIPTS.position(position))],
                );
            }
            if let Some(queue) = self.queues.get(id) {
                receipts.origins.prune(queue);
            }
        }
    }

    /// Drops the receipts of a deleted queue.
    pub(super) fn drop_receipts(&mut self, id: QueueId) {
        if self.admission.receipts_mut().0.remove(&id).is_some() {
            self.batcher.drop_lane(LaneId::RECEIPTS.of(id));
        }
    }
}

/// What becomes of a message that the queue has not seen before.
#[expect(clippy::large_enum_variant, reason = "almost every message is appended")]
enum Decision {
    Append(EnqueuedMessage, Option<KeyedCopy>, Option<CopyRun>),
    Duplicate,
    Superseded,
}

/// Divides a batch into records, and ends each with a copy of `receipt` for its messages.
fn into_records(
    queue: QueueId,
    decided: Vec<(Position, Decision)>,
    receipt: &ReplayReceipt,
) -> Vec<Vec<EnqueuedMessage>> {
    let (mut decided, mut records) = (decided.into_iter().peekable(), Vec::new());
    while decided.peek().is_some() {
        let (mut appended, mut superseded) = (PositionSet::new(), PositionSet::new());
        let (mut record, mut keyed, mut copies, mut bytes) = (Vec::new(), Vec::new(), Vec::new(), 0);
        while let Some((position, decision)) = decided.next_if(|_| bytes < RECORD_BYTES) {
            match decision {
                Decision::Append(enqueued, copy, run) => {
                    bytes += enqueued.message.size();
                    appended.insert(position);
                    record.push(enqueued);
                    keyed.extend(copy);
                    copies.extend(run);
                }
                Decision::Duplicate => _ = appended.insert(position),
                Decision::Superseded => _ = superseded.insert(position),
            }
        }
        let (ranges, superseded) = (appended.ranges().collect(), superseded.ranges().collect());
        let body = ReplayReceipt { ranges, superseded, keyed, copies, ..*receipt }.encode();
        let message = Message { body, ..Message::default() };
        record.push(EnqueuedMessage { seq: 0, queues: vec![LaneId::RECEIPTS.of(queue)], message });
        records.push(record);
    }
    records
}

fn load_receipts(queue: QueueId, after: Position) -> Output {
    Output::Load {
        queue: LaneId::RECEIPTS.of(queue),
        after,
        max_messages: RECEIPTS_PER_READ,
        max_bytes: READ_BYTES,
    }
}
