//! The SASL mechanisms. This module parses credentials; the broker checks them.

use crate::connection::Credentials;
use crate::{AMQPValue, table};

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// A user name and a password (RFC 4616).
    Plain,
    /// A user name and a password in an AMQP 0-9-1 field table.
    AmqPlain,
    /// No credentials.
    Anonymous,
    /// The client's TLS certificate.
    External,
}

impl Mechanism {
    /// Returns the mechanism with the given name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Plain, Self::AmqPlain, Self::Anonymous, Self::External]
            .into_iter()
            .find(|known| known.name() == name)
    }

    /// The mechanism's name on the wire.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::AmqPlain => "AMQPLAIN",
            Self::Anonymous => "ANONYMOUS",
            Self::External => "EXTERNAL",
        }
    }

    /// Parses the client's response. Returns `None` if it is malformed.
    #[must_use]
    pub fn credentials(self, response: &[u8]) -> Option<Credentials> {
        let (user, password) = match self {
            Self::Plain => plain(response)?,
            Self::AmqPlain => amqplain(response)?,
            Self::Anonymous => return Some(Credentials::Anonymous),
            Self::External => return Some(Credentials::Certificate),
        };
        Some(Credentials::Password { mechanism: self.name(), user, password })
    }
}

/// Parses a PLAIN response. A client may not ask to act as another user.
fn plain(response: &[u8]) -> Option<(String, Vec<u8>)> {
    let mut parts = response.splitn(3, |byte| *byte == 0);
    let (acts_as, user, password) = (parts.next()?, parts.next()?, parts.next()?);
    (acts_as.is_empty() || acts_as == user)
        .then_some((str::from_utf8(user).ok()?.to_owned(), password.to_vec()))
}

/// Parses an AMQPLAIN response, which is a field table without its length, into a user name and a password.
#[must_use]
pub fn amqplain(response: &[u8]) -> Option<(String, Vec<u8>)> {
    let table = table::decode_unprefixed(response).ok()?;
    let bytes = |key: &str| match table.inner().get(key) {
        Some(AMQPValue::LongString(value)) => Some(value.as_bytes().to_vec()),
        Some(AMQPValue::ByteArray(value)) => Some(value.as_slice().to_vec()),
        Some(_) | None => None,
    };
    Some((String::from_utf8(bytes("LOGIN")?).ok()?, bytes("PASSWORD")?))
}
