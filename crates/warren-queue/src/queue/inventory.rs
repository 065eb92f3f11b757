//! Counts a queue's messages by state. Emptiness, length limits, purges and statistics all read these counts.
//!
//! Ready messages are only counted here. The lanes keep their order, and know which of them are in memory.

use warren_types::{Position, PositionRange, SessionId, SubscriptionId, UnixMillis};

use super::dead_letters::DeadLetters;
use super::delayed::Amount;
use super::ungranted::UngrantedClaims;
use super::{Delayed, DelayedRetries, Holder, Ready, Withdrawn, body_size};
use crate::held::Held;
use crate::lane::LaneId;
use crate::read::{Purpose, Read};
use crate::{DeathReason, PositionSet};

/// The number of messages that are read at a time to learn their sizes.
const SIZES_PER_READ: u32 = 1024;

/// The states of a message, from the time that a queue accepts it until its removal is decided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MessageState {
    /// Its record has not been applied yet.
    Admitted,
    /// It enters the queue at a later time.
    Scheduled,
    /// It waits for a consumer.
    Ready,
    /// A consumer returned it, and it waits for a delayed retry.
    Retrying,
    /// An earlier leader may have delivered it, and no home node has claimed it yet.
    Withheld,
    /// A client holds it.
    Unacked,
    /// An operator is moving or deleting it.
    Withdrawn,
    /// It is being published to the dead-letter exchange.
    DeadLettering,
}

impl MessageState {
    const ALL: [Self; 8] = [
        Self::Admitted,
        Self::Scheduled,
        Self::Ready,
        Self::Retrying,
        Self::Withheld,
        Self::Unacked,
        Self::Withdrawn,
        Self::DeadLettering,
    ];

    /// Whether such a message prevents a deletion with `if_empty`. As in RabbitMQ, an unacknowledged one does not.
    pub(super) fn prevents_deletion(self, keeps_dead_letters: bool) -> bool {
        match self {
            Self::Admitted
            | Self::Scheduled
            | Self::Ready
            | Self::Retrying
            | Self::Withheld
            | Self::Withdrawn => true,
            Self::DeadLettering => keeps_dead_letters,
            Self::Unacked => false,
        }
    }
}

/// The sizes of recently admitted messages. The replica records only the sizes of bodies, and none of dead letters.
#[derive(Clone, Copy, Debug, Default)]
struct RecentSizes {
    messages: u64,
    body_bytes: u64,
    /// The size of the names and properties.
    other_bytes: u64,
    /// The number of older messages that the queue held at the last admission. Their sizes are unknown.
    unsampled: u64,
}

impl RecentSizes {
    /// Returns the share of `messages` messages. It never extrapolates, because inherited messages may be smaller.
    fn limited_to(self, messages: u64) -> Self {
        if messages >= self.messages {
            return self;
        }
        let share = |bytes: u64| bytes / self.messages * messages;
        Self { messages, body_bytes: share(self.body_bytes), other_bytes: share(self.other_bytes), ..self }
    }
}

/// The messages of one queue.
#[derive(Debug, Default)]
pub(crate) struct Inventory {
    admitted: u64,
    admitted_bytes: u64,
    recent_sizes: RecentSizes,
    /// `None` if the queue has never had a scheduled message.
    scheduled: Option<Box<Delayed>>,
    /// The number of messages that are ready, retrying, withheld or unacknowledged.
    live: u64,
    /// The total body size of the ready messages, excluding those in `unknown_size`.
    ready_bytes: u64,
    /// Ready messages that an earlier leader delivered. Their size is unknown until they are read.
    unknown_size: PositionSet,
    /// The mean size of the messages that an earlier leader delivered, according to the replica.
    unknown_size_mean: u64,
    /// The total size of those messages.
    inherited_bytes: u64,
    /// Messages of unknown size that were claimed or wait for a retry.
    unmeasured: PositionSet,
    /// Whether the sizes are not read yet unless a limit needs them, so that deliveries resume first.
    defers_sizes: bool,
    is_reading_sizes: bool,
    retries: DelayedRetries,
    withheld: PositionSet,
    unacked: Held<Holder>,
    ungranted: UngrantedClaims,
    withdrawn: Withdrawn,
    dead_letters: DeadLetters,
    /// Messages that were dropped, and whose removal must still be recorded.
    dropped: Vec<(DeathReason, Position)>,
}

impl Inventory {
    #[inline]
    pub(crate) fn count(&self, state: MessageState) -> u64 {
        match state {
            MessageState::Admitted => self.admitted,
            MessageState::Scheduled => self.scheduled().map_or(0, Delayed::len),
            MessageState::Ready => self
                .live
                .saturating_sub(self.unacked.len() as u64 + self.withheld.count() + self.retries.len()),
            MessageState::Retrying => self.retries.len(),
            MessageState::Withheld => self.withheld.count(),
            MessageState::Unacked => self.unacked.len() as u64,
            MessageState::Withdrawn => self.withdrawn.len(),
            MessageState::DeadLettering => self.dead_letters.len() as u64,
        }
    }

