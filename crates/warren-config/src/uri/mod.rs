//! Parses RabbitMQ's AMQP URIs, such as `amqp://user:password@host:port/vhost?heartbeat=5`. Errors have
//! RabbitMQ's texts and never contain a password.

mod amqp10;
#[cfg(test)]
mod tests;

pub use warren_tls::ServerNameIndication;

use std::fmt;

use warren_types::ShortStr;
use warren_types::uri::{self, Components, EscapeError};

pub use self::amqp10::{Amqp10Options, Sasl};

/// Maximum length of a URI.
const URI_MAX_BYTES: usize = 16 * 1024;
/// The default ports for AMQP without and with TLS.
const PORT: u16 = 5672;
const PORT_TLS: u16 = 5671;
/// The default heartbeat and connection timeouts, as in RabbitMQ's client.
const HEARTBEAT_S: u16 = 10;
const CONNECTION_TIMEOUT_MS: u64 = 60_000;
/// Connection parameters of RabbitMQ that a URI cannot set.
const UNSUPPORTED_PARAMETERS: &[&str] = &[
    "auth_mechanisms",
    "client_properties",
    "host",
    "port",
    "socket_options",
    "ssl_options",
    "username",
    "virtual_host",
];

/// A string that is redacted in logs, errors and debug output.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Wraps a string.
    #[must_use]
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the secret in plain text, for use in a login.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("…")
    }
}

/// A SASL authentication mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// A user name and password.
    Plain,
    /// A user name and password, encoded as an AMQP field table.
    AmqPlain,
    /// The identity from the transport, such as a client certificate.
    External,
}

impl Mechanism {
    /// Returns the mechanism's name as it is sent on the wire.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::AmqPlain => "AMQPLAIN",
            Self::External => "EXTERNAL",
        }
    }
}

/// The TLS options of a URI. Paths refer to files on the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsOptions {
    /// The file with the trusted CA certificates. Defaults to the operating system's CA bundle.
    pub cacertfile: Option<String>,
    /// The client certificate.
    pub certfile: Option<String>,
    /// The client certificate's key. The default is `certfile`.
    pub keyfile: Option<String>,
    /// The password of an encrypted key.
    pub key_password: Option<Secret>,
    /// Whether the server's certificate is verified.
    pub verify: bool,
    /// Maximum number of intermediate certificates in the server's chain.
    pub depth: Option<usize>,
    /// The name that is sent to the server, and that its certificate must have.
    pub server_name: ServerNameIndication,
}

/// The location of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Endpoint {
    /// The local cluster, which is selected by a URI without a host.
    Local,
    /// A broker that is reached over the network.
    Remote {
        /// The host name or IP address. An IPv6 address has no brackets.
        host: String,
        /// The TCP port.
        port: u16,
        /// The TLS options, or `None` for `amqp://`.
        tls: Option<TlsOptions>,
    },
}

/// A broker's address and login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AmqpUri {
    /// The broker's location.
    pub endpoint: Endpoint,
    /// The user's name, if given.
    pub user: Option<String>,
    /// The user's password, if given.
    pub password: Option<Secret>,
    /// The virtual host, or `None` if the URI has no path. In that case `/` is used, except that federation
    /// uses the downstream's vhost.
    pub vhost: Option<String>,
    /// The heartbeat timeout to propose, in seconds. If it is 0, the server's value is used.
    pub heartbeat_s: u16,
    /// Timeout for connecting and logging in.
    pub connection_timeout_ms: u64,
    /// Maximum number of channels to propose; 0 means no limit.
    pub channel_max: u16,
    /// Maximum frame size to propose; 0 means no limit.
    pub frame_max: u32,
    /// SASL mechanisms. The first one that the server offers is used.
    pub mechanisms: Vec<Mechanism>,
    /// The options of an AMQP 1.0 connection. Only [`Self::parse_amqp10`] sets them.
    pub amqp10: Amqp10Options,
    /// The scheme, host, port and vhost as they were written.
    redacted: String,
}

/// An error from parsing an AMQP URI. The text has RabbitMQ's format.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct UriError(String);

