//! Distinguishes the deaths of a message's current *life* from earlier ones. A life begins when a client
//! publishes the message, including when it republishes a received message with its `x-death`. Only deaths in
//! the current life can form a dead-letter cycle.
//!
//! The marker is the field order within each `x-death` entry, which clients do not depend on. Tables are
//! written in key order. An entry of the current life is rotated so that it starts with its second field and
//! ends with its first. The marker therefore survives logs, snapshots and nodes of every release without a
//! header of its own. Entries that a client publishes are sorted, so a client can neither forge nor preserve
//! the marker. Releases that do not know the marker sort every entry. After a death on such a node, a message
//! can go around a cycle once more, but not forever.

use std::ops::Range;

use bytes::Bytes;
use warren_types::table::MAX_DEPTH;

use crate::headers::{fields, skip_value};
use crate::properties::{Properties, with_header};

pub(crate) const X_DEATH: &str = "x-death";

/// The size in bytes of the type tag and length that precede the content of an array or a table.
const TAG_AND_LENGTH_BYTES: usize = 5;

/// Clears the markers that flag `x-death` entries as recorded since the last publish. Call this when a client
/// publishes a message. Returns the new properties, or `None` if there are no markers.
#[must_use]
pub fn clear_cycle_markers(properties: &[u8]) -> Option<Bytes> {
    let properties_of = Properties::new(properties);
    let headers = properties_of.headers_bytes()?.get(4..)?;
    if !entries(headers).into_iter().any(|entry| has_cycle_marker(headers, entry)) {
        return None;
    }
    // Re-encoding the table sorts its fields, which clears the markers.
    let deaths = properties_of.header(X_DEATH)?;
    Some(with_header(properties, X_DEATH, Some(&deaths)))
}

/// Returns the number of `x-death` entries recorded since a client last published the message. These entries
/// come first, because new ones are inserted at the front. `headers` excludes the length prefix.
pub(crate) fn deaths_since_publish(headers: &[u8]) -> usize {
    entries(headers).into_iter().take_while(|entry| has_cycle_marker(headers, entry.clone())).count()
}

/// Marks the first `count` entries of `x-death` as recorded since a client last published the message. Their
/// fields must be sorted. `headers` excludes the length prefix.
pub(crate) fn mark(headers: &mut [u8], count: usize) {
    for entry in entries(headers).into_iter().take(count) {
        let Some(entry) = headers.get_mut(entry) else { continue };
        let first = fields(entry).next().map_or(0, |(_, field)| field.end);
        entry.rotate_left(first);
    }
}

fn has_cycle_marker(headers: &[u8], entry: Range<usize>) -> bool {
    !fields(headers.get(entry).unwrap_or_default()).map(|(key, _)| key).is_sorted()
}

/// The byte range of each `x-death` entry's fields; an empty range for an entry that is not a table.
fn entries(headers: &[u8]) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    let Some((key, field)) = fields(headers).find(|(key, _)| *key == X_DEATH.as_bytes()) else {
        return found;
    };
    let array = field.start + 1 + key.len();
    if headers.get(array) != Some(&b'A') {
        return found;
    }
    let mut at = array + TAG_AND_LENGTH_BYTES;
    while let Some(rest) = headers.get(at..field.end)
        && let Ok(after) = skip_value(rest, MAX_DEPTH)
    {
        let end = field.end - after.len();
        found.push(if rest.first() == Some(&b'F') { at + TAG_AND_LENGTH_BYTES..end } else { at..at });
        at = end;
    }
    found
}

#[cfg(test)]
mod tests {
    use warren_types::{AMQPValue, FieldTable, table};

    use super::*;
    use crate::{PropertiesBuilder, check};

    fn entry(keys: &[&str]) -> AMQPValue {
        let mut entry = FieldTable::default();
        for key in keys {
            entry.insert((*key).into(), AMQPValue::LongString((*key).into()));
        }
        AMQPValue::FieldTable(entry)
    }

    fn headers(deaths: AMQPValue) -> FieldTable {
        let mut headers = FieldTable::default();
        headers.insert("a".into(), AMQPValue::LongInt(1));
        headers.insert(X_DEATH.into(), deaths);
        headers.insert("z".into(), AMQPValue::Void);
        headers
    }

    fn encoded(headers: &FieldTable) -> Vec<u8> {
        let mut encoded = Vec::new();
        table::encode(headers, &mut encoded);
        encoded.split_off(4)
    }

    #[test]
    fn marking_preserves_header_values() {
        let deaths =
            vec![entry(&["count", "queue", "reason"]), entry(&["count", "queue"]), entry(&["queue"])];
        let headers = headers(AMQPValue::FieldArray(deaths.into()));
        let mut marked = encoded(&headers);
        assert_eq!(deaths_since_publish(&marked), 0);
        mark(&mut marked, 2);
        assert_eq!(deaths_since_publish(&marked), 2);
        assert_eq!(table::decode_unprefixed(&marked).unwrap(), headers);
    }

    #[test]
    fn republishing_clears_the_markers() {
        let headers = headers(AMQPValue::FieldArray(vec![entry(&["count", "queue", "reason"])].into()));
        let builder = PropertiesBuilder { headers: Some(headers.clone()), ..PropertiesBuilder::default() };
        let fresh = builder.build();
        assert_eq!(clear_cycle_markers(&fresh), None);
        let mut marked = fresh.to_vec();
        // The headers are the only property, so they start after the flags and their length prefix.
        mark(&mut marked[6..], 1);
        assert_ne!(marked, fresh);
        let again = clear_cycle_markers(&marked).unwrap();
        check(&again).unwrap();
        assert_eq!(clear_cycle_markers(&again), None);
        assert_eq!(Properties::new(&again).headers(), Some(headers));
    }

    #[test]
    fn a_malformed_x_death_has_no_markers() {
        for deaths in [
            AMQPValue::Void,
            AMQPValue::LongString("expired".into()),
            AMQPValue::FieldArray(vec![AMQPValue::LongInt(1), AMQPValue::Void].into()),
            AMQPValue::FieldArray(Vec::new().into()),
        ] {
            let mut headers = encoded(&headers(deaths.clone()));
            let before = headers.clone();
            mark(&mut headers, 9);
            assert_eq!((deaths_since_publish(&headers), headers), (0, before), "{deaths:?}");
        }
    }
}
