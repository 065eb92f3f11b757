//! The unacknowledged deliveries of a channel, by delivery tag (0-9-1 §1.8.3.13 to 1.8.3.16).

use warren_types::spare::Fifo;
use warren_types::{DeliveryRef, DeliveryTag};

/// Which deliveries a settlement covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AckScope {
    One(u64),
    UpTo(u64),
    AllOutstanding,
}

impl AckScope {
    /// Converts a delivery tag and its `multiple` flag. Tag 0 means all outstanding deliveries if `multiple`
    /// is set, and is an unknown tag otherwise.
    pub(crate) fn from_wire(tag: u64, multiple: bool) -> Self {
        match (tag, multiple) {
            (0, true) => Self::AllOutstanding,
            (tag, true) => Self::UpTo(tag),
            (tag, false) => Self::One(tag),
        }
    }
}

/// The tag was never issued on this channel, or is already settled (406).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown delivery tag {0}")]
pub(crate) struct UnknownDeliveryTag(pub(crate) u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EntryState {
    /// The client has not settled the delivery yet.
    Open,
    /// The delivery was settled in a transaction that has not been committed yet.
    InTransaction,
    /// The delivery exceeded the consumer timeout and was requeued. Settling it has no effect.
    Overdue,
    /// The delivery is settled. The entry is removed once all earlier entries are settled, or when half of
    /// all entries are settled.
    Settled,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    tag: u64,
    held: EntryState,
    /// Whether the delivery counts against the channel-wide prefetch.
    counted: bool,
    source: DeliveryRef,
    /// When the message was delivered.
    since_ms: u64,
}

/// A channel's unacknowledged deliveries, ordered by tag. Settling in order takes constant time, and settling
/// out of order takes a binary search.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    last_tag: u64,
    entries: Fifo<Entry>,
    /// The number of unsettled entries.
    unsettled: usize,
    /// The number of unsettled entries that count against the channel-wide prefetch.
    counted: usize,
}

/// The minimum number of settled entries that makes compaction worthwhile.
const COMPACTION_THRESHOLD: usize = 64;

impl Ledger {
    /// Issues the next tag. Automatically acknowledged deliveries use one too.
    pub(crate) fn next_tag(&mut self) -> DeliveryTag {
        self.last_tag += 1;
        DeliveryTag(self.last_tag)
    }

    /// Adds a delivery under the tag that was just issued.
    pub(crate) fn hold(&mut self, tag: DeliveryTag, source: DeliveryRef, counted: bool, since_ms: u64) {
        self.entries.push_back(Entry { tag: tag.0, held: EntryState::Open, counted, source, since_ms });
        self.unsettled += 1;
        self.counted += usize::from(counted);
    }

    /// Returns the number of unsettled deliveries, including those settled in an uncommitted transaction.
    pub(crate) fn outstanding(&self) -> usize {
        self.unsettled
    }

    /// Returns the number of deliveries that count against the channel-wide prefetch.
    pub(crate) fn counted(&self) -> usize {
        self.counted
    }

    /// Makes all outstanding deliveries count against the channel-wide prefetch.
    pub(crate) fn count_all(&mut self) {
        for entry in &mut *self.entries {
            entry.counted = true;
        }
        self.counted = self.unsettled;
    }

    /// Settles the deliveries in `scope`, in tag order.
    ///
    /// # Errors
    /// Returns [`UnknownDeliveryTag`] if the given tag is not outstanding, even if `multiple` was set. In
    /// that case, nothing is settled.
    pub(crate) fn settle(
        &mut self,
        scope: AckScope,
        mut settled: impl FnMut(DeliveryRef),
    ) -> Result<(), UnknownDeliveryTag> {
        self.visit(scope, EntryState::Settled, |entry| settled(entry.source))?;
        self.compact();
        Ok(())
    }

    /// Like [`Self::settle`], but keeps the deliveries in the ledger until the transaction ends. Returns
    /// their tags.
    pub(crate) fn settle_in_transaction(&mut self, scope: AckScope) -> Result<Vec<u64>, UnknownDeliveryTag> {
        let mut tags = Vec::new();
        self.visit(scope, EntryState::InTransaction, |entry| tags.push(entry.tag))?;
        Ok(tags)
    }

    fn visit(
        &mut self,
        scope: AckScope,
        to: EntryState,
        mut each: impl FnMut(&Entry),
    ) -> Result<(), UnknownDeliveryTag> {
        let range = match scope {
            AckScope::One(tag) => {
                let index = self.open_index(tag)?;
                index..index + 1
            }
            AckScope::UpTo(tag) => 0..self.open_index(tag)? + 1,
            AckScope::AllOutstanding => 0..self.entries.len(),
        };
        for entry in self.entries.range_mut(range) {
            match entry.held {
                EntryState::Open => {
                    each(entry);
                    entry.held = to;
                }
                EntryState::Overdue => entry.held = EntryState::Settled,
                EntryState::InTransaction | EntryState::Settled => continue,
            }
            if entry.held == EntryState::Settled {
                self.unsettled -= 1;
                self.counted -= usize::from(entry.counted);
            }
        }
        Ok(())
    }

    fn open_index(&self, tag: u64) -> Result<usize, UnknownDeliveryTag> {
        self.index_of(tag)
            .filter(|index| {
                let held = self.entries.get(*index).map(|entry| entry.held);
                matches!(held, Some(EntryState::Open | EntryState::Overdue))
            })
            .ok_or(UnknownDeliveryTag(tag))
    }

