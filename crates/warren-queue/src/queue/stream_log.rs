//! The leader's state of a stream that replicas store in segments. The leader never looks at the stream's old messages:
//! it deduplicates new chunks, and applies retention by asking the store where to cut.

use warren_proto::shard::{References, StreamPoint, StreamState};
use warren_types::chunk::{Chunk, OwnerKind, StoredOffset};
use warren_types::{Message, Position, UnixMillis};

/// The minimum interval between searches for a new head. A full stream would otherwise start one for every publish.
const SEARCH_INTERVAL_MS: u64 = 100;

/// A stream's extent, producers and retention.
#[derive(Debug, Default)]
pub(crate) struct StreamLog {
    /// The head and the tail, once the replicas have opened the stream.
    extent: Option<(StreamPoint, StreamPoint)>,
    /// The first position of the newest chunk or message.
    last: Option<Position>,
    /// Each producer's last publishing id and each owner's epoch, including those that are not committed yet.
    producers: References,
    /// Whether the messages from before the stream was opened are gone. Until then, they are removed one by one.
    holds_oldest: bool,
    /// Whether the stream or its limits have changed since the last search started.
    has_changed: bool,
    is_searching: bool,
    next_search: UnixMillis,
}

impl StreamLog {
    /// Continues from an earlier leader. `has_older` is whether the queue has messages from before the stream's head.
    pub(crate) fn recover(state: StreamState, has_older: bool) -> Self {
        let StreamState { head, last, tail, producers, .. } = state;
        Self {
            extent: Some((head, tail)),
            last: (tail.messages > 0).then_some(last),
            producers,
            holds_oldest: !has_older,
            has_changed: true,
            ..Self::default()
        }
    }

    /// Records that the replicas store the messages from position `next` on as a stream.
    pub(crate) fn opened(&mut self, next: Position, has_older: bool) {
        if self.extent.is_none() {
            let start = StreamPoint { position: next, ..StreamPoint::default() };
            (self.extent, self.holds_oldest) = (Some((start, start)), !has_older);
        }
    }

    /// Returns whether a chunk or a stored offset has anything to store, or `None` if its writer has been fenced.
    pub(crate) fn admit(&mut self, message: &mut Message) -> Option<bool> {
        let epoch = message.take_epoch();
        (self.current_epoch(message) <= Some(epoch)).then(|| self.deduplicate(message))
    }

    /// Returns the epoch of the owner that wrote a message, if it has one.
    fn current_epoch(&self, message: &Message) -> Option<u64> {
        if let Some(stored) = StoredOffset::of(message) {
            return OwnerKind::of(stored.reference).and_then(|_| self.producers.get(stored.reference));
        }
        let chunk = Chunk::of(message).filter(|chunk| !chunk.producer.is_empty())?;
        self.producers.get(&OwnerKind::Producer.reference(chunk.producer))
    }

    /// Removes the entries that a chunk's producer has published before. Returns whether anything is left to store.
    fn deduplicate(&mut self, message: &mut Message) -> bool {
        if let Some(stored) = StoredOffset::of(message).filter(|stored| stored.is_producer) {
            self.producers.raise(stored.reference, stored.offset);
        }
        let Some(chunk) = Chunk::of(message) else { return true };
        let Some((first, last)) = chunk.id_range() else { return true };
        let known = self.producers.get(chunk.producer);
        if known.is_some_and(|known| last <= known) {
            return false;
        }
        self.producers.set(chunk.producer, last);
        if let Some(rest) = known.filter(|known| first <= *known).and_then(|known| chunk.after_id(known)) {
            message.body = rest;
        }
        true
    }

    /// Adds a committed chunk or message.
    pub(crate) fn committed(&mut self, position: Position, message: &Message) {
        if let Some((_, tail)) = &mut self.extent {
            *tail = StreamPoint { position, ..*tail }.after(message);
            (self.last, self.has_changed) = (Some(position), true);
        }
    }

    /// Returns the first position of the newest chunk or message.
    pub(crate) fn last(&self) -> Option<Position> {
        self.last
    }

    /// Returns whether the whole stream is in this log.
    pub(crate) fn holds_oldest(&self) -> bool {
        self.holds_oldest
    }

    /// Notes the position of the stream's oldest message, and returns [`Self::holds_oldest`].
    pub(crate) fn see_oldest(&mut self, position: Position) -> bool {
        self.holds_oldest |= self.extent.is_some_and(|(head, _)| position >= head.position);
        self.holds_oldest
    }

