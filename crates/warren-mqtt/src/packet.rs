//! The decoded packets that a client can send.

use bytes::Bytes;

use crate::property::Properties;
use crate::text::Text;

/// An MQTT protocol version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// MQTT 3.1.
    V3_1,
    /// MQTT 3.1.1.
    V3_1_1,
    /// MQTT 5.0.
    V5,
}

/// The quality of service of a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Qos {
    /// At most once.
    #[default]
    AtMostOnce,
    /// At least once.
    AtLeastOnce,
    /// Exactly once.
    ExactlyOnce,
}

impl Qos {
    /// Returns the QoS for a wire value, or `None` if the value is invalid.
    #[must_use]
    pub fn from_bits(bits: u8) -> Option<Self> {
        match bits {
            0 => Some(Self::AtMostOnce),
            1 => Some(Self::AtLeastOnce),
            2 => Some(Self::ExactlyOnce),
            _ => None,
        }
    }

    /// Returns the wire value of the QoS.
    #[must_use]
    pub fn bits(self) -> u8 {
        match self {
            Self::AtMostOnce => 0,
            Self::AtLeastOnce => 1,
            Self::ExactlyOnce => 2,
        }
    }
}

/// A packet from a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Packet {
    /// Opens a session.
    Connect(Box<Connect>),
    /// Publishes a message.
    Publish(Publish),
    /// The client has received a QoS 1 message.
    PubAck(Ack),
    /// The client has received a QoS 2 message.
    PubRec(Ack),
    /// The client will not resend a QoS 2 message.
    PubRel(Ack),
    /// The packet identifier of a QoS 2 message may be reused.
    PubComp(Ack),
    /// Creates subscriptions.
    Subscribe(Subscribe),
    /// Removes subscriptions.
    Unsubscribe(Unsubscribe),
    /// A keep-alive ping.
    PingReq,
    /// Closes the connection.
    Disconnect(Disconnect),
    /// Continues enhanced authentication.
    Auth,
}

/// The first packet of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Connect {
    /// The protocol version of the connection.
    pub version: Version,
    /// Whether the client is another broker. Its subscriptions have No Local and Retain As Published.
    pub is_bridge: bool,
    /// Whether the client's stored session is discarded.
    pub clean_start: bool,
    /// The keep-alive interval in seconds; 0 disables it.
    pub keep_alive_s: u16,
    /// The client identifier; empty if the server must assign one.
    pub client_id: Text,
    /// The will message, if any.
    pub will: Option<Box<Will>>,
    /// The user name, if any.
    pub user: Option<Text>,
    /// The password.
    pub password: Option<Bytes>,
    /// The properties; empty for MQTT 3.
    pub properties: Properties,
}

/// A message that the server publishes when a connection ends without a normal DISCONNECT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Will {
    /// The topic.
    pub topic: Text,
    /// The payload.
    pub payload: Bytes,
    /// The QoS.
    pub qos: Qos,
    /// Whether the message is retained.
    pub retain: bool,
    /// The message's properties and its delay.
    pub properties: Properties,
}

/// A message from a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publish {
    /// Whether the client may have sent this packet before.
    pub dup: bool,
    /// The QoS.
    pub qos: Qos,
    /// Whether the message is to be retained.
    pub retain: bool,
    /// The topic; empty if an alias replaces it.
    pub topic: Text,
    /// The packet identifier; 0 with QoS 0.
    pub id: u16,
    /// The properties, if there are any.
    pub properties: Option<Box<Properties>>,
    /// The payload: a slice of the read buffer.
    pub payload: Bytes,
}

/// PUBACK, PUBREC, PUBREL or PUBCOMP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    /// The packet identifier.
    pub id: u16,
    /// The reason code; 0 for MQTT 3.
    pub reason: u8,
}

/// A SUBSCRIBE packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscribe {
    /// The packet identifier.
    pub id: u16,
    /// The subscription identifier, which is sent with each message for these filters.
    pub subscription_id: Option<u32>,
    /// The filters, in order.
    pub filters: Vec<(Text, SubscribeOptions)>,
}

/// The options of one filter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SubscribeOptions {
    /// The maximum QoS.
    pub qos: Qos,
    /// Whether the client's own messages are excluded.
    pub no_local: bool,
    /// Whether forwarded messages keep their publisher's retain flag.
    pub retain_as_published: bool,
    /// When retained messages are sent.
    pub retain_handling: RetainHandling,
}

/// The Retain Handling option, which controls whether retained messages are sent on SUBSCRIBE.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RetainHandling {
    /// Send retained messages on every SUBSCRIBE.
    #[default]
    Always,
    /// Send retained messages only if the subscription is new.
    IfNew,
    /// Never send retained messages on SUBSCRIBE.
    Never,
}

/// An UNSUBSCRIBE packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unsubscribe {
    /// The packet identifier.
    pub id: u16,
    /// The filters, in order.
    pub filters: Vec<Text>,
}

/// A DISCONNECT packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Disconnect {
    /// The reason code; 0 discards the will.
    pub reason: u8,
    /// A new session expiry interval, in seconds.
    pub session_expiry_s: Option<u32>,
}
