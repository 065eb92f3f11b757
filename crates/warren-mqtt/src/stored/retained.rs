//! The retained messages of one virtual host, as read from their streams.
//!
//! A stream only grows, so it is compacted by starting a new generation, copying the messages that are still
//! current, and deleting the old stream. A copy keeps its version, so copying twice or stopping halfway is safe.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use warren_message::{Properties, PublishId, scalar_text};
use warren_types::{AMQPValue, Message, ShortStr, UnixMillis, fnv};

use super::{copy_with_header, header, numbers, numbers_of, string_array, string_array_header};
use crate::convert::{DEDUPLICATION_KEY, Received};
use crate::packet::Version as Protocol;
use crate::topic::{self, Sparkplug};

/// The header that holds the original version of a record copied during compaction.
const VERSION_HEADER: &str = "x-mqtt-retained-version";
/// The header with a message's [`Stamp`].
const STAMP: &str = "x-mqtt-retained-stamp";
/// The header with a record's [`Author`].
const AUTHOR: &str = "x-mqtt-retained-author";
/// The header with the ID of the migration during which a record has cleared its topic.
const CLEARED_DURING: &str = "x-mqtt-retained-cleared-during";
/// The header that holds the subscription filter for which a retained message is replayed.
const FILTER: &str = "x-mqtt-retained-filter";
/// The exchange name that marks a replayed retained message. Clients cannot declare this exchange, so they
/// cannot forge such a message.
const REPLAY_EXCHANGE: &str = "amq.mqtt.retained";

/// The maximum number of recent wills that are tracked per topic.
const WILLS_MAX: usize = 8;

/// The version of a record: its stream's generation and its position in that stream. Versions are comparable
/// across nodes.
pub type Version = (u32, u64);

/// A connection ID and sequence number that order the retained messages published by one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub(crate) connection: u64,
    pub(crate) sequence: u64,
}

impl Stamp {
    pub(crate) fn of(message: &Message) -> Option<Self> {
        numbers_of(message, STAMP).map(|[connection, sequence]| Self { connection, sequence })
    }

    pub(crate) fn attach_to(self, message: &Message) -> Message {
        copy_with_header(message, STAMP, Some(&numbers(&[self.connection, self.sequence])))
    }
}

/// The connection that has published a retained message. A paused or partitioned node can store a message long after its
/// client has reconnected elsewhere, and that message must not replace one from the later connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Author {
    /// The hash of the client identifier.
    client: u64,
    /// The timestamp of the connection's claim on that identifier.
    pub claimed_at: u64,
    /// Whether the client's connections with lower timestamps are known to be earlier, and may still publish.
    pub fences: bool,
}

impl Author {
    /// Describes a connection.
    #[must_use]
    pub fn new(client_id: &str, claimed_at: u64, fences: bool) -> Self {
        Self { client: fnv::hash64(client_id.bytes()), claimed_at, fences }
    }

    /// Returns the record to store for a message.
    #[must_use]
    pub fn attach_to(self, message: &Message) -> Message {
        copy_with_header(message, AUTHOR, Some(&numbers(&[self.client, self.claimed_at, self.fences.into()])))
    }

    fn of(record: &Message) -> Option<Self> {
        numbers_of(record, AUTHOR).map(|[client, claimed_at, fences]| Self {
            client,
            claimed_at,
            fences: fences != 0,
        })
    }
}

/// Whether a record of the first author prevails over one of the second, in whichever order they are stored.
fn overrides(first: Option<Author>, second: Option<Author>) -> bool {
    first.zip(second).is_some_and(|(first, second)| {
        first.fences && first.client == second.client && first.claimed_at > second.claimed_at
    })
}

/// Returns the copy of a retained message to enqueue for a subscription with the given filter.
pub(crate) fn replayed(message: &Message, filter: &str) -> Message {
    // Remove the deduplication key, or the queue would drop the message as a duplicate of the live one.
    let message = copy_with_header(
        &copy_with_header(message, DEDUPLICATION_KEY, None),
        FILTER,
        Some(&string_array(&[filter])),
    );
    Message { exchange: ShortStr::try_from(REPLAY_EXCHANGE).unwrap_or_default(), ..message }
}

/// Returns the subscription filter if the message was created by [`replayed`].
pub(crate) fn replay_filter(message: &Message) -> Option<String> {
    if message.exchange.bytes() != REPLAY_EXCHANGE {
        return None;
    }
    string_array_header(message, FILTER).map(|[filter]| filter)
}

/// Marks a record that clears its topic during a migration, which must then not copy that topic again.
#[must_use]
pub fn cleared_during(record: &Message, migration: u64) -> Message {
    copy_with_header(record, CLEARED_DURING, Some(&numbers(&[migration])))
}

