//! The client of an HTTP connection.

use std::fmt;
use std::net::IpAddr;

use warren_broker::audit::{Protocol, Requester};
use warren_broker::auth::ClientAddress;

/// The origin of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Peer {
    /// A TCP client at this address, which has to authenticate.
    Tcp(ClientAddress),
    /// A client of the admin socket, with its Unix user ID. It runs as root or as the node's user, so it has full
    /// control of the node anyway.
    Operator(u32),
}

impl Peer {
    /// Returns the client's IP address, or `None` for a client of the admin socket.
    pub(crate) fn address(self) -> Option<IpAddr> {
        match self {
            Self::Tcp(client) => Some(client.ip),
            Self::Operator(_) => None,
        }
    }

    /// Identifies the client in the audit log, given the user name that it has supplied.
    pub(crate) fn requester(self, user: &str) -> Requester<'_> {
        let uid = match self {
            Self::Tcp(_) => None,
            Self::Operator(uid) => Some(uid),
        };
        Requester { protocol: Protocol::Http, from: self.address(), uid, user, connection: None }
    }

    /// Returns whether the client is on this machine.
    pub(crate) fn is_local(self) -> bool {
        self.origin().is_local()
    }

    /// Returns the source that decides who may log in.
    pub(crate) fn origin(self) -> ClientAddress {
        match self {
            Self::Tcp(client) => client,
            Self::Operator(_) => ClientAddress::LOCAL,
        }
    }
}

impl From<IpAddr> for Peer {
    fn from(address: IpAddr) -> Self {
        Self::Tcp(address.into())
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(client) => client.ip.fmt(f),
            Self::Operator(_) => f.write_str("admin socket"),
        }
    }
}
