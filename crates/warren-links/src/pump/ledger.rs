//! Tracks in-flight messages between the source, which needs an ack for each, and the destination, which
//! confirms or refuses them. This pure state machine decides which messages to ack and which to publish again.

use std::collections::{BTreeSet, VecDeque};

use warren_types::Message;

use super::rules::Returned;

/// The state of an in-flight message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Published, and waiting for a confirm.
    Sent,
    /// Published and returned as unroutable. The confirm that follows does not mean that it was stored.
    Returned,
    /// Returned, and waiting to be parked.
    Parking,
    /// Confirmed by the destination.
    Stored,
    /// Nacked or returned, and waiting to be published again.
    Refused,
    /// Confirmed, and already acknowledged at the source ahead of older messages.
    Settled,
}

#[derive(Debug)]
struct Entry {
    tag: u64,
    state: State,
    message: Message,
    /// The message to park if this one is returned. Without it, a returned message is published again.
    delivered: Option<Message>,
}

impl Entry {
    fn take_message(&mut self) -> Message {
        self.delivered = None;
        std::mem::take(&mut self.message)
    }
}

/// The in-flight messages, in the order of their delivery.
#[derive(Debug, Default)]
pub(crate) struct InFlightTracker {
    entries: VecDeque<Entry>,
    /// The sequence number of the first entry.
    first: u64,
    /// The sequence number of each published message, indexed by confirm number. `None` once it is confirmed or
    /// refused.
    sent: VecDeque<Option<u64>>,
    /// The confirm number of the first element of `sent`.
    first_number: u64,
    refused: BTreeSet<u64>,
    /// The returned messages that wait to be parked, and those that are being parked.
    to_park: BTreeSet<u64>,
    parking: BTreeSet<u64>,
    outstanding: usize,
    bytes: usize,
}

/// An ack for the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ack {
    /// The delivery's tag.
    pub(crate) tag: u64,
    /// Whether the ack also covers all earlier deliveries.
    pub(crate) multiple: bool,
}

impl InFlightTracker {
    /// The total size of the tracked messages.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of published messages that are neither confirmed nor refused.
    pub(crate) fn outstanding(&self) -> usize {
        self.outstanding
    }

    /// The number of messages that the destination has not stored yet.
    pub(crate) fn unconfirmed(&self) -> usize {
        self.outstanding + self.refused.len() + self.unparked()
    }

    /// The number of returned messages that are not parked yet.
    pub(crate) fn unparked(&self) -> usize {
        self.to_park.len() + self.parking.len()
    }

    /// The number of messages that wait to be published again.
    pub(crate) fn refused(&self) -> usize {
        self.refused.len()
    }

    /// The number of deliveries from the oldest one that is not acknowledged.
    pub(crate) fn unsettled(&self) -> usize {
        self.entries.len()
    }

    /// Records a delivery that was published with this confirm number.
    pub(crate) fn published(&mut self, tag: u64, number: u64, message: Message, delivered: Option<Message>) {
        let sequence = self.first + self.entries.len() as u64;
        self.bytes += message.size();
        self.entries.push_back(Entry { tag, state: State::Sent, message, delivered });
        self.track(sequence, number);
    }

    /// Records a delivery that is dropped instead of published.
    pub(crate) fn mark_skipped(&mut self, tag: u64) {
        self.entries.push_back(Entry {
            tag,
            state: State::Stored,
            message: Message::default(),
            delivered: None,
        });
    }

    fn track(&mut self, sequence: u64, number: u64) {
        if self.sent.is_empty() {
            self.first_number = number;
        }
        self.sent.push_back(Some(sequence));
        self.outstanding += 1;
    }

    /// The oldest refused message. Call [`Self::mark_republished`] after publishing it again.
    pub(crate) fn next_refused(&self) -> Option<&Message> {
        let sequence = self.refused.first()?;
        self.entries.get(usize::try_from(sequence - self.first).ok()?).map(|entry| &entry.message)
    }

    /// Records that the oldest refused message was published again.
    pub(crate) fn mark_republished(&mut self, number: u64) {
        if let Some(sequence) = self.refused.pop_first() {
            if let Some(entry) = self.entry(sequence) {
                entry.state = State::Sent;
            }
            self.track(sequence, number);
        }
    }

    fn entry(&mut self, sequence: u64) -> Option<&mut Entry> {
        self.entries.get_mut(usize::try_from(sequence.checked_sub(self.first)?).ok()?)
    }

