//! The queues of a run with two clusters, and the routes between them.

use std::fmt;

use crate::amqp::{Method, Value};

const DEAD_LETTER_QUEUE: &str = "standby-dead";

/// A durable queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Queue {
    /// Its consumer acks.
    Plain,
    /// It has no consumer until the end of the run.
    Backlog,
    /// A mover republishes its messages to the target with the same number.
    Source(u32),
    /// It has no consumer until the end of the run, so a message that is lost on the way is never excused by an ack.
    Target(u32),
    /// Its consumer rejects every message.
    Rejected,
    DeadLetters,
    /// It is declared during the run, and may be deleted.
    Temporary(u32),
}

impl Queue {
    /// The start of each name, which separates these queues from those of other workloads.
    pub(crate) const PREFIX: &str = "standby-";

    /// The queues that exist throughout a run. Each is placed on the least loaded shard, so with this order messages
    /// move between two shards in both directions.
    pub(crate) const PERMANENT: [Self; 8] = [
        Self::Source(0),
        Self::Target(0),
        Self::Target(1),
        Self::Source(1),
        Self::Rejected,
        Self::DeadLetters,
        Self::Plain,
        Self::Backlog,
    ];

    /// Returns the queue that this queue's messages move to.
    pub(crate) fn next(self) -> Option<Self> {
        match self {
            Self::Source(number) => Some(Self::Target(number)),
            Self::Rejected => Some(Self::DeadLetters),
            Self::Plain | Self::Backlog | Self::Target(_) | Self::DeadLetters | Self::Temporary(_) => None,
        }
    }

    /// Returns the `queue.declare` method.
    pub(super) fn declaration(self, is_quorum: bool) -> Method {
        let mut arguments = Vec::new();
        if is_quorum {
            arguments.push(("x-queue-type", Value::Text("quorum")));
        }
        if self == Self::Rejected {
            arguments.push(("x-dead-letter-exchange", Value::Text("")));
            arguments.push(("x-dead-letter-routing-key", Value::Text(DEAD_LETTER_QUEUE)));
        }
        if is_quorum && self != Self::Rejected {
            // The default limit would drop a message that faults return too often.
            arguments.push(("x-delivery-limit", Value::Number(1_000_000)));
        }
        Method::new(50, 10).short(0).shortstr(&self.to_string()).octet(2).arguments(&arguments)
    }
}

impl fmt::Display for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Self::PREFIX)?;
        match self {
            Self::Plain => f.write_str("plain"),
            Self::Backlog => f.write_str("backlog"),
            Self::Source(number) => write!(f, "source{number}"),
            Self::Target(number) => write!(f, "target{number}"),
            Self::Rejected => f.write_str("rejected"),
            Self::DeadLetters => f.write_str("dead"),
            Self::Temporary(number) => write!(f, "temporary{number}"),
        }
    }
}