/// Formats a string as an Erlang term.
fn term(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

fn parse_error(reason: &str) -> UriError {
    UriError(format!("{{unable_to_parse_uri,{reason}}}"))
}

/// Removes the user, password and query from a URI, so that it can be shown.
#[must_use]
pub fn without_credentials(uri: &str) -> String {
    let Some((scheme, rest)) = uri.split_once("://") else { return String::new() };
    // A mistyped URI may have its password before the first `://`.
    if !is_scheme(scheme) {
        return String::new();
    }
    let (rest, query) = rest.split_once(['?', '#']).unwrap_or((rest, ""));
    // A password may contain an unescaped slash, so everything before the last @ is removed.
    let location = rest.rsplit_once('@').map_or(rest, |(_, location)| location);
    // A password may also contain an unescaped ? or #, which makes its first part look like the host or port.
    // In a real query, an @ follows a `key=`, and a real port is a number.
    let is_address = Components::split(location)
        .is_some_and(|parts| parts.port.is_none_or(|port| port.parse::<u16>().is_ok()));
    let is_ambiguous = query.split_once('@').is_some_and(|(before, _)| !is_address || !before.contains('='));
    format!("{scheme}://{}", if is_ambiguous { "" } else { location })
}

/// The text that stands for a password in a masked URI.
pub const PASSWORD_MASK: &str = "******";

/// Replaces the passwords in a URI, the user's and the key's, with [`PASSWORD_MASK`].
#[must_use]
pub fn with_masked_passwords(uri: &str) -> String {
    let Some((scheme, rest)) = uri.split_once("://").filter(|(scheme, _)| is_scheme(scheme)) else {
        return PASSWORD_MASK.to_owned();
    };
    let (location, query) =
        rest.split_once('?').map_or((rest, None), |(location, query)| (location, Some(query)));
    // A password may contain an unescaped slash, so it extends to the last @.
    let login =
        location.rsplit_once('@').and_then(|(login, address)| Some((login.split_once(':')?.0, address)));
    let mut masked = match login {
        Some((user, address)) => format!("{scheme}://{user}:{PASSWORD_MASK}@{address}"),
        None => format!("{scheme}://{location}"),
    };
    for (index, pair) in query.into_iter().flat_map(|query| query.split('&')).enumerate() {
        masked.push(if index == 0 { '?' } else { '&' });
        match pair.split_once('=') {
            Some((key, _)) if key.ends_with("password") => masked.extend([key, "=", PASSWORD_MASK]),
            Some(_) | None => masked.push_str(pair),
        }
    }
    masked
}

fn is_scheme(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))
}

/// The parts of a URI, still percent-encoded.
struct Parts<'a> {
    scheme: String,
    components: Components<'a>,
    query: Vec<(&'a str, &'a str)>,
}

impl<'a> Parts<'a> {
    fn split(text: &'a str) -> Result<Self, UriError> {
        let (scheme, rest) = text.split_once("://").ok_or_else(|| parse_error("no_scheme"))?;
        if !is_scheme(scheme) {
            return Err(parse_error("malformed_url"));
        }
        let rest = rest.split('#').next().unwrap_or_default();
        let components = Components::split(rest).ok_or_else(|| parse_error("malformed_url"))?;
        let query = components.query.unwrap_or_default().split('&');
        let query = query.filter_map(|pair| pair.split_once('=')).collect();
        Ok(Self { scheme: scheme.to_ascii_lowercase(), components, query })
    }