    /// Handles a `basic.ack`: calls `stored` for each message that it confirms, and returns their count.
    /// Unknown and already resolved confirm numbers are ignored.
    pub(crate) fn on_ack(&mut self, number: u64, multiple: bool, stored: impl FnMut(&Message)) -> u64 {
        self.resolve(number, multiple, State::Stored, stored)
    }

    /// Handles a `basic.nack`.
    pub(crate) fn on_nack(&mut self, number: u64, multiple: bool) {
        self.resolve(number, multiple, State::Refused, |_| {});
    }

    /// Treats all unconfirmed messages as refused, because their connection has failed.
    pub(crate) fn on_disconnect(&mut self) {
        self.on_nack(u64::MAX, true);
    }

    /// Forgets all refused messages but the oldest. No ack may be sent afterwards.
    pub(crate) fn keep_oldest_refused(&mut self) {
        while self.refused.len() > 1
            && let Some(sequence) = self.refused.pop_last()
        {
            let forgotten = self.entry(sequence).map(Entry::take_message);
            self.bytes = self.bytes.saturating_sub(forgotten.map_or(0, |message| message.size()));
        }
    }

    fn resolve(
        &mut self,
        number: u64,
        multiple: bool,
        outcome: State,
        mut store: impl FnMut(&Message),
    ) -> u64 {
        let Some(last) = number.checked_sub(self.first_number).and_then(|last| usize::try_from(last).ok())
        else {
            return 0;
        };
        let first = if multiple { 0 } else { last };
        let mut stored = 0;
        for index in first..=last.min(self.sent.len()) {
            let Some(sequence) = self.sent.get_mut(index).and_then(Option::take) else { continue };
            self.outstanding -= 1;
            let Some(entry) = self.entry(sequence) else { continue };
            if entry.state == State::Returned && entry.delivered.is_some() {
                entry.state = State::Parking;
                self.to_park.insert(sequence);
            } else if entry.state == State::Returned || outcome == State::Refused {
                entry.state = State::Refused;
                self.refused.insert(sequence);
            } else {
                entry.state = State::Stored;
                store(&entry.message);
                stored += 1;
            }
        }
        while let Some(None) = self.sent.front() {
            self.sent.pop_front();
            self.first_number += 1;
        }
        stored
    }

    /// Handles a `basic.return`. A return has no confirm number, so it is attributed to the first identical
    /// in-flight message. Identical messages are interchangeable.
    pub(crate) fn mark_returned(&mut self, message: &Message) {
        let matches = |entry: &Entry| {
            let sent_message = &entry.message;
            entry.state == State::Sent
                && sent_message.routing_key == message.routing_key
                && sent_message.exchange == message.exchange
                && sent_message.body == message.body
        };
        let is_same = |entry: &Entry| matches(entry) && entry.message.properties == message.properties;
        // A broker may re-encode the properties, in which case only the other fields match.
        let index = self.entries.iter().position(is_same).or_else(|| self.entries.iter().position(matches));
        if let Some(entry) = index.and_then(|index| self.entries.get_mut(index)) {
            entry.state = State::Returned;
        }
    }

    /// Returns the messages to park next, or none while others are being parked.
    pub(crate) fn start_parking(&mut self) -> Vec<Returned> {
        if !self.parking.is_empty() {
            return Vec::new();
        }
        std::mem::swap(&mut self.parking, &mut self.to_park);
        let returned = |sequence: &u64| {
            let entry = self.entries.get(usize::try_from(sequence - self.first).ok()?)?;
            Some(Returned { published: entry.message.clone(), delivered: entry.delivered.clone()? })
        };
        self.parking.iter().filter_map(returned).collect()
    }

    /// Calls `parked` for each message of [`Self::start_parking`], and returns their count.
    pub(crate) fn on_parked(&mut self, mut parked: impl FnMut(&Message)) -> u64 {
        let sequences = std::mem::take(&mut self.parking);
        for sequence in &sequences {
            if let Some(entry) = self.entry(*sequence) {
                entry.state = State::Stored;
                parked(&entry.message);
            }
        }
        sequences.len() as u64
    }

    /// Treats all messages that are not parked yet as refused.
    pub(crate) fn on_parking_failure(&mut self) {
        for sequence in std::mem::take(&mut self.parking).into_iter().chain(std::mem::take(&mut self.to_park))
        {
            if let Some(entry) = self.entry(sequence) {
                entry.state = State::Refused;
                self.refused.insert(sequence);
            }
        }
    }

