//! Tracks which messages were published, confirmed and delivered, with one bit each. A message is lost if it was
//! confirmed but never delivered.

use serde::Serialize;

use crate::stamp::{SEQUENCE_MAX, Stamp};

/// Message counts by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Counts {
    /// Messages written to the socket.
    pub(crate) published: u64,
    /// Messages confirmed with `basic.ack`.
    pub(crate) confirmed: u64,
    /// Messages rejected with `basic.nack`.
    pub(crate) nacked: u64,
    /// Messages returned as unroutable.
    pub(crate) returned: u64,
    /// Deliveries of this run's messages, including duplicates.
    pub(crate) delivered: u64,
    /// Deliveries that were flagged `redelivered`.
    pub(crate) redelivered: u64,
    /// Repeated deliveries of a message from the same queue.
    pub(crate) duplicates: u64,
    /// Duplicates without the `redelivered` flag, which a broker must never send.
    pub(crate) duplicates_unflagged: u64,
    /// First deliveries that arrived after a later message with the same producer and key. Without keys,
    /// they are only counted if no queue has more than one consumer.
    pub(crate) out_of_order: u64,
    /// Deliveries of messages that this run did not publish.
    pub(crate) foreign: u64,
}

impl Counts {
    /// Returns the number of deliveries, excluding duplicates.
    pub(crate) fn distinct(&self) -> u64 {
        self.delivered - self.duplicates
    }
}

/// Selects the messages to count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Selection {
    /// Messages stamped with this run's tag.
    Run(u8),
    /// All stamped messages, for draining the backlog of an earlier run.
    Any,
}

/// How messages are distributed over the queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Distribution {
    /// Number of queues.
    pub(crate) queues: usize,
    /// Whether every queue gets every message. Otherwise each message goes to one queue.
    pub(crate) is_fanout: bool,
    /// Whether the delivery order is checked: if messages have keys, or no queue has more than one consumer.
    pub(crate) in_order: bool,
    /// Number of keys that each producer uses in turn, or 1 if messages have no keys.
    pub(crate) keys: u64,
}

impl Distribution {
    /// Returns the number of deliveries expected per published message.
    pub(crate) fn copies(&self) -> u64 {
        if self.is_fanout { self.queues as u64 } else { 1 }
    }
}

/// The record of confirmed and delivered messages.
#[derive(Debug)]
pub(crate) struct Ledger {
    selection: Selection,
    distribution: Distribution,
    sent: Vec<ProducerRecord>,
    /// Delivered sequence numbers, indexed by copy and then by producer. A fanout has one copy per queue, and
    /// other exchanges have a single copy.
    received: Vec<Vec<BitSet>>,
    /// One more than the highest delivered sequence number, by queue, producer and key.
    highest: Vec<Vec<Vec<u64>>>,
    /// The totals.
    pub(crate) counts: Counts,
}

#[derive(Debug, Default)]
struct ProducerRecord {
    confirmed: BitSet,
    /// Messages that the broker returned as unroutable.
    returned: BitSet,
}

impl Ledger {
    /// Creates an empty ledger.
    pub(crate) fn new(selection: Selection, distribution: Distribution) -> Self {
        Self {
            selection,
            distribution,
            sent: Vec::new(),
            received: Vec::new(),
            highest: Vec::new(),
            counts: Counts::default(),
        }
    }

    /// Records a confirm.
    #[inline]
    pub(crate) fn on_confirmed(&mut self, producer: u16, sequence: u64) {
        self.counts.confirmed += 1;
        entry(&mut self.sent, usize::from(producer)).confirmed.set(sequence);
    }

    /// Records a returned message.
    pub(crate) fn on_returned(&mut self, stamp: Stamp) {
        self.counts.returned += 1;
        entry(&mut self.sent, usize::from(stamp.producer)).returned.set(stamp.sequence);
    }

