//! Connections, channels and consumers.

mod channels;
mod connections;

pub(super) use self::connections::{
    describe_connection, detailed, in_vhost, named, of_user, peer_address_in,
};