    /// Returns the next ack to send, if any. Acks are in delivery order, except that they skip refused messages.
    pub(crate) fn settle(&mut self) -> Option<Ack> {
        let mut last = None;
        while let Some(Entry { state: State::Stored | State::Settled, .. }) = self.entries.front() {
            let Some(entry) = self.entries.pop_front() else { break };
            self.first += 1;
            self.bytes = self.bytes.saturating_sub(entry.message.size());
            if entry.state == State::Stored {
                last = Some(entry.tag);
            }
        }
        if let Some(tag) = last {
            return Some(Ack { tag, multiple: true });
        }
        if self.refused.is_empty() {
            return None;
        }
        let entry = self.entries.iter_mut().find(|entry| entry.state == State::Stored)?;
        entry.state = State::Settled;
        self.bytes = self.bytes.saturating_sub(entry.take_message().size());
        Some(Ack { tag: entry.tag, multiple: false })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn message(body: &'static str) -> Message {
        Message { body: Bytes::from_static(body.as_bytes()), ..Message::default() }
    }

    fn ledger(count: u64) -> InFlightTracker {
        let mut ledger = InFlightTracker::default();
        for number in 1..=count {
            ledger.published(number * 10, number, message("m"), None);
        }
        ledger
    }

    fn acks(ledger: &mut InFlightTracker) -> Vec<(u64, bool)> {
        std::iter::from_fn(|| ledger.settle()).map(|ack| (ack.tag, ack.multiple)).collect()
    }

    #[test]
    fn one_ack_covers_the_confirmed_prefix() {
        let mut ledger = ledger(5);
        assert_eq!(ledger.on_ack(2, false, |_| {}), 1);
        assert_eq!(acks(&mut ledger), []);
        assert_eq!(ledger.on_ack(3, true, |_| {}), 2);
        assert_eq!(acks(&mut ledger), [(30, true)]);
        assert_eq!(ledger.on_ack(5, true, |_| {}), 2);
        assert_eq!(acks(&mut ledger), [(50, true)]);
        assert_eq!((ledger.bytes(), ledger.unconfirmed()), (0, 0));
    }

    #[test]
    fn a_refused_message_stays_while_later_ones_are_acknowledged() {
        let mut ledger = ledger(3);
        ledger.on_nack(1, false);
        ledger.on_ack(3, true, |_| {});
        assert_eq!(acks(&mut ledger), [(20, false), (30, false)]);
        assert_eq!((ledger.refused(), ledger.outstanding()), (1, 0));
        assert_eq!(ledger.next_refused(), Some(&message("m")));
        ledger.mark_republished(4);
        assert_eq!(ledger.on_ack(4, false, |_| {}), 1);
        assert_eq!(acks(&mut ledger), [(10, true)]);
        assert_eq!(ledger.bytes(), 0);
    }

    #[test]
    fn returned_message_counts_as_refused_despite_its_confirm() {
        let mut ledger = InFlightTracker::default();
        for (number, body) in [(1, "a"), (2, "b"), (3, "c")] {
            ledger.published(number, number, message(body), None);
        }
        ledger.mark_returned(&message("b"));
        assert_eq!(ledger.on_ack(3, true, |_| {}), 2);
        assert_eq!(acks(&mut ledger), [(1, true), (3, false)]);
        assert_eq!(ledger.next_refused(), Some(&message("b")));
    }

    #[test]
    fn a_returned_message_is_acknowledged_only_after_it_was_parked() {
        let mut ledger = InFlightTracker::default();
        ledger.published(1, 1, message("published"), Some(message("delivered")));
        for (number, is_parked) in [(1, false), (2, true)] {
            ledger.mark_returned(&message("published"));
            assert_eq!(ledger.on_ack(number, false, |_| {}), 0);
            let parking = ledger.start_parking().into_iter().map(|returned| returned.delivered);
            assert_eq!(Vec::from_iter(parking), [message("delivered")]);
            assert_eq!((acks(&mut ledger), ledger.unconfirmed()), (vec![], 1));
            if is_parked {
                assert_eq!(ledger.on_parked(|_| {}), 1);
            } else {
                ledger.on_parking_failure();
                assert_eq!(ledger.next_refused(), Some(&message("published")));
                ledger.mark_republished(2);
            }
        }
        assert_eq!(acks(&mut ledger), [(1, true)]);
    }

    #[test]
    fn unexpected_confirms_are_ignored() {
        let mut ledger = ledger(1);
        for (number, multiple) in [(0, true), (2, false), (u64::MAX, false)] {
            assert_eq!(ledger.on_ack(number, multiple, |_| {}), 0);
        }
        assert_eq!(ledger.on_ack(u64::MAX, true, |_| {}), 1);
        assert_eq!(ledger.on_ack(1, true, |_| {}), 0);
        assert_eq!(acks(&mut ledger), [(10, true)]);
    }
}
