//! The results of a stream client's requests.

use std::sync::Arc;

use warren_api::calls::ConsumerInfo;
use warren_types::stream::{StreamError, StreamReply, Subscription};
use warren_types::table::{AMQPValue, FieldTable, ShortString};
use warren_types::{AmqpError, QueueSpec, ReplyCode};

use super::producers::{Producer, Sequence};
use crate::client::login::LoginAttempt;
use crate::streams::member::Member;

/// A request that has succeeded, with its effect on the connection.
pub(super) enum Outcome {
    Reply(StreamReply),
    Login(LoginAttempt),
    Publisher(u8, Producer),
    Sequence(Sequence),
    Subscription(Box<NewSubscription>),
}

/// A subscription that is ready to start.
pub(super) struct NewSubscription {
    pub(super) parameters: Subscription,
    pub(super) spec: Arc<QueueSpec>,
    /// The offset to start at. A single active consumer chooses again when it is activated.
    pub(super) offset: u64,
    /// The membership of a single active consumer, and the stream's index in its super stream.
    pub(super) member: Option<(Member, Option<u32>)>,
}

impl NewSubscription {
    /// Describes the subscription for the event exchange.
    pub(super) fn as_consumer(&self) -> ConsumerInfo {
        let mut arguments = FieldTable::default();
        for (key, value) in &self.parameters.properties {
            if let Ok(key) = ShortString::try_new(key.as_str()) {
                arguments.insert(key, AMQPValue::LongString(value.as_str().into()));
            }
        }
        ConsumerInfo {
            tag: format!("stream.subid-{}", self.parameters.id),
            queue: self.spec.name.to_string(),
            ack_required: false,
            exclusive: false,
            prefetch: 0,
            arguments,
            session: 0,
            subscription: 0,
            timeout_ms: 0,
            offset: None,
        }
    }
}

/// A request that has failed. The protocol tells the client only the code, so the cause is logged.
pub(super) struct Refusal {
    pub(super) code: StreamError,
    pub(super) cause: Option<AmqpError>,
}

impl Refusal {
    pub(super) fn invalid(reason: impl Into<String>) -> Self {
        AmqpError::new(ReplyCode::PreconditionFailed, reason.into()).into()
    }
}

impl From<StreamError> for Refusal {
    fn from(code: StreamError) -> Self {
        Self { code, cause: None }
    }
}

impl From<AmqpError> for Refusal {
    fn from(cause: AmqpError) -> Self {
        let code = match cause.code {
            ReplyCode::AccessRefused => StreamError::AccessRefused,
            ReplyCode::NotFound => StreamError::NotFound,
            ReplyCode::InternalError => StreamError::NotAvailable,
            _ => StreamError::PreconditionFailed,
        };
        Self { code, cause: Some(cause) }
    }
}
