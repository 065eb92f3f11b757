//! The names of MQTT's queues. Permissions and policies refer to them.

/// The maximum length of a client identifier in bytes, so that it fits into a queue name.
pub const CLIENT_ID_MAX: usize = 200;

/// The name prefix of the queues that hold delayed wills. It is followed by the client identifier.
pub const DELAYED_WILL: &str = "mqtt-will-";
/// The name prefix of the queues that mark the expiry of a session. It is followed by the client identifier.
pub const EXPIRY: &str = "mqtt-expiry-";
/// The name prefix of will logs. It is followed by the node ID, its incarnation and a sequence number.
pub const WILL_LOG: &str = "mqtt-wills-";
/// The name prefix of the streams that hold retained messages. It is followed by the generation number.
pub const RETAINED: &str = "mqtt-retained-";
/// The prefix of the queues of shared subscriptions.
pub const GROUP: &str = "mqtt-subscription-$share/";

/// Returns the names of a session's three queues: for QoS 0 subscriptions, for QoS 1 and 2 subscriptions, and
/// for its QoS 2 log.
#[must_use]
pub fn session_queues(client_id: &str) -> [String; 3] {
    [0, 1, 2].map(|number| session_queue(client_id, number))
}

/// Returns the name of the queue that holds a session's incomplete QoS 2 handshakes.
#[must_use]
pub fn session_log(client_id: &str) -> String {
    session_queue(client_id, 2)
}

pub(crate) fn session_queue(client_id: &str, number: u8) -> String {
    format!("mqtt-subscription-{client_id}qos{number}")
}

/// The queue that all members of a shared subscription consume from. `filter` begins with `$share/`.
pub(crate) fn group_queue(filter: &str) -> String {
    format!("mqtt-subscription-{filter}")
}

/// Returns the filter of a queue whose name [`group_queue`] may have made.
pub(crate) fn group_filter(queue: &str) -> Option<&str> {
    queue.strip_prefix("mqtt-subscription-")
}

/// The name of a node's will log.
#[must_use]
pub fn will_log((node, incarnation): (u64, u64), sequence: u64) -> String {
    format!("{WILL_LOG}{node}-{incarnation}-{sequence}")
}

/// Parses the name of a will log into the node ID and incarnation that wrote it.
#[must_use]
pub fn will_log_writer(name: &str) -> Option<(u64, u64)> {
    let mut parts = name.strip_prefix(WILL_LOG)?.split('-');
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}