    fn value(&self, key: &str) -> Option<&'a str> {
        self.query.iter().find(|(name, _)| *name == key).map(|(_, value)| *value)
    }

    /// The query as RabbitMQ prints it, with the password redacted.
    fn redacted_query(&self) -> String {
        let redacted = self.query.iter().map(|(key, value)| {
            let value = if *key == "password" { "..." } else { value };
            format!("{{{},{}}}", term(key), term(value))
        });
        format!("[{}]", redacted.collect::<Vec<_>>().join(","))
    }

    fn parameter_error(&self, kind: &str, key: &str, value: &str, reason: &str) -> UriError {
        let value = if key == "password" { "..." } else { value };
        UriError(format!("{{{kind},{key},{},{},{reason}}}", term(value), self.redacted_query()))
    }

    fn number<T: std::str::FromStr>(&self, key: &str) -> Result<Option<T>, UriError> {
        let Some(value) = self.value(key) else { return Ok(None) };
        value.parse().map(Some).map_err(|_| {
            let reason = format!("{{not_an_integer,{}}}", term(value));
            self.parameter_error("invalid_amqp_params_parameter", key, value, &reason)
        })
    }

    fn text(&self, key: &str) -> Result<Option<String>, UriError> {
        self.value(key).map(unescape).transpose()
    }

    fn mechanisms(&self) -> Result<Vec<Mechanism>, UriError> {
        let named = self.query.iter().filter(|(key, _)| *key == "auth_mechanism").map(|(_, value)| *value);
        let mechanisms = named
            .map(|name| match name.strip_prefix("amqp_auth_mechanisms:").unwrap_or(name) {
                "plain" => Ok(Mechanism::Plain),
                "amqplain" => Ok(Mechanism::AmqPlain),
                "external" => Ok(Mechanism::External),
                _ => Err(UriError(format!("{{unknown_mechanism,{}}}", term(name)))),
            })
            .collect::<Result<Vec<_>, _>>()?;
        Ok(if mechanisms.is_empty() { vec![Mechanism::Plain, Mechanism::AmqPlain] } else { mechanisms })
    }

    fn tls(&self) -> Result<TlsOptions, UriError> {
        const ERROR_KIND: &str = "invalid_ssl_parameter";
        let verify = match self.value("verify") {
            None | Some("verify_peer") => true,
            Some("verify_none") => false,
            Some(other) => {
                let reason = format!("{{invalid_atom_parameter,{}}}", term(other));
                return Err(self.parameter_error(ERROR_KIND, "verify", other, &reason));
            }
        };
        if let Some(value) = self.value("fail_if_no_peer_cert").filter(|value| !is_boolean(value)) {
            let reason = format!("{{require_boolean,{}}}", term(value));
            return Err(self.parameter_error(ERROR_KIND, "fail_if_no_peer_cert", value, &reason));
        }
        if let Some(value) = self.value("customize_hostname_check").filter(|value| *value != "https") {
            let reason = format!("{{unsupported_customize_hostname_check,{}}}", term(value));
            return Err(self.parameter_error(ERROR_KIND, "customize_hostname_check", value, &reason));
        }
        let depth = self.value("depth").map(|value| {
            let reason = format!("{{not_an_integer,{}}}", term(value));
            value.parse().map_err(|_| self.parameter_error(ERROR_KIND, "depth", value, &reason))
        });
        Ok(TlsOptions {
            cacertfile: self.text("cacertfile")?,
            certfile: self.text("certfile")?,
            keyfile: self.text("keyfile")?,
            // Earlier releases ignored this value, so stored URIs may not have it escaped.
            key_password: self
                .value("password")
                .map(|raw| Secret(unescape(raw).unwrap_or_else(|_| raw.to_owned()))),
            verify,
            depth: depth.transpose()?,
            server_name: match self.text("server_name_indication")? {
                None => ServerNameIndication::Host,
                Some(name) if name == "disable" => ServerNameIndication::Disabled,
                Some(name) => ServerNameIndication::Name(name),
            },
        })
    }
}

fn is_boolean(value: &str) -> bool {
    matches!(value, "true" | "false")
}

fn unescape(text: &str) -> Result<String, UriError> {
    uri::unescape(text).map_err(|error| match error {
        EscapeError::Unterminated => UriError("{unterminated_entity,['%']}".to_owned()),
        EscapeError::Invalid => UriError("{invalid_entity,['%']}".to_owned()),
        EscapeError::NotUtf8 => parse_error("not_utf8"),
    })
}

impl AmqpUri {
    /// Returns the URI `amqp://`, which refers to this cluster and has no user or virtual host.
    #[must_use]
    pub fn local() -> Self {
        Self {
            endpoint: Endpoint::Local,
            user: None,
            password: None,
            vhost: None,
            heartbeat_s: HEARTBEAT_S,
            connection_timeout_ms: CONNECTION_TIMEOUT_MS,
            channel_max: 0,
            frame_max: 0,
            mechanisms: vec![Mechanism::External],
            amqp10: Amqp10Options::default(),
            redacted: "amqp://".to_owned(),
        }
    }

