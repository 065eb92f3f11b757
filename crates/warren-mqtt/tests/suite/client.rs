//! Builds the packets of a client, and parses those of the server. Shares no code with the crate.

use std::fmt;

pub(crate) const PUBACK: u8 = 0x40;
pub(crate) const PUBREC: u8 = 0x50;
pub(crate) const PUBREL: u8 = 0x62;
pub(crate) const PUBCOMP: u8 = 0x70;

pub(crate) fn hex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text.chars().filter_map(|digit| u8::try_from(digit.to_digit(16)?).ok()).collect();
    digits.chunks(2).map(|pair| pair.iter().fold(0, |byte, digit| byte << 4 | digit)).collect()
}

fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn text(text: &str) -> Vec<u8> {
    [&u16::try_from(text.len()).unwrap().to_be_bytes(), text.as_bytes()].concat()
}

fn with_length(bytes: &[u8]) -> Vec<u8> {
    let [high, low] = u16::try_from(bytes.len() << 1).unwrap().to_be_bytes();
    let length = if high == 0 { vec![low >> 1] } else { vec![low >> 1 | 0x80, high] };
    [&length, bytes].concat()
}

/// A packet from the client. Its properties are hex digits, and are left out for MQTT 3.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    first: u8,
    head: Vec<u8>,
    properties: Option<Vec<u8>>,
    tail: Vec<u8>,
}

impl Request {
    pub(crate) fn with(mut self, properties: &str) -> Self {
        self.properties = Some(hex(properties));
        self
    }

    pub(crate) fn retained(mut self) -> Self {
        self.first |= 1;
        self
    }

    pub(crate) fn dup(mut self) -> Self {
        self.first |= 8;
        self
    }

    pub(crate) fn encode(&self, level: u8) -> Vec<u8> {
        let properties =
            self.properties.as_deref().filter(|_| level == 5).map(with_length).unwrap_or_default();
        [vec![self.first], with_length(&[&self.head[..], &properties, &self.tail].concat())].concat()
    }
}

/// A PUBLISH. QoS 0 ignores the packet identifier.
pub(crate) fn publish(topic: &str, payload: &str, qos: u8, id: u8) -> Request {
    let head = [text(topic), if qos > 0 { vec![0, id] } else { Vec::new() }].concat();
    Request { first: 0x30 | qos << 1, head, properties: Some(Vec::new()), tail: payload.into() }
}

/// A SUBSCRIBE with the packet identifier 9, and an options byte for each filter.
pub(crate) fn subscribe(filters: &[(&str, u8)]) -> Request {
    let tail = filters.iter().flat_map(|(filter, options)| [text(filter), vec![*options]].concat()).collect();
    Request { first: 0x82, head: vec![0, 9], properties: Some(Vec::new()), tail }
}

/// An UNSUBSCRIBE with the packet identifier 8.
pub(crate) fn unsubscribe(filters: &[&str]) -> Request {
    let tail = filters.iter().flat_map(|filter| text(filter)).collect();
    Request { first: 0xa2, head: vec![0, 8], properties: Some(Vec::new()), tail }
}

pub(crate) fn ack(first: u8, id: u16) -> Request {
    raw(first, &format!("{id:04x}"))
}

