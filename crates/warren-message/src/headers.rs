//! Reads and changes single headers of a message without decoding the whole table.

use std::ops::Range;

use bytes::{BufMut, Bytes};
use warren_types::table::{self, TableError};
use warren_types::{AMQPValue, DeliveryCounts, FieldTable};

use crate::format::{HEADERS, KINDS, Kind, bit, length_of, split_flags};

/// Validates the entries of a table (without its length prefix), nested at most `depth` levels. Does not
/// allocate.
pub(crate) fn check(entries: &[u8], depth: usize) -> Result<(), TableError> {
    let mut rest = entries;
    while !rest.is_empty() {
        let (_, after) = split_key(rest)?;
        rest = skip_value(after, depth)?;
    }
    Ok(())
}

fn split_key(rest: &[u8]) -> Result<(&[u8], &[u8]), TableError> {
    let (length, after) = rest.split_first().ok_or(TableError::Truncated)?;
    after.split_at_checked(usize::from(*length)).ok_or(TableError::Truncated)
}

/// Iterates over the key and byte range of each field in a table (without its length prefix). Stops at the
/// first malformed field.
pub(super) fn fields(entries: &[u8]) -> impl Iterator<Item = (&[u8], Range<usize>)> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let (key, value) = split_key(entries.get(at..)?).ok()?;
        let after = skip_value(value, table::MAX_DEPTH).ok()?;
        let field = at..entries.len() - after.len();
        at = field.end;
        Some((key, field))
    })
}

/// Checks the value at the front of `rest` and returns what follows it.
pub(super) fn skip_value(rest: &[u8], depth: usize) -> Result<&[u8], TableError> {
    let (tag, rest) = rest.split_first().ok_or(TableError::Truncated)?;
    let length = match tag {
        b'V' => 0,
        b't' | b'b' | b'B' => 1,
        b's' | b'u' | b'U' => 2,
        b'I' | b'i' | b'f' => 4,
        b'D' => 5,
        b'l' | b'L' | b'd' | b'T' => 8,
        b'S' | b'x' | b'A' | b'F' => {
            let (length, after) = rest.split_first_chunk::<4>().ok_or(TableError::Truncated)?;
            let length = u32::from_be_bytes(*length) as usize;
            let (inner, after) = after.split_at_checked(length).ok_or(TableError::Truncated)?;
            match tag {
                b'A' | b'F' if depth == 0 => return Err(TableError::TooDeep),
                b'F' => check(inner, depth - 1)?,
                b'A' => {
                    let mut values = inner;
                    while !values.is_empty() {
                        values = skip_value(values, depth - 1)?;
                    }
                }
                _ => {}
            }
            return Ok(after);
        }
        other => return Err(TableError::UnknownTag(*other)),
    };
    rest.get(length..).ok_or(TableError::Truncated)
}

/// Returns the value of the first field with the given key.
pub(crate) fn find(entries: &[u8], wanted: &str) -> Option<AMQPValue> {
    let (_, field) = fields(entries).find(|(key, _)| *key == wanted.as_bytes())?;
    // The entry is decoded as a table of its own.
    table::decode_unprefixed(entries.get(field)?).ok()?.inner().get(wanted).cloned()
}

/// Returns the type tag and the encoded value of the first field with the given key.
pub(crate) fn find_encoded<'a>(entries: &'a [u8], wanted: &str) -> Option<(u8, &'a [u8])> {
    let (key, field) = fields(entries).find(|(key, _)| *key == wanted.as_bytes())?;
    let (tag, value) = entries.get(field.start + 1 + key.len()..field.end)?.split_first()?;
    Some((*tag, value))
}

/// Returns the properties with the `x-acquired-count` and `x-delivery-count` headers, which RabbitMQ adds to
/// redelivered messages.
#[must_use]
pub fn with_counts(properties: &[u8], counts: DeliveryCounts) -> Bytes {
    let mut counted = Bytes::copy_from_slice(properties);
    for (header, count) in [("x-acquired-count", counts.acquired), ("x-delivery-count", counts.failed)] {
        if count > 0 {
            counted = rewrite(&counted, header, Some(&AMQPValue::LongLongInt(count.into())));
        }
    }
    counted
}

/// Replaces all headers with the given key by a single header with `value`, or removes them if `value` is
/// `None`. Malformed properties are returned unchanged.
pub(crate) fn rewrite(properties: &[u8], key: &str, value: Option<&AMQPValue>) -> Bytes {
    let field = value.map_or(Some(Vec::new()), |value| encode_field(key, value));
    field
        .and_then(|field| replace_fields(properties, key, &field))
        .unwrap_or_else(|| Bytes::copy_from_slice(properties))
}

/// Removes the table of headers. Returns `None` unless the properties have an empty one.
pub(crate) fn remove_empty_table(properties: &[u8]) -> Option<Bytes> {
    let (flags, list) = split_flags(properties).filter(|(flags, _)| flags & bit(HEADERS) != 0)?;
    let (head, rest) = split_before_headers(flags, list)?;
    Some([&(flags & !bit(HEADERS)).to_be_bytes()[..], head, rest.strip_prefix(&[0; 4])?].concat().into())
}

fn split_before_headers(flags: u16, list: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut before = 0;
    for (index, kind) in KINDS.iter().enumerate().take(HEADERS) {
        if flags & bit(index) != 0 {
            before += length_of(*kind, list.get(before..)?)?;
        }
    }
    list.split_at_checked(before)
}

fn encode_field(key: &str, value: &AMQPValue) -> Option<Vec<u8>> {
    let mut one = FieldTable::default();
    one.insert(table::ShortString::try_new(key).ok()?, value.clone());
    let mut encoded = Vec::new();
    table::encode(&one, &mut encoded);
    encoded.drain(..4);
    Some(encoded)
}

/// Removes all headers with the given key and appends an encoded field, which may be empty. Returns `None` if the
/// properties are malformed.
pub(crate) fn replace_fields(properties: &[u8], key: &str, field: &[u8]) -> Option<Bytes> {
    let (flags, list) = if properties.is_empty() { (0, properties) } else { split_flags(properties)? };
    let (head, rest) = split_before_headers(flags, list)?;
    let (old, tail) = if flags & bit(HEADERS) == 0 {
        (&[][..], rest)
    } else {
        let (table, tail) = rest.split_at_checked(length_of(Kind::Table, rest)?)?;
        (table.get(4..)?, tail)
    };
    let mut out = Vec::with_capacity(2 + head.len() + 4 + old.len() + field.len() + tail.len());
    out.put_u16(flags | bit(HEADERS));
    out.put_slice(head);
    // The table's length is filled in below.
    out.put_u32(0);
    let (start, mut rest) = (out.len(), old);
    while !rest.is_empty() {
        let (name, after) = split_key(rest).ok()?;
        let next = skip_value(after, table::MAX_DEPTH).ok()?;
        if name != key.as_bytes() {
            out.put_slice(rest.get(..rest.len() - next.len())?);
        }
        rest = next;
    }
    out.put_slice(field);
    let length = u32::try_from(out.len() - start).ok()?;
    out.get_mut(start - 4..start)?.copy_from_slice(&length.to_be_bytes());
    out.put_slice(tail);
    Some(out.into())
}
