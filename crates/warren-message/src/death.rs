//! The changes that dead-lettering makes to a message's exchange, routing key, expiration, and `x-death` and
//! related headers. This module has no side effects and refers to queues only by name.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use warren_types::table::{self, ShortString};
use warren_types::{AMQPValue, FieldTable, Message, ShortStr, scalar};

use crate::format::{EXPIRATION, HEADERS, KINDS, bit, length_of, split_flags};
use crate::life::{self, X_DEATH};
use crate::properties::Properties;

/// Maximum number of entries in `x-death`. Beyond it, the oldest entry is dropped.
const DEATHS_MAX: usize = 256;

/// The reason for dead-lettering a message, and its destination.
#[derive(Clone, Copy, Debug)]
pub struct Death<'a> {
    /// The queue that the message is dead-lettered from.
    pub queue: &'a str,
    /// The reason: `rejected`, `expired`, `maxlen` or `delivery_limit`.
    pub reason: &'a str,
    /// The time of dead-lettering, in seconds since the Unix epoch.
    pub time: u64,
    /// The dead-letter exchange.
    pub exchange: &'a ShortStr,
    /// The dead-letter routing key. If `None`, the message keeps its own routing key and those in its `CC`
    /// header.
    pub routing_key: Option<&'a ShortStr>,
}

/// A message ready for its dead-letter exchange.
#[derive(Clone, Debug)]
pub struct DeadMessage {
    /// The message with its new exchange, routing key and headers.
    pub message: Message,
    /// The additional routing keys from the `CC` header.
    pub extra_keys: Vec<String>,
    /// The `x-death` entries recorded since a client last published the message, newest first.
    deaths: Vec<DeathRecord>,
    rejected: bool,
}

/// An `x-death` entry, which counts how often a message was dead-lettered from one queue for one reason.
#[derive(Clone, Debug)]
struct DeathRecord {
    queue: Vec<u8>,
    rejected: bool,
    count: u32,
}

impl DeadMessage {
    /// Returns how many times the message has been dead-lettered from the given queue, or 0 if that has not
    /// happened since a client last published it. As in `x-death`, the count carries over when a client
    /// republishes the message.
    #[must_use]
    pub fn death_count(&self, queue: &str) -> u32 {
        let here = self.deaths.iter().filter(|record| record.queue == queue.as_bytes());
        here.fold(0, |death_count, record| death_count.saturating_add(record.count))
    }

    /// Returns whether publishing the message to the given queue would complete a dead-letter cycle that
    /// contains no rejection. RabbitMQ drops such messages. This is the case if the message was dead-lettered
    /// from the queue after a client last published it, and no consumer has rejected it since.
    #[must_use]
    pub fn would_cycle(&self, queue: &str) -> bool {
        if self.rejected {
            return false;
        }
        for record in &self.deaths {
            if record.rejected {
                return false;
            }
            if record.queue == queue.as_bytes() {
                return true;
            }
        }
        false
    }
}

/// The deaths of a message that has been dead-lettered since a client last published it.
#[derive(Clone, Debug)]
pub struct DeathSummary {
    /// The queues that have dead-lettered it since then.
    queues: Vec<Vec<u8>>,
    /// The number of all its deaths, including earlier ones.
    pub total: u32,
}

impl DeathSummary {
    /// Reads the `x-death` header of a delivered message. Returns `None` if it has only entries that a client has published.
    #[must_use]
    pub fn of(properties: &[u8]) -> Option<Self> {
        let properties = Properties::new(properties);
        let recent = life::deaths_since_publish(properties.headers_bytes()?.get(4..)?);
        let AMQPValue::FieldArray(deaths) = (recent > 0).then(|| properties.header(X_DEATH))?? else {
            return None;
        };
        let deaths = deaths.as_slice();
        let counts = deaths.iter().filter_map(|entry| u32::try_from(count_of(entry)).ok());
        Some(Self {
            queues: deaths.iter().take(recent).filter_map(|entry| bytes_of(entry, "queue")).collect(),
            total: counts.fold(0, u32::wrapping_add),
        })
    }

