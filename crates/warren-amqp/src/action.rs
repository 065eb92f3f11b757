//! What the connection machine asks its shell to do. Each variant says whether the machine needs an answer.

use warren_types::request::{Publish, Request, Settlement};
use warren_types::{ChannelNumber, DeliveryRef, SubscriptionId};

/// Work outside the machine, to be done in the order in which [`crate::Connection::next`] gives it.
#[derive(Debug)]
pub enum Action {
    /// Check credentials; answered by [`crate::Connection::authenticated`].
    Authenticate {
        /// The SASL mechanism, for the log.
        mechanism: Mechanism,
        /// The user's name; empty with `EXTERNAL`.
        user: String,
        /// The password, as sent; empty with `EXTERNAL`.
        password: Vec<u8>,
    },
    /// Check access to a virtual host; answered by [`crate::Connection::vhost_opened`].
    OpenVhost {
        /// The virtual host's name.
        vhost: String,
    },
    /// A message to route; no answer. Refusals go through [`crate::Connection::fail_channel`].
    Publish(Publish),
    /// A message published in a transaction, which the machine keeps until the commit: the shell only checks
    /// it now, as RabbitMQ does. No answer; refusals go through [`crate::Connection::fail_channel`].
    CheckPublish(Publish),
    /// The messages published in the channel's transaction are dropped; no answer.
    RolledBack {
        /// The channel.
        channel: ChannelNumber,
    },
    /// Route the publishes given out so far before calling `next` again; refused ones must have closed their
    /// channels by then, since the machine answers the frames behind them next. Every other action but
    /// [`Action::Publish`] asks for the same.
    Route,
    /// Deliveries that the client settled; no answer.
    Settle {
        /// The channel that the messages were delivered on.
        channel: ChannelNumber,
        /// What the client did with the deliveries.
        outcome: Settlement,
        /// The deliveries, in the order of their tags.
        deliveries: Vec<DeliveryRef>,
    },
    /// The channel-wide prefetch has changed, and with it how many unacknowledged deliveries a queue's leader
    /// may have out to each consumer, 0 for no limit. No answer.
    Prefetch {
        /// The consumers with manual acknowledgement.
        limits: Vec<(SubscriptionId, u16)>,
    },
    /// A request, answered by [`crate::Connection::reply`]. Until then `next` reads nothing more.
    Request {
        /// The channel; 0 for [`Request::UpdateSecret`].
        channel: ChannelNumber,
        /// Counts the openings of that channel number.
        opening: u32,
        /// The question.
        request: Request,
    },
    /// A channel is closed: requeue its deliveries, end its consumers. When the client closed the channel,
    /// the next call of `next` writes `close-ok`: call it only once this is done.
    ChannelClosed {
        /// The channel.
        channel: ChannelNumber,
        /// Counts the openings of that channel number.
        opening: u32,
        /// Deliveries that the client received and did not settle, in the order of their tags.
        returned: Vec<DeliveryRef>,
        /// Deliveries that never reached the client.
        waiting: Vec<DeliveryRef>,
        /// The channel's consumers.
        subscriptions: Vec<SubscriptionId>,
    },
    /// The client closes the connection and every channel has been reported closed: delete exclusive queues,
    /// then call [`crate::Connection::closing_done`].
    Closing,
    /// The machine asks for nothing more. Write what it appended to `out`, then do as [`Ending`] says.
    Closed(Ending),
}

/// How a connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The client closed and has its `close-ok`; it closes the socket (wait for that up to a bound), or the
    /// protocol header was refused.
    Graceful,
    /// The server closed. Keep calling `next` with what is read, up to a bound: everything is discarded until
    /// `close-ok`, which gives [`Ending::Done`].
    ByServer,
    /// `close-ok` has come: close the socket.
    Done,
    /// The client gets no reply: close the socket after a delay.
    Silent {
        /// Milliseconds.
        delay_ms: u64,
    },
}

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// `PLAIN`.
    Plain,
    /// `AMQPLAIN`.
    AmqPlain,
    /// `EXTERNAL`: the client's certificate names the user. Only where the configuration offers it.
    External,
    /// `ANONYMOUS`: the configuration names the user. Only where it does.
    Anonymous,
}

impl Mechanism {
    /// The mechanism's name on the wire.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::AmqPlain => "AMQPLAIN",
            Self::External => "EXTERNAL",
            Self::Anonymous => "ANONYMOUS",
        }
    }

    /// The mechanism of that name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Plain, Self::AmqPlain, Self::External, Self::Anonymous]
            .into_iter()
            .find(|mechanism| mechanism.name() == name)
    }
}
