//! Messages that have left the queue and are being published to its dead-letter exchange. The store keeps
//! them until their copies are stored, so that a new leader finds them and publishes them again.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use warren_types::{Message, Position, PositionRange, QueueId, QueueSettings};

use super::size_of;
use crate::{DeadLetter, DeathReason};

/// Maximum number of one queue's dead letters that the shell publishes at a time.
const OUT_MESSAGES: usize = 256;
/// Maximum size of those dead letters; one message is always allowed.
const OUT_BYTES: u64 = 4 << 20;

/// Maximum number of dead letters kept until a queue accepts them. At this limit no further message is
/// dead-lettered.
const KEPT: usize = 65_536;

/// The dead letters of one queue; each position is in one of `unread`, `due` and `out`.
#[derive(Debug, Default)]
pub(crate) struct DeadLetters {
    /// Dead letters whose bodies must be read first, each with its place in `order`.
    unread: BTreeMap<Position, (DeathReason, u64)>,
    /// The unread ones in the order in which they were removed, which is that of publishing.
    order: BTreeMap<u64, Position>,
    /// The next place in `order`.
    next: u64,
    /// Dead letters to be given to the shell in this flush.
    due: VecDeque<(Position, DeathReason, Message)>,
    /// Dead letters that the shell is publishing, with their sizes.
    out: BTreeMap<Position, u64>,
    bytes: u64,
}

impl DeadLetters {
    /// Whether the limit on dead letters in flight has been reached.
    pub(crate) fn is_full(&self) -> bool {
        self.due.len() + self.out.len() >= OUT_MESSAGES || self.bytes >= OUT_BYTES
    }

    /// How many more messages may be removed for now; more where dead letters may be published later. Unread
    /// ones come first.
    pub(crate) fn room(&self, kept: bool) -> usize {
        let now = if self.is_full() { 0 } else { OUT_MESSAGES - self.due.len() - self.out.len() };
        let later = if kept { KEPT } else { 0 };
        (now + later).saturating_sub(self.unread.len())
    }

    /// Whether some dead letters must be read first: further ones line up behind them.
    pub(crate) fn has_unread(&self) -> bool {
        !self.unread.is_empty()
    }

    /// Whether the shell is publishing any.
    pub(crate) fn has_out(&self) -> bool {
        !self.out.is_empty()
    }

    /// Number of all dead letters.
    pub(crate) fn len(&self) -> usize {
        self.unread.len() + self.due.len() + self.out.len()
    }

    /// Adds a message that is in memory.
    pub(crate) fn add(&mut self, position: Position, reason: DeathReason, message: Message) {
        self.bytes = self.bytes.saturating_add(size_of(&message));
        self.due.push_back((position, reason, message));
    }

    /// Adds a message whose body must be read first.
    pub(crate) fn add_unread(&mut self, position: Position, reason: DeathReason) {
        if let Some((_, place)) = self.unread.insert(position, (reason, self.next)) {
            self.order.remove(&place);
        }
        self.order.insert(self.next, position);
        self.next += 1;
    }

    /// The messages to read next: the first unread one, and those directly after it.
    pub(crate) fn read_wanted(&self) -> Option<PositionRange> {
        if self.is_full() {
            return None;
        }
        let mut positions = self.order.values();
        let first = *positions.next()?;
        let mut last = first;
        for position in positions.take(OUT_MESSAGES) {
            if *position != last.next() {
                break;
            }
            last = *position;
        }
        Some(PositionRange { first, last })
    }

    /// Takes a message that was read; `false` if it is not a dead letter.
    pub(crate) fn read(&mut self, position: Position, message: &Message) -> bool {
        let Some((reason, place)) = self.unread.get(&position).copied() else { return false };
        // A message that is not next in order is read again when it is.
        if self.is_full() || self.order.keys().next() != Some(&place) {
            return true;
        }
        self.unread.remove(&position);
        self.order.remove(&place);
        self.add(position, reason, message.clone());
        true
    }

    /// Drops unread dead letters in this range, which the store no longer has.
    pub(crate) fn lose(&mut self, range: PositionRange) {
        while range.count() > 0
            && let Some((position, (_, place))) = self.unread.range(range.first..=range.last).next()
        {
            let (position, place) = (*position, *place);
            self.unread.remove(&position);
            self.order.remove(&place);
        }
    }

    /// Gives out the dead letters that are due.
    pub(crate) fn take_due(
        &mut self,
        queue: QueueId,
        settings: &Arc<QueueSettings>,
    ) -> impl Iterator<Item = Box<DeadLetter>> {
        let due = std::mem::take(&mut self.due);
        for (position, _, message) in &due {
            self.out.insert(*position, size_of(message));
        }
        let settings = Arc::clone(settings);
        due.into_iter().map(move |(position, reason, message)| {
            Box::new(DeadLetter { queue, position, reason, message, settings: Arc::clone(&settings) })
        })
    }

    /// Removes a dead letter whose copies are stored; false if there is none at this position.
    pub(crate) fn done(&mut self, position: Position) -> bool {
        let Some(size) = self.out.remove(&position) else { return false };
        self.bytes = self.bytes.saturating_sub(size);
        true
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.unread.is_empty() && self.due.is_empty() && self.out.is_empty()
    }

    /// The positions of all dead letters, whose messages the store must keep.
    pub(crate) fn positions(&self) -> impl Iterator<Item = Position> {
        let due = self.due.iter().map(|(position, _, _)| *position);
        self.unread.keys().copied().chain(due).chain(self.out.keys().copied())
    }
}
