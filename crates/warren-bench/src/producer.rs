//! The protocol-independent state of a producer: pacing, the confirm window and flow control.

use crate::arguments::{Plan, queues_of};
use crate::confirms::Confirms;
use crate::measurements::Measurements;
use crate::message::Message;
use crate::pacing::Pacing;
use crate::stamp::{SEQUENCE_MAX, Stamp};

/// One producer.
#[derive(Debug)]
pub(crate) struct Producer<M> {
    index: u16,
    run: u8,
    /// A template for each of the producer's queues, used in turn.
    templates: Vec<M>,
    next_template: usize,
    /// The sequence number of the next message.
    sequence: u64,
    confirms: Option<Confirms>,
    pacing: Pacing,
    /// Maximum number of messages that this producer sends.
    limit: u64,
    /// Number of messages that the broker's flow control allows in total (AMQP 1.0).
    allowed: u64,
    /// Whether the run's duration has elapsed.
    stopped: bool,
    /// Whether the broker has paused publishing (`connection.blocked` or `channel.flow`).
    paused: bool,
}

/// Bytes to buffer per write. Smaller chunks need more system calls, and larger ones cause more cache misses.
const CHUNK_BYTES: usize = 64 * 1024;

/// The reason why a producer stopped filling its output buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FillOutcome {
    /// The buffer holds a full chunk. There may be more to send.
    Chunk,
    /// The buffer holds all messages that can be sent now.
    All,
}

impl<M: Message> Producer<M> {
    /// Creates producer number `index`. `template` builds the message for a given queue.
    pub(crate) fn new(
        plan: &Plan,
        index: usize,
        run: u8,
        pacing: Pacing,
        template: impl Fn(usize) -> M,
    ) -> Self {
        Self {
            // The arguments allow at most 65,535 producers.
            index: u16::try_from(index).unwrap_or(u16::MAX),
            run,
            templates: queues_of_producer(plan, index).into_iter().map(template).collect(),
            next_template: 0,
            sequence: 0,
            confirms: plan.confirm_window.map(Confirms::new),
            pacing,
            limit: plan.messages_for_producer(index).unwrap_or(SEQUENCE_MAX).min(SEQUENCE_MAX),
            allowed: u64::MAX,
            stopped: false,
            paused: false,
        }
    }

    /// Appends the messages that may be sent now to `out`, up to one chunk.
    pub(crate) fn fill(
        &mut self,
        now_ns: u64,
        out: &mut Vec<u8>,
        measurements: &mut Measurements,
    ) -> FillOutcome {
        let first = self.sequence;
        let filled = self.fill_chunk(now_ns, out);
        if self.sequence > first {
            measurements.ledger.counts.published += self.sequence - first;
            measurements.last_publish_ns = now_ns;
        }
        filled
    }

    fn fill_chunk(&mut self, now_ns: u64, out: &mut Vec<u8>) -> FillOutcome {
        while out.len() < CHUNK_BYTES {
            if !self.may_send() {
                return FillOutcome::All;
            }
            let Some(sent_ns) = self.pacing.stamp_ns(self.sequence, now_ns) else {
                return FillOutcome::All;
            };
            let Some(template) = self.templates.get(self.next_template) else {
                return FillOutcome::All;
            };
            template
                .put(out, Stamp { run: self.run, producer: self.index, sequence: self.sequence, sent_ns });
            if let Some(confirms) = &mut self.confirms {
                confirms.on_sent(sent_ns);
            }
            self.sequence += 1;
            self.next_template =
                if self.next_template + 1 == self.templates.len() { 0 } else { self.next_template + 1 };
        }
        FillOutcome::Chunk
    }

    fn may_send(&self) -> bool {
        !self.stopped
            && !self.paused
            && self.sequence < self.limit.min(self.allowed)
            && self.confirms.as_ref().is_none_or(Confirms::has_capacity)
    }

