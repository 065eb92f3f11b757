//! A session's subscriptions, and the queues and bindings that represent them.
//!
//! A session has one queue for QoS 0 subscriptions and one for the others. The queues are exclusive if the
//! session ends with its connection. Otherwise they are durable, and have `x-expires` if the session has a limit.
//!
//! All members of a shared subscription consume from one queue. A persistent member creates two bindings. The
//! one on the shared queue keeps that queue from being deleted, and the one on the member's own queue is used
//! to restore the membership.

use std::collections::BTreeMap;
use std::time::Duration;

use warren_message::EXPIRATION_MAX_MS;
use warren_types::request::{Binding, QueueDeclare};
use warren_types::{AMQPValue, FieldTable, Message, SubscriptionId};

use super::{AliasedBinding, Connection, StoredQueue};
use crate::packet::Qos;
use crate::stored::names;
use crate::subscriptions::{Subscription, Subscriptions};
use crate::{binding, topic};

/// The binding argument that marks a persistent member of a shared subscription.
pub const GROUP_MEMBER: &str = "x-mqtt-member";
/// The maximum length of an exclusive QoS 0 queue. If the client does not keep up, the oldest messages are
/// dropped.
const QOS0_LENGTH_MAX: i32 = 10_000;
/// The minimum time for which the queue of a shared subscription outlives its last consumer.
const GROUP_EXPIRES_MIN_S: u32 = 60;

/// Selects one of a session's two queues: the one for QoS 0 subscriptions, or the one for QoS 1 and 2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SessionQueueKind {
    AtMostOnce,
    Acknowledged,
}

impl SessionQueueKind {
    pub(super) const ALL: [Self; 2] = [Self::AtMostOnce, Self::Acknowledged];

    pub(super) fn of(qos: Qos) -> Self {
        if qos == Qos::AtMostOnce { Self::AtMostOnce } else { Self::Acknowledged }
    }

    /// Returns the QoS to assume for a binding on this queue that has no subscription options.
    pub(super) fn qos(self) -> Qos {
        match self {
            Self::AtMostOnce => Qos::AtMostOnce,
            Self::Acknowledged => Qos::AtLeastOnce,
        }
    }

    pub(super) fn queue(self, client_id: &str) -> String {
        names::session_queue(client_id, self.qos().bits())
    }
}

/// The state of a session queue that has been declared.
#[derive(Clone, Copy, Debug)]
pub(super) struct Queue {
    pub(super) is_durable: bool,
    pub(super) expires_ms: Option<u64>,
    pub(super) consumer: Option<SubscriptionId>,
}

/// The session's membership of a shared subscription.
#[derive(Clone, Copy, Debug)]
pub(super) struct Group {
    pub(super) subscription: Subscription,
    pub(super) consumer: Option<SubscriptionId>,
}

#[derive(Debug, Default)]
pub(super) struct Session {
    /// The session expiry interval; `None` is unlimited.
    pub(super) expiry_s: Option<u32>,
    pub(super) is_present: bool,
    /// Whether this connection has stored an expiry interval that applies if its node is lost.
    pub(super) has_expiry_timer: bool,
    /// Whether an earlier connection may still be writing to the session log.
    pub(super) is_contended: bool,
    pub(super) subscriptions: Subscriptions,
    /// The filters that are still bound, but that the user may no longer read.
    pub(super) revoked: BTreeMap<String, Subscription>,
    /// The shared subscriptions, keyed by their full filter including the `$share/` prefix.
    pub(super) groups: BTreeMap<String, Group>,
    /// The bindings of each filter, exactly as they were created, so that they can be removed on unsubscribe.
    pub(super) bindings: BTreeMap<String, Vec<AliasedBinding>>,
    queues: [Option<Queue>; 2],
    /// When to retry consuming from a queue that an earlier connection still holds.
    pub(super) consume_retry_at: Option<Duration>,
}

impl Session {
    /// Whether the session outlives its connection.
    pub(super) fn is_persistent(&self) -> bool {
        self.expiry_s != Some(0)
    }

