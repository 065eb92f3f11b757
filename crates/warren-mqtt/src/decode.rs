//! Decodes a client's packets. Nothing is allocated before its bytes have arrived, and payloads and strings are
//! slices of the read buffer.

use bytes::BytesMut;

use crate::error::DecodeError;
use crate::packet::*;
use crate::property::{Context, Properties};
use crate::text::Text;
use crate::wire::{self, Reader};

/// The maximum number of filters in a SUBSCRIBE or UNSUBSCRIBE. This bounds memory use, since a decoded
/// filter is larger than an encoded one.
pub const FILTERS_MAX: usize = 16_384;

/// Decodes the next packet and removes it from the input. Returns `None` if the packet is incomplete.
/// `version` is the connection's protocol version. If it is `None`, only CONNECT is accepted.
///
/// # Errors
/// Returns a [`DecodeError`] if the packet is invalid or exceeds a limit. The connection must then be closed,
/// because the start of the next packet may be unknown.
pub fn decode(
    input: &mut BytesMut,
    version: Option<Version>,
    max_bytes: usize,
) -> Result<Option<Packet>, DecodeError> {
    let Some((first, rest)) = input.split_first() else { return Ok(None) };
    let first = *first;
    if version.is_none() && first != 0x10 {
        return Err(DecodeError::Protocol("the first packet must be CONNECT"));
    }
    let Some((length, prefix)) = wire::read_varint(rest)? else { return Ok(None) };
    let size = 1 + prefix + length as usize;
    if size > max_bytes {
        return Err(DecodeError::TooLarge(size));
    }
    if input.len() < size {
        return Ok(None);
    }
    let mut packet = Reader(input.split_to(size).freeze());
    packet.take(1 + prefix)?;
    let decoded = match version {
        None => Packet::Connect(Box::new(connect(&mut packet)?)),
        Some(version) => body(first, version, &mut packet)?,
    };
    if packet.is_empty() {
        Ok(Some(decoded))
    } else {
        Err(DecodeError::Malformed("unexpected bytes at the end of the packet"))
    }
}

fn body(first: u8, version: Version, packet: &mut Reader) -> Result<Packet, DecodeError> {
    let (kind, flags) = (first >> 4, first & 0x0f);
    let expected = match kind {
        3 => flags,
        6 | 8 | 10 => 2,
        _ => 0,
    };
    // MQTT 3.1 clients set the DUP flag when they resend these packets.
    let flags = if version == Version::V3_1 && kind != 3 { flags & !0x08 } else { flags };
    if flags != expected {
        return Err(DecodeError::Malformed("invalid flags in the fixed header"));
    }
    match kind {
        1 => Err(DecodeError::Protocol("CONNECT was sent twice")),
        3 => publish(flags, version, packet).map(Packet::Publish),
        4 => ack(version, packet).map(Packet::PubAck),
        5 => ack(version, packet).map(Packet::PubRec),
        6 => ack(version, packet).map(Packet::PubRel),
        7 => ack(version, packet).map(Packet::PubComp),
        8 => subscribe(version, packet).map(Packet::Subscribe),
        10 => unsubscribe(version, packet).map(Packet::Unsubscribe),
        12 => Ok(Packet::PingReq),
        14 => disconnect(version, packet).map(Packet::Disconnect),
        15 if version == Version::V5 => {
            if !packet.is_empty() {
                packet.byte()?;
                properties(version, packet, Context::Auth)?;
            }
            Ok(Packet::Auth)
        }
        _ => Err(DecodeError::Protocol("this packet type is not allowed from a client")),
    }
}

fn properties(version: Version, packet: &mut Reader, context: Context) -> Result<Properties, DecodeError> {
    match version {
        Version::V3_1 | Version::V3_1_1 => Ok(Properties::default()),
        Version::V5 => Properties::read(packet, context),
    }
}

fn connect(packet: &mut Reader) -> Result<Connect, DecodeError> {
    let name = packet.binary()?;
    let level = packet.byte()?;
    // Mosquitto's bridges set the highest bit of the protocol level, except in 5.0.
    let is_bridge = matches!(level, 0x83 | 0x84);
    let level = if is_bridge { level & 0x7f } else { level };
    let version = match (&*name, level) {
        (b"MQIsdp", 3) => Version::V3_1,
        (b"MQTT", 4) => Version::V3_1_1,
        (b"MQTT", 5) => Version::V5,
        (b"MQIsdp" | b"MQTT", level) => return Err(DecodeError::Version(level)),
        _ => return Err(DecodeError::Malformed("the protocol name is not MQTT")),
    };
    let flags = packet.byte()?;
    if flags & 1 != 0 {
        return Err(DecodeError::Malformed("the reserved CONNECT flag is set"));
    }
    let keep_alive_s = packet.u16()?;
    let connect_properties = properties(version, packet, Context::Connect)?;
    let client_id = packet.text()?;
    let will_qos =
        Qos::from_bits(flags >> 3 & 3).ok_or(DecodeError::Malformed("will QoS must be 0, 1 or 2"))?;
    let will = if flags & 0x04 != 0 {
        let properties = properties(version, packet, Context::Will)?;
        let (topic, payload) = (packet.text()?, packet.binary()?);
        Some(Box::new(Will { topic, payload, qos: will_qos, retain: flags & 0x20 != 0, properties }))
    } else if flags & 0x38 != 0 {
        return Err(DecodeError::Malformed("will QoS or will retain is set without a will"));
    } else {
        None
    };
    let user = if flags & 0x80 != 0 { Some(packet.text()?) } else { None };
    let password = if flags & 0x40 != 0 { Some(packet.binary()?) } else { None };
    Ok(Connect {
        version,
        is_bridge,
        clean_start: flags & 0x02 != 0,
        keep_alive_s,
        client_id,
        will,
        user,
        password,
        properties: connect_properties,
    })
}

