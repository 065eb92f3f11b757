//! Interprets the header that lists the brokers through which a message has passed. The header is untrusted,
//! since a publisher can set it to any value.

use warren_types::table::{AMQPValue, FieldTable};

use crate::json::ToLongString as _;

/// Identifies a broker in federation headers: a cluster name and a virtual host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BrokerId<'a> {
    pub(super) cluster: &'a str,
    pub(super) vhost: &'a str,
}

fn has_string(entry: &FieldTable, key: &str, expected: &str) -> bool {
    matches!(entry.inner().get(key), Some(AMQPValue::LongString(text)) if text.as_bytes() == expected.as_bytes())
}

/// Whether the path has an entry for this broker.
pub(super) fn has_visited(path: &[AMQPValue], broker: BrokerId<'_>) -> bool {
    path.iter().any(|entry| match entry {
        AMQPValue::FieldTable(entry) => {
            has_string(entry, "cluster-name", broker.cluster) && has_string(entry, "vhost", broker.vhost)
        }
        _ => false,
    })
}

/// Whether a message with this path may be forwarded to `broker`.
pub(super) fn may_forward(path: Option<&AMQPValue>, max_hops: u8, broker: BrokerId<'_>) -> bool {
    match path {
        Some(AMQPValue::FieldArray(path)) => {
            path.as_slice().len() < usize::from(max_hops) && !has_visited(path.as_slice(), broker)
        }
        Some(_) | None => true,
    }
}

/// Builds the path entry for a message received from `uri`. `kind` is `exchange` or `queue`, and `name` is
/// the name of the local exchange or queue.
pub(super) fn entry(uri: &str, (kind, name): (&str, &str), redelivered: bool) -> FieldTable {
    let mut entry = FieldTable::default();
    entry.insert("uri".into(), uri.to_long_string());
    entry.insert(kind.into(), name.to_long_string());
    entry.insert("redelivered".into(), AMQPValue::Boolean(redelivered));
    entry
}

/// Removes this link's entries from the path. Returns the other entries, and the number of times that the
/// message has passed through this link.
pub(super) fn take_visits(path: Option<AMQPValue>, uri: &str, queue: &str) -> (Option<AMQPValue>, i64) {
    let Some(AMQPValue::FieldArray(path)) = path else { return (None, 0) };
    let is_same = |value: &&AMQPValue| match value {
        AMQPValue::FieldTable(entry) => has_string(entry, "uri", uri) && has_string(entry, "queue", queue),
        _ => false,
    };
    let (same, others): (Vec<&AMQPValue>, Vec<&AMQPValue>) = path.as_slice().iter().partition(is_same);
    let count = same.first().and_then(|value| match value {
        AMQPValue::FieldTable(entry) => {
            entry.inner().get("visit-count").and_then(warren_types::table::integer)
        }
        _ => None,
    });
    let others: Vec<AMQPValue> = others.into_iter().cloned().collect();
    (Some(AMQPValue::FieldArray(others.into())), count.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path_entry(cluster: &str, vhost: &str) -> AMQPValue {
        let mut entry = FieldTable::default();
        entry.insert("cluster-name".into(), cluster.to_long_string());
        entry.insert("vhost".into(), vhost.to_long_string());
        AMQPValue::FieldTable(entry)
    }

    fn path(entries: Vec<AMQPValue>) -> Option<AMQPValue> {
        Some(AMQPValue::FieldArray(entries.into()))
    }

    #[test]
    fn a_message_is_not_forwarded_in_a_cycle_or_beyond_max_hops() {
        let here = BrokerId { cluster: "c", vhost: "/" };
        for (path, max_hops, passes) in [
            (None, 1, true),
            (path(vec![]), 1, true),
            (path(vec![path_entry("a", "/")]), 1, false),
            (path(vec![path_entry("a", "/")]), 2, true),
            (path(vec![path_entry("c", "/")]), 9, false),
            (path(vec![path_entry("c", "other")]), 9, true),
            (Some(AMQPValue::Void), 1, true),
            (path(vec![AMQPValue::Void, path_entry("c", "/")]), 9, false),
        ] {
            assert_eq!(may_forward(path.as_ref(), max_hops, here), passes, "{path:?}");
        }
    }

    #[test]
    fn repeated_visits_through_the_same_link_are_counted() {
        assert_eq!(take_visits(None, "u", "q"), (None, 0));
        assert_eq!(take_visits(Some(AMQPValue::Void), "u", "q"), (None, 0));
        let mut own = entry("u", ("queue", "q"), false);
        own.insert("visit-count".into(), AMQPValue::LongLongInt(4));
        let other = AMQPValue::FieldTable(entry("u", ("queue", "other"), false));
        // A client that republishes a received message can create duplicate entries.
        let before =
            path(vec![AMQPValue::FieldTable(own.clone()), other.clone(), AMQPValue::FieldTable(own)]);
        assert_eq!(take_visits(before, "u", "q"), (path(vec![other]), 4));
    }
}