/// Any packet, with its body as hex digits.
pub(crate) fn raw(first: u8, body: &str) -> Request {
    Request { first, head: hex(body), properties: None, tail: Vec::new() }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Connect {
    pub(crate) level: u8,
    pub(crate) id: String,
    pub(crate) flags: u8,
    pub(crate) keep_alive_s: u8,
    pub(crate) properties: Vec<u8>,
    pub(crate) will: Vec<u8>,
}

impl Connect {
    /// A new session that ends with the connection.
    pub(crate) fn clean(level: u8, id: &str) -> Self {
        Self { level, id: id.to_owned(), flags: 2, ..Self::default() }
    }

    /// Resumes a session, which outlives the connection by a minute.
    pub(crate) fn resume(level: u8, id: &str) -> Self {
        Self { flags: 0, ..Self::clean(level, id) }.with("11 0000003c")
    }

    pub(crate) fn with(mut self, properties: &str) -> Self {
        self.properties.extend(hex(properties));
        self
    }

    pub(crate) fn will(
        mut self,
        topic: &str,
        payload: &str,
        qos: u8,
        retain: bool,
        properties: &str,
    ) -> Self {
        self.flags |= 4 | qos << 3 | u8::from(retain) << 5;
        let properties = if self.level == 5 { with_length(&hex(properties)) } else { Vec::new() };
        self.will = [properties, text(topic), text(payload)].concat();
        self
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let name = text(if self.level == 3 { "MQIsdp" } else { "MQTT" });
        let head = [name, vec![self.level, self.flags, 0, self.keep_alive_s]].concat();
        let tail = [text(&self.id), self.will.clone()].concat();
        Request { first: 0x10, head, properties: Some(self.properties.clone()), tail }.encode(self.level)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Delivery {
    pub(crate) topic: String,
    pub(crate) payload: String,
    pub(crate) qos: u8,
    pub(crate) id: u16,
    pub(crate) retain: bool,
    pub(crate) dup: bool,
    pub(crate) properties: Vec<u8>,
}

/// A packet from the server, or the end of the connection. Tests compare its text representation.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Received {
    Publish(Delivery),
    /// Any other packet, with its first byte and its body.
    Other(u8, Vec<u8>),
    Closed,
}

impl Received {
    /// Parses all packets.
    pub(crate) fn parse(mut bytes: &[u8], level: u8) -> Vec<Self> {
        let mut packets = Vec::new();
        while let Some(&first) = bytes.split_off_first() {
            let mut body = take_with_length(&mut bytes);
            if first >> 4 != 3 {
                packets.push(Self::Other(first, body.to_vec()));
                continue;
            }
            let qos = first >> 1 & 3;
            let length = take_u16(&mut body);
            let topic = String::from_utf8(body.split_off(..length.into()).unwrap().to_vec()).unwrap();
            let id = if qos > 0 { take_u16(&mut body) } else { 0 };
            let properties = if level == 5 { take_with_length(&mut body).to_vec() } else { Vec::new() };
            let (payload, retain, dup) =
                (String::from_utf8(body.to_vec()).unwrap(), first & 1 != 0, first & 8 != 0);
            packets.push(Self::Publish(Delivery { topic, payload, qos, id, retain, dup, properties }));
        }
        packets
    }
}

fn take_u16(bytes: &mut &[u8]) -> u16 {
    u16::from_be_bytes(bytes.split_off(..2).unwrap().try_into().unwrap())
}

fn take_with_length<'a>(bytes: &mut &'a [u8]) -> &'a [u8] {
    let count = bytes.iter().position(|byte| *byte < 0x80).unwrap() + 1;
    let digits = bytes.split_off(..count).unwrap();
    assert!(count == 1 || digits[count - 1] != 0, "a length has no leading zero");
    let length = digits.iter().rev().fold(0, |length, digit| length << 7 | usize::from(digit & 0x7f));
    bytes.split_off(..length).unwrap()
}

impl fmt::Debug for Received {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, body) = match self {
            Self::Closed => return write!(f, "closed"),
            Self::Publish(Delivery { topic, payload, qos, id, retain, dup, properties }) => {
                write!(f, "{topic}={payload} q{qos}")?;
                let properties = format!(" [{}]", to_hex(properties));
                let parts = [
                    (*qos > 0, &*format!(" #{id}")),
                    (*retain, " retain"),
                    (*dup, " dup"),
                    (properties.len() > 3, &*properties),
                ];
                return parts
                    .iter()
                    .filter(|(is_shown, _)| *is_shown)
                    .try_for_each(|(_, part)| f.write_str(part));
            }
            Self::Other(0x20, body) => return write!(f, "CONNACK {}", to_hex(&body[..2])),
            Self::Other(0xd0, _) => return write!(f, "PINGRESP"),
            Self::Other(0xe0, body) => return write!(f, "DISCONNECT {}", to_hex(&body[..1])),
            Self::Other(PUBACK, body) => ("PUBACK", body),
            Self::Other(PUBREC, body) => ("PUBREC", body),
            Self::Other(PUBREL, body) => ("PUBREL", body),
            Self::Other(PUBCOMP, body) => ("PUBCOMP", body),
            Self::Other(0x90, body) => ("SUBACK", body),
            Self::Other(0xb0, body) => ("UNSUBACK", body),
            Self::Other(first, _) => panic!("the server has sent a packet that starts with {first:#x}"),
        };
        write!(f, "{name} #{}", u16::from_be_bytes([body[0], body[1]]))?;
        // MQTT 5.0 adds a reason code of 0 and a property length of 0 to a plain acknowledgement.
        let is_plain = body.len() == 2 || name.starts_with("PUB") && body[2..] == [0, 0];
        if is_plain { Ok(()) } else { write!(f, " {}", to_hex(&body[2..])) }
    }
}

impl PartialEq<&str> for Received {
    fn eq(&self, text: &&str) -> bool {
        format!("{self:?}") == *text
    }
}
