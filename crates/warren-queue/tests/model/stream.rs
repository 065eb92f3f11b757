//! Compares a stream's leader with one list of messages, under random retention limits, policies and leader changes.
//!
//! The list also answers for the store's segments, which the memory store does not have.

use std::sync::Arc;

use warren_proto::session::{HomeFrame, StreamOffset, Subscribe};
use warren_proto::shard::{Op, Record, References, StreamPoint, StreamState};
use warren_queue::{HostLeader, Input, Output, stream_offset};
use warren_types::queue_arguments::QueueKind;
use warren_types::{NodeId, Position, PositionRange, UnixMillis};

use crate::case::Settings;
use crate::generate::Random;
use crate::kit::{Directory, Harness, Q, config, consumer, held, text};
use crate::settings::{self, effective};

#[derive(Debug)]
pub enum Step {
    /// Publishes messages of these sizes.
    Publish(Vec<usize>),
    /// Starts a reader with this prefetch count, at this offset.
    Read(u32, u64),
    /// Acknowledges all of a reader's deliveries.
    Ack(usize),
    Policy(Settings),
    Crash,
}

#[derive(Debug)]
pub struct StreamCase {
    pub arguments: Settings,
    pub steps: Vec<Step>,
    has_segments: bool,
}

pub fn generate(seed: u64) -> StreamCase {
    let random = &mut Random(seed);
    let (arguments, has_segments) = (settings::arguments(random, QueueKind::Stream), random.chance(70));
    let steps = (0..30).map(|_| match random.below(10) {
        0..4 => Step::Publish((0..=random.below(3)).map(|_| random.pick(&[5, 10, 30])).collect()),
        4 => Step::Read(random.pick(&[1, 3]), random.pick(&[0, 0, 4, 12])),
        5..8 => Step::Ack(random.below(3)),
        8 => Step::Policy(settings::policy(random, QueueKind::Stream, &arguments)),
        _ => Step::Crash,
    });
    StreamCase { steps: steps.collect(), arguments, has_segments }
}

struct Reader {
    id: u64,
    prefetch: u32,
    next: u64,
    unacked: Vec<Position>,
}

impl Reader {
    fn subscription(&self) -> Subscribe {
        Subscribe { offset: Some(StreamOffset::Offset(self.next)), ..consumer(self.id, self.prefetch) }
    }
}

struct Run<'a> {
    case: &'a StreamCase,
    harness: Harness,
    policy: Settings,
    /// Every message that was published, by offset.
    messages: Vec<(String, UnixMillis)>,
    /// The offset of the oldest message that must be retained.
    head: usize,
    /// The head that the leader has recorded, once the stream is in segments.
    stored_head: Option<StreamPoint>,
    readers: Vec<Reader>,
}

impl<'a> Run<'a> {
    fn new(case: &'a StreamCase) -> Self {
        let mut directory = Directory { allows_segments: case.has_segments, ..Directory::with([1]) };
        directory.settings.insert(Q, Arc::new(effective(&case.arguments, &Settings::new())));
        let mut harness = Harness::with(config(), directory);
        harness.attach(1, 1, 1);
        Self { case, harness, policy: vec![], messages: vec![], head: 0, stored_head: None, readers: vec![] }
    }

    fn apply(&mut self, step: &Step) {
        match step {
            Step::Publish(sizes) => {
                for &size in sizes {
                    let body = format!("{:size$}", self.messages.len());
                    self.harness.publish_messages_from(1, self.messages.len() as u64 + 1, &[&body]);
                    self.messages.push((body, self.harness.now));
                }
            }
            &Step::Read(prefetch, next) => {
                let reader = Reader { id: self.readers.len() as u64 + 1, prefetch, next, unacked: vec![] };
                self.harness.frame(1, HomeFrame::Subscribe(reader.subscription()));
                self.readers.push(reader);
            }
            Step::Ack(which) => {
                if let Some(reader) = self.readers.get_mut(*which) {
                    self.harness.settle(1, &PositionRange::collect(std::mem::take(&mut reader.unacked)));
                }
            }
            Step::Policy(policy) => {
                self.policy.clone_from(policy);
                self.harness.configure(effective(&self.case.arguments, policy));
            }
            Step::Crash => self.crash(),
        }
        self.serve_segments();
        // Retention by age runs in the periodic sweep.
        self.harness.wait(self.harness.config.sweep_interval_ms);
        self.serve_segments();
        let oldest =
            self.limit("x-max-age").map(|seconds| UnixMillis(self.harness.now.0 - seconds * 1000 + 1));
        self.head = self.head.max(self.first_within(self.limit("x-max-length-bytes"), oldest));
    }

