//! Messages that have left the queue and are being published to its dead-letter exchange. The store keeps
//! them until their copies are stored, so that a new leader finds them and publishes them again.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use warren_proto::shard::StoredMessage;
use warren_types::history::Cause;
use warren_types::parking::ParkCause;
use warren_types::{Message, Position, PositionRange, QueueId, QueueSettings};

use super::size_of;
use crate::{DeadLetter, DeadLetterFailure, DeathReason};

/// Maximum number of dead letters per queue that the broker publishes at a time.
const IN_FLIGHT_MESSAGES: usize = 256;
/// Maximum total size of a queue's dead letters in flight. One message is always allowed.
const IN_FLIGHT_BYTES: u64 = 4 << 20;

/// Maximum number of dead letters retained until a destination queue accepts them. At this limit, no further
/// message is dead-lettered.
const MAX_RETAINED: usize = 65_536;

/// The dead letters of one queue. Each position is in exactly one of `unread`, `due` and
/// `in_flight`.
#[derive(Debug, Default)]
pub(crate) struct DeadLetters {
    /// Dead letters whose bodies have yet to be read from the store.
    unread: BTreeMap<Position, Unread>,
    /// The unread dead letters in the order in which they left the queue. They are published in
    /// this order.
    order: BTreeMap<u64, Position>,
    /// The next key in `order`.
    next: u64,
    /// Dead letters to pass to the broker in this flush, with their failed deliveries.
    due: VecDeque<(Position, DeathReason, u32, Message)>,
    /// Dead letters that the broker is publishing.
    in_flight: BTreeMap<Position, InFlight>,
    bytes: u64,
    /// The deaths that have yet to be written to the state lane.
    unstored: Vec<Death>,
}

/// What a new leader needs in order to continue with a dead letter.
#[derive(Clone, Copy, Debug)]
pub(super) struct Death {
    pub(super) position: Position,
    pub(super) reason: DeathReason,
    /// The size of the body; 0 if the message is below the delivered mark, where a new leader does not count it.
    pub(super) size: u32,
    pub(super) failures: u32,
    /// Whether a rejection adds a failure to `failures`.
    pub(super) has_failed: bool,
}

#[derive(Clone, Copy, Debug)]
struct Unread {
    reason: DeathReason,
    /// The key in `order`.
    rank: u64,
    /// The failed deliveries that this leader knows of. The store also has those under earlier leaders.
    failures: u32,
    /// Whether a rejection adds a failure that neither count includes.
    has_failed: bool,
}

/// A dead letter that is being published.
#[derive(Debug)]
struct InFlight {
    reason: DeathReason,
    size: u64,
    failures: u32,
    /// A policy may change the queue's settings before the publish is confirmed.
    settings: Arc<QueueSettings>,
}

/// Returns the cause of a dead letter's removal. With a `failure`, it is parked.
fn cause_of(
    reason: DeathReason,
    failures: u32,
    settings: &QueueSettings,
    failure: Option<DeadLetterFailure>,
) -> Cause {
    let dead_letter_exchange = settings.dead_letter_exchange.clone();
    let cause = Cause { dead_letter_exchange, ..Cause::new(reason.removal_reason()) };
    let Some(failure) = failure else { return cause };
    let has_exchange = settings.dead_letter_exchange.is_some();
    let parked = match failure {
        _ if has_exchange && settings.is_at_least_once() => ParkCause::AtLeastOnce,
        _ if reason == DeathReason::DeliveryLimit => ParkCause::DeliveryLimit,
        // The dead letter has outlasted its policy, which may have been at-least-once.
        _ if !has_exchange => ParkCause::AtLeastOnce,
        DeadLetterFailure::Unroutable => ParkCause::Unroutable,
        DeadLetterFailure::Refused => ParkCause::Refused,
        DeadLetterFailure::Cycle => ParkCause::Cycle,
    };
    Cause { parked: Some(parked), deliveries: failures, ..cause }
}

