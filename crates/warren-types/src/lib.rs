//! The types that all crates share: ids, names, reply codes, messages and queue declarations.
//!
//! A type belongs here if three crates need it and it has no behaviour beyond parsing, display and ordering.

pub mod chunk;
mod condition;
pub mod connection;
pub mod dates;
pub mod erlang;
mod feature;
pub mod fnv;
mod generation;
pub mod groups;
pub mod history;
pub mod holdings;
mod ids;
pub mod json;
pub mod link;
pub mod log_format;
mod message;
mod names;
pub mod parking;
mod queue;
pub mod queue_arguments;
pub mod rates;
mod reply;
pub mod request;
pub mod sasl;
pub mod scalar;
pub mod server_named;
mod settings;
pub mod size;
pub mod spare;
pub mod stream;
pub mod syntax;
pub mod table;
pub mod tally;
pub mod text;
pub mod uri;

pub use condition::{Condition, Conditions};
pub use feature::Feature;
pub use generation::Generation;
pub use ids::{
    AckMode, ChannelNumber, ConnectionId, DeliveryRef, DeliveryTag, GroupId, LogIndex, NodeId, Position,
    PositionRange, QueueHost, QueueId, RequestId, SessionId, ShardId, Slot, SubscriptionId, Term, UnixMillis,
};
pub use message::{
    BODY_MAX_BYTES, DeliveryCounts, HeaderInterceptor, MIGRATION_PARAMETER, MIGRATION_PROPERTY,
    MIGRATION_REDELIVERED_HEADER, Message, MessageFormat, NATIVE_MARKER_PROPERTY, PublishToken,
    STOP_AT_REFUSAL_PROPERTY, SessionPublish,
};
pub use names::{NameError, ShortStr};
pub use queue::{ExclusiveOwner, QueueSpec};
pub use reply::{AmqpError, CloseScope, ReplyCode};
pub use settings::{
    Deduplication, DeduplicationScope, DelayedRetry, Overflow, QueueSettings, RetryScope, StreamSettings,
};
pub use table::{AMQPValue, FieldTable};

/// The RabbitMQ version that Warren is compatible with.
pub const RABBITMQ_VERSION: &str = "4.3.5";