    /// Returns the number of messages in the states that `includes` selects.
    pub(crate) fn total(&self, includes: impl Fn(MessageState) -> bool) -> u64 {
        MessageState::ALL.into_iter().filter(|state| includes(*state)).map(|state| self.count(state)).sum()
    }

    /// Whether there is no message in any state, and no removal left to record.
    pub(crate) fn is_empty(&self) -> bool {
        self.total(|_| true) == 0 && self.dropped.is_empty()
    }

    /// Returns the number of messages that are ready, retrying, withheld or unacknowledged.
    pub(crate) fn live(&self) -> u64 {
        self.live
    }

    pub(crate) fn admitted(&self) -> u64 {
        self.admitted
    }

    pub(crate) fn admitted_bytes(&self) -> u64 {
        self.admitted_bytes
    }

    /// Returns the total body size of the ready messages whose size is known. `drop-head` uses this value, so that no
    /// message is dropped because of an estimate.
    pub(crate) fn ready_bytes(&self) -> u64 {
        self.ready_bytes
    }

    /// Returns the total body size of the ready messages, using an estimate for those of unknown size.
    pub(crate) fn estimated_ready_bytes(&self) -> u64 {
        let unknown = self.estimate_bytes(self.unknown_size.count());
        if self.count(MessageState::Ready) == 0 { 0 } else { self.ready_bytes.saturating_add(unknown) }
    }

    /// Returns the number and body size of the messages that will become ready when their delay ends.
    pub(crate) fn delayed(&self) -> Amount {
        let mut delayed = self.scheduled().map(Delayed::waiting).unwrap_or_default();
        delayed.add(Amount { messages: self.retries.len(), bytes: self.retries.bytes() });
        delayed
    }

    /// Returns the size of the messages that count towards a virtual host's `max-bytes`.
    pub(crate) fn stored_bytes(&self) -> u64 {
        // A size of 0 means that it is unknown.
        let size =
            |holder: &Holder| if holder.size == 0 { self.unknown_size_mean } else { u64::from(holder.size) };
        let withheld = self.estimate_bytes(self.withheld.count());
        let waiting = [
            self.admitted_bytes,
            self.estimated_ready_bytes(),
            self.delayed().bytes,
            withheld,
            self.withdrawn.bytes(),
        ];
        let estimates = [
            self.recent_sizes.limited_to(self.held()).other_bytes,
            self.recent_sizes.limited_to(self.dead_letters.len() as u64).body_bytes,
        ];
        self.unacked.values().map(size).chain(waiting).chain(estimates).fold(0, u64::saturating_add)
    }

    /// Returns the number of messages that are admitted, live or being dead-lettered.
    fn held(&self) -> u64 {
        self.admitted + self.live + self.dead_letters.len() as u64
    }

    /// Records the sizes of a message that is about to be admitted.
    pub(super) fn record_sizes(&mut self, body_bytes: u64, total_bytes: u64) {
        let held = self.held();
        let sizes = &mut self.recent_sizes;
        if sizes.messages > held.saturating_mul(2) {
            *sizes = sizes.limited_to(held);
        }
        sizes.unsampled = held.saturating_sub(sizes.messages);
        sizes.messages += 1;
        sizes.body_bytes = sizes.body_bytes.saturating_add(body_bytes);
        sizes.other_bytes = sizes.other_bytes.saturating_add(total_bytes.saturating_sub(body_bytes));
    }

    /// Returns the mean size of the messages without their bodies. Inherited ones count as empty, because an
    /// overestimate would drop history.
    pub(crate) fn mean_other_bytes(&self) -> u64 {
        let RecentSizes { messages, other_bytes, unsampled, .. } = self.recent_sizes;
        other_bytes.checked_div(messages + unsampled).unwrap_or_default()
    }

    /// Estimates the body size of messages that an earlier leader delivered.
    pub(super) fn estimate_bytes(&self, messages: u64) -> u64 {
        messages.saturating_mul(self.unknown_size_mean)
    }

    /// Returns an upper bound on the body size of the messages that are ready or withheld.
    pub(super) fn max_ready_bytes(&self) -> u64 {
        let is_exact = self.withheld.is_empty() && !self.has_unknown_sizes();
        self.ready_bytes.saturating_add(if is_exact { 0 } else { self.inherited_bytes })
    }

    pub(super) fn has_unknown_sizes(&self) -> bool {
        !(self.unknown_size.is_empty() && self.unmeasured.is_empty())
    }

