//! The rules for single objects, such as a queue, a link or a certificate.

use serde_json::Value;

use super::findings::Findings;
use super::kinds::{self, Kind};
use crate::ParkedQueue;
use crate::health::CLUSTER_NOT_FORMED;

/// Certificates that expire within this many days are reported.
pub const CERTIFICATE_WARNING_DAYS: u64 = 30;
/// The largest acceptable difference between two clocks, in seconds. Message expiry depends on the clocks.
const CLOCK_DIFFERENCE_MAX_S: u64 = 5;

/// The statistics of a queue whose leader has responded.
#[derive(Clone, Copy, Debug, Default)]
pub struct QueueFacts<'a> {
    /// The queue's virtual host.
    pub vhost: &'a str,
    /// The queue's name.
    pub name: &'a str,
    /// Whether the queue is a stream or holds the broker's own state, so that its messages are not a backlog.
    pub retains_messages: bool,
    /// Whether an operator has paused the queue.
    pub is_paused: bool,
    /// Whether a message group is held after a failure.
    pub has_held_groups: bool,
    /// Whether the queue has consumers, or clients that poll it.
    pub has_consumers: bool,
    /// Whether the consumers could accept more messages most of the time.
    pub has_idle_consumers: bool,
    /// Whether clients have consumed from the queue before.
    pub was_consumed: bool,
    /// Whether the messages wait to expire and be dead-lettered, and not for a consumer.
    pub is_delay_queue: bool,
    /// Whether the number of messages is rising.
    pub is_growing: bool,
    /// The number of ready messages.
    pub ready: u64,
    /// The number of unacknowledged messages.
    pub unacked: u64,
    /// Publishes per second.
    pub publish_rate: f32,
    /// Acks per second.
    pub ack_rate: f32,
    /// The age of the oldest ready message, in milliseconds.
    pub oldest_ready_ms: u64,
    /// An upper bound on the age of the oldest unacknowledged delivery, in milliseconds.
    pub oldest_delivery_ms: u64,
    /// The longest time that consumers have recently taken to settle a delivery, in milliseconds.
    pub slowest_ack_ms: u64,
    /// The position of a message that is in a redelivery loop; 0 if it returns through a dead-letter exchange.
    pub looping_position: u64,
    /// How often that message has been redelivered; 0 if there is no such message.
    pub looping_redeliveries: u32,
}

/// The destination of a queue's dead letters.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeadLetterTarget {
    /// A queue, through the default exchange.
    Queue(String),
    /// The queues that are bound to an exchange.
    Exchange(String),
}

impl DeadLetterTarget {
    /// Returns the target of a queue with these settings, unless it is the queue itself or depends on each message.
    #[must_use]
    pub fn of(queue: &str, exchange: &str, routing_key: Option<&str>) -> Option<Self> {
        match exchange {
            "" => routing_key.filter(|key| *key != queue).map(|key| Self::Queue(key.to_owned())),
            exchange => Some(Self::Exchange(exchange.to_owned())),
        }
    }

    /// Returns the target whose dead letters a queue receives through its binding from `exchange`.
    #[must_use]
    pub fn of_binding(exchange: &str, queue: &str) -> Self {
        if exchange.is_empty() { Self::Queue(queue.to_owned()) } else { Self::Exchange(exchange.to_owned()) }
    }
}

impl Findings {
    /// Adds a virtual host whose publishers are blocked by one of its limits.
    pub fn add_blocked_vhost(&mut self, vhost: &str, limit: &str, value: u64) {
        self.add_in_vhost(kinds::VHOST_BLOCKED, vhost, || format!("{vhost} ({limit} is {value})"));
    }

    /// Checks a queue. `receives_dead_letters` is called only for a backlog without consumers.
    pub fn check_queue(&mut self, queue: QueueFacts<'_>, receives_dead_letters: impl FnOnce() -> bool) {
        let QueueFacts { vhost, name, ready, .. } = queue;
        if queue.is_paused {
            self.add_queue(kinds::PAUSED_QUEUES, vhost, name);
        }
        if queue.has_held_groups {
            self.add_queue(kinds::HELD_GROUPS, vhost, name);
        }
        if queue.has_consumers || queue.retains_messages || queue.is_delay_queue || ready == 0 {
            return;
        }
        let subject = || format!("{} ({})", qualified(vhost, name), counted(ready, "message"));
        // A work queue that has lost its workers may receive its retries as dead letters.
        if !(queue.was_consumed && queue.is_growing) && receives_dead_letters() {
            self.add_of_queue(kinds::UNREAD_DEAD_LETTERS, vhost, name, subject);
        } else if queue.is_growing {
            self.add_of_queue(kinds::GROWING_QUEUES, vhost, name, subject);
        }
    }

    /// Adds a queue that has parked messages.
    pub fn add_parked(&mut self, queue: &ParkedQueue) {
        let ParkedQueue { vhost, name, deleted, parked } = queue;
        self.add_of_queue(kinds::PARKED_MESSAGES, vhost, name, || {
            let causes =
                parked.iter().map(|one| format!("{}: {}", counted(one.messages, "message"), one.description));
            let prefix = if *deleted { "deleted queue " } else { "" };
            format!("{prefix}{} ({})", qualified(vhost, name), Vec::from_iter(causes).join("; "))
        });
    }

    /// Adds a problem of a queue.
    pub fn add_queue(&mut self, kind: &Kind, vhost: &str, name: &str) {
        self.add_of_queue(kind, vhost, name, || qualified(vhost, name));
    }

