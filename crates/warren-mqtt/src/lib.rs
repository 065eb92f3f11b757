//! MQTT 3.1, 3.1.1 and 5.0 without I/O: the codec, the connection state machine, and the formats of the state
//! that MQTT stores in queues. The crate has no clock, socket, thread or randomness.
//!
//! The codec is our own: one representation of each packet serves all versions, a payload stays a slice of
//! the read buffer, and nothing is allocated before its bytes have arrived or beyond a stated limit.
//!
//! - [`connection`] is the state machine of one connection and its session.
//! - [`stored`] holds the state that outlives a connection: wills, retained messages, QoS 2 handshakes.
//! - [`decode()`] takes a client's packets out of a buffer, and [`encode`] writes the server's.
//! - [`retained_reader`] is a client that reads another broker's retained messages.
//! - [`topic`] matches filters and converts topics to routing keys.
//! - [`Sender`] converts a publish to a [`warren_types::Message`], and [`Received`] converts it back.

mod alias;
mod binding;
pub mod connection;
mod convert;
mod decode;
pub mod encode;
mod error;
mod packet;
mod property;
mod reason;
pub mod retained_reader;
pub mod stored;
mod subscriptions;
mod text;
pub mod topic;
mod window;
mod wire;

pub use binding::{binding_to_authorize, group_binding, is_from_mqtt_5};
pub use convert::{Outbound, Received, Sender};
pub use decode::{FILTERS_MAX, decode};
pub use error::DecodeError;
pub use packet::{
    Ack, Connect, Disconnect, Packet, Publish, Qos, RetainHandling, Subscribe, SubscribeOptions, Unsubscribe,
    Version, Will,
};
pub use property::{Properties, USER_PROPERTIES_MAX};
pub use reason::Reason;
pub use text::Text;
