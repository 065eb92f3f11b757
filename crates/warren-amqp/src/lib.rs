//! AMQP 0-9-1 without I/O: the codec, and the state machines of a connection and its channels. This crate
//! knows nothing of queues, exchanges or permissions.
//!
//! - [`Machine`] is the server side as the connection driver runs it, with broker commands and deadlines.
//! - [`Connection`] is the protocol state inside it, which turns frames into [`Action`]s.
//! - [`client`] is the client side of the codec, for links, load generators and tests.
//! - [`frame`] is the codec itself.

mod action;
mod channel;
pub mod client;
mod connection;
mod content;
mod error;
pub mod frame;
mod machine;

/// The methods of AMQP 0-9-1 as values, for [`client::encode_method`] and [`client::ServerFrame::Method`].
pub use amq_protocol::protocol as methods;

pub use action::{Action, CloseMode};
pub use channel::{CancelledConsumer, Delivered, Reclaimed, SentDelivery};
pub use connection::{
    ChannelInfo, ChannelQuota, Connection, ConnectionConfig, ConnectionState, External, Heartbeat,
    HeartbeatAction, Limits, server_properties,
};
pub use error::MethodId;
pub use machine::Machine;
pub use warren_types::RABBITMQ_VERSION;
pub use warren_types::request::{
    Binding, Cancel, Consume, ExchangeBinding, ExchangeDeclare, ExchangeDelete, FetchedMessage, Get, Publish,
    QueueDeclare, QueueDelete, QueuePurge, REPLY_QUEUE, Recover, Reply, Request, Settlement, TxCommit,
    TxPublish, UpdateSecret,
};
pub use warren_types::sasl::Mechanism;
