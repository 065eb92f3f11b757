//! The properties of packets (MQTT 5.0 §2.2.2), as clients send them.

use bytes::Bytes;

use crate::error::DecodeError;
use crate::text::Text;
use crate::wire::Reader;

/// The maximum number of user properties in a packet. This bounds memory use, since a decoded property is
/// larger than an encoded one.
pub const USER_PROPERTIES_MAX: usize = 1024;

/// The properties of one packet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Properties {
    /// The Payload Format Indicator: whether the payload is UTF-8.
    pub payload_is_text: Option<bool>,
    /// The Message Expiry Interval in seconds.
    pub message_expiry_s: Option<u32>,
    /// The Content Type.
    pub content_type: Option<Text>,
    /// The Response Topic.
    pub response_topic: Option<Text>,
    /// The Correlation Data, which matches a response to its request.
    pub correlation_data: Option<Bytes>,
    /// The Subscription Identifier.
    pub subscription_id: Option<u32>,
    /// The Session Expiry Interval in seconds.
    pub session_expiry_s: Option<u32>,
    /// The authentication method.
    pub authentication_method: Option<Text>,
    /// The data for the authentication method.
    pub authentication_data: Option<Bytes>,
    /// Request Problem Information: whether the server may send reason strings.
    pub request_problem_information: Option<bool>,
    /// The Will Delay Interval in seconds.
    pub will_delay_s: Option<u32>,
    /// Request Response Information: whether the server may send a prefix for response topics.
    pub request_response_information: Option<bool>,
    /// The Reason String.
    pub reason: Option<Text>,
    /// The Server Reference, which is ignored.
    pub server_reference: Option<Text>,
    /// Maximum number of QoS 1 and 2 messages in flight to the client.
    pub receive_maximum: Option<u16>,
    /// The highest topic alias that the client accepts.
    pub topic_alias_maximum: Option<u16>,
    /// The Topic Alias.
    pub topic_alias: Option<u16>,
    /// Maximum size of a packet to the client.
    pub maximum_packet_size: Option<u32>,
    /// The user properties, in order. A name may be repeated.
    pub user: Vec<(Text, Text)>,
}

/// The packet type that a set of properties belongs to, which determines the properties that are allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Context {
    Connect,
    Will,
    Publish,
    Ack,
    Subscribe,
    Unsubscribe,
    Disconnect,
    Auth,
}

impl Context {
    fn allows(self, identifier: u32) -> bool {
        let allowed: &[u32] = match self {
            Self::Connect => &[0x11, 0x15, 0x16, 0x17, 0x19, 0x21, 0x22, 0x26, 0x27],
            Self::Will => &[0x01, 0x02, 0x03, 0x08, 0x09, 0x18, 0x26],
            Self::Publish => &[0x01, 0x02, 0x03, 0x08, 0x09, 0x23, 0x26],
            Self::Ack => &[0x1f, 0x26],
            Self::Subscribe => &[0x0b, 0x26],
            Self::Unsubscribe => &[0x26],
            Self::Disconnect => &[0x11, 0x1c, 0x1f, 0x26],
            Self::Auth => &[0x15, 0x16, 0x1f, 0x26],
        };
        allowed.contains(&identifier)
    }
}

impl Properties {
    /// Reads a property length and the properties that follow it.
    ///
    /// # Errors
    /// Returns a [`DecodeError`] if a property is not allowed in this packet, is repeated, or has an invalid
    /// value.
    pub(crate) fn read(packet: &mut Reader, context: Context) -> Result<Self, DecodeError> {
        let length = packet.read_varint()?;
        let mut rest = Reader(packet.take(length as usize)?);
        let mut properties = Self::default();
        while !rest.is_empty() {
            let identifier = rest.read_varint()?;
            if !context.allows(identifier) {
                return Err(DecodeError::Protocol("a property is not allowed in this packet type"));
            }
            properties.read_value(identifier, &mut rest)?;
        }
        Ok(properties)
    }

    fn read_value(&mut self, identifier: u32, rest: &mut Reader) -> Result<(), DecodeError> {
        match identifier {
            0x01 => set_once(&mut self.payload_is_text, flag(rest)?),
            0x02 => set_once(&mut self.message_expiry_s, rest.u32()?),
            0x03 => set_once(&mut self.content_type, rest.text()?),
            0x08 => set_once(&mut self.response_topic, rest.text()?),
            0x09 => set_once(&mut self.correlation_data, rest.binary()?),
            0x0b => set_once(&mut self.subscription_id, require_nonzero(rest.read_varint()?)?),
            0x11 => set_once(&mut self.session_expiry_s, rest.u32()?),
            0x15 => set_once(&mut self.authentication_method, rest.text()?),
            0x16 => set_once(&mut self.authentication_data, rest.binary()?),
            0x17 => set_once(&mut self.request_problem_information, flag(rest)?),
            0x18 => set_once(&mut self.will_delay_s, rest.u32()?),
            0x19 => set_once(&mut self.request_response_information, flag(rest)?),
            0x1c => set_once(&mut self.server_reference, rest.text()?),
            0x1f => set_once(&mut self.reason, rest.text()?),
            0x21 => set_once(&mut self.receive_maximum, require_nonzero(rest.u16()?)?),
            0x22 => set_once(&mut self.topic_alias_maximum, rest.u16()?),
            0x23 => set_once(&mut self.topic_alias, rest.u16()?),
            0x26 => {
                if self.user.len() >= USER_PROPERTIES_MAX {
                    return Err(DecodeError::TooMany("user properties"));
                }
                self.user.push((rest.text()?, rest.text()?));
                Ok(())
            }
            0x27 => set_once(&mut self.maximum_packet_size, require_nonzero(rest.u32()?)?),
            _ => Err(DecodeError::Protocol("unknown property")),
        }
    }
}

fn set_once<T>(property: &mut Option<T>, value: T) -> Result<(), DecodeError> {
    match property.replace(value) {
        None => Ok(()),
        Some(_) => Err(DecodeError::Protocol("a property appears more than once")),
    }
}

fn flag(rest: &mut Reader) -> Result<bool, DecodeError> {
    match rest.byte()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(DecodeError::Protocol("a boolean property must be 0 or 1")),
    }
}

fn require_nonzero<T: PartialEq + From<u8>>(value: T) -> Result<T, DecodeError> {
    if value == T::from(0) {
        Err(DecodeError::Protocol(
            "Receive Maximum, Maximum Packet Size and Subscription Identifier must not be 0",
        ))
    } else {
        Ok(value)
    }
}