    /// Returns whether the queue has dead-lettered the message since a client last published it.
    #[must_use]
    pub fn has_died_in(&self, queue: &str) -> bool {
        self.queues.iter().any(|name| name == queue.as_bytes())
    }
}

/// Returns how often the queue that last dead-lettered a message after a rejection has done so. A publisher can set
/// this count.
#[must_use]
pub fn earlier_rejections(properties: &[u8]) -> u32 {
    let Some(AMQPValue::FieldArray(deaths)) = Properties::new(properties).header(X_DEATH) else { return 0 };
    let latest = deaths.as_slice().iter().find(|entry| field_equals(entry, "reason", "rejected"));
    latest.and_then(|entry| u32::try_from(count_of(entry)).ok()).unwrap_or_default()
}

/// Builds the message that is published to the dead-letter exchange. Malformed headers are replaced.
#[must_use]
pub fn dead_letter(message: &Message, death: &Death<'_>) -> DeadMessage {
    let properties = Properties::new(&message.properties);
    let recent = properties.headers_bytes().and_then(|headers| headers.get(4..));
    let recent = recent.map_or(0, life::deaths_since_publish);
    let mut headers = properties.headers().unwrap_or_default().inner().clone();
    let mut keys: Vec<AMQPValue> = vec![long_string(message.routing_key.bytes())];
    let carbon_copies = strings(headers.get("CC"));
    keys.extend(carbon_copies.iter().map(|key| text(key)));

    let mut deaths = match headers.get(X_DEATH) {
        Some(AMQPValue::FieldArray(deaths)) => deaths.as_slice().to_vec(),
        Some(_) | None => Vec::new(),
    };
    let same = |entry: &AMQPValue| {
        field_equals(entry, "queue", death.queue) && field_equals(entry, "reason", death.reason)
    };
    let before = deaths.iter().position(same);
    let recent = if before.is_some_and(|at| at < recent) { recent } else { recent + 1 };
    let entry = match before {
        // The count carries over when a client republishes the message, because applications use it to count
        // retries.
        Some(at) => increment_count(deaths.remove(at)),
        None => {
            let mut entry = BTreeMap::new();
            put(&mut entry, "count", AMQPValue::LongLongInt(1));
            put(&mut entry, "reason", text(death.reason));
            put(&mut entry, "queue", text(death.queue));
            put(&mut entry, "time", AMQPValue::Timestamp(death.time));
            put(&mut entry, "exchange", long_string(message.exchange.bytes()));
            put(&mut entry, "routing-keys", AMQPValue::FieldArray(keys.into()));
            if let Some(expiration) = properties.expiration() {
                put(&mut entry, "original-expiration", text(expiration));
            }
            AMQPValue::FieldTable(entry.into())
        }
    };
    deaths.insert(0, entry);
    deaths.truncate(DEATHS_MAX);
    let of_this_life = deaths.iter().take(recent);
    let history = of_this_life.filter_map(|entry| {
        let (queue, rejected) = (bytes_of(entry, "queue")?, field_equals(entry, "reason", "rejected"));
        Some(DeathRecord { queue, rejected, count: u32::try_from(count_of(entry)).unwrap_or(u32::MAX) })
    });
    let history = history.collect();
    put(&mut headers, X_DEATH, AMQPValue::FieldArray(deaths.into()));

    let exchange = message.exchange.to_string_lossy();
    let event = [("queue", death.queue), ("reason", death.reason), ("exchange", &*exchange)];
    let first = !headers.contains_key("x-first-death-reason");
    for (what, value) in event {
        if first {
            put(&mut headers, &format!("x-first-death-{what}"), text(value));
        }
        put(&mut headers, &format!("x-last-death-{what}"), text(value));
    }
    let (routing_key, extra_keys) = match death.routing_key {
        Some(key) => {
            // Remove `CC`, or its routing keys would apply again the next time the message is dead-lettered.
            headers.remove("CC");
            (key.clone(), Vec::new())
        }
        None => (message.routing_key.clone(), carbon_copies),
    };
    let message = Message {
        exchange: death.exchange.clone(),
        routing_key,
        properties: rebuild_properties(&message.properties, &headers.into(), recent),
        body: message.body.clone(),
        format: message.format,
    };
    DeadMessage { message, extra_keys, deaths: history, rejected: death.reason == "rejected" }
}

