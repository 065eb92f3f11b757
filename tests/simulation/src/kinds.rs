//! The properties of the shared queues that their clients and checks depend on.

use crate::observations::MessageId;

/// The name of the dead-letter queue.
pub(crate) const DEAD_LETTER_QUEUE: &str = "dead";
/// The header with the number of a message's publisher. A queue may use it as the group key.
pub(crate) const PUBLISHER_HEADER: &str = "x-publisher";
/// The number of priorities that publishers use.
const PRIORITIES: u32 = 3;

/// The kind of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A classic or quorum queue.
    Queue(Traits),
    /// A stream, whose consumers each read every message.
    Stream,
    /// The dead-letter queue. A message may arrive from several queues, and twice after a leader failure.
    DeadLetters,
}

/// The effects of a queue's arguments and policies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Traits {
    /// Whether the queue keeps the order only within each priority.
    pub(crate) has_priorities: bool,
    pub(crate) has_single_active_consumer: bool,
    /// Whether the queue accepts only the first message with each key.
    pub(crate) deduplicates: bool,
    /// Whether the queue has a dead letter exchange, so that a message may leave it without an ack.
    pub(crate) dead_letters: bool,
    /// Whether the queue may dead-letter a publish that it refuses, even one that is not due yet.
    pub(crate) dead_letters_refusals: bool,
}

impl Kind {
    pub(crate) fn traits(self) -> Traits {
        match self {
            Self::Queue(traits) => traits,
            Self::Stream | Self::DeadLetters => Traits::default(),
        }
    }

    pub(crate) fn dead_letters(self) -> bool {
        self.traits().dead_letters
    }

    /// Returns the message's ordering group, or `None` if the queue is unordered. Messages from one
    /// connection stay in order within a group.
    pub(crate) fn order(self, id: MessageId) -> Option<u32> {
        (self != Self::DeadLetters)
            .then(|| if self.traits().has_priorities { priority(id).into() } else { 0 })
    }
}

/// Returns the priority that a message is published with.
pub(crate) fn priority(id: MessageId) -> u8 {
    (id.number % PRIORITIES) as u8
}