fn identifier(packet: &mut Reader) -> Result<u16, DecodeError> {
    match packet.u16()? {
        0 => Err(DecodeError::Protocol("the packet identifier must not be 0")),
        id => Ok(id),
    }
}

fn publish(flags: u8, version: Version, packet: &mut Reader) -> Result<Publish, DecodeError> {
    let qos = Qos::from_bits(flags >> 1 & 3).ok_or(DecodeError::Malformed("QoS must be 0, 1 or 2"))?;
    let topic = packet.text()?;
    let id = if qos == Qos::AtMostOnce { 0 } else { identifier(packet)? };
    let properties = match version {
        Version::V5 if packet.0.first() == Some(&0) => {
            packet.byte()?;
            None
        }
        Version::V5 => Some(Box::new(Properties::read(packet, Context::Publish)?)),
        Version::V3_1 | Version::V3_1_1 => None,
    };
    let payload = packet.take(packet.0.len())?;
    Ok(Publish { dup: flags & 8 != 0, qos, retain: flags & 1 != 0, topic, id, properties, payload })
}

fn ack(version: Version, packet: &mut Reader) -> Result<Ack, DecodeError> {
    let id = identifier(packet)?;
    let mut reason = 0;
    if version == Version::V5 && !packet.is_empty() {
        reason = packet.byte()?;
        if !packet.is_empty() {
            Properties::read(packet, Context::Ack)?;
        }
    }
    Ok(Ack { id, reason })
}

fn subscribe(version: Version, packet: &mut Reader) -> Result<Subscribe, DecodeError> {
    let id = identifier(packet)?;
    let properties = properties(version, packet, Context::Subscribe)?;
    let mut filters = Vec::new();
    while !packet.is_empty() {
        if filters.len() >= FILTERS_MAX {
            return Err(DecodeError::TooMany("filters"));
        }
        let filter = packet.text()?;
        filters.push((filter, options(version, packet.byte()?)?));
    }
    if filters.is_empty() {
        return Err(DecodeError::Protocol("SUBSCRIBE has no topic filter"));
    }
    Ok(Subscribe { id, subscription_id: properties.subscription_id, filters })
}

fn options(version: Version, byte: u8) -> Result<SubscribeOptions, DecodeError> {
    let reserved = if version == Version::V5 { 0xc0 } else { 0xfc };
    let qos = Qos::from_bits(byte & 3).filter(|_| byte & reserved == 0);
    let qos = qos.ok_or(DecodeError::Malformed("invalid subscription options"))?;
    let retain_handling = match byte >> 4 & 3 {
        0 => RetainHandling::Always,
        1 => RetainHandling::IfNew,
        2 => RetainHandling::Never,
        _ => return Err(DecodeError::Protocol("Retain Handling must be 0, 1 or 2")),
    };
    Ok(SubscribeOptions { qos, no_local: byte & 4 != 0, retain_as_published: byte & 8 != 0, retain_handling })
}

fn unsubscribe(version: Version, packet: &mut Reader) -> Result<Unsubscribe, DecodeError> {
    let id = identifier(packet)?;
    properties(version, packet, Context::Unsubscribe)?;
    let mut filters: Vec<Text> = Vec::new();
    while !packet.is_empty() {
        if filters.len() >= FILTERS_MAX {
            return Err(DecodeError::TooMany("filters"));
        }
        filters.push(packet.text()?);
    }
    if filters.is_empty() {
        return Err(DecodeError::Protocol("UNSUBSCRIBE has no topic filter"));
    }
    Ok(Unsubscribe { id, filters })
}

fn disconnect(version: Version, packet: &mut Reader) -> Result<Disconnect, DecodeError> {
    let mut disconnect = Disconnect { reason: 0, session_expiry_s: None };
    if version == Version::V5 && !packet.is_empty() {
        disconnect.reason = packet.byte()?;
        if !packet.is_empty() {
            disconnect.session_expiry_s = Properties::read(packet, Context::Disconnect)?.session_expiry_s;
        }
    }
    Ok(disconnect)
}
