//! Opens a node's outgoing TCP connections: to peers, the paired cluster, other brokers and authentication servers.
//!
//! A [`Dialer`] resolves a name with the system's resolver, falls back to the name's last addresses while the resolver
//! is slow or down, and staggers its attempts over all addresses. It knows nothing of TLS or of any protocol.

mod dialer;
mod outcomes;
mod race;
mod resolver;

pub use self::dialer::{DialError, Dialer};
