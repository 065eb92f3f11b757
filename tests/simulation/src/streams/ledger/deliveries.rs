//! Checks each delivery: where its subscription starts, that offsets are consecutive, and that contents never change.

use bytes::Bytes;

use super::{Counter, Ledger, Record};
use crate::network::Host;
use crate::observations::MessageId;
use crate::rng::Rng;
use crate::streams::wire::Chunk;
use crate::streams::{Phase, Stream};

/// Where a subscription starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::streams) enum Start {
    First,
    Last,
    Next,
    /// An offset that exists, or 0.
    Offset(u64),
    /// An offset that the stream never reaches, which is equivalent to [`Start::Next`].
    BeyondEnd,
    /// The timestamp of a chunk that exists.
    Timestamp(u64),
}

/// The progress of a subscription, or of a group member's active period.
pub(in crate::streams) struct Subscription {
    pub(super) consumer: String,
    pub(super) stream: Stream,
    pub(super) host: Host,
    pub(in crate::streams) start: Start,
    /// When the response to Subscribe arrived.
    pub(in crate::streams) accepted_ms: u64,
    /// The offset below which the stream was known to be committed when the client subscribed.
    known_end: u64,
    /// The first delivered offset, and the one after the last.
    pub(super) delivered: Option<(u64, u64)>,
    last_time_ms: u64,
    pub(super) chunks: u64,
    pub(super) bytes: u64,
}

/// A subscription's first offset. Whether it skipped a message can be checked only once all offsets have been read.
pub(super) struct StartCheck {
    pub(super) consumer: String,
    pub(super) stream: Stream,
    pub(super) start: Start,
    pub(super) accepted_ms: u64,
    pub(super) first: u64,
}

impl Subscription {
    /// Returns the offset after the last delivery.
    pub(in crate::streams) fn next(&self) -> Option<u64> {
        self.delivered.map(|(_, next)| next)
    }
}

impl Ledger {
    /// Picks an offset that is known to exist. It is usually near the end, because long replays are expensive.
    pub(in crate::streams) fn random_offset(&self, stream: Stream, rng: &mut Rng) -> u64 {
        let (end, distance) = (self.seen_end(stream), rng.of([5, 30, 30, 300]));
        rng.range(end.saturating_sub(distance), end)
    }

    pub(in crate::streams) fn random_start(&self, stream: Stream, rng: &mut Rng) -> Start {
        let offset = self.random_offset(stream, rng);
        let encoded = self.records.get(&(stream, offset)).and_then(|record| record.encoded.as_ref());
        match (rng.range(0, 10), encoded) {
            // The final checks need every consumer to reach the end, even if no further message is published.
            _ if self.phase > Phase::Faults => Start::Offset(offset),
            (0, _) => Start::First,
            (1 | 2, _) => Start::Last,
            (3 | 4, _) => Start::Next,
            (5, _) => Start::BeyondEnd,
            (6 | 7, Some((time_ms, _))) => Start::Timestamp(*time_ms),
            _ => Start::Offset(offset),
        }
    }

    pub(in crate::streams) fn subscribe(
        &self,
        name: &str,
        stream: Stream,
        host: Host,
        start: Start,
    ) -> Subscription {
        self.trace.record(format_args!("{name}: subscribes to {} at {start:?}", stream.name()));
        Subscription {
            consumer: name.to_owned(),
            stream,
            host,
            start,
            accepted_ms: u64::MAX,
            known_end: self.seen_end(stream),
            delivered: None,
            last_time_ms: 0,
            chunks: 0,
            bytes: 0,
        }
    }

    pub(in crate::streams) fn delivered_chunk(&mut self, subscription: &mut Subscription, chunk: &Chunk) {
        let Subscription { consumer, stream, host, start, last_time_ms, .. } = &*subscription;
        let is_too_old = matches!(start, Start::Timestamp(since_ms) if chunk.time_ms < *since_ms);
        if chunk.time_ms < *last_time_ms || is_too_old {
            self.violation(format_args!(
                "timestamp: {consumer} from {start:?} gets {} at offset {}, after {last_time_ms}",
                chunk.time_ms, chunk.offset
            ));
        }
        if let Some(role) = self.roles.get(&(*stream, *host)) {
            self.count(*role, 1);
        }
        subscription.last_time_ms = chunk.time_ms;
        subscription.chunks += 1;
        subscription.bytes += chunk.bytes;
        self.advance(subscription, chunk.offset, chunk.offset + chunk.messages.len() as u64);
        for (offset, message) in (chunk.offset..).zip(&chunk.messages) {
            let body = data_section(message).unwrap_or_default();
            self.check_content(subscription, offset, body, Some((chunk.time_ms, message.clone())));
        }
    }