/// The limits on the retained messages of one virtual host.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum number of topics.
    pub topics: usize,
    /// The maximum total size in bytes.
    pub bytes: usize,
}

#[derive(Debug)]
struct Entry {
    version: Version,
    /// The latest generation in which the record was read.
    generation: u32,
    /// The retained message, or `None` if the topic was cleared. The entry is kept as a tombstone, so that an
    /// older message that is copied later does not reappear.
    message: Option<Arc<Message>>,
    /// The connections whose wills were most recently stored on this topic. Two nodes may publish the same
    /// will, and the second copy must not replace a newer message.
    wills: Vec<u64>,
    author: Option<Author>,
}

/// The latest retained message of each topic.
#[derive(Debug, Default)]
pub struct Retained {
    sparkplug: Sparkplug,
    entries: BTreeMap<Bytes, Entry>,
    /// The topics whose latest record is marked by [`cleared_during`], with the migration's ID.
    clears: BTreeMap<Bytes, (u64, Arc<Message>)>,
    count: usize,
    bytes: usize,
}

impl Retained {
    /// Creates an empty store.
    #[must_use]
    pub fn new(sparkplug: Sparkplug) -> Self {
        Self { sparkplug, ..Self::default() }
    }

    /// The number of topics that have a message.
    #[must_use]
    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns the total size in bytes of all messages and their topics.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    fn topic(&self, message: &Message) -> Bytes {
        Received::new(message, Protocol::V3_1_1, self.sparkplug, UnixMillis(0)).topic
    }

