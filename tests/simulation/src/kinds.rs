//! The kinds of queue in a run, and the guarantees that each adds.

use crate::amqp::Value;
use crate::history::MessageId;
use crate::rng::Rng;

/// The name of the dead-letter queue.
pub(crate) const DEAD_LETTER_QUEUE: &str = "dead";
/// The number of priorities of a priority queue.
const PRIORITIES: u32 = 3;

/// The kind of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Plain,
    /// A priority queue, which keeps the order within each priority.
    Priority,
    /// A queue with a single active consumer.
    SingleActive,
    /// A quorum queue whose messages are dead-lettered when they are rejected, returned too often or expired.
    DeadLettering {
        ttl_ms: u64,
    },
    /// A deduplicating queue, which accepts only the first message with each key.
    Dedup,
    /// A stream, whose consumers each read every message.
    Stream,
    /// The dead-letter queue. A message may arrive from several queues, and twice after a leader failure.
    DeadLetters,
}

impl Kind {
    /// Picks the kinds of a run's queues. If any queue dead-letters, the dead-letter queue is appended.
    pub(crate) fn random(rng: &mut Rng, queues: usize) -> Vec<Self> {
        let mut kinds: Vec<Self> = (0..queues)
            .map(|_| match rng.range(0, 13) {
                0 | 1 => Self::Priority,
                2 | 3 => Self::SingleActive,
                4 | 5 => Self::DeadLettering { ttl_ms: rng.of([400, 3000, 20_000]) },
                6 => Self::Dedup,
                7 | 8 => Self::Stream,
                _ => Self::Plain,
            })
            .collect();
        if kinds.iter().any(|kind| kind.dead_letters()) {
            kinds.push(Self::DeadLetters);
        }
        kinds
    }

    pub(crate) fn dead_letters(self) -> bool {
        matches!(self, Self::DeadLettering { .. })
    }

    /// Returns the arguments that the queue is declared with.
    pub(crate) fn arguments(self) -> Vec<(&'static str, Value)> {
        match self {
            Self::Plain | Self::DeadLetters => Vec::new(),
            Self::Priority => vec![("x-max-priority", Value::Number(u64::from(PRIORITIES) - 1))],
            Self::SingleActive => vec![("x-single-active-consumer", Value::True)],
            // The cache must outlast a publisher that pauses while the others send thousands of messages.
            Self::Dedup => {
                vec![("x-message-deduplication", Value::True), ("x-cache-size", Value::Number(100_000))]
            }
            Self::Stream => vec![("x-queue-type", Value::Text("stream"))],
            Self::DeadLettering { ttl_ms } => vec![
                ("x-queue-type", Value::Text("quorum")),
                ("x-message-ttl", Value::Number(ttl_ms)),
                ("x-delivery-limit", Value::Number(2)),
                ("x-dead-letter-exchange", Value::Text("")),
                ("x-dead-letter-routing-key", Value::Text(DEAD_LETTER_QUEUE)),
            ],
        }
    }

    /// Returns the message's ordering group, or `None` if the queue is unordered. Messages from one
    /// connection stay in order within a group.
    pub(crate) fn order(self, id: MessageId) -> Option<u32> {
        match self {
            Self::Plain | Self::SingleActive | Self::Dedup | Self::Stream => Some(0),
            // A quorum queue always has priorities.
            Self::Priority | Self::DeadLettering { .. } => Some(u32::from(priority(id))),
            Self::DeadLetters => None,
        }
    }
}

/// Returns the priority that a message is published with.
pub(crate) fn priority(id: MessageId) -> u8 {
    (id.number % PRIORITIES) as u8
}
