//! Encodes the server's packets.

use bytes::{BufMut, BytesMut};

use crate::packet::{Qos, Version};
use crate::property::Properties;
use crate::reason::Reason;
use crate::wire::{put_binary, put_varint, varint_len};

/// The contents of a CONNACK. The properties are sent only in MQTT 5.0.
#[derive(Clone, Debug, Default)]
pub struct ConnAck<'a> {
    /// Whether a stored session is resumed.
    pub session_present: bool,
    /// The Session Expiry Interval in seconds.
    pub session_expiry_s: Option<u32>,
    /// Maximum number of QoS 1 and 2 messages that the client may have in flight.
    pub receive_maximum: Option<u16>,
    /// Maximum size of a packet from the client.
    pub maximum_packet_size: Option<u32>,
    /// The client identifier that the server has assigned.
    pub assigned_client_id: Option<&'a str>,
    /// The highest topic alias that the server accepts.
    pub topic_alias_maximum: Option<u16>,
    /// The reason string, if the connection is refused.
    pub reason: Option<&'a str>,
}

/// Writes a CONNACK that accepts the connection.
pub fn connack(out: &mut BytesMut, version: Version, accepted: &ConnAck<'_>) {
    put_connack(out, version, Reason::Success, accepted);
}

/// Writes a CONNACK that refuses the connection.
pub fn refuse(out: &mut BytesMut, version: Version, reason: Reason, text: &str) {
    let reason = match reason {
        // CONNACK does not allow these codes, and paho raises an exception for a code that it does not expect.
        Reason::ServerShuttingDown | Reason::SessionTakenOver | Reason::AdministrativeAction => {
            Reason::ServerUnavailable
        }
        reason => reason,
    };
    put_connack(
        out,
        version,
        reason,
        &ConnAck { reason: Some(text).filter(|text| !text.is_empty()), ..ConnAck::default() },
    );
}

fn put_connack(out: &mut BytesMut, version: Version, reason: Reason, connack: &ConnAck<'_>) {
    let present = u8::from(connack.session_present && version != Version::V3_1);
    if version != Version::V5 {
        return out.put_slice(&[0x20, 2, present, reason.connack_v3()]);
    }
    let mut list = BytesMut::new();
    let mut long = |identifier: u8, value: Option<u32>| {
        if let Some(value) = value {
            list.put_u8(identifier);
            list.put_u32(value);
        }
    };
    long(0x11, connack.session_expiry_s);
    long(0x27, connack.maximum_packet_size);
    for (identifier, value) in [(0x21, connack.receive_maximum), (0x22, connack.topic_alias_maximum)] {
        if let Some(value) = value {
            list.put_u8(identifier);
            list.put_u16(value);
        }
    }
    for (identifier, value) in [(0x12, connack.assigned_client_id), (0x1f, connack.reason)] {
        put_text(&mut list, identifier, value);
    }
    out.put_u8(0x20);
    put_varint(out, 2 + varint_len(list.len()) + list.len());
    out.put_slice(&[present, reason.code()]);
    put_varint(out, list.len());
    out.put_slice(&list);
}

fn put_text(list: &mut BytesMut, identifier: u8, value: Option<&str>) {
    if let Some(value) = value {
        list.put_u8(identifier);
        put_binary(list, value.as_bytes());
    }
}

/// The packet types of the QoS 1 and 2 handshakes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckKind {
    /// The server has accepted a QoS 1 message.
    PubAck,
    /// The server has accepted a QoS 2 message.
    PubRec,
    /// The server will not resend a QoS 2 message.
    PubRel,
    /// The packet identifier of a QoS 2 message may be reused.
    PubComp,
}

/// Writes an acknowledgement. The reason code is omitted for MQTT 3.
pub fn ack(out: &mut BytesMut, version: Version, kind: AckKind, id: u16, reason: Reason) {
    let first = match kind {
        AckKind::PubAck => 0x40,
        AckKind::PubRec => 0x50,
        AckKind::PubRel => 0x62,
        AckKind::PubComp => 0x70,
    };
    let [high, low] = id.to_be_bytes();
    match version {
        Version::V3_1 | Version::V3_1_1 => out.put_slice(&[first, 2, high, low]),
        // RabbitMQ always writes the reason and the length of the properties.
        Version::V5 => out.put_slice(&[first, 4, high, low, reason.code(), 0]),
    }
}

/// Writes a SUBACK with one reason code per filter.
pub fn suback(out: &mut BytesMut, version: Version, id: u16, reasons: &[Reason]) {
    let code = |reason: &Reason| match version {
        // MQTT 3.1 has no failure code.
        Version::V3_1 if reason.is_failure() => 0,
        Version::V3_1_1 if reason.is_failure() => 0x80,
        Version::V3_1 | Version::V3_1_1 | Version::V5 => reason.code(),
    };
    put_results(out, 0x90, version, id, reasons.iter().map(code));
}

