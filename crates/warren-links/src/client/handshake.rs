//! The connection handshake, from the protocol header to `connection.open-ok`.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use warren_amqp::Limits;
use warren_amqp::client::calls::{self, client_properties, tune_ok};
use warren_amqp::client::{PROTOCOL_HEADER, ServerFrame};
use warren_amqp::methods::{AMQPClass, connection};
use warren_broker::LinkLimits;
use warren_types::table::{self, AMQPValue, FieldTable};
use warren_types::{MIGRATION_PROPERTY, NATIVE_MARKER_PROPERTY, STOP_AT_REFUSAL_PROPERTY, ShortStr};

use super::transport::{self, Stream};
use super::{ClientError, Connection, Reading, protocol_error};
use crate::uri::{AmqpUri, Endpoint, Mechanism, Secret};

/// The maximum frame size during the handshake, and afterwards if neither side sets a limit.
const FRAME_MAX: u32 = 131_072;
/// Maximum number of channels if neither side sets a limit.
const CHANNEL_MAX: u16 = 2047;

/// The credentials and limits of a connection.
#[derive(Clone, Debug)]
pub struct Login {
    /// SASL mechanisms. The first one that the server offers is used.
    pub mechanisms: Vec<Mechanism>,
    /// The user.
    pub user: String,
    /// The user's password.
    pub password: Secret,
    /// The virtual host.
    pub vhost: String,
    /// The heartbeat interval in seconds, or 0 to use the server's value.
    pub heartbeat_s: u16,
    /// The maximum number of channels, or 0 to use the server's value.
    pub channel_max: u16,
    /// The maximum frame size, or 0 to use the server's value.
    pub frame_max: u32,
    /// The connection name that operators see in listings.
    pub name: String,
    /// The timeout of the connection attempt.
    pub timeout: Duration,
    /// Whether a Warren broker should deliver AMQP 1.0 messages unconverted.
    pub keeps_amqp10: bool,
    /// Whether a Warren broker should nack every publish after one that is nacked or unroutable.
    pub stops_at_refusal: bool,
    /// Whether this is a migration's connection to its own node, whose messages must stay unchanged.
    pub is_migration: bool,
}

impl Login {
    /// Builds the login from a URI. `vhost` is used if the URI has no virtual host.
    #[must_use]
    pub fn from_uri(uri: &AmqpUri, vhost: &str, name: &str) -> Self {
        // RabbitMQ's client logs in as guest unless the URI has a user.
        let password = match (&uri.user, &uri.password) {
            (_, Some(password)) => password.clone(),
            (None, None) => Secret::new("guest"),
            (Some(_), None) => Secret::default(),
        };
        Self {
            mechanisms: uri.mechanisms.clone(),
            user: uri.user.clone().unwrap_or_else(|| "guest".to_owned()),
            password,
            vhost: uri.vhost.clone().unwrap_or_else(|| vhost.to_owned()),
            heartbeat_s: uri.heartbeat_s,
            channel_max: uri.channel_max,
            frame_max: uri.frame_max,
            name: name.to_owned(),
            timeout: Duration::from_millis(uri.connection_timeout_ms),
            keeps_amqp10: false,
            stops_at_refusal: false,
            is_migration: false,
        }
    }

    pub(crate) fn response(&self, mechanism: Mechanism) -> Vec<u8> {
        match mechanism {
            Mechanism::External => Vec::new(),
            Mechanism::Plain => {
                let mut response = vec![0];
                response.extend_from_slice(self.user.as_bytes());
                response.push(0);
                response.extend_from_slice(self.password.reveal().as_bytes());
                response
            }
            Mechanism::AmqPlain => {
                let mut fields = FieldTable::default();
                fields.insert("LOGIN".into(), AMQPValue::LongString(self.user.as_str().into()));
                fields.insert("PASSWORD".into(), AMQPValue::LongString(self.password.reveal().into()));
                let mut encoded = Vec::new();
                table::encode(&fields, &mut encoded);
                // The response is the table without its length.
                encoded.split_off(4)
            }
        }
    }
}

impl Connection {
    /// Connects to the broker at the URI and logs in. The default virtual host is `/`. Hosts and files are
    /// not restricted, so use this only in tools, and never for URIs that a node's users supply.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the URI has no host, or if connecting or logging in fails.
    pub async fn connect(uri: &AmqpUri, name: &str) -> Result<Self, ClientError> {
        Self::connect_as(uri, &Login::from_uri(uri, "/", name), &LinkLimits::default()).await
    }

    /// Like [`Self::connect`], but uses the given login, and connects only to hosts that `limits` allows.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the URI has no host, if its host or files are not allowed, or if
    /// connecting or logging in fails.
    pub async fn connect_as(uri: &AmqpUri, login: &Login, limits: &LinkLimits) -> Result<Self, ClientError> {
        let Endpoint::Remote { host, port, tls } = &uri.endpoint else {
            let reason = "the URI has no host".to_owned();
            return Err(ClientError::Unreachable { address: uri.to_string(), reason });
        };
        let stream = transport::dial(host, *port, tls.as_ref(), login.timeout, limits).await?;
        Self::open(stream, login).await
    }

    /// Logs in over a connected stream.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the handshake fails or times out.
    pub async fn open(stream: Box<dyn Stream>, login: &Login) -> Result<Self, ClientError> {
        let mut connection = Self::new(stream);
        match tokio::time::timeout(login.timeout, connection.handshake(login)).await {
            Ok(done) => done.map(|()| connection),
            Err(_) => Err(ClientError::TimedOut(login.timeout.as_secs())),
        }
    }