    /// Whether the queue has started to read the unknown sizes, and has not finished.
    pub(crate) fn is_measuring(&self) -> bool {
        !self.defers_sizes && (self.is_reading_sizes || self.has_unknown_sizes())
    }

    pub(crate) fn defers_sizes(&self) -> bool {
        self.defers_sizes
    }

    pub(crate) fn stop_deferring_sizes(&mut self) {
        self.defers_sizes = false;
        // Most claimed messages have been settled by now.
        let held = self.unacked.iter().map(|(position, _)| position).chain(self.retries.positions());
        self.unmeasured = held.filter(|at| self.unmeasured.contains(*at)).map(PositionRange::one).collect();
    }

    pub(super) fn record_unmeasured(&mut self, range: PositionRange) {
        self.unmeasured.insert_range(range);
    }

    pub(crate) fn withheld(&self) -> &PositionSet {
        &self.withheld
    }

    pub(crate) fn unacked(&self) -> &Held<Holder> {
        &self.unacked
    }

    pub(super) fn ungranted(&self) -> &UngrantedClaims {
        &self.ungranted
    }

    pub(super) fn ungranted_mut(&mut self) -> &mut UngrantedClaims {
        &mut self.ungranted
    }

    pub(super) fn withdrawn(&self) -> &Withdrawn {
        &self.withdrawn
    }

    pub(crate) fn dropped(&self) -> &[(DeathReason, Position)] {
        &self.dropped
    }

    pub(crate) fn retries(&self) -> &DelayedRetries {
        &self.retries
    }

    pub(super) fn retries_mut(&mut self) -> &mut DelayedRetries {
        &mut self.retries
    }

    pub(crate) fn dead_letters(&self) -> &DeadLetters {
        &self.dead_letters
    }

    pub(crate) fn dead_letters_mut(&mut self) -> &mut DeadLetters {
        &mut self.dead_letters
    }

    pub(crate) fn scheduled(&self) -> Option<&Delayed> {
        self.scheduled.as_deref()
    }

    pub(crate) fn scheduled_mut(&mut self) -> Option<&mut Delayed> {
        self.scheduled.as_deref_mut()
    }

    pub(crate) fn scheduled_or_default(&mut self) -> &mut Delayed {
        self.scheduled.get_or_insert_default()
    }

    pub(super) fn admit(&mut self, bytes: u64) {
        self.admitted += 1;
        self.admitted_bytes = self.admitted_bytes.saturating_add(bytes);
    }

    pub(super) fn finish_admission(&mut self, bytes: u64) {
        self.admitted = self.admitted.saturating_sub(1);
        self.admitted_bytes = self.admitted_bytes.saturating_sub(bytes);
    }

    /// Adds ready messages.
    pub(super) fn enqueue(&mut self, messages: u64, bytes: u64) {
        self.live += messages;
        self.ready_bytes = self.ready_bytes.saturating_add(bytes);
    }

    /// Replaces the counts of a stream, whose log knows them.
    pub(super) fn recount(&mut self, (messages, bytes): (u64, u64)) {
        (self.live, self.ready_bytes) = (messages, bytes);
    }

    /// Adds messages that an earlier leader may have delivered.
    pub(super) fn inherit(&mut self, withheld: &PositionSet, bytes: u64) {
        self.inherited_bytes = self.inherited_bytes.saturating_add(bytes);
        self.defers_sizes |= !withheld.is_empty();
        self.live += withheld.ranges().map(|range| self.withheld.insert_range(range)).sum::<u64>();
        self.unknown_size_mean = self.inherited_bytes / self.withheld.count().max(1);
    }

    /// Counts the bytes of a message that is ready again. A size of 0 means that it is unknown.
    pub(super) fn enter_ready(&mut self, position: Position, size: u32) {
        if size == 0 {
            self.unknown_size.insert(position);
        }
        self.ready_bytes = self.ready_bytes.saturating_add(size.into());
    }

    /// Stops counting the bytes of a message that is no longer ready.
    #[inline]
    pub(super) fn leave_ready(&mut self, position: Position, bytes: u64) {
        if self.unknown_size.is_empty() || !self.unknown_size.remove(position) {
            self.ready_bytes = self.ready_bytes.saturating_sub(bytes);
        }
    }

    /// Records the size of a ready message that has been read.
    pub(super) fn learn_size(&mut self, position: Position, bytes: u64) {
        if self.unknown_size.remove(position) {
            self.ready_bytes = self.ready_bytes.saturating_add(bytes);
        }
    }

    /// Records the expiry time and size of a message that an earlier leader delivered, so that it can expire unread.
    pub(super) fn learn_expiry(&mut self, position: Position, expires: UnixMillis, size: u32) {
        self.retries.learn_expiry(position, expires, size);
        if let Some(&holder) = self.unacked.get(position) {
            self.unacked.insert(position, Holder { expires, size, ..holder });
        }
    }