    /// Returns, for each message, whether it fits within the limits once the admitted messages before it are
    /// stored. A message that clears a topic is always admitted.
    pub fn admit<'a>(&self, messages: impl Iterator<Item = &'a Message>, limits: Limits) -> Vec<bool> {
        let (mut count, mut bytes) = (self.count, self.bytes);
        let mut changed: BTreeMap<Bytes, usize> = BTreeMap::new();
        let admit = |message: &Message| {
            let topic = self.topic(message);
            let stored = || Some(self.entries.get(&topic)?.message.as_ref()?.size() + topic.len());
            let before = changed.get(&topic).copied().or_else(stored).unwrap_or_default();
            let after = if message.body.is_empty() { 0 } else { message.size() + topic.len() };
            let new_count = count + usize::from(after > 0) - usize::from(before > 0);
            let new_bytes = bytes + after - before;
            if new_count > limits.topics.max(count) || new_bytes > limits.bytes.max(bytes) {
                return false;
            }
            (count, bytes) = (new_count, new_bytes);
            changed.insert(topic, after);
            true
        };
        messages.map(admit).collect()
    }

    /// Applies a record, unless a later one is known for its topic. A message without a body clears the topic.
    pub fn apply(&mut self, generation: u32, position: u64, record: &Message) {
        let copied =
            header(record, VERSION_HEADER).as_ref().and_then(scalar_text).and_then(|text| parse(&text));
        // A copy always comes from an earlier generation.
        let mut version = copied.filter(|(from, _)| *from < generation).unwrap_or((generation, position));
        let topic = self.topic(record);
        let author = Author::of(record);
        match self.entries.get_mut(&topic) {
            Some(entry) if overrides(entry.author, author) => return,
            // A node that starts after a compaction can read the overridden record before the copy.
            Some(entry) if overrides(author, entry.author) => version = version.max(entry.version),
            Some(entry) if entry.version == version => {
                return entry.generation = entry.generation.max(generation);
            }
            Some(entry) if entry.version > version => return,
            Some(_) | None => {}
        }
        let will = will_connection(record);
        let mut wills = Vec::new();
        if let Some(entry) = self.entries.get_mut(&topic) {
            let is_known = will.is_some_and(|will| entry.wills.contains(&will));
            if is_known && entry.message.as_deref().is_some_and(|current| will_connection(current) != will) {
                return;
            }
            wills = std::mem::take(&mut entry.wills);
        }
        if let Some(will) = will.filter(|will| !wills.contains(will)) {
            wills.truncate(WILLS_MAX - 1);
            wills.insert(0, will);
        }
        let message = (!record.body.is_empty()).then(|| Arc::new(record.detached()));
        if let Some(message) = &message {
            self.count += 1;
            self.bytes += message.size() + topic.len();
        }
        match message.is_none().then(|| numbers_of(record, CLEARED_DURING)).flatten() {
            Some([migration]) => self.clears.insert(topic.clone(), (migration, Arc::new(record.detached()))),
            None => self.clears.remove(&topic),
        };
        let length = topic.len();
        let replaced = self.entries.insert(topic, Entry { version, generation, message, wills, author });
        self.subtract(length, replaced.and_then(|entry| entry.message));
    }

    fn subtract(&mut self, topic_length: usize, message: Option<Arc<Message>>) {
        if let Some(message) = message {
            self.count -= 1;
            self.bytes -= message.size() + topic_length;
        }
    }

    /// Drops the topics whose latest record is in a deleted generation: they were cleared, or never copied.
    pub fn drop_generations(&mut self, is_deleted: impl Fn(u32) -> bool) {
        let dropped: Vec<_> = self.entries.extract_if(.., |_, entry| is_deleted(entry.generation)).collect();
        for (topic, entry) in dropped {
            self.clears.remove(&topic);
            self.subtract(topic.len(), entry.message);
        }
    }

    /// Returns the records that have cleared a topic during this migration.
    pub fn clears(&self, migration: Option<u64>) -> impl Iterator<Item = &Arc<Message>> {
        self.clears.values().filter(move |(id, _)| Some(*id) == migration).map(|(_, record)| record)
    }

    /// Keeps this migration's clears through the next compaction, up to `max_bytes`, and drops all others. Returns their
    /// size, including `overhead` for each.
    pub fn keep_clears(&mut self, migration: Option<u64>, max_bytes: usize, overhead: usize) -> usize {
        let mut bytes = 0;
        self.clears.retain(|_, (id, record)| {
            let is_kept = Some(*id) == migration && bytes < max_bytes;
            bytes += if is_kept { record.size() + overhead } else { 0 };
            is_kept
        });
        bytes
    }

    /// Clears the topics whose message has expired.
    pub fn clear_expired(&mut self, now: UnixMillis) {
        let sparkplug = self.sparkplug;
        let is_expired = |message: &mut Arc<Message>| {
            Properties::new(&message.properties).expiration().is_some()
                && Received::new(message, Protocol::V3_1_1, sparkplug, now).is_expired
        };
        let entries = self.entries.iter_mut();
        let expired: Vec<_> = entries
            .filter_map(|(topic, entry)| Some((topic.len(), entry.message.take_if(is_expired)?)))
            .collect();
        for (length, message) in expired {
            self.subtract(length, Some(message));
        }
    }

    /// Returns the records that must be copied into the given generation before earlier generations are
    /// deleted.
    pub fn copies_for(&self, generation: u32) -> impl Iterator<Item = Message> {
        self.entries.iter().filter(move |(_, entry)| entry.generation < generation).filter_map(
            |(topic, entry)| {
                let version = format!("{}/{}", entry.version.0, entry.version.1);
                Some(copy_with_header(
                    entry.message.as_ref().or_else(|| Some(&self.clears.get(topic)?.1))?,
                    VERSION_HEADER,
                    Some(&AMQPValue::LongString(version.as_str().into())),
                ))
            },
        )
    }

    /// The messages that match a filter, ordered by topic. The references are weak so that a slow subscriber
    /// does not keep replaced messages in memory; it receives their successors as live messages.
    pub fn matching(&self, filter: &str) -> impl Iterator<Item = Weak<Message>> {
        let filter = filter.as_bytes();
        // Every matching topic begins with the levels before the first wildcard.
        let wildcard = filter.iter().position(|byte| matches!(byte, b'+' | b'#'));
        let end = wildcard.map_or(filter.len(), |wildcard| wildcard.saturating_sub(1));
        let prefix = filter.get(..end).unwrap_or_default();
        let last = if wildcard.is_some() { Bound::Unbounded } else { Bound::Included(prefix) };
        let candidates = self.entries.range::<[u8], _>((Bound::Included(prefix), last));
        candidates
            .take_while(move |(topic, _)| topic.starts_with(prefix))
            .filter(move |(topic, _)| topic::matches(filter, topic))
            .filter_map(|(_, entry)| entry.message.as_ref().map(Arc::downgrade))
    }
}

/// If the message is a will, returns the ID of the connection that it belongs to.
fn will_connection(message: &Message) -> Option<u64> {
    PublishId::of(message).filter(|id| id.slot == PublishId::WILL_SLOT).map(|id| id.connection)
}