    fn crash(&mut self) {
        let mut state = self.harness.store.opening_state();
        if let Some(head) = self.stored_head {
            let (last, tail) = (Position(self.messages.len() as u64), self.point(self.messages.len()));
            state.queues.retain(|queue| queue.queue != Q);
            state.streams.push(StreamState { queue: Q, head, last, tail, producers: References::default() });
        }
        self.harness.leader = HostLeader::open(config(), state, &[NodeId(1)], self.harness.now);
        let claim = |reader: &Reader| held(Some(reader.id), &PositionRange::collect(reader.unacked.clone()));
        let subscriptions = self.readers.iter().map(Reader::subscription).collect();
        self.harness.attach_with(1, 1, 1, subscriptions, self.readers.iter().map(claim).collect());
    }

    fn serve_segments(&mut self) {
        while let Some(Output::FindHead { max_bytes, oldest, .. }) = self.harness.head_searches.pop_front() {
            let (time, first) = oldest.unzip();
            let first = (first.unwrap_or_default().0 as usize).min(self.messages.len()).saturating_sub(1);
            let head = Some(self.point(self.first_within(max_bytes, time).max(first)));
            self.harness.input(Input::HeadFound { queue: Q, head });
        }
        for op in std::mem::take(&mut self.harness.records).into_iter().flat_map(|record| record.ops) {
            if let Op::OpenStream { .. } = op {
                self.stored_head = Some(self.point(0));
            } else if let Op::TrimStream { head, .. } = op {
                self.stored_head = Some(head);
                let purge = Op::Purge { queue: Q, up_to: Position(head.messages), keep: vec![] };
                self.harness.store.apply(Record { time: self.harness.now, ops: vec![purge] });
            }
        }
    }

    /// Returns a limit in bytes or seconds. On a stream, the policy overrides the argument.
    fn limit(&self, name: &str) -> Option<u64> {
        let (_, value) = self.policy.iter().chain(&self.case.arguments).find(|(other, _)| *other == name)?;
        Some(value.trim_end_matches('s').parse().unwrap())
    }

    /// Returns the first offset within the limits. The last message always stays.
    fn first_within(&self, max_bytes: Option<u64>, oldest: Option<UnixMillis>) -> usize {
        let mut bytes = 0;
        let kept = self.messages.iter().rev().take_while(|(body, time)| {
            bytes += body.len() as u64;
            max_bytes.is_none_or(|max| bytes <= max) && Some(*time) >= oldest
        });
        self.messages.len().saturating_sub(kept.count().max(1))
    }

    fn point(&self, offset: usize) -> StreamPoint {
        let bytes = self.messages[..offset].iter().map(|(body, _)| body.len() as u64).sum();
        StreamPoint { position: Position(offset as u64 + 1), messages: offset as u64, bytes }
    }

    fn check(&mut self) -> Result<(), String> {
        let (head, tail) = (self.head as u64, self.messages.len() as u64);
        let (stored, ready) = (self.harness.store.live(Q), self.harness.counts().0);
        if ready != tail - head || stored != Vec::from_iter((head + 1..=tail).map(Position)) {
            return Err(format!(
                "expected offsets {head}..{tail}, but counted {ready} and stored {stored:?}"
            ));
        }
        for Reader { id, prefetch, next, unacked } in &mut self.readers {
            for delivery in self.harness.take_deliveries(1, *id) {
                let offset = stream_offset(delivery.position);
                // A reader may skip only the messages that retention has removed.
                if !(*next..=head.max(*next)).contains(&offset)
                    || text(&delivery.message) != self.messages[offset as usize].0
                {
                    return Err(format!("reader {id} expected offset {next}, but got {delivery:?}"));
                }
                *next = offset + 1;
                unacked.push(delivery.position);
                self.harness.credit(1, *id, 1, u64::MAX);
            }
            let count = unacked.len() as u32;
            if count > *prefetch || (count < *prefetch && *next < tail) {
                return Err(format!("reader {id} holds {count} of {prefetch} at offset {next} of {tail}"));
            }
        }
        Ok(())
    }
}

#[test]
fn a_stream_behaves_like_the_model() {
    for seed in crate::seeds() {
        let case = generate(seed);
        let mut run = Run::new(&case);
        for (at, step) in case.steps.iter().enumerate() {
            run.apply(step);
            run.check().unwrap_or_else(|difference| panic!("seed {seed}, step {at}: {difference}\n{case:?}"));
        }
    }
}