    /// Records a delivery from the queue with index `queue`. Returns whether the message belongs to this run,
    /// which is never the case without a stamp.
    #[inline]
    pub(crate) fn on_delivered(&mut self, queue: usize, stamp: Option<Stamp>, redelivered: bool) -> bool {
        let Some(stamp) = stamp.filter(|stamp| self.is_selected(stamp)) else {
            self.counts.foreign += 1;
            return false;
        };
        let producer = usize::from(stamp.producer);
        let copy = if self.distribution.is_fanout { queue } else { 0 };
        let is_new = entry(entry(&mut self.received, copy), producer).set(stamp.sequence);
        self.counts.delivered += 1;
        self.counts.redelivered += u64::from(redelivered);
        if !is_new {
            self.counts.duplicates += 1;
            self.counts.duplicates_unflagged += u64::from(!redelivered);
        } else if self.distribution.in_order && !redelivered {
            let key = usize::try_from(stamp.sequence % self.distribution.keys).unwrap_or_default();
            let highest = entry(entry(entry(&mut self.highest, queue), producer), key);
            if stamp.sequence < *highest {
                self.counts.out_of_order += 1;
            }
            *highest = (*highest).max(stamp.sequence + 1);
        }
        true
    }

    fn is_selected(&self, stamp: &Stamp) -> bool {
        let same_run = match self.selection {
            Selection::Run(run) => stamp.run == run,
            Selection::Any => true,
        };
        same_run && stamp.sequence < SEQUENCE_MAX
    }

    /// Returns the number of expected deliveries of confirmed messages that have not arrived. At the end of a
    /// run, these messages are lost.
    ///
    /// Scans the whole ledger.
    pub(crate) fn missing(&self) -> u64 {
        let copies = usize::try_from(self.distribution.copies()).unwrap_or(usize::MAX);
        let empty = BitSet::default();
        let received = |copy: usize, producer: usize| {
            self.received.get(copy).and_then(|producers| producers.get(producer)).unwrap_or(&empty)
        };
        self.sent
            .iter()
            .enumerate()
            .flat_map(|(producer, sent)| (0..copies).map(move |copy| (producer, sent, copy)))
            .map(|(producer, sent, copy)| {
                sent.confirmed.count_without(&sent.returned, received(copy, producer))
            })
            .sum()
    }
}

/// Returns the item at `index`, growing the vector if necessary.
#[inline]
#[expect(clippy::indexing_slicing, reason = "the vector has just been made long enough")]
fn entry<T: Default>(items: &mut Vec<T>, index: usize) -> &mut T {
    if index >= items.len() {
        items.resize_with(index + 1, T::default);
    }
    &mut items[index]
}

/// A bit set of sequence numbers.
#[derive(Debug, Default)]
struct BitSet(Vec<u64>);

impl BitSet {
    /// Adds `index`. Returns false if it was already present.
    #[inline]
    fn set(&mut self, index: u64) -> bool {
        let word = entry(&mut self.0, usize::try_from(index / 64).unwrap_or(usize::MAX));
        let bit = 1 << (index % 64);
        let is_new = *word & bit == 0;
        *word |= bit;
        is_new
    }