    /// The passwords in the URI, which its `Debug` output omits.
    pub fn secrets(&self) -> [Option<&str>; 2] {
        let key_password = match &self.endpoint {
            Endpoint::Remote { tls: Some(tls), .. } => tls.key_password.as_ref(),
            Endpoint::Remote { tls: None, .. } | Endpoint::Local => None,
        };
        [self.password.as_ref(), key_password].map(|secret| secret.map(Secret::reveal))
    }

    /// Parses a URI.
    ///
    /// # Errors
    /// Returns a [`UriError`] with RabbitMQ's text if the URI is invalid.
    pub fn parse(text: &str) -> Result<Self, UriError> {
        if text.len() > URI_MAX_BYTES {
            return Err(parse_error("too_long"));
        }
        let parts = Parts::split(text)?;
        let is_secure = match parts.scheme.as_str() {
            "amqp" => false,
            "amqps" => true,
            other => return Err(UriError(format!("{{unexpected_uri_scheme,{}}}", term(other)))),
        };
        let port = match parts.components.port {
            None => None,
            Some(digits) => match digits.parse::<u64>() {
                Ok(port @ 1..=65535) => u16::try_from(port).ok(),
                Ok(port) => return Err(UriError(format!("{{port_out_of_range,{port}}}"))),
                Err(_) => return Err(parse_error("invalid_port")),
            },
        };
        let vhost = match parts.components.path {
            Some(path) if path.contains('/') => {
                // The path may be the rest of a password with unescaped slashes.
                let path = path.rsplit('@').next().unwrap_or_default();
                return Err(UriError(format!("{{invalid_vhost,{}}}", term(path))));
            }
            path => path.map(unescape).transpose()?,
        };
        if let Some(vhost) = &vhost
            && ShortStr::try_from(vhost.as_str()).is_err()
        {
            return Err(UriError("{invalid_vhost,too_long}".to_owned()));
        }
        let host = unescape(parts.components.host)?;
        let endpoint = match (host.is_empty(), port) {
            (true, Some(_)) => return Err(UriError("port_requires_host".to_owned())),
            (true, None) => Endpoint::Local,
            (false, port) => Endpoint::Remote {
                host,
                port: port.unwrap_or(if is_secure { PORT_TLS } else { PORT }),
                tls: if is_secure { Some(parts.tls()?) } else { None },
            },
        };
        for key in UNSUPPORTED_PARAMETERS {
            if let Some(value) = parts.value(key) {
                let reason = format!("{{parameter_unconfigurable_in_query,{key},{}}}", term(value));
                return Err(parts.parameter_error("invalid_amqp_params_parameter", key, value, &reason));
            }
        }
        let password = parts.components.password.map(unescape).transpose()?.map(Secret);
        let user = parts.components.user.map(unescape).transpose()?.filter(|user| !user.is_empty());
        Ok(Self {
            endpoint,
            user,
            password,
            vhost,
            heartbeat_s: parts.number("heartbeat")?.unwrap_or(HEARTBEAT_S),
            connection_timeout_ms: parts.number("connection_timeout")?.unwrap_or(CONNECTION_TIMEOUT_MS),
            channel_max: parts.number("channel_max")?.unwrap_or(0),
            frame_max: parts.number("frame_max")?.unwrap_or(0),
            mechanisms: parts.mechanisms()?,
            amqp10: Amqp10Options::default(),
            redacted: without_credentials(text),
        })
    }
}

/// Shows the scheme, host, port and vhost, for logs and status reports.
impl fmt::Display for AmqpUri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.redacted)
    }
}

/// Parses the URI of the broker that a migration replaces.
///
/// # Errors
/// Returns an error message if the URI is invalid, or if it has no host and therefore refers to this cluster.
pub fn parse_migration_source(uri: &str) -> Result<AmqpUri, String> {
    let parsed = AmqpUri::parse(uri).map_err(|error| error.to_string())?;
    if parsed.endpoint == Endpoint::Local {
        return Err("the URI has no host, and this cluster cannot migrate to itself".to_owned());
    }
    Ok(parsed)
}