    /// Adds a queue on which a policy or an argument has no effect.
    pub fn add_policy_conflict(&mut self, vhost: &str, name: &str, reason: impl FnOnce() -> String) {
        let subject = || format!("{} ({})", qualified(vhost, name), reason().trim_end_matches('.'));
        self.add_of_queue(kinds::POLICY_CONFLICT, vhost, name, subject);
    }

    /// Adds a queue whose dead letters have nowhere to go.
    pub fn add_missing_target(&mut self, vhost: &str, name: &str, target: &DeadLetterTarget) {
        self.add_of_queue(kinds::MISSING_DEAD_LETTER_TARGET, vhost, name, || match target {
            DeadLetterTarget::Exchange(exchange) => {
                format!("{} (exchange '{exchange}')", qualified(vhost, name))
            }
            DeadLetterTarget::Queue(queue) => format!("{} (queue '{queue}')", qualified(vhost, name)),
        });
    }

    /// Adds an upstream or an upstream set that a policy selects, but that is not defined.
    pub fn add_missing_upstream(&mut self, vhost: &str, policy: &str, upstream: &str) {
        self.add_in_vhost(kinds::MISSING_UPSTREAM, vhost, || {
            format!("{upstream} of policy {}", qualified(vhost, policy))
        });
    }

    /// Adds an MQTT session that has been offline for a long time. `queue` is one of its queues.
    pub fn add_abandoned_session(
        &mut self,
        vhost: &str,
        client_id: &str,
        queue: &str,
        offline_ms: u64,
        messages: u64,
    ) {
        self.add_of_queue(kinds::ABANDONED_MQTT_SESSIONS, vhost, queue, || {
            let (days, messages) = (counted(offline_ms / 86_400_000, "day"), counted(messages, "message"));
            format!("{} (offline for {days}, {messages})", qualified(vhost, client_id))
        });
    }

    /// Adds a policy that has a legacy reach.
    pub fn add_legacy_policy(&mut self, vhost: &str, name: &str, is_operator_policy: bool) {
        let prefix = if is_operator_policy { "operator " } else { "" };
        self.add_in_vhost(kinds::LEGACY_POLICIES, vhost, || {
            format!("{prefix}policy '{name}' in vhost '{vhost}'")
        });
    }

    /// Checks the status report of a `shovel` or a `federation` link. A link that is reconnecting keeps the cause of
    /// its last failure, so the problem does not clear between two attempts.
    pub fn check_link(&mut self, component: &str, report: &Value) {
        let text = |key: &str| report.get(key).and_then(Value::as_str).unwrap_or_default();
        let is_held = report.get("held") == Some(&Value::Bool(true));
        let (link, cause) = match component {
            "shovel" if text("state") != "running" || text("blocked_status") == "blocked" => {
                (format!("shovel {}", text("name")), text("reason"))
            }
            "federation" if text("status") != "running" => {
                let (id, kind, upstream) = (text("id"), text("type"), text("upstream"));
                (format!("federation link {id} from {upstream} to {kind} {}", text(kind)), text("error"))
            }
            "migration" if is_held => (format!("migration of {}", text("queue")), ""),
            _ => return,
        };
        let vhost = text("vhost");
        if is_held {
            self.add_in_vhost(kinds::LINKS_HELD, vhost, || qualified(vhost, &link));
        } else if !cause.is_empty() {
            self.add_in_vhost(kinds::LINK_FAILING, vhost, || {
                format!("{} ({cause})", qualified(vhost, &link))
            });
        }
    }

    /// Adds a health issue that the broker has detected. Its text has the form "description; remedy".
    pub fn add_health_issue(&mut self, node: &str, kind: &str, text: &str) {
        let (description, remedy) = text.rsplit_once("; ").unwrap_or((text, ""));
        self.add_with_remedy(kinds::named(kind), Some(node), description.to_owned(), remedy);
    }

    /// Adds a node whose readiness check fails.
    pub fn add_not_ready(&mut self, node: &str, reason: &str) {
        let subject = format!("{node} ({reason})");
        if reason.starts_with(CLUSTER_NOT_FORMED) {
            let remedy = "If the node has just started, wait. Otherwise check its log, and check on every node that \
                          `seeds` and `cluster_advertise` resolve and that the cluster secret is the same";
            self.add_with_remedy(kinds::NOT_READY, Some(node), subject, remedy);
        } else {
            self.add_on_node(kinds::NOT_READY, node, subject);
        }
    }

    /// Adds a connection whose publishes are blocked.
    pub fn add_blocked_connection(&mut self, name: &str, user: &str) {
        self.add(kinds::BLOCKED_CONNECTIONS, format!("{name} (user {user})"));
    }

    /// Adds a file with a certificate that has expired or expires soon. Several listeners can share the file.
    pub fn add_certificate(&mut self, kind: &Kind, node: &str, file: &str, expiry: &str) {
        let subject = format!("{file} on {node} ({expiry})");
        if self.of_kind(kind).all(|known| known.subject != subject) {
            self.add_on_node(kind, node, subject);
        }
    }

    /// Checks the difference between two machines' clocks.
    pub fn check_clocks(&mut self, behind: &str, ahead: &str, difference_s: u64) {
        if difference_s > CLOCK_DIFFERENCE_MAX_S {
            self.add(kinds::CLOCK_DIFFERENCE, format!("{behind} is {difference_s} s behind {ahead}"));
        }
    }
}

pub(super) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Names an object, with its virtual host unless that is the default one.
pub(super) fn qualified(vhost: &str, name: &str) -> String {
    if vhost == "/" { name.to_owned() } else { format!("{name} in vhost {vhost}") }
}