    /// Returns the number of messages and their size, if the whole stream is in this log. The store may find a head
    /// beyond the messages of which the leader has heard so far, so the totals are derived, and not counted.
    pub(crate) fn totals(&self) -> Option<(u64, u64)> {
        let (head, tail) = self.extent.filter(|_| self.holds_oldest)?;
        Some((tail.messages.saturating_sub(head.messages), tail.bytes.saturating_sub(head.bytes)))
    }

    /// Returns how many messages were ever appended, and how many of them retention has removed.
    pub(crate) fn appended_and_removed(&self) -> (u64, u64) {
        self.extent.map_or((0, 0), |(head, tail)| (tail.messages, head.messages))
    }

    /// Records that the limits have changed, or that time has passed for a stream with a maximum age.
    pub(crate) fn recheck(&mut self) {
        self.has_changed = true;
    }

    /// Returns when the next search may start, if it could have a new result.
    pub(crate) fn next_search(&self) -> Option<UnixMillis> {
        (self.holds_oldest && self.has_changed && !self.is_searching).then_some(self.next_search)
    }

    /// Starts a search for a new head if one is due.
    pub(crate) fn start_search(&mut self, now: UnixMillis) -> bool {
        let is_due = self.next_search().is_some_and(|at| at <= now);
        if is_due {
            (self.is_searching, self.has_changed) = (true, false);
            self.next_search = UnixMillis(now.0.saturating_add(SEARCH_INTERVAL_MS));
        }
        is_due
    }

    /// Ends a search. Returns the new head if the stream must be trimmed.
    pub(crate) fn finish_search(&mut self, found: Option<StreamPoint>) -> Option<StreamPoint> {
        self.is_searching = false;
        let (head, _) = self.extent.as_mut()?;
        *head = found.filter(|found| found.messages > head.messages)?;
        Some(*head)
    }
}

#[cfg(test)]
mod tests {
    use warren_types::ShortStr;
    use warren_types::chunk::{ChunkBuilder, Entry, chunk_message};

    use super::*;

    fn chunk(producer: &[u8], ids: &[u64]) -> Message {
        let mut builder = ChunkBuilder::new(producer);
        ids.iter().for_each(|id| builder.push(*id, None, Entry::Single(b"m")));
        chunk_message(ShortStr::default(), builder.finish().unwrap())
    }

    #[test]
    fn only_ids_above_the_last_one_of_their_producer_are_stored() {
        let mut log = StreamLog::default();
        let mut stored = |producer: &[u8], ids: &[u64]| {
            let mut message = chunk(producer, ids);
            if log.deduplicate(&mut message) { message.records() } else { 0 }
        };
        assert_eq!([stored(b"a", &[0]), stored(b"a", &[0]), stored(b"a", &[0, 1, 10])], [1, 0, 2]);
        assert_eq!(
            [stored(b"a", &[4]), stored(b"b", &[4]), stored(b"", &[4]), stored(b"", &[4])],
            [0, 1, 1, 1]
        );
    }

    #[test]
    fn writes_from_an_earlier_epoch_are_refused() {
        let (mut log, reference) = (StreamLog::default(), &OwnerKind::Producer.reference(b"a"));
        let stored = |offset, is_producer| {
            StoredOffset { reference, offset, is_producer }.into_message(ShortStr::default())
        };
        for (epoch, original, expected) in [
            (0, stored(1, true), Some(true)),
            (0, chunk(b"a", &[100]), None),
            (0, stored(5, false), None),
            (0, chunk(b"b", &[1]), Some(true)),
            (1, chunk(b"a", &[1]), Some(true)),
            (1, chunk(b"a", &[1]), Some(false)),
            (1, stored(5, false), Some(true)),
        ] {
            let mut message = original.clone();
            message.set_epoch(epoch);
            assert_eq!((log.admit(&mut message), message), (expected, original));
        }
    }

    #[test]
    fn totals_are_right_when_the_store_is_ahead_of_the_leader() {
        let (mut log, message) = (StreamLog::default(), chunk(b"", &[1, 2]));
        log.opened(Position(1), false);
        log.committed(Position(1), &message);
        assert!(log.start_search(UnixMillis(0)) && !log.start_search(UnixMillis(1000)));
        let third =
            StreamPoint { position: Position(1), ..StreamPoint::default() }.after(&message).after(&message);
        assert_eq!(log.finish_search(Some(third)), Some(third));
        [3, 5].into_iter().for_each(|position| log.committed(Position(position), &message));
        assert_eq!(log.totals(), Some((2, message.body.len() as u64)));
    }
}
