//! Lists the queues of a broker, and classifies them by how a migration treats them.

use std::fmt;

use serde_json::{Value, json};
use warren_api::migrate::{REPLY_QUEUE_PREFIX, RETAINED_IMPORT_CLIENT, fingerprint};
use warren_types::server_named::is_server_named;

use super::text::{flag, number, text};
use crate::operator::api::{Api, Failure, encode};

const MQTT_SESSION_PREFIX: &str = "mqtt-subscription-";
const MQTT_RETAINED_PREFIX: &str = "mqtt-retained-";

/// A queue's name, qualified by its virtual host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct QueueName {
    pub(super) vhost: String,
    pub(super) name: String,
}

impl QueueName {
    /// Reads a queue name from a JSON object. `key` is the field that holds the name, and `vhost` holds the
    /// virtual host.
    pub(super) fn of(object: &Value, key: &str) -> Self {
        Self { vhost: text(object, "vhost").to_owned(), name: text(object, key).to_owned() }
    }

    pub(super) fn to_json(&self) -> Value {
        json!({ "vhost": self.vhost, "name": self.name })
    }

    /// Returns the fingerprint that marks this queue as having existed on this cluster before the migration.
    pub(super) fn preexisting_fingerprint(&self) -> String {
        fingerprint("preexisting", &self.to_json())
    }

    /// Whether this queue belongs to a single MQTT client's session. Queues of shared subscriptions do not.
    pub(super) fn is_mqtt_session(&self) -> bool {
        self.name.strip_prefix(MQTT_SESSION_PREFIX).is_some_and(|rest| !rest.starts_with("$share/"))
    }

    /// Whether a Warren broker stores retained MQTT messages in this queue.
    pub(super) fn is_mqtt_retained(&self) -> bool {
        self.name.starts_with(MQTT_RETAINED_PREFIX)
    }
}

impl fmt::Display for QueueName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.vhost.as_str() {
            "/" => write!(f, "{}", self.name),
            vhost => write!(f, "{} (vhost {vhost})", self.name),
        }
    }
}

/// How a migration treats a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// Both the definition and the messages are migrated.
    Linked,
    /// A stream. Its messages are copied, and stay on the old broker too.
    Stream,
    /// A queue that is exclusive, server-named or owned by a federation link. It cannot be declared on
    /// another broker.
    Private,
    /// A queue that holds the broker's internal state, such as MQTT wills, which another broker cannot use.
    Internal,
}

impl Role {
    /// Determines the role of a queue from a queue listing or from exported definitions.
    pub(super) fn of(queue: &Value) -> Self {
        const INTERNAL: [&str; 6] = [
            MQTT_RETAINED_PREFIX,
            "mqtt-will-",
            "mqtt-wills-",
            "mqtt-expiry-",
            "amq.rabbitmq.",
            REPLY_QUEUE_PREFIX,
        ];
        let name = text(queue, "name");
        let arguments = queue.get("arguments").unwrap_or(&Value::Null);
        let is_qos2_state = name.starts_with(MQTT_SESSION_PREFIX) && name.ends_with("qos2");
        let is_import = name
            .strip_prefix(MQTT_SESSION_PREFIX)
            .and_then(|rest| rest.rsplit_once("qos"))
            .is_some_and(|(client, _)| client == RETAINED_IMPORT_CLIENT);
        if is_qos2_state || is_import || INTERNAL.iter().any(|prefix| name.starts_with(prefix)) {
            Self::Internal
        } else if flag(queue, "exclusive")
            || name.starts_with("amq.")
            || is_server_named(name)
            || is_federation_object(queue)
        {
            Self::Private
        } else if text(queue, "type") == "stream" || text(arguments, "x-queue-type") == "stream" {
            Self::Stream
        } else {
            Self::Linked
        }
    }
}

/// Whether a federation link declared the queue or exchange for its own use.
pub(super) fn is_federation_object(object: &Value) -> bool {
    object.get("arguments").is_some_and(|arguments| arguments.get("x-internal-purpose").is_some())
        || text(object, "type") == "x-federation-upstream"
}

/// A queue in a broker's listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Queue {
    pub(super) name: QueueName,
    pub(super) role: Role,
    /// Ready and unacknowledged messages; `None` when the broker reports no count.
    pub(super) messages: Option<u64>,
    /// Messages that are not due yet. Only Warren counts them per queue.
    pub(super) delayed: u64,
    pub(super) state: String,
}

impl Queue {
    pub(super) fn read(queue: &Value) -> Self {
        Self {
            name: QueueName::of(queue, "name"),
            role: Role::of(queue),
            messages: number(queue, "messages"),
            delayed: number(queue, "messages_delayed").unwrap_or_default(),
            state: text(queue, "state").to_owned(),
        }
    }

    /// Whether the queue is known to hold messages.
    pub(super) fn has_messages(&self) -> bool {
        self.messages.unwrap_or_default() + self.delayed > 0
    }

    /// Whether an operator has stopped the queue's deliveries. Only Warren has this state.
    pub(super) fn is_paused(&self) -> bool {
        self.state == "paused"
    }

    pub(super) fn is_unavailable(&self) -> bool {
        matches!(self.state.as_str(), "down" | "minority" | "stopped" | "crashed")
    }
}

/// Lists a broker's queues in one virtual host, or in all of them. Returns an empty list if the virtual host
/// does not exist.
pub(super) fn list(api: &Api, vhost: Option<&str>) -> Result<Vec<Queue>, Failure> {
    let columns = "columns=vhost,name,type,exclusive,arguments,messages,messages_delayed,state";
    let path = match vhost {
        Some(vhost) => format!("/api/queues/{}?{columns}", encode(vhost)),
        None => format!("/api/queues?{columns}"),
    };
    match api.get(&path) {
        Ok(Value::Array(queues)) => Ok(queues.iter().map(Queue::read).collect()),
        Ok(_) => Err(Failure::InvalidResponse(format!("{path} is not a list"))),
        Err(Failure::NotFound { .. }) if vhost.is_some() => Ok(Vec::new()),
        Err(failure) => Err(failure),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_queues_of_applications_are_linked() {
        for (queue, role) in [
            (json!({ "name": "orders" }), Role::Linked),
            (json!({ "name": "events", "auto_delete": true }), Role::Linked),
            (json!({ "name": "mqtt-subscription-aqos1" }), Role::Linked),
            (json!({ "name": "log", "arguments": { "x-queue-type": "stream" } }), Role::Stream),
            (json!({ "name": "own", "exclusive": true }), Role::Private),
            (json!({ "name": "amq.gen-1" }), Role::Private),
            (
                json!({ "name": warren_types::server_named::with_prefix("app", &"r".repeat(22)) }),
                Role::Private,
            ),
            (json!({ "name": "f", "arguments": { "x-internal-purpose": "federation" } }), Role::Private),
            (json!({ "name": "mqtt-subscription-aqos2" }), Role::Internal),
            (json!({ "name": "mqtt-retained-1", "type": "stream" }), Role::Internal),
            (json!({ "name": "mqtt-will-a" }), Role::Internal),
            (json!({ "name": "mqtt-wills-1-2" }), Role::Internal),
            (json!({ "name": "migration.reply.a" }), Role::Internal),
        ] {
            assert_eq!(Role::of(&queue), role, "{queue}");
        }
    }
}