    /// Returns the scheduled time of the next message, or `None` if the rate is not fixed or the producer
    /// cannot send.
    pub(crate) fn next_due_ns(&self) -> Option<u64> {
        if self.may_send() { self.pacing.due_ns(self.sequence) } else { None }
    }

    /// Stops the producer from sending more messages.
    pub(crate) fn stop(&mut self) {
        self.stopped = true;
    }

    /// Whether the producer has sent all of its messages.
    pub(crate) fn is_done(&self) -> bool {
        self.stopped || self.sequence >= self.limit
    }

    /// Returns the number of unconfirmed messages.
    pub(crate) fn in_flight(&self) -> u64 {
        self.confirms.as_ref().map_or(0, Confirms::in_flight)
    }

    /// Returns the number of messages sent so far.
    pub(crate) fn sent(&self) -> u64 {
        self.sequence
    }

    /// Sets the number of messages that the broker's flow control allows, counted from the start of the run.
    pub(crate) fn allow(&mut self, messages: u64) {
        self.allowed = messages;
    }

    /// Pauses or resumes publishing at the broker's request.
    pub(crate) fn pause(&mut self, paused: bool) {
        self.paused = paused;
    }

    /// Handles an ack for message `number` (starting at 1). If `multiple` is set, the ack also covers all
    /// earlier messages.
    ///
    /// # Errors
    /// Returns an error if confirms are disabled.
    #[inline]
    pub(crate) fn on_confirmed(
        &mut self,
        number: u64,
        multiple: bool,
        now_ns: u64,
        measurements: &mut Measurements,
    ) -> Result<(), &'static str> {
        let confirms = self.confirms.as_mut().ok_or(UNEXPECTED_CONFIRM)?;
        confirms.settle(number, multiple, |message| {
            measurements.ledger.on_confirmed(self.index, message.sequence);
            measurements.confirm.record(message.sent_ns, now_ns);
        });
        measurements.last_confirm_ns = now_ns;
        Ok(())
    }

    /// Handles a nack for message `number` (starting at 1). If `multiple` is set, the nack also covers all
    /// earlier messages.
    ///
    /// # Errors
    /// Returns an error if confirms are disabled.
    pub(crate) fn on_nacked(
        &mut self,
        number: u64,
        multiple: bool,
        now_ns: u64,
        measurements: &mut Measurements,
    ) -> Result<(), &'static str> {
        let confirms = self.confirms.as_mut().ok_or(UNEXPECTED_CONFIRM)?;
        confirms.settle(number, multiple, |_message| measurements.ledger.counts.nacked += 1);
        measurements.last_confirm_ns = now_ns;
        Ok(())
    }
}

/// Returns the queues to which producer number `index` publishes in turn.
pub(crate) fn queues_of_producer(plan: &Plan, index: usize) -> Vec<usize> {
    // A fanout routes every message to all queues, so one is enough.
    if plan.distribution().is_fanout { vec![0] } else { queues_of(index, plan.producers, plan.queues) }
}