    /// Checks a delivery to an AMQP consumer.
    pub(in crate::streams) fn delivered_message(
        &mut self,
        subscription: &mut Subscription,
        offset: u64,
        body: &[u8],
    ) {
        self.count(Counter::AmqpDeliveries, 1);
        self.advance(subscription, offset, offset + 1);
        self.check_content(subscription, offset, body, None);
    }

    /// Checks that the offsets `first..end` continue the subscription.
    fn advance(&mut self, subscription: &mut Subscription, first: u64, end: u64) {
        let Subscription { ref consumer, stream, host, start, accepted_ms, known_end, delivered, .. } =
            *subscription;
        self.trace.record(format_args!("{consumer}: gets {first}..{end}"));
        // The delivery must contain `required` unless retention has removed it, and must not repeat anything.
        let (required, is_too_early) = match (delivered, start) {
            (Some((_, next)), _) => (Some(next), first < next),
            (None, Start::First) => (Some(0), false),
            (None, Start::Offset(offset)) => (Some(offset), end <= offset),
            (None, Start::Last) => (None, end < known_end),
            (None, Start::Next | Start::BeyondEnd) => (None, first < known_end),
            (None, Start::Timestamp(_)) => (None, false),
        };
        let has_skipped = required.is_some_and(|required| first > required);
        if is_too_early || (has_skipped && stream != Stream::Bounded) {
            self.violation(format_args!(
                "offsets: {consumer} on node {host} gets {first}..{end} after {delivered:?}; it subscribed at \
                 {start:?} when the stream had {known_end} messages"
            ));
        } else if has_skipped {
            self.skipped_to = self.skipped_to.max(first);
            self.count(Counter::RetentionSkips, u64::from(delivered.is_some()));
        }
        if required.is_none() {
            self.start_checks.push(StartCheck {
                consumer: consumer.clone(),
                stream,
                start,
                accepted_ms,
                first,
            });
        }
        match self.consumers.get_mut(consumer) {
            Some((_, next)) => *next = end,
            None => self.group.record_progress(consumer, end),
        }
        subscription.delivered = Some((delivered.map_or(first, |(first, _)| first), end));
    }

    fn check_content(
        &mut self,
        subscription: &Subscription,
        offset: u64,
        body: &[u8],
        encoded: Option<(u64, Bytes)>,
    ) {
        let Subscription { ref consumer, stream, host, .. } = *subscription;
        self.deliveries += 1;
        let is_published = |id: &MessageId| self.published.get(id).is_some_and(|sent| sent.stream == stream);
        let Some(id) = MessageId::from_body(body).filter(is_published) else {
            return self
                .violation(format_args!("corrupt: {consumer} gets an unknown message at offset {offset}"));
        };
        if stream == Stream::Bounded && u64::from(id.number) != offset {
            let check = if u64::from(id.number) < offset { "duplicate" } else { "lost" };
            self.violation(format_args!("{check}: message {id} is at offset {offset} of the bounded stream"));
        }
        let known = self.records.entry((stream, offset)).or_insert(Record { id, host, encoded: None });
        let is_same_encoding =
            encoded.is_none_or(|new| *known.encoded.get_or_insert_with(|| new.clone()) == new);
        if known.id != id || !is_same_encoding {
            self.history.violation(format_args!(
                "changed: offset {offset} of {} was {} on node {}, and is {id} on node {host}{}",
                stream.name(),
                known.id,
                known.host,
                if known.id == id { " with another timestamp or encoding" } else { "" }
            ));
        }
    }
}

/// Returns the content of the data section that ends an AMQP 1.0 message.
fn data_section(message: &[u8]) -> Option<&[u8]> {
    (0..message.len()).find_map(|at| match message.get(at..)? {
        [0, 0x53, 0x75, 0xa0, length, data @ ..] if usize::from(*length) == data.len() => Some(data),
        [0, 0x53, 0x75, 0xb0, a, b, c, d, data @ ..] => {
            (u32::from_be_bytes([*a, *b, *c, *d]) as usize == data.len()).then_some(data)
        }
        _ => None,
    })
}
