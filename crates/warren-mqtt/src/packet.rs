//! The packets that a client sends, decoded.

use bytes::Bytes;

use crate::property::Properties;
use crate::text::Text;

/// A version of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// MQTT 3.1.
    V3_1,
    /// MQTT 3.1.1.
    V3_1_1,
    /// MQTT 5.0.
    V5,
}

/// How often a message may arrive.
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
    /// The level of this number.
    #[must_use]
    pub fn from_bits(bits: u8) -> Option<Self> {
        match bits {
            0 => Some(Self::AtMostOnce),
            1 => Some(Self::AtLeastOnce),
            2 => Some(Self::ExactlyOnce),
            _ => None,
        }
    }

    /// The level's number.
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
    /// Asks for a session.
    Connect(Box<Connect>),
    /// Publishes a message.
    Publish(Publish),
    /// The client has a message of QoS 1.
    PubAck(Ack),
    /// The client has a message of QoS 2.
    PubRec(Ack),
    /// The client will not send a message of QoS 2 again.
    PubRel(Ack),
    /// The client has forgotten the identifier of a message of QoS 2.
    PubComp(Ack),
    /// Asks for messages.
    Subscribe(Subscribe),
    /// Ends subscriptions.
    Unsubscribe(Unsubscribe),
    /// Asks for a sign of life.
    PingReq,
    /// Ends the connection.
    Disconnect(Disconnect),
    /// Goes on with an authentication.
    Auth,
}

/// The first packet of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Connect {
    /// The version that the client speaks from now on.
    pub version: Version,
    /// Whether the client is another broker. Its subscriptions have No Local and Retain As Published.
    pub is_bridge: bool,
    /// Whether an earlier session of the client ends.
    pub clean_start: bool,
    /// Longest silence of the client, in seconds; 0 is without a limit.
    pub keep_alive_s: u16,
    /// The client identifier; empty when the server is to choose one.
    pub client_id: Text,
    /// The message that the server publishes when the client is lost.
    pub will: Option<Box<Will>>,
    /// The user.
    pub user: Option<Text>,
    /// The password.
    pub password: Option<Bytes>,
    /// The properties; empty below 5.0.
    pub properties: Properties,
}

/// A message that the server publishes when the client is lost.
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
    /// The client says that it may have sent this before.
    pub dup: bool,
    /// The QoS.
    pub qos: Qos,
    /// Whether the message is to be retained.
    pub retain: bool,
    /// The topic; empty when an alias stands for it.
    pub topic: Text,
    /// The packet identifier; 0 with QoS 0.
    pub id: u16,
    /// The properties, if there are any.
    pub properties: Option<Box<Properties>>,
    /// The payload: a slice of what was read.
    pub payload: Bytes,
}

/// PUBACK, PUBREC, PUBREL or PUBCOMP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    /// The packet identifier.
    pub id: u16,
    /// The reason code; 0 below 5.0.
    pub reason: u8,
}

/// Asks for messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscribe {
    /// The packet identifier.
    pub id: u16,
    /// The number that the client wants to see with messages of these filters.
    pub subscription_id: Option<u32>,
    /// The filters, in order.
    pub filters: Vec<(Text, SubscribeOptions)>,
}

/// What a client wants of one filter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SubscribeOptions {
    /// The highest QoS.
    pub qos: Qos,
    /// Leave out what this client publishes itself.
    pub no_local: bool,
    /// Keep the retain flag of messages as their publishers set it.
    pub retain_as_published: bool,
    /// When retained messages are sent.
    pub retain_handling: RetainHandling,
}

/// When a SUBSCRIBE brings retained messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RetainHandling {
    /// With every SUBSCRIBE.
    #[default]
    Always,
    /// Only when the subscription is new.
    IfNew,
    /// Never.
    Never,
}

/// Ends subscriptions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unsubscribe {
    /// The packet identifier.
    pub id: u16,
    /// The filters, in order.
    pub filters: Vec<Text>,
}

/// Ends the connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Disconnect {
    /// The reason code; 0 keeps the will back.
    pub reason: u8,
    /// Another session expiry interval, in seconds.
    pub session_expiry_s: Option<u32>,
}
