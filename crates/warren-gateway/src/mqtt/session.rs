//! The queues of one client identifier: one for subscriptions of QoS 0, one for the others. A session that
//! ends with its connection has exclusive queues; those of others are durable and expire when they are
//! unused.

use warren_mqtt::{Qos, Subscription, Subscriptions};
use warren_types::request::{Consume, QueueDeclare, QueueDelete, Request};
use warren_types::{AMQPValue, AckMode, FieldTable, SubscriptionId};

use crate::mqtt_config::{MqttConfig, SessionQueues};

/// Most messages that a queue of QoS 0 keeps while its client is connected and does not read; older ones are
/// dropped. A consumer has up to a thousand on their way besides.
const BACKLOG_MAX: i32 = 10_000;
/// Longest client identifier in bytes, for which the names of its queues have room.
pub(super) const CLIENT_ID_MAX: usize = 200;
/// What the names of these queues begin with; permissions and policies refer to it.
const PREFIX: &str = "mqtt-subscription-";

/// Which of a session's queues a message comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The queue of this lane.
    Own(Lane),
    /// The queue of a shared subscription, by its whole filter.
    Shared(String),
    /// The retained messages, for this filter.
    Retained(String),
}

/// The two queues of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    /// Subscriptions of QoS 0.
    AtMostOnce,
    /// Subscriptions of QoS 1 and 2.
    Acknowledged,
}

impl Lane {
    pub(super) const ALL: [Self; 2] = [Self::AtMostOnce, Self::Acknowledged];

    pub(super) fn of(qos: Qos) -> Self {
        if qos == Qos::AtMostOnce { Self::AtMostOnce } else { Self::Acknowledged }
    }

    /// The QoS of subscriptions that a binding says nothing of.
    pub(super) fn qos(self) -> Qos {
        match self {
            Self::AtMostOnce => Qos::AtMostOnce,
            Self::Acknowledged => Qos::AtLeastOnce,
        }
    }

    /// The queue's name.
    pub(super) fn queue(self, client_id: &str) -> String {
        format!("{PREFIX}{client_id}qos{}", self.qos().bits())
    }

    fn ack_mode(self) -> AckMode {
        match self {
            Self::AtMostOnce => AckMode::Automatic,
            Self::Acknowledged => AckMode::Manual,
        }
    }
}

/// The state of one of the two queues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Queue {
    pub(super) exists: bool,
    /// Whether the queue outlives the connection unless it is deleted.
    pub(super) is_lasting: bool,
    pub(super) consumer: Option<SubscriptionId>,
}

/// A shared subscription of the session.
#[derive(Clone, Debug)]
pub(super) struct Shared {
    /// The whole filter, with `$share` and the group.
    pub(super) filter: String,
    pub(super) subscription: Subscription,
    pub(super) consumer: SubscriptionId,
}

/// What a client identifier has in the broker.
#[derive(Debug, Default)]
pub(super) struct Session {
    pub(super) subscriptions: Subscriptions,
    pub(super) shared: Vec<Shared>,
    queues: [Queue; 2],
    /// Seconds for which the session outlives its connection; 0 not at all, `None` for ever.
    pub(super) expiry_s: Option<u32>,
}

impl Session {
    pub(super) fn new(expiry_s: Option<u32>) -> Self {
        Self { expiry_s, ..Self::default() }
    }

    pub(super) fn queue(&self, lane: Lane) -> Queue {
        let [first, second] = self.queues;
        if lane == Lane::AtMostOnce { first } else { second }
    }

    pub(super) fn queue_mut(&mut self, lane: Lane) -> &mut Queue {
        let [first, second] = &mut self.queues;
        if lane == Lane::AtMostOnce { first } else { second }
    }

    /// Whether the session ends with its connection.
    pub(super) fn is_short(&self) -> bool {
        self.expiry_s == Some(0)
    }

    /// Where a consumer's messages come from.
    pub(super) fn origin(&self, consumer: SubscriptionId) -> Option<Origin> {
        let own = Lane::ALL.into_iter().find(|lane| self.queue(*lane).consumer == Some(consumer));
        own.map(Origin::Own).or_else(|| {
            let shared = self.shared.iter().find(|shared| shared.consumer == consumer);
            shared.map(|shared| Origin::Shared(shared.filter.clone()))
        })
    }

    /// Declares a queue of this session.
    pub(super) fn declare(&self, lane: Lane, client_id: &str, config: &MqttConfig) -> Request {
        let mut arguments = FieldTable::default();
        let kind = match config.session_queues {
            SessionQueues::Quorum if !self.is_short() && lane == Lane::Acknowledged => "quorum",
            SessionQueues::Quorum | SessionQueues::Classic => "classic",
        };
        arguments.insert("x-queue-type".into(), AMQPValue::LongString(kind.into()));
        if let Some(expiry_s) = self.expiry_s.filter(|expiry_s| *expiry_s > 0) {
            let expires_ms = i64::from(expiry_s) * 1000;
            arguments.insert("x-expires".into(), AMQPValue::LongLongInt(expires_ms));
        }
        if lane == Lane::Acknowledged {
            // Messages of QoS 2 may be published again after a crash, with the same key.
            arguments.insert("x-message-deduplication".into(), AMQPValue::Boolean(true));
            arguments.insert("x-deduplication-scope".into(), AMQPValue::LongString("window".into()));
        }
        if self.is_short() && lane == Lane::AtMostOnce {
            arguments.insert("x-max-length".into(), AMQPValue::LongInt(BACKLOG_MAX));
        }
        Request::QueueDeclare(QueueDeclare {
            name: lane.queue(client_id),
            passive: false,
            durable: true,
            exclusive: self.is_short(),
            auto_delete: false,
            no_wait: true,
            arguments,
        })
    }
}

/// Deletes a queue, whatever is in it.
pub(super) fn delete(queue: String) -> Request {
    Request::QueueDelete(QueueDelete { queue, if_unused: false, if_empty: false })
}

/// Consumes from a session's queue. Nobody else may: an earlier connection of the same client keeps a later
/// one out until it has ended, so that messages keep their order.
pub(super) fn consume(lane: Lane, client_id: &str, prefetch: u16) -> Request {
    let ack_mode = lane.ack_mode();
    Request::Consume(Consume {
        queue: lane.queue(client_id),
        tag: String::new(),
        ack_mode,
        exclusive: true,
        arguments: FieldTable::default(),
        prefetch: if ack_mode == AckMode::Manual { prefetch } else { 0 },
    })
}

/// The queue that all members of a shared subscription consume from.
pub(super) fn shared_queue(filter: &str) -> String {
    format!("{PREFIX}{filter}")
}