/// Re-encodes the properties with the given headers and without the expiration. The first `recent` entries of
/// `x-death` are marked as recorded since a client last published the message.
fn rebuild_properties(properties: &[u8], headers: &FieldTable, recent: usize) -> Bytes {
    let (flags, mut rest) = split_flags(properties).unwrap_or_default();
    let mut is_truncated = false;
    let mut kept = bit(HEADERS);
    let mut list = Vec::with_capacity(properties.len() + 256);
    for (index, kind) in KINDS.iter().enumerate() {
        let value = if flags & bit(index) == 0 || is_truncated {
            None
        } else {
            let split = length_of(*kind, rest).and_then(|length| rest.split_at_checked(length));
            // Malformed properties are refused on publish. If some were stored anyway, the remainder is
            // omitted.
            is_truncated = split.is_none();
            split.map(|(value, after)| {
                rest = after;
                value
            })
        };
        if index == HEADERS {
            let start = list.len();
            table::encode(headers, &mut list);
            life::mark(list.get_mut(start + 4..).unwrap_or_default(), recent);
        } else if let Some(value) = value
            && index != EXPIRATION
        {
            kept |= bit(index);
            list.extend_from_slice(value);
        }
    }
    let mut out = BytesMut::with_capacity(2 + list.len());
    out.put_u16(kept);
    out.put_slice(&list);
    out.freeze()
}

fn text(value: &str) -> AMQPValue {
    AMQPValue::LongString(value.into())
}

fn long_string(value: &[u8]) -> AMQPValue {
    AMQPValue::LongString(value.into())
}

fn put(table: &mut BTreeMap<ShortString, AMQPValue>, key: &str, value: AMQPValue) {
    if let Ok(key) = ShortString::try_new(key) {
        table.insert(key, value);
    }
}

fn strings(value: Option<&AMQPValue>) -> Vec<String> {
    let Some(AMQPValue::FieldArray(values)) = value else { return Vec::new() };
    let string = |value: &AMQPValue| match value {
        AMQPValue::LongString(key) => String::from_utf8(key.as_bytes().to_vec()).ok(),
        _ => None,
    };
    values.as_slice().iter().filter_map(string).collect()
}

fn bytes_of(entry: &AMQPValue, key: &str) -> Option<Vec<u8>> {
    match entry {
        AMQPValue::FieldTable(entry) => match entry.inner().get(key)? {
            AMQPValue::LongString(value) => Some(value.as_bytes().to_vec()),
            _ => None,
        },
        _ => None,
    }
}

fn field_equals(entry: &AMQPValue, key: &str, wanted: &str) -> bool {
    bytes_of(entry, key).is_some_and(|value| value == wanted.as_bytes())
}

fn count_of(entry: &AMQPValue) -> i64 {
    let AMQPValue::FieldTable(entry) = entry else { return 0 };
    entry.inner().get("count").and_then(scalar::integer).unwrap_or(0)
}