const UNEXPECTED_CONFIRM: &str = "received a confirm although confirms are disabled";

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::arguments::RunArguments;
    use crate::ledger::{Ledger, Selection};
    use crate::stamp::STAMP_BYTES;
    use crate::uri::Scheme;

    #[derive(Debug, Parser)]
    struct Cli {
        #[command(flatten)]
        run: RunArguments,
    }

    /// A message that consists of a stamp and the given number of padding bytes.
    #[derive(Debug)]
    struct PaddedMessage(usize);

    impl Message for PaddedMessage {
        fn put(&self, out: &mut Vec<u8>, stamp: Stamp) {
            out.extend(stamp.to_bytes());
            out.resize(out.len() + self.0, 0);
        }
    }

    fn producer(line: &str, pacing: Pacing) -> (Producer<PaddedMessage>, Measurements) {
        let words = std::iter::once("run").chain(line.split_whitespace());
        let plan = Plan::new(Cli::try_parse_from(words).unwrap().run, Scheme::Amqp).unwrap();
        let measurements = Measurements::new(Ledger::new(Selection::Run(9), plan.distribution())).unwrap();
        (
            Producer::new(&plan, 0, 9, pacing, |_queue| PaddedMessage(plan.body_bytes - STAMP_BYTES)),
            measurements,
        )
    }

    fn stamps(bytes: &[u8]) -> Vec<(u64, u64)> {
        let stamps = bytes.chunks(STAMP_BYTES).map(|bytes| Stamp::read(bytes).unwrap());
        stamps.map(|stamp| (stamp.sequence, stamp.sent_ns)).collect()
    }

    #[test]
    fn full_confirm_window_blocks_the_producer() {
        let (mut producer, mut measurements) = producer("--confirm-window 2 --size 16", Pacing::Unlimited);
        let mut out = Vec::new();
        assert_eq!(producer.fill(5, &mut out, &mut measurements), FillOutcome::All);
        assert_eq!(stamps(&out), [(0, 5), (1, 5)]);
        producer.on_confirmed(1, true, 9, &mut measurements).unwrap();
        out.clear();
        assert_eq!(producer.fill(10, &mut out, &mut measurements), FillOutcome::All);
        assert_eq!(stamps(&out), [(2, 10)]);
        assert_eq!((measurements.ledger.counts.published, measurements.ledger.counts.confirmed), (3, 1));
    }

    #[test]
    fn a_nacked_message_is_not_missing() {
        let (mut producer, mut measurements) =
            producer("--confirm-window 9 --messages 3 --size 16", Pacing::Unlimited);
        producer.fill(5, &mut Vec::new(), &mut measurements);
        producer.on_nacked(2, true, 9, &mut measurements).unwrap();
        producer.on_confirmed(3, true, 9, &mut measurements).unwrap();
        let counts = measurements.ledger.counts;
        assert_eq!((counts.nacked, counts.confirmed, producer.in_flight()), (2, 1, 0));
        assert_eq!((measurements.ledger.missing(), producer.is_done()), (1, true));
    }

    #[test]
    fn at_a_fixed_rate_latency_counts_from_when_a_message_was_due() {
        let pacing = Pacing::fixed(1_000.0, 0, 1, 1_000_000);
        let (mut producer, mut measurements) = producer("--confirm-window 1 --size 16", pacing);
        let mut out = Vec::new();
        assert_eq!(producer.next_due_ns(), Some(1_000_000));
        producer.fill(1_000_000, &mut out, &mut measurements);
        // The broker takes 50 ms for the first confirm: the second message was due 49 ms ago, and its latency
        // counts from then.
        assert_eq!(producer.next_due_ns(), None);
        producer.on_confirmed(1, true, 51_000_000, &mut measurements).unwrap();
        out.clear();
        producer.fill(51_000_000, &mut out, &mut measurements);
        assert_eq!(stamps(&out), [(1, 2_000_000)]);
        producer.on_confirmed(2, true, 52_000_000, &mut measurements).unwrap();
        let summary = measurements.confirm.summary().unwrap();
        assert!((summary.max - 50.0).abs() < 0.1 && (summary.p50 - 50.0).abs() < 0.1, "{summary:?}");
    }

    #[test]
    fn paused_or_stopped_producer_sends_nothing() {
        let (mut producer, mut measurements) = producer("--no-confirms --size 1000", Pacing::Unlimited);
        producer.pause(true);
        let mut out = Vec::new();
        assert_eq!(producer.fill(1, &mut out, &mut measurements), FillOutcome::All);
        assert!(out.is_empty());
        producer.pause(false);
        assert_eq!(producer.fill(1, &mut out, &mut measurements), FillOutcome::Chunk);
        assert!(out.len() >= CHUNK_BYTES && out.len() < CHUNK_BYTES + 1_000);
        producer.stop();
        out.clear();
        assert_eq!(producer.fill(1, &mut out, &mut measurements), FillOutcome::All);
        assert!(out.is_empty());
    }
}
