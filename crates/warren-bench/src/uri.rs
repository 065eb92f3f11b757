//! Parses broker URIs: `amqp://user:password@host:port/vhost` for AMQP, the same with `rabbitmq-stream://` for the
//! stream protocol, and `nats://host:port` for NATS.

use warren_types::uri::{Components, unescape};

use crate::error::BenchError;

/// The scheme of a broker URI, which selects the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scheme {
    /// AMQP 0-9-1.
    Amqp,
    /// The NATS protocol.
    Nats,
    /// The RabbitMQ stream protocol.
    Stream,
}

impl Scheme {
    /// Returns the URI to use if none is given.
    pub(crate) fn default_uri(self) -> &'static str {
        match self {
            Self::Amqp => "amqp://guest:guest@127.0.0.1:5672",
            Self::Nats => "nats://127.0.0.1:4222",
            Self::Stream => "rabbitmq-stream://guest:guest@127.0.0.1:5552",
        }
    }

    pub(crate) fn prefix(self) -> &'static str {
        match self {
            Self::Amqp => "amqp://",
            Self::Nats => "nats://",
            Self::Stream => "rabbitmq-stream://",
        }
    }

    /// Returns the protocol's registered port.
    fn default_port(self) -> u16 {
        match self {
            Self::Amqp => 5672,
            Self::Nats => 4222,
            Self::Stream => 5552,
        }
    }
}

/// A broker's address and the user to log in as.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BrokerUri {
    /// The host name or IP address. An IPv6 address is stored without brackets.
    pub(crate) host: String,
    /// TCP port.
    pub(crate) port: u16,
    /// User name.
    pub(crate) user: String,
    /// Password.
    pub(crate) password: String,
    /// Virtual host.
    pub(crate) vhost: String,
}

impl BrokerUri {
    /// Parses a URI. The defaults are the user and password `guest`, 127.0.0.1, the protocol's default port
    /// and the vhost `/`.
    ///
    /// # Errors
    /// Returns [`BenchError::Usage`] if the URI is invalid. The error quotes the URI without its credentials.
    pub(crate) fn parse(text: &str, scheme: Scheme) -> Result<Self, BenchError> {
        let invalid = |detail: &str| {
            BenchError::Usage(format!("invalid broker URI '{}': {detail}", without_password(text)))
        };
        let prefix = scheme.prefix();
        let rest =
            text.strip_prefix(prefix).ok_or_else(|| invalid(&format!("it does not start with {prefix}")))?;
        let parts = Components::split(rest).ok_or_else(|| invalid("invalid host or port"))?;
        let port = parts.port.map_or(Ok(scheme.default_port()), str::parse);
        let (user, password) =
            parts.user.map_or(("guest", "guest"), |user| (user, parts.password.unwrap_or("")));
        let decode = |part| unescape(part).map_err(|_| invalid("invalid percent-encoding"));
        Ok(Self {
            host: if parts.host.is_empty() { "127.0.0.1" } else { parts.host }.to_owned(),
            port: port.map_err(|_| invalid("invalid host or port"))?,
            user: decode(user)?,
            password: decode(password)?,
            vhost: decode(parts.path.unwrap_or("/"))?,
        })
    }

    /// Returns the address as `host:port`, for error messages.
    pub(crate) fn address(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }
}

fn without_password(text: &str) -> String {
    match text.rsplit_once('@') {
        Some((_login, address)) => format!("***@{address}"),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> (String, u16, String, String, String) {
        let uri = BrokerUri::parse(text, Scheme::Amqp).unwrap();
        (uri.host, uri.port, uri.user, uri.password, uri.vhost)
    }

    #[test]
    fn all_uri_components_are_optional() {
        let cases = [
            ("amqp://", ("127.0.0.1", 5672, "guest", "guest", "/")),
            ("amqp://h", ("h", 5672, "guest", "guest", "/")),
            ("amqp://h:5", ("h", 5, "guest", "guest", "/")),
            ("amqp://u:p@h:5/v", ("h", 5, "u", "p", "v")),
            ("amqp://u@h", ("h", 5672, "u", "", "/")),
            ("amqp://u:p%40%3A@h/%2f", ("h", 5672, "u", "p@:", "/")),
            ("amqp://u:a@b@h", ("h", 5672, "u", "a@b", "/")),
            ("amqp://[::1]:7/x?heartbeat=3", ("::1", 7, "guest", "guest", "x")),
        ];
        for (text, (host, port, user, password, vhost)) in cases {
            let expected = (host.to_owned(), port, user.to_owned(), password.to_owned(), vhost.to_owned());
            assert_eq!(parsed(text), expected, "{text}");
        }
    }

    #[test]
    fn rejects_uri_with_another_scheme() {
        let uri = BrokerUri::parse("nats://h", Scheme::Nats).unwrap();
        assert_eq!((uri.host.as_str(), uri.port), ("h", 4222));
        assert!(BrokerUri::parse("amqp://h", Scheme::Nats).is_err());
        assert!(BrokerUri::parse("nats://h", Scheme::Amqp).is_err());
    }

    #[test]
    fn rejects_invalid_uri_without_leaking_the_password() {
        for text in [
            "http://h",
            "amqp://u:secret@h:70000",
            "amqp://u:secret@[::1",
            "amqp://u:secret%zz@h",
            "amqps://u:secret@h",
        ] {
            let message = BrokerUri::parse(text, Scheme::Amqp).unwrap_err().to_string();
            assert!(!message.contains("secret"), "{text}: {message}");
        }
    }
}