    async fn handshake(&mut self, login: &Login) -> Result<(), ClientError> {
        self.decoder.set_frame_max(FRAME_MAX);
        self.output.extend_from_slice(PROTOCOL_HEADER);
        let AMQPClass::Connection(connection::AMQPMethod::Start(start)) =
            self.next_handshake_method().await?
        else {
            return Err(protocol_error("expected connection.start"));
        };
        if let Some(AMQPValue::FieldTable(capabilities)) = start.server_properties.inner().get("capabilities")
        {
            let is_true = |value: &AMQPValue| *value == AMQPValue::Boolean(true);
            let capabilities = capabilities.inner().iter().filter(|(_, value)| is_true(value));
            self.capabilities = capabilities.map(|(name, _)| name.to_string()).collect();
        }
        let property =
            |key: &str| start.server_properties.inner().get(key).and_then(warren_message::scalar_text);
        self.cluster_name = property("cluster_name");
        self.version = property("version").unwrap_or_default();
        self.is_warren = property("platform").is_some_and(|platform| platform.starts_with("Warren"));
        let offered = String::from_utf8_lossy(start.mechanisms.as_bytes()).into_owned();
        let is_offered = |mechanism: &Mechanism| offered.split(' ').any(|name| name == mechanism.name());
        let mechanism = login.mechanisms.iter().copied().find(is_offered);
        let mechanism = mechanism.ok_or_else(|| ClientError::Mechanism(offered.clone()))?;
        let mut properties = client_properties(&login.name);
        for (key, value) in [("product", "Warren"), ("version", env!("CARGO_PKG_VERSION"))] {
            properties.insert(key.into(), AMQPValue::LongString(value.into()));
        }
        if login.keeps_amqp10 && start.server_properties.contains_key(NATIVE_MARKER_PROPERTY) {
            let marker = format!("x-{:x}", RandomState::new().hash_one(0));
            properties.insert(NATIVE_MARKER_PROPERTY.into(), AMQPValue::LongString(marker.as_str().into()));
            self.native_marker = Some(marker);
        }
        if login.stops_at_refusal && start.server_properties.contains_key(STOP_AT_REFUSAL_PROPERTY) {
            properties.insert(STOP_AT_REFUSAL_PROPERTY.into(), AMQPValue::Boolean(true));
            self.stops_at_refusal = true;
        }
        if login.is_migration {
            properties.insert(MIGRATION_PROPERTY.into(), AMQPValue::Boolean(true));
        }
        let start_ok = connection::StartOk {
            client_properties: properties,
            mechanism: mechanism.name().into(),
            response: login.response(mechanism).into(),
            locale: "en_US".into(),
        };
        self.send(0, AMQPClass::Connection(connection::AMQPMethod::StartOk(start_ok)));
        let tune = match self.next_handshake_method().await {
            Ok(AMQPClass::Connection(connection::AMQPMethod::Tune(tune))) => tune,
            Ok(_) => {
                return Err(protocol_error("expected connection.tune; SASL challenges are not supported"));
            }
            Err(ClientError::Closed { text, .. }) => return Err(ClientError::Login(text)),
            // A broker without `authentication_failure_close` just closes the socket.
            Err(ClientError::ConnectionLost(reason)) => return Err(ClientError::Login(reason)),
            Err(error) => return Err(error),
        };
        let limits = Limits {
            channel_max: negotiate(tune.channel_max, login.channel_max, CHANNEL_MAX),
            frame_max: negotiate(tune.frame_max, login.frame_max, FRAME_MAX).max(4096),
            heartbeat_s: negotiate(tune.heartbeat, login.heartbeat_s, 0),
        };
        self.channel_max = limits.channel_max;
        self.frame_max = limits.frame_max;
        self.decoder.set_frame_max(limits.frame_max);
        self.send(0, tune_ok(limits));
        let vhost = ShortStr::try_from(login.vhost.as_str()).map_err(|_| ClientError::TooLong)?;
        self.send(0, calls::open(&vhost));
        let AMQPClass::Connection(connection::AMQPMethod::OpenOk(_)) = self.next_handshake_method().await?
        else {
            return Err(protocol_error("expected connection.open-ok"));
        };
        self.set_heartbeat(limits.heartbeat_s);
        Ok(())
    }

    /// Waits for the next method of the handshake.
    async fn next_handshake_method(&mut self) -> Result<AMQPClass, ClientError> {
        loop {
            match self.decoder.next(&mut self.input).map_err(protocol_error)? {
                None => self.drive_io(Reading::Yes).await?,
                Some(ServerFrame::Method(channel, method))
                    if channel.0 == 0
                        && !matches!(&method, AMQPClass::Connection(connection::AMQPMethod::Close(_))) =>
                {
                    return Ok(method);
                }
                Some(frame) => {
                    if self.dispatch(frame)?.is_some() || !self.events.is_empty() {
                        return Err(protocol_error("unexpected frame during the handshake"));
                    }
                }
            }
        }
    }
}

/// The lower of two limits, where 0 means no limit. Returns `otherwise` if both are 0.
fn negotiate<T: Ord + Default + Copy>(theirs: T, ours: T, otherwise: T) -> T {
    let none = T::default();
    match (theirs == none, ours == none) {
        (true, true) => otherwise,
        (true, false) => ours,
        (false, true) => theirs,
        (false, false) => theirs.min(ours),
    }
}
