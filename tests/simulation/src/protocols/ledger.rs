//! Records what MQTT and STOMP clients send and receive, and checks it against the broker's guarantees.
//!
//! | Violation | Guarantee |
//! | --- | --- |
//! | `lost` | every consumer gets every acknowledged message |
//! | `duplicate` | a QoS 2 message reaches each subscriber and each queue at most once |
//! | `order` | the acknowledged messages of one publisher and QoS first arrive in order |
//! | `session` | Session Present is set if the broker has accepted state for the session |
//! | `will` | a will is published, not before its delay, and not after a later connection has announced itself |
//! | `retained` | a subscriber gets no value that is older than one that it has, or that was acknowledged before |
//! | `unauthorized` | nothing that the intruder does has an effect |
//!
//! A publish whose connection ended before its acknowledgement may take effect at any time, or never.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::{DEVICES, PUBLISHERS, SUBSCRIBERS};
use crate::observations::Observations;
use crate::trace::Trace;

const NO_MATCHING_SUBSCRIBERS: u8 = 0x10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MessageId {
    pub(super) publisher: u32,
    pub(super) number: u32,
}

/// The parsed contents of a message body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Payload {
    Data(MessageId),
    Online { device: u32, connection: u32 },
    Offline { device: u32, connection: u32 },
    Value { device: u32, value: u32 },
    Forbidden,
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Data(MessageId { publisher, number }) => write!(f, "data {publisher} {number}"),
            Self::Online { device, connection } => write!(f, "online {device} {connection}"),
            Self::Offline { device, connection } => write!(f, "offline {device} {connection}"),
            Self::Value { device, value } => write!(f, "value {device} {value}"),
            Self::Forbidden => write!(f, "forbidden 0 0"),
        }
    }
}