    /// Returns the `x-expires` to use for newly declared queues.
    pub(super) fn expires_ms(&self) -> Option<u64> {
        self.expiry_s.filter(|s| *s > 0).map(|s| (u64::from(s) * 1000).min(EXPIRATION_MAX_MS))
    }

    pub(super) fn queue(&self, queue_kind: SessionQueueKind) -> Option<Queue> {
        let [first, second] = self.queues;
        if queue_kind == SessionQueueKind::AtMostOnce { first } else { second }
    }

    pub(super) fn queue_mut(&mut self, queue_kind: SessionQueueKind) -> &mut Option<Queue> {
        let [first, second] = &mut self.queues;
        if queue_kind == SessionQueueKind::AtMostOnce { first } else { second }
    }

    pub(super) fn get(&self, filter: &str) -> Option<Subscription> {
        self.subscriptions.get(filter).or_else(|| Some(&self.groups.get(filter)?.subscription)).copied()
    }

    /// Returns whether a message in one of the session's queues may belong to a revoked subscription, and its topic
    /// belongs to no other.
    ///
    /// A `CC` or `BCC` key can match a binding whatever the topic is, and `BCC` leaves no trace in the message. Only a
    /// message from the default exchange has certainly not used a revoked binding of its queue.
    pub(super) fn is_revoked(&self, kind: SessionQueueKind, topic: &[u8], message: &Message) -> bool {
        let may_have_routed = |(filter, subscription): (&String, &Subscription)| {
            topic::matches(filter.as_bytes(), topic)
                || (SessionQueueKind::of(subscription.options.qos) == kind && !message.exchange.is_empty())
        };
        self.revoked.iter().any(may_have_routed)
            && topic::valid_name(topic)
                .is_none_or(|topic| self.subscriptions.matching(topic).next().is_none())
    }

    pub(super) fn insert(&mut self, filter: &str, subscription: Subscription) {
        if shared_filter(filter).is_some() {
            let group =
                self.groups.entry(filter.to_owned()).or_insert(Group { subscription, consumer: None });
            group.subscription = subscription;
        } else {
            self.subscriptions.insert(filter, subscription);
        }
    }
}

/// Returns the filter that follows `$share/GROUP/`, or `None` if this is not a shared subscription.
pub(super) fn shared_filter(filter: &str) -> Option<&str> {
    topic::parse_shared(filter).ok().flatten().map(|(_, inner)| inner)
}

impl Connection {
    /// Restores a queue and the subscriptions that its bindings represent.
    pub(super) fn restore_queue(&mut self, queue_kind: SessionQueueKind, stored: StoredQueue) {
        *self.session.queue_mut(queue_kind) =
            Some(Queue { is_durable: true, expires_ms: stored.expires_ms, consumer: None });
        for bound in stored.bindings {
            let restored = binding::to_subscription(
                &bound.routing_key,
                &bound.arguments,
                queue_kind.qos(),
                self.settings.sparkplug,
            );
            let Some((filter, subscription)) = restored else { continue };
            let membership = self.membership_binding(&filter);
            let alias = binding::alias(&filter, &bound.routing_key).filter(|_| membership.is_none());
            self.session.insert(&filter, subscription);
            if subscription.options.no_local {
                self.enable_client_id_tagging();
            }
            let bindings = self.session.bindings.entry(filter).or_default();
            bindings.reserve_exact(1);
            bindings.extend([(bound, alias)].into_iter().chain(membership));
        }
    }

    fn binding(&self, queue: String, filter: &str, arguments: FieldTable) -> Option<AliasedBinding> {
        let key = topic::binding_key(filter.as_bytes(), self.settings.sparkplug)
            .ok()?
            .to_string_lossy()
            .into_owned();
        let alias = binding::alias(filter, &key);
        let exchange = self.settings.exchange.to_string_lossy().into_owned();
        Some((Binding { queue, exchange, routing_key: key, arguments }, alias))
    }