    /// Counts the elements of this set that are in neither `one` nor `other`.
    fn count_without(&self, one: &Self, other: &Self) -> u64 {
        let word = |set: &Self, index: usize| set.0.get(index).copied().unwrap_or(0);
        self.0
            .iter()
            .enumerate()
            .map(|(index, bits)| u64::from((bits & !word(one, index) & !word(other, index)).count_ones()))
            .sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUTED: Distribution = Distribution { queues: 2, is_fanout: false, in_order: true, keys: 1 };
    const FANOUT: Distribution = Distribution { queues: 2, is_fanout: true, in_order: true, keys: 1 };

    fn stamp(sequence: u64) -> Option<Stamp> {
        Some(Stamp { run: 1, producer: 3, sequence, sent_ns: 0 })
    }

    fn confirmed(distribution: Distribution, count: u64) -> Ledger {
        let mut ledger = Ledger::new(Selection::Run(1), distribution);
        (0..count).for_each(|sequence| ledger.on_confirmed(3, sequence));
        ledger
    }

    #[test]
    fn a_confirmed_message_is_missing_until_it_is_delivered() {
        let mut ledger = confirmed(ROUTED, 130);
        assert_eq!(ledger.missing(), 130);
        (0..130).filter(|sequence| *sequence != 64).for_each(|sequence| {
            ledger.on_delivered(0, stamp(sequence), false);
        });
        assert_eq!(ledger.missing(), 1);
        ledger.on_delivered(1, stamp(64), true);
        assert_eq!((ledger.missing(), ledger.counts.distinct()), (0, 130));
    }

    #[test]
    fn an_unconfirmed_message_is_never_missing() {
        let mut ledger = confirmed(ROUTED, 0);
        ledger.counts.published = 5;
        assert_eq!(ledger.missing(), 0);
        ledger.on_delivered(0, stamp(4), false);
        assert_eq!((ledger.missing(), ledger.counts.delivered), (0, 1));
    }

    #[test]
    fn each_fanout_queue_must_deliver_a_copy() {
        let mut ledger = confirmed(FANOUT, 3);
        assert_eq!(ledger.missing(), 6);
        for (queue, sequence) in [(0, 0), (0, 1), (0, 2), (1, 0), (1, 2)] {
            ledger.on_delivered(queue, stamp(sequence), false);
        }
        assert_eq!((ledger.missing(), ledger.counts.duplicates), (1, 0));
    }

    #[test]
    fn a_returned_message_is_not_missing() {
        let mut ledger = confirmed(ROUTED, 2);
        ledger.on_returned(stamp(1).unwrap());
        assert_eq!((ledger.missing(), ledger.counts.returned), (1, 1));
    }

    #[test]
    fn flagged_and_unflagged_duplicates_are_counted_separately() {
        let mut ledger = confirmed(ROUTED, 2);
        for (sequence, redelivered) in [(0, false), (0, true), (0, false), (1, true)] {
            ledger.on_delivered(0, stamp(sequence), redelivered);
        }
        let counts = ledger.counts;
        assert_eq!((counts.delivered, counts.redelivered, counts.duplicates), (4, 2, 2));
        assert_eq!((counts.duplicates_unflagged, counts.distinct(), ledger.missing()), (1, 2, 0));
    }

    #[test]
    fn foreign_messages_are_counted_separately() {
        let mut ledger = confirmed(ROUTED, 1);
        let other_run = Some(Stamp { run: 2, producer: 3, sequence: 0, sent_ns: 0 });
        assert!(!ledger.on_delivered(0, other_run, false));
        assert!(!ledger.on_delivered(0, None, false));
        assert!(!ledger.on_delivered(0, stamp(SEQUENCE_MAX), false));
        assert_eq!((ledger.counts.foreign, ledger.counts.delivered, ledger.missing()), (3, 0, 1));
        let mut any = Ledger::new(Selection::Any, ROUTED);
        assert!(any.on_delivered(0, other_run, false));
    }

    #[test]
    fn with_keys_order_is_checked_per_key() {
        let mut ledger = confirmed(Distribution { keys: 3, ..ROUTED }, 10);
        for sequence in [2, 5, 0, 4, 3] {
            ledger.on_delivered(0, stamp(sequence), false);
        }
        assert_eq!(ledger.counts.out_of_order, 0);
        ledger.on_delivered(0, stamp(1), false);
        assert_eq!(ledger.counts.out_of_order, 1);
    }

    #[test]
    fn order_is_checked_per_queue_and_ignores_redeliveries() {
        let mut ledger = confirmed(ROUTED, 10);
        // 5 and 4 are in order, because they come from different queues.
        for (queue, sequence, redelivered) in [(0, 5, false), (1, 4, false), (0, 3, true), (0, 6, false)] {
            ledger.on_delivered(queue, stamp(sequence), redelivered);
        }
        assert_eq!(ledger.counts.out_of_order, 0);
        ledger.on_delivered(0, stamp(2), false);
        assert_eq!(ledger.counts.out_of_order, 1);
    }
}