impl Payload {
    fn parse(body: &str) -> Option<Self> {
        let mut words = body.split(' ');
        let (kind, first, second) = (words.next()?, words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        match kind {
            "data" => Some(Self::Data(MessageId { publisher: first, number: second })),
            "online" => Some(Self::Online { device: first, connection: second }),
            "offline" => Some(Self::Offline { device: first, connection: second }),
            "value" => Some(Self::Value { device: first, value: second }),
            "forbidden" => Some(Self::Forbidden),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Consumer {
    Subscriber(u32),
    Live,
    Audit,
}

/// The messages that one consumer has received.
#[derive(Default)]
struct Inbox {
    messages: BTreeSet<MessageId>,
    /// The contents of `messages`, in order of first arrival.
    arrivals: Vec<MessageId>,
    /// The number of the latest connection that each device has announced as online.
    online: BTreeMap<u32, u32>,
    /// The device and connection of each will.
    wills: BTreeSet<(u32, u32)>,
}

#[derive(Default)]
struct DeviceConnection {
    delay_ms: u64,
    /// The last time at which the connection is known to have been open on the broker. Initially, the time at
    /// which CONNECT was sent.
    open_at_ms: u64,
    is_accepted: bool,
    is_will_due: bool,
}

/// The state observed by the dashboard's current connection.
#[derive(Default)]
struct Dashboard {
    /// The lowest value that the dashboard may still receive from each device.
    floor: BTreeMap<u32, u32>,
    has_value: BTreeSet<u32>,
    status: BTreeMap<u32, Payload>,
}

pub(crate) struct Ledger {
    history: Observations,
    trace: Trace,
    pub(super) is_audit_stream: bool,
    /// The QoS of each message.
    published: BTreeMap<MessageId, u8>,
    acknowledged: BTreeSet<MessageId>,
    finished_publishers: u32,
    inboxes: BTreeMap<Consumer, Inbox>,
    deliveries: u64,
    connections: BTreeMap<(u32, u32), DeviceConnection>,
    /// The status that each device's topic must end with; absent while the device is reconnecting.
    expected_status: BTreeMap<u32, Payload>,
    /// The retained messages that the broker has acknowledged. `values` holds the highest acknowledged value
    /// of each device.
    retained: BTreeSet<Payload>,
    values: BTreeMap<u32, u32>,
    dashboard: Dashboard,
}

impl Ledger {
    pub(super) fn new(history: Observations, trace: Trace) -> Self {
        Self {
            history,
            trace,
            is_audit_stream: false,
            published: BTreeMap::new(),
            acknowledged: BTreeSet::new(),
            finished_publishers: 0,
            inboxes: BTreeMap::new(),
            deliveries: 0,
            connections: BTreeMap::new(),
            expected_status: BTreeMap::new(),
            retained: BTreeSet::new(),
            values: BTreeMap::new(),
            dashboard: Dashboard::default(),
        }
    }

    pub(super) fn violation(&self, text: fmt::Arguments<'_>) {
        self.history.violation(text);
    }

    pub(super) fn check_session(&self, id: &str, has_state: bool, session_present: bool) {
        if has_state && !session_present {
            self.violation(format_args!("session: {id} has lost its session"));
        }
    }

    pub(super) fn subscribed(&mut self, consumer: Consumer) {
        self.inboxes.insert(consumer, Inbox::default());
    }

    pub(super) fn published(&mut self, message: MessageId, qos: u8) {
        self.trace.record(format_args!("published {} with QoS {qos}", Payload::Data(message)));
        self.published.insert(message, qos);
    }

    pub(super) fn acknowledged(&mut self, message: MessageId, reason: u8) {
        self.trace.record(format_args!("acknowledged {} with {reason:#x}", Payload::Data(message)));
        if reason == NO_MATCHING_SUBSCRIBERS {
            self.violation(format_args!("lost: {} has no subscribers", Payload::Data(message)));
        } else if reason < 0x80 {
            self.acknowledged.insert(message);
        }
    }

    pub(super) fn publisher_finished(&mut self) {
        self.finished_publishers += 1;
    }

    /// Records that a consumer has passed a message to its application.
    pub(super) fn delivered(&mut self, consumer: Consumer, body: &str, is_redelivery: bool) {
        let flag = if is_redelivery { " again" } else { "" };
        self.trace.record(format_args!("{consumer:?} gets {body}{flag}"));
        let Some(payload) = self.check_payload(body) else { return };
        let inbox = self.inboxes.entry(consumer).or_default();
        match payload {
            Payload::Data(message) if inbox.messages.insert(message) => inbox.arrivals.push(message),
            // A STOMP consumer gets a message again if its ACK is lost.
            Payload::Data(message)
                if self.published.get(&message) == Some(&2) && consumer != Consumer::Live =>
            {
                self.violation(format_args!("duplicate: {consumer:?} gets {body} twice with QoS 2"));
            }
            Payload::Online { device, connection } => {
                let latest = inbox.online.entry(device).or_default();
                *latest = connection.max(*latest);
            }
            Payload::Offline { device, connection } => {
                inbox.wills.insert((device, connection));
                let online = inbox.online.get(&device).copied().filter(|_| !is_redelivery);
                // An abandoned CONNECT that takes effect late resumes the session, which cancels a delayed will. Its own
                // will then reports the device.
                let known = |connection| self.connections.get(&(device, connection));
                if let Some(later) = online.filter(|online| *online > connection)
                    && known(connection).is_some_and(|abandoned| !abandoned.is_accepted)
                    && known(later).is_some_and(|later| later.delay_ms > 0)
                {
                    inbox.wills.insert((device, later));
                }
                self.check_will(device, connection, online);
            }
            Payload::Data(_) | Payload::Value { .. } | Payload::Forbidden => {}
        }
    }

    fn check_payload(&mut self, body: &str) -> Option<Payload> {
        self.deliveries += 1;
        match Payload::parse(body) {
            Some(Payload::Forbidden) => self.violation(format_args!("unauthorized: a message is delivered")),
            Some(Payload::Data(message)) if !self.published.contains_key(&message) => {
                self.violation(format_args!("invented: {body}"));
            }
            None => self.violation(format_args!("invented: {body}")),
            payload => return payload,
        }
        None
    }

    fn check_will(&self, device: u32, connection: u32, online: Option<u32>) {
        let Some(known) = self.connections.get(&(device, connection)) else { return };
        let will = Payload::Offline { device, connection };
        // The broker may process an abandoned CONNECT after a later one.
        if let Some(online) = online.filter(|online| *online > connection && known.is_accepted) {
            self.violation(format_args!("will: {will} comes after connection {online} is online"));
        }
        if self.trace.now_ms() < known.open_at_ms + known.delay_ms {
            self.violation(format_args!("will: {will} comes before its delay has passed"));
        }
    }

    pub(super) fn device_connecting(&mut self, device: u32, connection: u32, delay_s: u8) {
        self.trace.record(format_args!("device{device}: connection {connection}"));
        let (delay_ms, open_at_ms) = (u64::from(delay_s) * 1000, self.trace.now_ms());
        self.connections
            .insert((device, connection), DeviceConnection { delay_ms, open_at_ms, ..Default::default() });
    }

    pub(super) fn device_connected(&mut self, device: u32, connection: u32) {
        self.connections.entry((device, connection)).or_default().is_accepted = true;
    }

    /// Records that a device has disconnected and will reconnect. The next connection cancels a delayed will.
    pub(super) fn device_disconnected(&mut self, device: u32, connection: u32, has_sent_disconnect: bool) {
        let known = self.connections.entry((device, connection)).or_default();
        known.is_will_due = known.delay_ms == 0 && !has_sent_disconnect;
        self.expected_status.remove(&device);
    }

    /// Records that a device has closed its last connection without DISCONNECT.
    pub(super) fn device_left(&mut self, device: u32, connection: u32) {
        self.connections.entry((device, connection)).or_default().is_will_due = true;
        self.expected_status.insert(device, Payload::Offline { device, connection });
    }

    /// Records the PUBACK for a retained message that a device sent at `sent_ms`.
    pub(super) fn retained(&mut self, payload: Payload, sent_ms: u64) {
        self.trace.record(format_args!("retained {payload}"));
        self.retained.insert(payload);
        let device = match payload {
            Payload::Online { device, .. } => {
                self.expected_status.insert(device, payload);
                device
            }
            Payload::Value { device, value } => {
                self.values.insert(device, value);
                device
            }
            Payload::Data(_) | Payload::Offline { .. } | Payload::Forbidden => return,
        };
        if let Some((_, current)) = self.connections.range_mut((device, 0)..(device + 1, 0)).next_back() {
            current.open_at_ms = sent_ms;
        }
    }

    pub(super) fn dashboard_subscribing(&mut self) {
        self.dashboard = Dashboard { floor: self.values.clone(), ..Dashboard::default() };
    }

    pub(super) fn dashboard_received(&mut self, body: &str, is_redelivery: bool) {
        self.trace.record(format_args!("dashboard gets {body}{}", if is_redelivery { " again" } else { "" }));
        match self.check_payload(body) {
            Some(payload @ Payload::Value { device, value }) => {
                self.dashboard.has_value.insert(device);
                let floor = self.dashboard.floor.entry(device).or_default();
                let newest = std::mem::replace(floor, value.max(*floor));
                if value < newest && !is_redelivery && self.retained.contains(&payload) {
                    self.violation(format_args!("retained: {body} comes after value {newest}"));
                }
            }
            Some(payload @ (Payload::Online { device, .. } | Payload::Offline { device, .. })) => {
                self.dashboard.status.insert(device, payload);
            }
            Some(Payload::Data(_) | Payload::Forbidden) | None => {}
        }
    }

    /// Whether all subscriptions and bindings exist.
    pub(crate) fn is_subscribed(&self) -> bool {
        self.inboxes.len() > SUBSCRIBERS as usize
    }

    /// Returns the first expectation that is still unmet after the faults have ended, formatted as a
    /// violation.
    pub(crate) fn pending(&self) -> Option<String> {
        if self.finished_publishers <= PUBLISHERS {
            return Some("stuck: a publisher has not finished its handshakes".to_owned());
        }
        for (consumer, inbox) in &self.inboxes {
            if let Some(message) = self.acknowledged.difference(&inbox.messages).next() {
                return Some(format!("lost: {consumer:?} does not get {}", Payload::Data(*message)));
            }
            let mut due = self.connections.iter().filter(|(_, known)| known.is_will_due).map(|(key, _)| *key);
            if let Consumer::Subscriber(_) = consumer
                && let Some((device, connection)) = due.find(|will| !inbox.wills.contains(will))
            {
                return Some(format!(
                    "will: {consumer:?} does not get {}",
                    Payload::Offline { device, connection }
                ));
            }
        }
        (0..DEVICES).find_map(|device| self.pending_status(device))
    }

    fn pending_status(&self, device: u32) -> Option<String> {
        if self.values.contains_key(&device) && !self.dashboard.has_value.contains(&device) {
            return Some(format!("retained: the dashboard has no value of device{device}"));
        }
        let Some(expected) = self.expected_status.get(&device) else {
            return Some(format!("stuck: device{device} does not connect"));
        };
        match (expected, self.dashboard.status.get(&device)) {
            (Payload::Online { .. }, Some(Payload::Online { .. }))
            | (Payload::Offline { .. }, Some(Payload::Offline { .. })) => None,
            (_, shown) => Some(format!("will: the dashboard shows {shown:?} instead of {expected}")),
        }
    }

    /// Whether the dashboard's current connection has the status of every device.
    pub(crate) fn has_dashboard_status(&self) -> bool {
        self.dashboard.status.len() == DEVICES as usize
    }

    /// Whether the audit queue is being read.
    pub(crate) fn is_auditing(&self) -> bool {
        self.inboxes.contains_key(&Consumer::Audit)
    }

    /// Checks the order of arrival, now that it is known which messages were acknowledged.
    pub(crate) fn check_order(&self) {
        // A NACK changes the order.
        for (consumer, inbox) in self.inboxes.iter().filter(|(consumer, _)| **consumer != Consumer::Live) {
            let mut latest = BTreeMap::new();
            for message in inbox.arrivals.iter().filter(|message| self.acknowledged.contains(message)) {
                let previous =
                    latest.insert((message.publisher, self.published.get(message)), message.number);
                if let Some(previous) = previous.filter(|previous| *previous > message.number) {
                    let message = Payload::Data(*message);
                    self.violation(format_args!("order: {consumer:?} gets {message} after {previous}"));
                }
            }
        }
    }

    pub(crate) fn published_count(&self) -> usize {
        self.published.len()
    }

    /// Returns the number of acknowledged publishes and the number of deliveries.
    pub(crate) fn counts(&self) -> (u64, u64) {
        ((self.acknowledged.len() + self.retained.len()) as u64, self.deliveries)
    }
}
