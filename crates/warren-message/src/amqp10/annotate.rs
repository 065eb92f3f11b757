//! Adds the annotations of a `modified` outcome to a message.

use bytes::{BufMut, Bytes, BytesMut};
use warren_types::{Message, MessageFormat};

use super::decode::{raw_bytes, raw_entries};
use super::deliver::is_set_by_broker;
use super::descriptor::MESSAGE_ANNOTATIONS;
use super::encode;
use super::fields::to_field;
use super::sections::{MessageError, Sections, annotation_name, decode_map};
use super::value::Value;
use crate::failures::{FAILURES, LINEAGE_HEADER};
use crate::scheduling_headers::{MESSAGE_KEY, ON_DUPLICATE};
use crate::with_header;

/// The limits on the annotations that consumers may add to one message.
const ADDED_MAX_BYTES: usize = 24 * 1024;
const ADDED_MAX: usize = 128;

/// Merges two encoded maps of added annotations. An entry of `newer` replaces one with the same key. `older` may be
/// empty.
///
/// # Errors
/// Returns a [`MessageError`] if a key is invalid or the result exceeds a limit.
pub fn merge_annotations(older: &[u8], newer: &[u8]) -> Result<Bytes, MessageError> {
    let too_many = MessageError::TooManyAnnotations(ADDED_MAX_BYTES, ADDED_MAX);
    let mut merged = decode_map(Some(older).filter(|older| !older.is_empty()))?;
    for (key, value) in decode_map(Some(newer))? {
        if is_reserved(annotation_name(&key)?) {
            continue;
        }
        merged.retain(|(known, _)| *known != key);
        merged.push((key, value));
        if merged.len() > ADDED_MAX {
            return Err(too_many);
        }
    }
    let merged = Value::Map(merged).to_bytes();
    if merged.len() > ADDED_MAX_BYTES {
        return Err(too_many);
    }
    // Both maps were within the decoder's limit on values, but the result may not be.
    decode_map(Some(&merged))?;
    Ok(merged)
}

/// Whether the broker acts on this annotation. A consumer needs only read permission, so it must not influence where
/// a dead letter goes or whether it is kept.
fn is_reserved(key: &str) -> bool {
    is_set_by_broker(key)
        || key.starts_with("x-mqtt-")
        || matches!(key, "x-cc" | "x-death" | "x-opt-deaths" | "x-deduplication-header")
        || matches!(key, MESSAGE_KEY | ON_DUPLICATE | FAILURES | LINEAGE_HEADER)
}

/// Applies the result of [`merge_annotations`] to a message. Other protocols see the annotations as headers.
pub fn annotate(message: &mut Message, added: &[u8]) {
    let Ok(entries) = decode_map(Some(added)) else { return };
    for (key, value) in &entries {
        if let Some(key) = key.as_str().filter(|key| key.len() <= 255) {
            message.properties = with_header(&message.properties, key, to_field(value).as_ref());
        }
    }
    replace_annotations(message, added);
}

/// Adds an encoded map to the annotations of an AMQP 1.0 message, in place of those with the same keys.
pub(crate) fn replace_annotations(message: &mut Message, added: &[u8]) {
    let native = (message.format == MessageFormat::AMQP_10).then(|| Sections::parse(&message.body).ok());
    let Some(sections) = native.flatten() else { return };
    let is_replaced = |key: &[u8]| raw_entries(added).any(|(added, _)| raw_bytes(added) == raw_bytes(key));
    let kept = raw_entries(sections.annotations.unwrap_or_default()).filter(|(key, _)| !is_replaced(key));
    let mut body = BytesMut::with_capacity(message.body.len() + added.len() + 16);
    encode::descriptor(MESSAGE_ANNOTATIONS, &mut body);
    encode::map(&mut body, |out| {
        kept.chain(raw_entries(added)).fold(0, |count, (key, value)| {
            out.put_slice(key);
            out.put_slice(value);
            count + 1
        })
    });
    body.put_slice(sections.from_properties);
    message.body = body.freeze();
}
