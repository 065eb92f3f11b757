//! Encodes the messages that AMQP 1.0 publishers send, and decodes those that consumers receive.

use bytes::{BufMut as _, Bytes, BytesMut};
use warren_amqp10::{Value, descriptor};
use warren_message::amqp10::{MessageProperties, Sections, decode, encode};

use crate::kinds::priority;
use crate::observations::MessageId;
use crate::rng::Rng;

/// The annotation in which a publisher repeats the message's ID.
pub(super) const PUBLISHED_AS: &str = "x-opt-published-as";
/// The annotation in which a consumer repeats the ID of a message that it returns as `modified`.
pub(super) const RETURNED_AS: &str = "x-opt-returned-as";

/// Encodes the header and the message annotations, which the broker may change.
pub(super) fn head(id: MessageId, ttl_ms: Option<u32>, numbers: &[(&str, u64)]) -> BytesMut {
    let mut out = BytesMut::new();
    let header = vec![Value::Bool(true), Value::UByte(priority(id)), ttl_ms.map_or(Value::Null, Value::UInt)];
    Value::composite(descriptor::HEADER, header).encode(&mut out);
    let mut annotations = vec![(Value::symbol(PUBLISHED_AS), Value::string(id.to_string()))];
    annotations.extend(numbers.iter().map(|(key, n)| (Value::symbol(*key), Value::Long(n.cast_signed()))));
    Value::described(descriptor::MESSAGE_ANNOTATIONS, Value::Map(annotations)).encode(&mut out);
    out
}

/// Encodes the sections from the properties to the footer. Some encodings are longer than necessary, so a broker that
/// encodes the message again changes its bytes.
pub(super) fn bare(id: MessageId, to: Option<String>, body: &[u8], rng: &mut Rng) -> Bytes {
    let mut out = BytesMut::new();
    let properties = MessageProperties {
        message_id: Value::ULong(id.number.into()),
        to: to.map_or(Value::Null, Value::String),
        subject: Value::string("simulation"),
        creation_time: Value::Timestamp(rng.range(0, 1 << 40).cast_signed()),
        ..MessageProperties::default()
    };
    properties.into_section().encode(&mut out);
    if rng.chance_permille(500) {
        // AMQP 0-9-1 has no equivalent of a UUID.
        let entries = vec![(Value::string("trace"), Value::Uuid(u128::from(rng.next()).to_be_bytes()))];
        Value::described(descriptor::APPLICATION_PROPERTIES, Value::Map(entries)).encode(&mut out);
    }
    let section_bytes = if rng.chance_permille(200) { body.len().div_ceil(2) } else { body.len() };
    for data in body.chunks(section_bytes) {
        encode::descriptor(descriptor::DATA, &mut out);
        // `vbin32`, whatever the length.
        out.put_u8(0xb0);
        out.put_u32(data.len() as u32);
        out.put_slice(data);
    }
    if rng.chance_permille(200) {
        let entries = vec![(Value::symbol("x-opt-signature"), Value::ULong(rng.next()))];
        Value::described(descriptor::FOOTER, Value::Map(entries)).encode(&mut out);
    }
    out.freeze()
}

/// A delivered message.
pub(super) struct Received<'a> {
    pub(super) is_first_acquirer: bool,
    pub(super) annotations: Value,
    pub(super) bare: &'a [u8],
    pub(super) body: Vec<u8>,
}

impl<'a> Received<'a> {
    /// Returns `None` if the message is malformed, or lacks a header or annotations.
    pub(super) fn decode(payload: &'a [u8]) -> Option<Self> {
        let sections = Sections::parse(payload).ok()?;
        let (mut header, mut annotations) = (sections.header?, sections.annotations?);
        let Value::List(header) = decode(&mut header).ok()? else { return None };
        Some(Self {
            is_first_acquirer: header.get(3) == Some(&Value::Bool(true)),
            annotations: decode(&mut annotations).ok()?,
            bare: sections.from_properties,
            body: sections.data().collect::<Vec<_>>().concat(),
        })
    }

    pub(super) fn stream_offset(&self) -> Option<u64> {
        self.annotations.get("x-stream-offset")?.as_integer()?.try_into().ok()
    }

    /// Whether the publisher's annotation is intact, and any annotation from a consumer belongs to this message.
    /// A new leader does not know the annotations from consumers, so those may be missing. Only a message that
    /// `is_native` was published with AMQP 1.0.
    pub(super) fn has_annotations_of(&self, id: MessageId, is_native: bool) -> bool {
        let id = Value::string(id.to_string());
        self.annotations.get(PUBLISHED_AS) == is_native.then_some(&id)
            && self.annotations.get(RETURNED_AS).is_none_or(|returned| *returned == id)
    }
}
