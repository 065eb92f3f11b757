//! Records what stream clients publish and observe, and checks it. Each violation starts with the name of its check.

mod audit;
mod deliveries;
mod group;

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;

use self::deliveries::StartCheck;
pub(super) use self::deliveries::{Start, Subscription};
use self::group::Group;
use super::offsets::TRACKER;
use super::{Phase, Stream};
use crate::network::Host;
use crate::observations::{MessageId, Observations};
use crate::trace::Trace;

/// An event that a run counts, to show that it has reached the code in question.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Counter {
    Crashes,
    Partitions,
    Pauses,
    LeaderChanges,
    SegmentsWritten,
    SegmentsDeleted,
    /// Snapshots whose segments a replica has installed.
    Snapshots,
    LeaderChunks,
    FollowerChunks,
    /// Chunks that were delivered by a node without a replica.
    RemoteChunks,
    AmqpDeliveries,
    Batches,
    /// Entries that a named producer resent although it knew them to be stored.
    Duplicates,
    /// Publish frames that a named producer sent through two connections at once.
    MirroredFrames,
    /// Batches that a producer's old connection sent after its successor had started to publish.
    LateBatches,
    /// Messages that were refused because a rival producer had used their ids.
    UsedIds,
    SequenceQueries,
    OffsetQueries,
    /// Stored offsets from an abandoned connection that replaced a newer one.
    LateOffsets,
    /// Subscriptions that retention overtook.
    RetentionSkips,
    Activations,
    /// Activations while a member on a failed node still considered itself active.
    Takeovers,
}

/// A published message.
struct Published {
    stream: Stream,
    first_sent_ms: u64,
    is_confirmed: bool,
}

/// The content of an offset, according to the first consumer that received it.
struct Record {
    id: MessageId,
    host: Host,
    /// The timestamp and the encoded message, once a stream protocol consumer has received them.
    encoded: Option<(u64, Bytes)>,
}

/// Everything that the stream clients have observed.
pub(crate) struct Ledger {
    history: Observations,
    trace: Trace,
    pub(crate) phase: Phase,
    /// The number of auditors that have not finished.
    pub(crate) audits_running: usize,
    /// The counter for each node's deliveries, which depends on its role in the stream's shard.
    pub(crate) roles: BTreeMap<(Stream, Host), Counter>,
    counters: BTreeMap<Counter, u64>,
    published: BTreeMap<MessageId, Published>,
    records: BTreeMap<(Stream, u64), Record>,
    /// The running producers, each with the time at which its newest confirmed message was sent.
    producers: BTreeMap<u32, u64>,
    /// The stream of each consumer, and the offset after its last delivery.
    consumers: BTreeMap<String, (Stream, u64)>,
    start_checks: Vec<StartCheck>,
    /// The highest offset to which a subscription of the bounded stream has skipped.
    skipped_to: u64,
    /// The first offset of the bounded stream at the end of the run.
    retained_from: u64,
    /// The size of the bounded stream, if an auditor last found it above the limit.
    excess_bytes: Option<u64>,
    group: Group,
    deliveries: u64,
}

impl Ledger {
    pub(super) fn new(history: Observations, trace: Trace) -> Self {
        Self {
            history,
            trace,
            phase: Phase::default(),
            audits_running: 0,
            roles: BTreeMap::new(),
            counters: BTreeMap::new(),
            published: BTreeMap::new(),
            records: BTreeMap::new(),
            producers: BTreeMap::new(),
            consumers: BTreeMap::new(),
            start_checks: Vec::new(),
            skipped_to: 0,
            retained_from: 0,
            excess_bytes: None,
            group: Group::default(),
            deliveries: 0,
        }
    }

    pub(crate) fn count(&mut self, counter: Counter, amount: u64) {
        if amount > 0 {
            *self.counters.entry(counter).or_default() += amount;
        }
    }

    /// Returns the counters that are not zero, by name.
    pub(crate) fn counters(&self) -> Vec<(String, u64)> {
        self.counters.iter().map(|(counter, count)| (format!("{counter:?}"), *count)).collect()
    }

    /// Returns the numbers of confirmed messages and of deliveries.
    pub(crate) fn counts(&self) -> (u64, u64) {
        (self.published.values().filter(|message| message.is_confirmed).count() as u64, self.deliveries)
    }

    pub(crate) fn published_count(&self) -> usize {
        self.published.len()
    }

    pub(super) fn producer_started(&mut self, producer: u32) {
        self.producers.insert(producer, 0);
    }

    pub(super) fn producer_finished(&mut self, producer: u32) {
        self.producers.remove(&producer);
    }

    pub(super) fn consumer_started(&mut self, name: &str, stream: Stream) {
        self.consumers.insert(name.to_owned(), (stream, 0));
    }

    pub(super) fn published(&mut self, stream: Stream, id: MessageId) {
        self.published
            .insert(id, Published { stream, first_sent_ms: self.trace.now_ms(), is_confirmed: false });
    }

    pub(super) fn confirmed(&mut self, id: MessageId) {
        self.trace.record(format_args!("confirmed {id}"));
        if let Some(message) = self.published.get_mut(&id) {
            message.is_confirmed = true;
            self.producers.insert(id.publisher, message.first_sent_ms);
        }
    }

    /// Returns the offset after the highest one that any consumer has received.
    pub(super) fn seen_end(&self, stream: Stream) -> u64 {
        self.records.range((stream, 0)..=(stream, u64::MAX)).next_back().map_or(0, |((_, last), _)| last + 1)
    }

    /// Describes a client that has not published or received a message that was sent after `since_ms`.
    pub(crate) fn find_stalled(&self, since_ms: u64) -> Option<String> {
        let mut producers = self.producers.iter().filter(|(producer, _)| **producer != TRACKER);
        if let Some((producer, _)) = producers.find(|(_, sent_ms)| **sent_ms <= since_ms) {
            return Some(format!("producer{producer} gets no confirms"));
        }
        let is_stalled = |stream, next: u64| self.sent_ms(stream, next.wrapping_sub(1)) <= Some(since_ms);
        let stalled = self.consumers.iter().find(|(_, (stream, next))| is_stalled(*stream, *next));
        stalled.map(|(name, (_, next))| format!("{name} gets no new messages at offset {next}"))
    }

    /// Describes a producer that still waits for a response, or a consumer that is behind another.
    pub(crate) fn find_unfinished(&self) -> Option<String> {
        match self.producers.keys().next() {
            Some(&TRACKER) => return Some("the tracker gets no response".to_owned()),
            Some(producer) => return Some(format!("producer{producer} gets no response")),
            None => {}
        }
        let behind = self.consumers.iter().find(|(_, (stream, next))| *next < self.seen_end(*stream));
        let behind = behind.map(|(name, (stream, next))| {
            format!("{name} stays at offset {next} of {}", self.seen_end(*stream))
        });
        behind.or_else(|| self.find_group_problem())
    }

    /// Returns when the message at an offset was first sent, if a consumer has received it.
    fn sent_ms(&self, stream: Stream, offset: u64) -> Option<u64> {
        Some(self.published.get(&self.records.get(&(stream, offset))?.id)?.first_sent_ms)
    }

    fn violation(&self, text: fmt::Arguments<'_>) {
        self.history.violation(text);
    }
}
