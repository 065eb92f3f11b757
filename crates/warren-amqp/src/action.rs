//! The actions that a connection asks its caller to perform. Each variant documents whether it expects a
//! response.

use warren_types::request::{Publish, Request, Settlement};
use warren_types::sasl::Mechanism;
use warren_types::{ChannelNumber, DeliveryRef, SubscriptionId};

/// Work for the caller, to be done in the order in which [`crate::Connection::next`] returns it.
#[derive(Debug)]
pub enum Action {
    /// Check the client's credentials, then call [`crate::Connection::authenticated`].
    Authenticate {
        /// The SASL mechanism, for the log.
        mechanism: Mechanism,
        /// The user's name; empty with `EXTERNAL`.
        user: String,
        /// The password, as sent; empty with `EXTERNAL`.
        password: Vec<u8>,
    },
    /// Check access to a virtual host, then call [`crate::Connection::vhost_opened`].
    OpenVhost {
        /// The virtual host's name.
        vhost: String,
    },
    /// Route a message. There is no response; report a failure with [`crate::Connection::fail_channel`].
    Publish(Publish),
    /// Validate a message that was published in a transaction, as RabbitMQ does. The connection keeps it
    /// until the commit. There is no response; report a failure with [`crate::Connection::fail_channel`].
    CheckPublish(Publish),
    /// The channel's transaction was rolled back. There is no response.
    RolledBack {
        /// The channel.
        channel: ChannelNumber,
    },
    /// Route all earlier publishes before calling `next` again. A failed publish must have closed its channel
    /// by then, because the connection is about to respond to later frames. Every action except
    /// [`Action::Publish`] implies this.
    Route,
    /// The client has settled deliveries. There is no response.
    Settle {
        /// The channel that the messages were delivered on.
        channel: ChannelNumber,
        /// Whether the deliveries were acknowledged, rejected or requeued.
        outcome: Settlement,
        /// The deliveries, in the order of their tags.
        deliveries: Vec<DeliveryRef>,
    },
    /// The channel-wide prefetch has changed, which changes each consumer's limit on unacknowledged
    /// deliveries. There is no response.
    Prefetch {
        /// The new limit of each consumer that uses manual acknowledgement. 0 means no limit.
        limits: Vec<(SubscriptionId, u16)>,
    },
    /// Execute a request, then call [`crate::Connection::reply`]. The channel's frames are buffered until
    /// then.
    Request {
        /// The channel; 0 for [`Request::UpdateSecret`].
        channel: ChannelNumber,
        /// The channel's generation, which distinguishes channels that reuse the same number.
        opening: u32,
        /// The request.
        request: Request,
    },
    /// A channel was closed. Requeue its deliveries and cancel its consumers before calling `next` again,
    /// because that call writes `close-ok` if the client closed the channel.
    ChannelClosed {
        /// The channel.
        channel: ChannelNumber,
        /// The channel's generation, which distinguishes channels that reuse the same number.
        opening: u32,
        /// Deliveries that the client received and did not settle, in the order of their tags.
        returned: Vec<DeliveryRef>,
        /// Deliveries that never reached the client.
        waiting: Vec<DeliveryRef>,
        /// The channel's consumers.
        subscriptions: Vec<SubscriptionId>,
    },
    /// The client is closing the connection, and every channel has been reported closed. Delete the exclusive
    /// queues, then call [`crate::Connection::finish_closing`].
    Closing,
    /// There are no further actions. Write the remaining output, then proceed according to [`CloseMode`].
    Closed(CloseMode),
}

/// How a connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseMode {
    /// The client closed the connection and was sent `close-ok`, or its protocol header was rejected. Wait a
    /// limited time for it to close the socket.
    Graceful,
    /// The server closed the connection. Keep calling `next` for a limited time. Input is discarded until the
    /// client's `close-ok`, which results in [`CloseMode::Done`].
    ByServer,
    /// The client's `close-ok` has arrived. Close the socket.
    Done,
    /// Close the socket after a delay, without replying to the client.
    Silent {
        /// The delay in milliseconds.
        delay_ms: u64,
    },
}
