//! The handshake, from the protocol header to `open-ok` (0-9-1 §2.2.4). As in RabbitMQ, a client that fails
//! before it has logged in gets no reply: the server waits, then closes the socket.

use amq_protocol::protocol::{AMQPClass, connection};
use bytes::{Buf, BytesMut};
use warren_types::sasl::{Mechanism, amqplain};
use warren_types::table::ShortString;
use warren_types::{
    AMQPValue, AmqpError, ChannelNumber, FieldTable, NATIVE_MARKER_PROPERTY, ReplyCode,
    STOP_AT_REFUSAL_PROPERTY,
};

use super::{Connection, External, Limits, Phase};
use crate::action::{Action, CloseMode};
use crate::error::{Fault, MethodId};
use crate::frame::{self, PROTOCOL_HEADER};

/// The delay in milliseconds before closing a connection that failed before login. It slows down password
/// guessing and reconnect storms.
pub(super) const SILENT_CLOSE_DELAY_MS: u64 = 3_000;

/// The capabilities that the server advertises. They are the same as RabbitMQ's.
const CAPABILITIES: [&str; 9] = [
    "publisher_confirms",
    "exchange_exchange_bindings",
    "basic.nack",
    "consumer_cancel_notify",
    "connection.blocked",
    "consumer_priorities",
    "authentication_failure_close",
    "per_consumer_qos",
    "direct_reply_to",
];

/// Returns the server properties that RabbitMQ clients expect. `announced` is the RabbitMQ version to
/// advertise, and `version` is Warren's version.
///
/// The `product` and `version` properties imitate RabbitMQ, because some clients infer behaviour from them
/// (kombu, for example, infers the meaning of the `global` flag of `basic.qos`). The `platform` property
/// identifies Warren.
#[must_use]
pub fn server_properties(announced: &str, version: &str, cluster_name: &str) -> FieldTable {
    let mut properties = FieldTable::default();
    let mut capabilities = FieldTable::default();
    for name in CAPABILITIES {
        insert(&mut capabilities, name, AMQPValue::Boolean(true));
    }
    insert(&mut properties, "capabilities", AMQPValue::FieldTable(capabilities));
    let platform = format!("Warren {version}");
    for (key, value) in [
        ("product", "RabbitMQ"),
        ("version", announced),
        ("cluster_name", cluster_name),
        ("platform", &platform),
        ("information", "Licensed under the Apache License 2.0"),
        ("copyright", "The Warren authors"),
    ] {
        insert(&mut properties, key, AMQPValue::LongString(value.into()));
    }
    // A migration need not read this broker with AMQP 1.0 too.
    insert(&mut properties, NATIVE_MARKER_PROPERTY, AMQPValue::Boolean(true));
    insert(&mut properties, STOP_AT_REFUSAL_PROPERTY, AMQPValue::Boolean(true));
    properties
}

fn insert(table: &mut FieldTable, key: &str, value: AMQPValue) {
    if let Ok(key) = ShortString::try_new(key) {
        table.insert(key, value);
    }
}

impl Connection {
    /// Decodes the protocol header. Returns false until all of it has arrived.
    pub(super) fn on_protocol_header(&mut self, input: &mut BytesMut, out: &mut BytesMut) -> bool {
        let Some(header) = input.first_chunk::<8>().copied() else { return false };
        input.advance(8);
        // Early 0-9-1 clients send the version in the second form.
        if header != *PROTOCOL_HEADER && header != *b"AMQP\x01\x01\x00\x09" {
            out.extend_from_slice(PROTOCOL_HEADER);
            self.end(CloseMode::Graceful);
            return true;
        }
        let start = connection::Start {
            version_major: 0,
            version_minor: 9,
            server_properties: self.config.server_properties.clone(),
            mechanisms: self.mechanisms().into(),
            locales: "en_US".into(),
        };
        frame::method(ChannelNumber(0), AMQPClass::Connection(connection::AMQPMethod::Start(start)), out);
        self.phase = Phase::Starting;
        true
    }

    /// Returns the SASL mechanisms to offer. The order matters, because some clients pick the first one they
    /// support.
    fn mechanisms(&self) -> String {
        let config = &self.config;
        let all = [
            (Mechanism::Plain, config.plain),
            (Mechanism::AmqPlain, config.amqplain),
            (Mechanism::External, config.external == External::Offered),
            (Mechanism::Anonymous, config.anonymous),
        ];
        let offered = all.into_iter().filter(|(_, is_offered)| *is_offered);
        offered.map(|(mechanism, _)| mechanism.name()).collect::<Vec<_>>().join(" ")
    }

    /// Ends the connection without a reply. Used for errors before authentication, and for errors that
    /// RabbitMQ does not reply to.
    pub(super) fn end_silently(&mut self) {
        self.end(CloseMode::Silent { delay_ms: SILENT_CLOSE_DELAY_MS });
    }