/// The `x-death` entry with its count incremented.
fn increment_count(entry: AMQPValue) -> AMQPValue {
    let count = count_of(&entry);
    let AMQPValue::FieldTable(entry) = entry else { return entry };
    let mut entry = entry.inner().clone();
    put(&mut entry, "count", AMQPValue::LongLongInt(count.saturating_add(1)));
    AMQPValue::FieldTable(entry.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{PropertiesBuilder, check, clear_cycle_markers};

    fn short(text: &str) -> ShortStr {
        ShortStr::try_from(text).unwrap()
    }

    fn message(builder: &PropertiesBuilder) -> Message {
        Message {
            exchange: short("orders"),
            routing_key: short("eu"),
            properties: builder.build(),
            body: Bytes::from_static(b"m"),
            ..Message::default()
        }
    }

    fn dead_letter_from(message: &Message, queue: &str, reason: &str, key: Option<&ShortStr>) -> DeadMessage {
        let dlx = short("dlx");
        let dead = dead_letter(message, &Death { queue, reason, time: 7, exchange: &dlx, routing_key: key });
        check(&dead.message.properties).unwrap();
        dead
    }

    fn deaths(message: &Message) -> Vec<FieldTable> {
        let Some(AMQPValue::FieldArray(deaths)) = Properties::new(&message.properties).header("x-death")
        else {
            panic!("no x-death")
        };
        deaths.as_slice().iter().map(|entry| entry.as_field_table().unwrap().clone()).collect()
    }

    fn header(message: &Message, key: &str) -> Option<AMQPValue> {
        Properties::new(&message.properties).header(key)
    }

    #[test]
    fn the_first_death_records_the_origin() {
        let builder = PropertiesBuilder {
            expiration: Some(short("100")),
            delivery_mode: Some(2),
            message_id: Some(short("id")),
            ..PropertiesBuilder::default()
        };
        let dead = dead_letter_from(&message(&builder), "q", "expired", None);
        assert_eq!((dead.message.exchange.as_str(), dead.message.routing_key.as_str()), ("dlx", "eu"));
        let properties = Properties::new(&dead.message.properties);
        assert_eq!((properties.expiration(), properties.delivery_mode()), (None, Some(2)));
        assert_eq!(properties.message_id(), Some("id"));
        let entries = deaths(&dead.message);
        let entry = entries[0].inner();
        assert_eq!(entries.len(), 1);
        assert_eq!(entry.get("count"), Some(&AMQPValue::LongLongInt(1)));
        assert_eq!(entry.get("queue"), Some(&text("q")));
        assert_eq!(entry.get("reason"), Some(&text("expired")));
        assert_eq!(entry.get("time"), Some(&AMQPValue::Timestamp(7)));
        assert_eq!(entry.get("exchange"), Some(&text("orders")));
        assert_eq!(entry.get("routing-keys"), Some(&AMQPValue::FieldArray(vec![text("eu")].into())));
        assert_eq!(entry.get("original-expiration"), Some(&text("100")));
        assert_eq!(header(&dead.message, "x-first-death-exchange"), Some(text("orders")));
        assert_eq!(header(&dead.message, "x-last-death-queue"), Some(text("q")));
    }

    #[test]
    fn a_repeated_death_is_counted_and_comes_first() {
        let first = dead_letter_from(&message(&PropertiesBuilder::default()), "q", "expired", None).message;
        let second = dead_letter_from(&first, "other", "rejected", None).message;
        let third = dead_letter_from(&second, "q", "expired", None).message;
        let entries = deaths(&third);
        let shown: Vec<_> =
            entries.iter().map(|entry| (entry.inner().get("queue"), entry.inner().get("count"))).collect();
        let (two, one) = (AMQPValue::LongLongInt(2), AMQPValue::LongLongInt(1));
        assert_eq!(shown, [(Some(&text("q")), Some(&two)), (Some(&text("other")), Some(&one))]);
        assert_eq!(header(&third, "x-first-death-queue"), Some(text("q")));
        assert_eq!(header(&second, "x-last-death-queue"), Some(text("other")));
        assert_eq!(header(&second, "x-last-death-exchange"), Some(text("dlx")));
    }

    #[test]
    fn cc_keys_are_kept_unless_a_routing_key_is_set() {
        let mut headers = BTreeMap::new();
        put(&mut headers, "CC", AMQPValue::FieldArray(vec![text("a"), text("b")].into()));
        let builder = PropertiesBuilder { headers: Some(headers.into()), ..PropertiesBuilder::default() };
        let kept = dead_letter_from(&message(&builder), "q", "rejected", None);
        assert_eq!(kept.extra_keys, ["a", "b"]);
        let keys = AMQPValue::FieldArray(vec![text("eu"), text("a"), text("b")].into());
        assert_eq!(deaths(&kept.message)[0].inner().get("routing-keys"), Some(&keys));
        let key = short("dead");
        let replaced = dead_letter_from(&message(&builder), "q", "rejected", Some(&key));
        assert_eq!((replaced.message.routing_key.as_str(), replaced.extra_keys.len()), ("dead", 0));
        assert_eq!(header(&replaced.message, "CC"), None);
    }

    #[test]
    fn a_cycle_is_detected_unless_it_contains_a_rejection() {
        let first = dead_letter_from(&message(&PropertiesBuilder::default()), "a", "expired", None);
        assert!(first.would_cycle("a"));
        assert!(!first.would_cycle("b"));
        let second = dead_letter_from(&first.message, "b", "maxlen", None);
        assert!(second.would_cycle("a") && second.would_cycle("b"));
        let rejected = dead_letter_from(&second.message, "c", "rejected", None);
        assert!(!rejected.would_cycle("a"));
        let after = dead_letter_from(&rejected.message, "d", "expired", None);
        assert!(after.would_cycle("d") && !after.would_cycle("a"));
    }

    #[test]
    fn only_deaths_since_the_last_publish_form_a_cycle() {
        let first = dead_letter_from(&message(&PropertiesBuilder::default()), "a", "expired", None).message;
        let second = dead_letter_from(&first, "b", "expired", None);
        assert!(second.would_cycle("a") && second.would_cycle("b"));
        let properties = clear_cycle_markers(&second.message.properties).unwrap();
        let again = dead_letter_from(&Message { properties, ..second.message }, "a", "expired", None);
        assert!(again.would_cycle("a") && !again.would_cycle("b"));
        assert_eq!((again.death_count("a"), again.death_count("b")), (2, 0));
        assert_eq!(deaths(&again.message)[0].inner().get("count"), Some(&AMQPValue::LongLongInt(2)));
        let further = dead_letter_from(&again.message, "b", "expired", None);
        assert!(further.would_cycle("a") && further.would_cycle("b"));
    }

    #[test]
    fn forged_deaths_do_not_form_a_cycle() {
        let mut entry = BTreeMap::new();
        put(&mut entry, "queue", text("q"));
        put(&mut entry, "reason", text("expired"));
        let mut headers = BTreeMap::new();
        put(&mut headers, "x-death", AMQPValue::FieldArray(vec![AMQPValue::FieldTable(entry.into())].into()));
        let builder = PropertiesBuilder { headers: Some(headers.into()), ..PropertiesBuilder::default() };
        let dead = dead_letter_from(&message(&builder), "other", "expired", None);
        assert!(!dead.would_cycle("q") && dead.would_cycle("other"));
    }

    #[test]
    fn malformed_headers_are_tolerated() {
        let mut headers = BTreeMap::new();
        put(&mut headers, "x-death", AMQPValue::FieldArray(vec![text("no table"), AMQPValue::Void].into()));
        put(&mut headers, "CC", AMQPValue::LongInt(1));
        let builder = PropertiesBuilder { headers: Some(headers.into()), ..PropertiesBuilder::default() };
        let dead = dead_letter_from(&message(&builder), "q", "expired", None);
        assert!(dead.would_cycle("q"));
        let is_truncated = Message { properties: Bytes::from_static(&[0x20, 0, 0xff]), ..Message::default() };
        let dlx = short("dlx");
        let death = Death { queue: "q", reason: "expired", time: 0, exchange: &dlx, routing_key: None };
        check(&dead_letter(&is_truncated, &death).message.properties).unwrap();
    }
}
