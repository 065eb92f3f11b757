//! Reads and removes single fields in the sections of a stored AMQP 1.0 message. The AMQP 0-9-1 translation in its
//! properties lacks some fields, and has others at a lower precision.

use bytes::{BufMut, BytesMut};
use warren_types::{Message, MessageFormat};

use super::decode::{decode, raw_bytes, raw_entries};
use super::descriptor::{APPLICATION_PROPERTIES, MESSAGE_ANNOTATIONS, PROPERTIES};
use super::encode;
use super::sections::{MessageProperties, Sections, leading_annotations};
use super::value::Value;

fn sections(message: &Message) -> Option<Sections<'_>> {
    (message.format == MessageFormat::AMQP_10).then(|| Sections::parse(&message.body).ok())?
}

/// Returns the properties section, or `None` for a message of another format.
pub(crate) fn properties(message: &Message) -> Option<MessageProperties> {
    sections(message)?.decode_properties().ok()
}

/// Returns the message annotation with this name, or else the application property.
pub(crate) fn header(message: &Message, name: &str) -> Option<Value> {
    let sections = sections(message)?;
    let mut value =
        find(sections.annotations, name).or_else(|| find(sections.application_properties, name))?;
    decode(&mut value).ok()
}

/// Returns one message annotation of an encoded message. The other annotations and the later sections may be invalid.
#[must_use]
pub fn annotation(payload: &[u8], name: &str) -> Option<Value> {
    decode(&mut find(leading_annotations(payload), name)?).ok()
}

/// Returns the milliseconds that the AMQP 0-9-1 translation of a timestamp header lacks, if any.
#[must_use]
pub fn lost_milliseconds(message: &Message, name: &str) -> Option<u16> {
    let Value::Timestamp(ms) = header(message, name)? else { return None };
    u16::try_from(ms % 1000).ok().filter(|lost| *lost > 0)
}

fn find<'a>(map: Option<&'a [u8]>, name: &str) -> Option<&'a [u8]> {
    raw_entries(map?).find(|(key, _)| raw_bytes(key) == Some(name.as_bytes())).map(|(_, value)| value)
}

/// Removes the message annotations and application properties with this name. The body is copied if there are any.
pub(crate) fn remove_header(message: &mut Message, name: &str) {
    let Some(sections) = sections(message) else { return };
    let is_annotation = find(sections.annotations, name).is_some();
    let is_application_property = find(sections.application_properties, name).is_some();
    if !is_annotation && !is_application_property {
        return;
    }
    let mut body = BytesMut::with_capacity(message.body.len() + 16);
    put_without(MESSAGE_ANNOTATIONS, sections.annotations, name, &mut body);
    if is_application_property {
        if let Some(properties) = sections.properties {
            encode::descriptor(PROPERTIES, &mut body);
            body.put_slice(properties);
        }
        put_without(APPLICATION_PROPERTIES, sections.application_properties, name, &mut body);
        body.put_slice(sections.from_body);
    } else {
        // The bare message stays unchanged byte for byte, because it may be signed.
        body.put_slice(sections.from_properties);
    }
    message.body = body.freeze();
}

fn put_without(section: u64, map: Option<&[u8]>, name: &str, out: &mut BytesMut) {
    let Some(map) = map else { return };
    let kept = raw_entries(map).filter(|(key, _)| raw_bytes(key) != Some(name.as_bytes()));
    encode::descriptor(section, out);
    encode::map(out, |out| {
        kept.fold(0, |count, (key, value)| {
            out.put_slice(key);
            out.put_slice(value);
            count + 1
        })
    });
}
