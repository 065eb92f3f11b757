//! Connections, channels and consumers.

mod channels;
mod connections;

pub(super) use self::connections::{describe_connection, peer_address_in};