/// Writes an UNSUBACK with one reason code per filter.
pub fn unsuback(out: &mut BytesMut, version: Version, id: u16, reasons: &[Reason]) {
    let shown = if version == Version::V5 { reasons } else { &[] };
    put_results(out, 0xb0, version, id, shown.iter().map(|reason| reason.code()));
}

fn put_results(
    out: &mut BytesMut,
    first: u8,
    version: Version,
    id: u16,
    codes: impl ExactSizeIterator<Item = u8>,
) {
    let properties = usize::from(version == Version::V5);
    out.put_u8(first);
    put_varint(out, 2 + properties + codes.len());
    out.put_u16(id);
    if version == Version::V5 {
        out.put_u8(0);
    }
    codes.for_each(|code| out.put_u8(code));
}

/// Writes a PINGRESP.
pub fn pingresp(out: &mut BytesMut) {
    out.put_slice(&[0xd0, 0]);
}

/// Writes a DISCONNECT. MQTT 3 servers do not send this packet, so nothing is written for those versions.
pub fn disconnect(out: &mut BytesMut, version: Version, reason: Reason, text: &str) {
    if version != Version::V5 {
        return;
    }
    let mut list = BytesMut::new();
    if !text.is_empty() {
        put_text(&mut list, 0x1f, Some(text));
    }
    out.put_u8(0xe0);
    put_varint(out, 1 + varint_len(list.len()) + list.len());
    // Only CONNACK allows Server Unavailable.
    out.put_u8(if reason == Reason::ServerUnavailable { Reason::ServerBusy } else { reason }.code());
    put_varint(out, list.len());
    out.put_slice(&list);
}

/// A message for a client.
#[derive(Clone, Copy, Debug)]
pub struct Outgoing<'a> {
    /// Whether this is a redelivery.
    pub dup: bool,
    /// The QoS.
    pub qos: Qos,
    /// The retain flag.
    pub retain: bool,
    /// The topic; empty if the alias replaces it.
    pub topic: &'a [u8],
    /// The topic alias. If the topic is not empty, this packet sets the alias.
    pub alias: Option<u16>,
    /// The packet identifier; unused with QoS 0.
    pub id: u16,
    /// The message's properties.
    pub properties: &'a Properties,
    /// The identifiers of the matching subscriptions.
    pub subscription_ids: &'a [u32],
    /// The payload.
    pub payload: &'a [u8],
}

/// Writes a PUBLISH. Returns `false` without writing anything if the packet would be larger than `max_bytes`.
#[must_use]
pub fn publish(out: &mut BytesMut, version: Version, message: &Outgoing<'_>, max_bytes: usize) -> bool {
    let mut list = BytesMut::new();
    if version == Version::V5 {
        put_message_properties(&mut list, message);
    }
    let properties = if version == Version::V5 { varint_len(list.len()) + list.len() } else { 0 };
    let id = if message.qos == Qos::AtMostOnce { 0 } else { 2 };
    let length = 2 + message.topic.len() + id + properties + message.payload.len();
    let size = 1 + varint_len(length) + length;
    if size > max_bytes {
        return false;
    }
    out.reserve(size);
    out.put_u8(0x30 | u8::from(message.dup) << 3 | message.qos.bits() << 1 | u8::from(message.retain));
    put_varint(out, length);
    put_binary(out, message.topic);
    if message.qos != Qos::AtMostOnce {
        out.put_u16(message.id);
    }
    if version == Version::V5 {
        put_varint(out, list.len());
        out.put_slice(&list);
    }
    out.put_slice(message.payload);
    true
}

fn put_message_properties(list: &mut BytesMut, message: &Outgoing<'_>) {
    let Outgoing { properties, alias, subscription_ids, .. } = message;
    if let Some(is_text) = properties.payload_is_text {
        list.put_slice(&[0x01, u8::from(is_text)]);
    }
    if let Some(seconds) = properties.message_expiry_s {
        list.put_u8(0x02);
        list.put_u32(seconds);
    }
    put_text(list, 0x03, properties.content_type.as_ref().map(|text| text.as_str()));
    put_text(list, 0x08, properties.response_topic.as_ref().map(|text| text.as_str()));
    if let Some(data) = &properties.correlation_data {
        list.put_u8(0x09);
        put_binary(list, data);
    }
    for id in *subscription_ids {
        list.put_u8(0x0b);
        put_varint(list, *id as usize);
    }
    if let Some(alias) = alias {
        list.put_u8(0x23);
        list.put_u16(*alias);
    }
    for (name, value) in &properties.user {
        list.put_u8(0x26);
        put_binary(list, name.bytes());
        put_binary(list, value.bytes());
    }
}