    /// Returns the binding that routes a filter's messages, or `None` if the filter is invalid.
    pub(super) fn routing_binding(
        &self,
        filter: &str,
        subscription: &Subscription,
    ) -> Option<AliasedBinding> {
        match topic::parse_shared(filter).ok()? {
            None => self.own_binding(SessionQueueKind::of(subscription.options.qos), filter, subscription),
            Some((_, inner)) => {
                let queue = Some(names::group_queue(filter)).filter(|name| name.len() <= topic::TOPIC_MAX)?;
                self.binding(queue, inner, FieldTable::default())
            }
        }
    }

    fn own_binding(
        &self,
        queue_kind: SessionQueueKind,
        filter: &str,
        subscription: &Subscription,
    ) -> Option<AliasedBinding> {
        let (mut own, alias) =
            self.binding(queue_kind.queue(&self.client.id), filter, FieldTable::default())?;
        let (version, sparkplug) = (self.client.version, self.settings.sparkplug);
        own.arguments = binding::arguments(version, filter, &own.routing_key, subscription, sparkplug);
        Some((own, alias))
    }

    fn membership_binding(&self, filter: &str) -> Option<AliasedBinding> {
        let mut arguments = FieldTable::default();
        arguments.insert(GROUP_MEMBER.into(), AMQPValue::LongString(self.client.id.as_str().into()));
        let (binding, _) = self.binding(names::group_queue(filter), shared_filter(filter)?, arguments)?;
        Some((binding, None))
    }

    /// Returns the bindings that this session's subscription owns and does not share with other sessions.
    pub(super) fn owned_bindings(&self, filter: &str, subscription: &Subscription) -> Vec<AliasedBinding> {
        match self.membership_binding(filter) {
            None => self.routing_binding(filter, subscription).map_or_else(Vec::new, |binding| vec![binding]),
            Some(membership) if self.session.is_persistent() => {
                let own = self.own_binding(SessionQueueKind::Acknowledged, filter, subscription);
                own.map(|(own, _)| (own, None)).into_iter().chain([membership]).collect()
            }
            Some(_) => Vec::new(),
        }
    }

    pub(super) fn queue_declaration(&self, queue_kind: SessionQueueKind) -> QueueDeclare {
        let is_persistent = self.session.is_persistent();
        let is_quorum =
            self.settings.quorum_queues && is_persistent && queue_kind == SessionQueueKind::Acknowledged;
        let mut declare =
            declaration(queue_kind.queue(&self.client.id), is_quorum, self.session.expires_ms());
        declare.exclusive = !is_persistent;
        match queue_kind {
            SessionQueueKind::Acknowledged => deduplicate(&mut declare),
            SessionQueueKind::AtMostOnce if is_persistent => {}
            SessionQueueKind::AtMostOnce => {
                declare.arguments.insert("x-max-length".into(), AMQPValue::LongInt(QOS0_LENGTH_MAX));
            }
        }
        declare
    }

    pub(super) fn group_declaration(&self, filter: &str) -> QueueDeclare {
        let expires_s = self.settings.session_expiry_max_s.map(|max_s| max_s.max(GROUP_EXPIRES_MIN_S));
        let expires_ms = expires_s.map(|s| (u64::from(s) * 1000).min(EXPIRATION_MAX_MS));
        let mut declare = declaration(names::group_queue(filter), false, expires_ms);
        deduplicate(&mut declare);
        declare
    }
}

fn declaration(name: String, is_quorum: bool, expires_ms: Option<u64>) -> QueueDeclare {
    let mut arguments = FieldTable::default();
    let kind = if is_quorum { "quorum" } else { "classic" };
    arguments.insert("x-queue-type".into(), AMQPValue::LongString(kind.into()));
    if let Some(expires_ms) = expires_ms {
        arguments.insert("x-expires".into(), AMQPValue::LongLongInt(expires_ms.cast_signed()));
    }
    QueueDeclare {
        name,
        passive: false,
        durable: true,
        exclusive: false,
        auto_delete: false,
        no_wait: true,
        arguments,
    }
}

/// Adds the deduplication arguments that stored queues have, because a redeclaration must repeat them.
fn deduplicate(declare: &mut QueueDeclare) {
    declare.arguments.insert("x-message-deduplication".into(), AMQPValue::Boolean(true));
    declare.arguments.insert("x-deduplication-scope".into(), AMQPValue::LongString("window".into()));
}