impl DeadLetters {
    /// Whether the limit on dead letters in flight has been reached.
    pub(crate) fn is_full(&self) -> bool {
        self.due.len() + self.in_flight.len() >= IN_FLIGHT_MESSAGES || self.bytes >= IN_FLIGHT_BYTES
    }

    /// Returns how many more messages may be dead-lettered now. The limit is higher if `kept` is set, as it
    /// is for at-least-once dead-lettering. Dead letters that have not been read from the store count towards
    /// the limit.
    pub(crate) fn capacity(&self, kept: bool) -> usize {
        let now = if self.is_full() { 0 } else { IN_FLIGHT_MESSAGES - self.due.len() - self.in_flight.len() };
        let later = if kept { MAX_RETAINED } else { 0 };
        (now + later).saturating_sub(self.unread.len())
    }

    /// Returns whether any dead letter has yet to be read from the store. Later dead letters must wait behind
    /// it.
    pub(crate) fn has_unread(&self) -> bool {
        !self.unread.is_empty()
    }

    /// Whether any dead letter is in flight.
    pub(crate) fn has_in_flight(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// The total number of dead letters.
    pub(crate) fn len(&self) -> usize {
        self.unread.len() + self.due.len() + self.in_flight.len()
    }

    /// Adds a message that is in memory.
    pub(crate) fn add(&mut self, position: Position, reason: DeathReason, failures: u32, message: Message) {
        self.bytes = self.bytes.saturating_add(size_of(&message));
        self.due.push_back((position, reason, failures, message));
    }

    /// Adds a message whose body must be read first.
    pub(crate) fn add_unread(&mut self, position: Position, reason: DeathReason, failures: u32) {
        let unread = Unread { reason, rank: self.next, failures, has_failed: false };
        if let Some(Unread { rank, .. }) = self.unread.insert(position, unread) {
            self.order.remove(&rank);
        }
        self.order.insert(self.next, position);
        self.next += 1;
    }

    /// Moves these unread dead letters ahead of the others, in the given order.
    pub(super) fn move_to_front(&mut self, first: Vec<Position>) {
        let (earlier_order, start) = (std::mem::take(&mut self.order), self.next);
        for position in first.into_iter().chain(earlier_order.into_values()) {
            if let Some(unread) = self.unread.get_mut(&position).filter(|unread| unread.rank < start) {
                unread.rank = self.next;
                self.order.insert(self.next, position);
                self.next += 1;
            }
        }
    }

    /// Records that the rejection of this unread dead letter was a failed delivery.
    pub(crate) fn count_failed_rejection(&mut self, position: Position) {
        if let Some(unread) = self.unread.get_mut(&position) {
            unread.has_failed = true;
        }
        if let Some(death) = self.unstored.last_mut().filter(|death| death.position == position) {
            death.has_failed = true;
        }
    }

    /// Corrects the count of an unread dead letter whose earlier failures were not known when it died.
    pub(super) fn raise_failures(&mut self, position: Position, failures: u32) {
        if let Some(unread) = self.unread.get_mut(&position).filter(|unread| !unread.has_failed) {
            unread.failures = unread.failures.max(failures);
        }
    }

    pub(super) fn push_unstored(&mut self, death: Death) {
        self.unstored.push(death);
    }

    pub(super) fn has_unstored(&self) -> bool {
        !self.unstored.is_empty()
    }

    pub(super) fn take_unstored(&mut self) -> Vec<Death> {
        std::mem::take(&mut self.unstored)
    }

    /// Returns why a message is being dead-lettered, if it is.
    pub(super) fn reason(&self, position: Position) -> Option<DeathReason> {
        let due = || self.due.iter().find(|(other, ..)| *other == position).map(|(_, reason, ..)| *reason);
        let in_flight = || self.in_flight.get(&position).map(|letter| letter.reason);
        self.unread.get(&position).map(|unread| unread.reason).or_else(in_flight).or_else(due)
    }

    /// Returns the positions to read next: the first unread dead letter and the consecutive ones that follow
    /// it.
    pub(crate) fn start_next_read(&self) -> Option<PositionRange> {
        if self.is_full() {
            return None;
        }
        let mut positions = self.order.values();
        let first = *positions.next()?;
        let mut last = first;
        for position in positions.take(IN_FLIGHT_MESSAGES) {
            if *position != last.next() {
                break;
            }
            last = *position;
        }
        Some(PositionRange { first, last })
    }

    /// Accepts a message that was read from the store. Returns false if it is not a dead letter.
    pub(crate) fn read(&mut self, stored: &StoredMessage) -> bool {
        let position = stored.position;
        let Some(Unread { reason, rank, failures, has_failed }) = self.unread.get(&position).copied() else {
            return false;
        };
        // A message that is out of order is read again when its turn comes.
        if self.is_full() || self.order.keys().next() != Some(&rank) {
            return true;
        }
        self.unread.remove(&position);
        self.order.remove(&rank);
        let failures = failures.max(stored.delivery_count).saturating_add(has_failed.into());
        self.add(position, reason, failures, stored.message.clone());
        true
    }

    /// Drops unread dead letters in this range, which the store no longer has.
    pub(crate) fn drop_missing(&mut self, range: PositionRange) {
        while range.count() > 0
            && let Some((position, Unread { rank, .. })) = self.unread.range(range.first..=range.last).next()
        {
            let (position, rank) = (*position, *rank);
            self.unread.remove(&position);
            self.order.remove(&rank);
        }
    }

    /// Takes the dead letters that are due, and marks them as in flight.
    pub(crate) fn take_due(
        &mut self,
        queue: QueueId,
        settings: &Arc<QueueSettings>,
    ) -> impl Iterator<Item = Box<DeadLetter>> + use<> {
        let due = std::mem::take(&mut self.due);
        for &(position, reason, failures, ref message) in &due {
            let settings = Arc::clone(settings);
            self.in_flight.insert(position, InFlight { reason, size: size_of(message), failures, settings });
        }
        let settings = Arc::clone(settings);
        due.into_iter().map(move |(position, reason, failures, message)| {
            Box::new(DeadLetter {
                queue,
                position,
                reason,
                failures,
                message,
                settings: Arc::clone(&settings),
            })
        })
    }

    /// Removes a dead letter that its destination queues have stored, or that has failed. Returns the cause of its
    /// removal, or `None` if no dead letter is in flight at this position.
    pub(crate) fn complete(
        &mut self,
        position: Position,
        failure: Option<DeadLetterFailure>,
    ) -> Option<Cause> {
        let InFlight { reason, size, failures, settings } = self.in_flight.remove(&position)?;
        self.bytes = self.bytes.saturating_sub(size);
        Some(cause_of(reason, failures, &settings, failure))
    }

    /// Returns the causes with which the dead letters of a deleted queue are parked.
    pub(crate) fn abandon(&self, settings: &QueueSettings) -> Vec<(Cause, PositionRange)> {
        let unread = self.unread.iter().map(|(position, letter)| (*position, letter.reason, letter.failures));
        let due = self.due.iter().map(|(position, reason, failures, _)| (*position, *reason, *failures));
        let in_flight =
            self.in_flight.iter().map(|(position, letter)| (*position, letter.reason, letter.failures));
        let park = |(position, reason, failures)| {
            (
                cause_of(reason, failures, settings, Some(DeadLetterFailure::Unroutable)),
                PositionRange::one(position),
            )
        };
        in_flight.chain(due).chain(unread).map(park).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.unread.is_empty() && self.due.is_empty() && self.in_flight.is_empty()
    }

    /// Iterates over the positions of all dead letters. The store must keep these messages.
    pub(crate) fn positions(&self) -> impl Iterator<Item = Position> {
        let due = self.due.iter().map(|(position, ..)| *position);
        self.unread.keys().copied().chain(due).chain(self.in_flight.keys().copied())
    }
}