    /// Starts reading messages of unknown size.
    pub(super) fn start_sizes_read(&mut self) -> Option<Read> {
        let unknown = if self.unknown_size.is_empty() { &self.unmeasured } else { &self.unknown_size };
        let lane = LaneId::at(unknown.first().filter(|_| !self.is_reading_sizes)?);
        self.is_reading_sizes = true;
        let ranges = unknown.ranges().take_while(|range| LaneId::at(range.first) == lane);
        Some(Read::new(Purpose::Sizes, ranges.take(SIZES_PER_READ as usize).collect(), SIZES_PER_READ))
    }

    /// Ends a read that has searched these ranges.
    pub(super) fn finish_sizes_read(&mut self, covered: &[PositionRange]) {
        self.is_reading_sizes = false;
        for range in covered {
            self.unknown_size.take_range(*range);
            self.unmeasured.take_range(*range);
        }
    }

    /// Resets the byte count, which is an estimate after a failover, if no message is ready.
    pub(crate) fn reset_estimate(&mut self) {
        if self.count(MessageState::Ready) == 0 {
            self.ready_bytes = 0;
            self.unknown_size.clear();
        }
    }

    /// Records that a client holds a message.
    pub(super) fn hold(&mut self, position: Position, holder: Holder) {
        self.unacked.insert(position, holder);
    }

    /// Takes the selected deliveries in a range from their holders. The caller gives each its next state.
    pub(super) fn take_unacked(
        &mut self,
        range: PositionRange,
        wanted: impl Fn(SessionId, Option<SubscriptionId>) -> bool,
    ) -> Vec<(Position, Holder)> {
        let mut taken = Vec::new();
        let wanted = |_, holder: &Holder| wanted(holder.session, holder.subscription);
        self.unacked.take_range(range, wanted, |position, holder| taken.push((position, holder)));
        taken
    }

    /// Removes a session's deliveries in a range, and passes each to `settled`.
    pub(super) fn settle(
        &mut self,
        session: SessionId,
        range: PositionRange,
        settled: impl FnMut(Position, Holder),
    ) {
        let before = self.unacked.len();
        self.unacked.take_range(range, |_, holder| holder.session == session, settled);
        self.remove((before - self.unacked.len()) as u64);
    }

    pub(super) fn withhold(&mut self, position: Position) {
        self.withheld.insert(position);
    }

    /// Takes the withheld messages in a range. The caller gives each its next state.
    pub(super) fn take_withheld(&mut self, range: PositionRange) -> Vec<PositionRange> {
        self.withheld.take_range(range)
    }

    /// Makes all withheld messages ready, and returns them.
    pub(super) fn release_withheld(&mut self) -> PositionSet {
        for range in self.withheld.ranges() {
            self.unknown_size.insert_range(range);
        }
        std::mem::take(&mut self.withheld)
    }

    pub(super) fn withdraw(&mut self, ready: Ready, retry_at: Option<UnixMillis>) {
        self.remove_ready(ready.position, body_size(&ready.message));
        self.withdrawn.insert(ready, retry_at);
    }

    pub(super) fn take_withdrawn(&mut self, position: Position) -> Option<(Ready, Option<UnixMillis>)> {
        self.withdrawn.remove(position)
    }

    pub(super) fn remove_ready(&mut self, position: Position, bytes: u64) {
        self.leave_ready(position, bytes);
        self.remove(1);
    }

    /// Removes messages that the caller has taken out of their previous state.
    pub(super) fn remove(&mut self, messages: u64) {
        self.live = self.live.saturating_sub(messages);
    }

    /// Keeps the reason why a message was removed without a dead letter, until it is recorded.
    pub(super) fn record_drop(&mut self, position: Position, reason: DeathReason) {
        self.dropped.push((reason, position));
    }

    pub(crate) fn take_dropped(&mut self) -> Vec<(DeathReason, Position)> {
        std::mem::take(&mut self.dropped)
    }

    /// Removes the messages that are ready, retrying or withdrawn, and optionally the dead letters. Returns their
    /// number, and the positions that the store must keep.
    pub(super) fn purge(&mut self, includes_dead_letters: bool) -> (u64, PositionSet) {
        let before = self.total(|_| true);
        self.live = self.count(MessageState::Unacked) + self.count(MessageState::Withheld);
        (self.retries, self.withdrawn) = Default::default();
        if includes_dead_letters {
            self.dead_letters = DeadLetters::default();
        }
        self.reset_estimate();
        let held = self.unacked.ranges(|_| true).into_iter().chain(self.withheld.ranges());
        let kept = held.chain(self.dead_letters.positions().map(PositionRange::one)).collect();
        (before - self.total(|_| true), kept)
    }
}
