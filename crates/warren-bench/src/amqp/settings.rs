//! Settings for declaring a run's exchange and queues.

use clap::ValueEnum;

use crate::amqp::wire::Field;

/// The exchange that messages are published to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Exchange {
    /// The default exchange: the routing key is the queue's name.
    Default,
    /// A direct exchange with one routing key per queue.
    Direct,
    /// A topic exchange with one wildcard pattern per queue.
    Topic,
    /// A headers exchange with one header value per queue.
    Headers,
    /// A fanout exchange: every queue gets every message.
    Fanout,
}

impl Exchange {
    /// Returns the exchange type for `exchange.declare`, or `None` for the default exchange, which need not
    /// be declared.
    pub(crate) fn kind(self) -> Option<&'static str> {
        match self {
            Self::Default => None,
            Self::Direct => Some("direct"),
            Self::Topic => Some("topic"),
            Self::Headers => Some("headers"),
            Self::Fanout => Some("fanout"),
        }
    }
}

/// The options of `queue.declare`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct QueueSettings {
    /// Whether the queue survives a restart.
    pub(crate) durable: bool,
    /// Optional queue arguments (`x-` arguments).
    pub(crate) arguments: Vec<(String, Field)>,
}
