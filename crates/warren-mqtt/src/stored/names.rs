//! The names of MQTT's queues. Permissions and policies refer to them.

/// The maximum length of a client identifier in bytes, so that it fits into a queue name.
pub const CLIENT_ID_MAX: usize = 200;

/// The prefix of the queues that hold delayed wills. The client identifier follows.
pub const DELAYED_WILL: &str = "mqtt-will-";
/// The prefix of the queues that mark the end of a session. The client identifier follows.
pub const EXPIRY: &str = "mqtt-expiry-";
/// The prefix of will logs. The node, its incarnation and a sequence number follow.
pub const WILL_LOG: &str = "mqtt-wills-";
/// The prefix of the streams of retained messages. The generation follows.
pub const RETAINED: &str = "mqtt-retained-";

/// A session's queues: for QoS 0 subscriptions, for QoS 1 and 2 subscriptions, and its QoS 2 log.
#[must_use]
pub fn session_queues(client_id: &str) -> [String; 3] {
    [0, 1, 2].map(|number| session_queue(client_id, number))
}

/// The queue that holds a session's unfinished QoS 2 handshakes.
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

/// The name of a node's will log.
#[must_use]
pub fn will_log((node, incarnation): (u64, u64), sequence: u64) -> String {
    format!("{WILL_LOG}{node}-{incarnation}-{sequence}")
}

/// The node and incarnation that wrote a will log.
#[must_use]
pub fn will_log_writer(name: &str) -> Option<(u64, u64)> {
    let mut parts = name.strip_prefix(WILL_LOG)?.split('-');
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}