    fn index_of(&self, tag: u64) -> Option<usize> {
        let first = self.entries.front()?.tag;
        let guess = usize::try_from(tag.checked_sub(first)?).ok()?;
        match self.entries.get(guess) {
            Some(entry) if entry.tag == tag => Some(guess),
            // The tags have gaps, because some entries were compacted or never added.
            Some(_) | None => self.entries.binary_search_by_key(&tag, |entry| entry.tag).ok(),
        }
    }

    fn compact(&mut self) {
        while self.entries.front().is_some_and(|entry| entry.held == EntryState::Settled) {
            self.entries.pop_front();
        }
        if self.entries.len() > 2 * self.unsettled + COMPACTION_THRESHOLD {
            self.entries.retain(|entry| entry.held != EntryState::Settled);
        }
    }

    /// Returns the references of the deliveries with the given tags, so that a commit can settle them.
    pub(crate) fn sources(&self, tags: &[u64]) -> Vec<DeliveryRef> {
        tags.iter()
            .filter_map(|tag| self.index_of(*tag).and_then(|index| self.entries.get(index)))
            .map(|entry| entry.source)
            .collect()
    }

    /// Ends the transaction in which the given deliveries were settled. A commit settles them, and a rollback
    /// leaves them outstanding.
    ///
    /// This takes one lookup per tag, regardless of the number of outstanding deliveries.
    pub(crate) fn end_transaction(&mut self, tags: impl IntoIterator<Item = u64>, committed: bool) {
        for tag in tags {
            let Some(index) = self.index_of(tag) else { continue };
            let entry = self.entries.get_mut(index).filter(|entry| entry.held == EntryState::InTransaction);
            let Some(entry) = entry else { continue };
            if committed {
                entry.held = EntryState::Settled;
                self.unsettled -= 1;
                self.counted -= usize::from(entry.counted);
            } else {
                entry.held = EntryState::Open;
            }
        }
        self.compact();
    }

    /// Marks deliveries as overdue and returns them. The client may still settle them, with no effect.
    /// Deliveries settled in a transaction are skipped. `overdue` is passed the time of each delivery.
    pub(crate) fn take_overdue(
        &mut self,
        mut overdue: impl FnMut(&DeliveryRef, u64) -> bool,
    ) -> Vec<DeliveryRef> {
        let mut taken = Vec::new();
        for entry in self.entries.iter_mut().filter(|entry| entry.held == EntryState::Open) {
            if overdue(&entry.source, entry.since_ms) {
                entry.held = EntryState::Overdue;
                taken.push(entry.source);
            }
        }
        taken
    }

    /// Returns the deliveries that the client holds, each with its time.
    pub(crate) fn held(&self) -> impl Iterator<Item = (DeliveryRef, u64)> {
        let is_held = |entry: &&Entry| matches!(entry.held, EntryState::Open | EntryState::InTransaction);
        self.entries.iter().filter(is_held).map(|entry| (entry.source, entry.since_ms))
    }

    /// Empties the ledger and returns all outstanding deliveries in tag order, including those settled in an
    /// uncommitted transaction.
    pub(crate) fn drain(&mut self) -> Vec<DeliveryRef> {
        self.unsettled = 0;
        self.counted = 0;
        let held = |entry: &Entry| matches!(entry.held, EntryState::Open | EntryState::InTransaction);
        std::mem::take(&mut self.entries).into_iter().filter(held).map(|entry| entry.source).collect()
    }
}

#[cfg(test)]
mod tests {
    use warren_types::{Position, QueueHost, QueueId, ShardId};

    use super::*;

    #[test]
    fn a_drained_ledger_returns_its_memory() {
        let mut ledger = Ledger::default();
        let (host, queue) = (QueueHost::Shard(ShardId(1)), QueueId(1));
        for position in (1..=10_000).map(Position) {
            let tag = ledger.next_tag();
            ledger.hold(tag, DeliveryRef { host, queue, position, subscription: None }, true, 0);
        }
        assert_eq!(ledger.drain().len(), 10_000);
        assert!(ledger.entries.capacity() < 100);
    }

    #[test]
    fn ending_a_transaction_affects_only_its_own_settlements() {
        let mut ledger = Ledger::default();
        for number in 1..=400 {
            let tag = ledger.next_tag();
            let (host, queue) = (QueueHost::Shard(ShardId(1)), QueueId(1));
            let source = DeliveryRef { host, queue, position: Position(number), subscription: None };
            ledger.hold(tag, source, true, 0);
        }
        // Settle enough entries to trigger compaction.
        for tag in 2..=301 {
            ledger.settle(AckScope::One(tag), |_| ()).unwrap();
        }
        let rolled_back = ledger.settle_in_transaction(AckScope::UpTo(310)).unwrap();
        assert_eq!(rolled_back, [1, 302, 303, 304, 305, 306, 307, 308, 309, 310]);
        ledger.end_transaction(rolled_back, false);
        assert_eq!((ledger.outstanding(), ledger.counted()), (100, 100));
        let committed = ledger.settle_in_transaction(AckScope::One(399)).unwrap();
        ledger.end_transaction(committed, true);
        assert_eq!((ledger.outstanding(), ledger.counted()), (99, 99));
        assert_eq!(ledger.settle(AckScope::One(399), |_| ()), Err(UnknownDeliveryTag(399)));
        let mut open = 0;
        ledger.settle(AckScope::AllOutstanding, |_| open += 1).unwrap();
        assert_eq!(open, 99);
    }
}