    pub(super) fn on_start_ok(&mut self, start_ok: connection::StartOk) -> Option<Action> {
        self.client_properties = start_ok.client_properties;
        let response = start_ok.response.as_bytes();
        let Some(mechanism) = Mechanism::from_name(start_ok.mechanism.as_str()) else {
            self.end_silently();
            return None;
        };
        let credentials = match mechanism {
            Mechanism::Plain if self.config.plain => plain(response),
            Mechanism::AmqPlain if self.config.amqplain => amqplain(response),
            // The SASL response is ignored for `EXTERNAL`.
            Mechanism::External if self.config.external != External::Unknown => Some(Default::default()),
            Mechanism::Anonymous if self.config.anonymous => Some(Default::default()),
            Mechanism::Plain | Mechanism::AmqPlain | Mechanism::External | Mechanism::Anonymous => None,
        };
        let Some((user, password)) = credentials else {
            self.end_silently();
            return None;
        };
        self.phase = Phase::Authenticating { mechanism };
        Some(Action::Authenticate { mechanism, user, password })
    }

    /// Completes [`Action::Authenticate`] with the user name or an error. A 403 is sent only to clients with
    /// the `authentication_failure_close` capability, and always with the same text. Other errors are sent
    /// unchanged.
    pub fn authenticated(&mut self, result: Result<String, AmqpError>, out: &mut BytesMut) {
        let Phase::Authenticating { mechanism } = self.phase else { return };
        match result {
            Ok(user) => {
                self.user = user;
                let tune = connection::Tune {
                    channel_max: self.config.channel_max,
                    frame_max: self.config.frame_max,
                    heartbeat: self.config.heartbeat_s,
                };
                frame::method(
                    ChannelNumber(0),
                    AMQPClass::Connection(connection::AMQPMethod::Tune(tune)),
                    out,
                );
                self.phase = Phase::Tuning;
            }
            Err(error) if error.code == ReplyCode::AccessRefused => {
                if self.capability("authentication_failure_close") {
                    let text = format!(
                        "Login was refused using authentication mechanism {}. \
                         For details see the broker logfile.",
                        mechanism.name()
                    );
                    self.fail_connection(Fault::new(ReplyCode::AccessRefused, text, MethodId::NONE), out);
                } else {
                    self.end_silently();
                }
            }
            Err(error) => self.fail_connection(Fault { error, id: MethodId::NONE }, out),
        }
    }

    pub(super) fn on_tune_ok(&mut self, tune_ok: &connection::TuneOk, out: &mut BytesMut) {
        let wanted = Limits {
            channel_max: tune_ok.channel_max,
            frame_max: tune_ok.frame_max,
            heartbeat_s: tune_ok.heartbeat,
        };
        match Limits::negotiate(wanted, &self.config) {
            Ok(limits) => {
                self.limits = limits;
                self.heartbeat = super::Heartbeat::new(limits.heartbeat_s);
                self.phase = Phase::AwaitingOpen;
            }
            // RabbitMQ reports `tune` as the failing method, not `tune-ok`.
            Err(error) => self.fail_connection(Fault { error, id: MethodId::new(10, 30) }, out),
        }
    }

    pub(super) fn on_open(&mut self, open: connection::Open) -> Action {
        self.vhost = open.virtual_host.into();
        self.phase = Phase::Opening;
        Action::OpenVhost { vhost: self.vhost.clone() }
    }

    /// Completes [`Action::OpenVhost`]. An error closes the connection.
    pub fn vhost_opened(&mut self, result: Result<(), AmqpError>, out: &mut BytesMut) {
        if self.phase != Phase::Opening {
            return;
        }
        match result {
            Ok(()) => {
                let ok = connection::AMQPMethod::OpenOk(connection::OpenOk {});
                frame::method(ChannelNumber(0), AMQPClass::Connection(ok), out);
                self.phase = Phase::Running;
            }
            Err(error) => self.fail_connection(Fault { error, id: MethodId::new(10, 40) }, out),
        }
    }

    /// Returns whether the client advertised the given capability.
    #[must_use]
    pub fn capability(&self, name: &str) -> bool {
        match self.client_properties.inner().get("capabilities") {
            Some(AMQPValue::FieldTable(capabilities)) => {
                capabilities.inner().get(name) == Some(&AMQPValue::Boolean(true))
            }
            Some(_) | None => false,
        }
    }
}

/// Parses a `PLAIN` response, which consists of NUL, user, NUL and password. A leading authorization identity
/// is not supported.
fn plain(response: &[u8]) -> Option<(String, Vec<u8>)> {
    let rest = response.strip_prefix(&[0])?;
    let split = rest.iter().position(|octet| *octet == 0)?;
    let (user, password) = rest.split_at_checked(split)?;
    let password = password.get(1..)?;
    if password.contains(&0) {
        return None;
    }
    // A name that is not valid UTF-8 cannot match a user and is only logged, so a lossy conversion is fine.
    Some((String::from_utf8_lossy(user).into_owned(), password.to_vec()))
}
