//! The query parameters of an AMQP 1.0 URI, as RabbitMQ's AMQP 1.0 client names them.

use super::{AmqpUri, Mechanism, Parts, UriError, term};

/// The largest frame, which is also the default. It bounds the memory that a peer can claim with a frame header.
const FRAME_MAX_BYTES: u32 = 1 << 20;
/// The specification's `MIN-MAX-FRAME-SIZE`.
const FRAME_MIN_BYTES: u32 = 512;

/// The SASL mechanism of an AMQP 1.0 connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are those of the mechanisms")]
pub enum Sasl {
    #[default]
    Anonymous,
    Plain,
    External,
}

/// The options that only AMQP 1.0 has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are those of the query parameters")]
pub struct Amqp10Options {
    pub sasl: Sasl,
    pub hostname: Option<String>,
    pub container_id: Option<String>,
    pub idle_timeout_ms: u32,
    pub max_frame_size: u32,
}

impl AmqpUri {
    /// Parses the URI of an AMQP 1.0 connection. `hostname=vhost:NAME` takes precedence over the path.
    pub fn parse_amqp10(text: &str) -> Result<Self, UriError> {
        let (mut uri, parts) = (Self::parse(text)?, Parts::split(text)?);
        let sasl = match (parts.value("sasl"), &uri.user) {
            (Some("anon"), _) => Sasl::Anonymous,
            (Some("external"), _) => Sasl::External,
            (None, _) if uri.mechanisms == [Mechanism::External] => Sasl::External,
            (Some("plain") | None, Some(_)) => Sasl::Plain,
            (Some("plain"), None) => return Err(UriError("plain_sasl_missing_userinfo".to_owned())),
            (None, None) => Sasl::Anonymous,
            (Some(other), _) => return Err(UriError(format!("{{unknown_mechanism,{}}}", term(other)))),
        };
        let hostname = parts.text("hostname")?;
        let named = hostname.as_deref().and_then(|name| name.strip_prefix("vhost:"));
        uri.vhost = named.map(str::to_owned).or(uri.vhost.filter(|vhost| !vhost.is_empty()));
        let max_frame_size = parts.number("max_frame_size")?.unwrap_or(FRAME_MAX_BYTES);
        uri.amqp10 = Amqp10Options {
            sasl,
            hostname,
            container_id: parts.text("container_id")?,
            idle_timeout_ms: parts.number("idle_time_out")?.unwrap_or(u32::from(uri.heartbeat_s) * 1000),
            max_frame_size: max_frame_size.clamp(FRAME_MIN_BYTES, FRAME_MAX_BYTES),
        };
        Ok(uri)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mechanism_follows_the_credentials_unless_it_is_named() {
        for (uri, expected) in [
            ("amqp://h", Some(Sasl::Anonymous)),
            ("amqp://u:p@h", Some(Sasl::Plain)),
            ("amqp://u:p@h?sasl=anon", Some(Sasl::Anonymous)),
            ("amqps://h?sasl=external", Some(Sasl::External)),
            ("amqps://h?auth_mechanism=external", Some(Sasl::External)),
            ("amqp://h?sasl=plain", None),
            ("amqp://u:p@h?sasl=other", None),
        ] {
            assert_eq!(AmqpUri::parse_amqp10(uri).ok().map(|uri| uri.amqp10.sasl), expected, "{uri}");
        }
    }

    #[test]
    fn the_hostname_or_the_path_selects_the_vhost() {
        for (uri, expected) in [
            ("amqp://h/", None),
            ("amqp://h/a", Some("a")),
            ("amqp://h?hostname=other", None),
            ("amqp:///a?hostname=vhost:b%2Fc", Some("b/c")),
        ] {
            assert_eq!(AmqpUri::parse_amqp10(uri).unwrap().vhost.as_deref(), expected, "{uri}");
        }
    }
}