fn parse(version: &str) -> Option<Version> {
    let (generation, position) = version.split_once('/')?;
    Some((generation.parse().ok()?, position.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(topic: &str, body: &str) -> Message {
        let routing_key = topic::routing_key(topic.as_bytes(), Sparkplug::Off).unwrap();
        Message {
            routing_key,
            body: Bytes::copy_from_slice(body.as_bytes()),
            ..crate::stored::empty_record()
        }
    }

    fn found(retained: &Retained, filter: &str) -> Vec<String> {
        let body =
            |message: Weak<Message>| String::from_utf8_lossy(&message.upgrade().unwrap().body).into_owned();
        retained.matching(filter).map(body).collect()
    }

    #[test]
    fn a_clear_survives_compaction_only_during_its_migration() {
        for (migration, expected) in [(Some(7), 1), (Some(8), 0), (None, 0)] {
            let (mut retained, mut compacted) = (Retained::default(), Retained::default());
            let clear = |topic| cleared_during(&message(topic, ""), 7);
            for (position, record) in (1..).zip([clear("a"), clear("b"), message("b", "1"), message("c", "")])
            {
                retained.apply(1, position, &record);
            }
            retained.keep_clears(migration, 1000, 0);
            retained.copies_for(2).for_each(|copy| compacted.apply(2, 1, &copy));
            assert_eq!((compacted.clears(Some(7)).count(), compacted.count()), (expected, 1));
        }
    }

    #[test]
    fn a_filter_finds_the_last_message_of_each_topic() {
        let mut retained = Retained::default();
        for (position, topic) in (1..).zip(["a", "a/b", "a/b/c", "ab", "x/b", "$sys/b"]) {
            retained.apply(1, position, &message(topic, topic));
        }
        for (filter, expected) in [
            ("a", vec!["a"]),
            ("a/#", vec!["a", "a/b", "a/b/c"]),
            ("+/b", vec!["a/b", "x/b"]),
            ("a/+/c", vec!["a/b/c"]),
            ("#", vec!["a", "a/b", "a/b/c", "ab", "x/b"]),
            ("$sys/#", vec!["$sys/b"]),
            ("nothing/#", vec![]),
        ] {
            assert_eq!(found(&retained, filter), expected, "{filter}");
        }
    }

    #[test]
    fn compaction_keeps_live_messages_and_drops_cleared_ones() {
        let mut retained = Retained::default();
        retained.apply(1, 1, &message("cleared", "old"));
        retained.apply(1, 2, &message("kept", "kept"));
        let copies: Vec<Message> = retained.copies_for(2).collect();
        retained.apply(2, 1, &message("cleared", ""));
        for (position, copy) in (2..).zip(&copies) {
            retained.apply(2, position, copy);
        }
        retained.drop_generations(|generation| generation < 2);
        assert_eq!((found(&retained, "#"), retained.count()), (vec!["kept".to_owned()], 1));
    }

    #[test]
    fn a_second_copy_of_a_will_does_not_replace_a_newer_message() {
        let will = |connection| {
            let id = PublishId { client: 1, connection, slot: PublishId::WILL_SLOT, sequence: 0, ttl_s: 0 };
            id.attach_to(&message("status", "offline"))
        };
        let mut retained = Retained::default();
        for (position, (record, expected)) in (1..).zip([
            (will(1), "offline"),
            (message("status", "online"), "online"),
            (will(1), "online"),
            (will(2), "offline"),
        ]) {
            retained.apply(1, position, &record);
            assert_eq!(found(&retained, "status"), [expected], "record {position}");
        }
    }

    #[test]
    fn a_late_message_of_a_replaced_connection_does_not_replace_its_successors() {
        let by = |client, claimed_at, fences, body| {
            Author::new(client, claimed_at, fences).attach_to(&message("t", body))
        };
        for (first, second, expected) in [
            (by("a", 2, true, "new"), by("a", 1, false, "old"), vec!["new"]),
            (by("a", 2, true, ""), by("a", 1, true, "old"), vec![]),
            (by("a", 2, true, "first"), by("a", 2, true, "second"), vec!["second"]),
            (by("a", 2, true, "first"), by("a", 3, false, "next connection"), vec!["next connection"]),
            (by("a", 2, true, "first"), by("b", 1, false, "other client"), vec!["other client"]),
            (by("a", 2, false, "first"), by("a", 1, false, "clock behind"), vec!["clock behind"]),
        ] {
            let mut retained = Retained::default();
            retained.apply(1, 1, &first);
            let copies = Vec::from_iter(retained.copies_for(2));
            retained.apply(2, 1, &second);
            assert_eq!(found(&retained, "t"), expected);
            if let [copy] = &copies[..] {
                let mut started_later = Retained::default();
                started_later.apply(2, 1, &second);
                started_later.apply(2, 2, copy);
                assert_eq!(found(&started_later, "t"), expected);
            }
        }
    }

    #[test]
    fn a_full_store_admits_only_replacements_and_clears() {
        let mut retained = Retained::default();
        retained.apply(1, 1, &message("a", "1"));
        let large = "x".repeat(100);
        let batch =
            [("b", "1"), ("a", "2"), ("a", large.as_str()), ("a", ""), ("b", "1"), ("b", "2"), ("c", "1")];
        let batch = batch.map(|(topic, body)| message(topic, body));
        let admitted = retained.admit(batch.iter(), Limits { topics: 1, bytes: 50 });
        assert_eq!(admitted, [false, true, false, true, true, true, false]);
    }
}
