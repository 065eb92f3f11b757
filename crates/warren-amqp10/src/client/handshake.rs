//! The handshake, from the SASL header to the peer's `begin`.

use bytes::{Buf as _, BytesMut};

use super::{Client, Event, Failure, Stage};
use crate::Value;
use crate::frame::{AMQP_HEADER, MIN_MAX_FRAME_SIZE, SASL_HEADER};
use crate::performative::{Open, Performative, SaslInit, SaslMechanisms};

/// The maximum length of the list of mechanisms in an error message.
const MECHANISMS_MAX_CHARS: usize = 200;

/// A SASL mechanism with its credentials.
#[derive(Clone)]
pub enum Credentials {
    /// No identity.
    Anonymous,
    /// The identity from the transport, such as a client certificate.
    External,
    /// A user name and password.
    Plain {
        /// The user name.
        user: String,
        /// The password.
        password: String,
    },
}

impl Credentials {
    fn mechanism(&self) -> &'static str {
        match self {
            Self::Anonymous => "ANONYMOUS",
            Self::External => "EXTERNAL",
            Self::Plain { .. } => "PLAIN",
        }
    }

    fn response(&self) -> Vec<u8> {
        match self {
            Self::Anonymous | Self::External => Vec::new(),
            Self::Plain { user, password } => format!("\0{user}\0{password}").into_bytes(),
        }
    }
}

/// Omits the password.
impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.mechanism())
    }
}

/// The options of a connection.
#[derive(Clone, Debug)]
pub struct Options {
    /// The login.
    pub credentials: Credentials,
    /// The client's container id.
    pub container_id: String,
    /// The host to connect to. RabbitMQ and Warren select a virtual host with `vhost:NAME`.
    pub hostname: String,
    /// The maximum size of a frame in either direction, at least 512 bytes.
    pub max_frame_size: u32,
    /// The maximum interval between the peer's frames, or 0 for no limit.
    pub idle_timeout_ms: u32,
    /// The connection's properties.
    pub properties: Value,
}

/// The input that the handshake needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    SaslHeader,
    Mechanisms,
    Outcome,
    AmqpHeader,
    Open,
    Begin,
}

impl Client {
    /// Consumes a protocol header if one is due. Returns false if it has not arrived yet.
    pub(super) fn read_header(&mut self, input: &mut BytesMut) -> Result<bool, Failure> {
        let (expected, next) = match self.stage {
            Stage::Handshake(Step::SaslHeader) => (SASL_HEADER, Step::Mechanisms),
            Stage::Handshake(Step::AmqpHeader) => (AMQP_HEADER, Step::Open),
            _ => return Ok(true),
        };
        let Some(header) = input.first_chunk() else { return Ok(false) };
        if *header != expected {
            return Err(Failure::Header);
        }
        input.advance(expected.len());
        self.stage = Stage::Handshake(next);
        Ok(true)
    }

    pub(super) fn on_handshake(&mut self, step: Step, performative: Performative) -> Result<(), Failure> {
        self.stage = match (step, performative) {
            (Step::Mechanisms, Performative::SaslMechanisms(offer)) => {
                self.send_credentials(&offer)?;
                Stage::Handshake(Step::Outcome)
            }
            (Step::Outcome, Performative::SaslOutcome(outcome)) if outcome.code == 0 => {
                self.send_open();
                Stage::Handshake(Step::AmqpHeader)
            }
            (Step::Outcome, Performative::SaslOutcome(outcome)) => return Err(Failure::Login(outcome.code)),
            (Step::Open, Performative::Open(open)) => {
                let frame_max = open.max_frame_size.unwrap_or(u32::MAX).min(self.options.max_frame_size);
                if frame_max < MIN_MAX_FRAME_SIZE {
                    return Err(Failure::Violation("max-frame-size is below 512"));
                }
                self.peer_idle_timeout_ms = open.idle_time_out.filter(|ms| *ms > 0);
                self.session.begin(frame_max);
                Stage::Handshake(Step::Begin)
            }
            (Step::Begin, Performative::Begin(begin)) => {
                self.session.on_begin(&begin);
                self.events.push_back(Event::Opened);
                Stage::Open
            }
            _ => return Err(Failure::Violation("unexpected frame during the handshake")),
        };
        Ok(())
    }

    fn send_credentials(&mut self, offer: &SaslMechanisms) -> Result<(), Failure> {
        let Options { credentials, hostname, .. } = &self.options;
        let offered: Vec<&str> = offer.mechanisms.iter().map(|name| name.0.as_str()).collect();
        if !offered.contains(&credentials.mechanism()) {
            return Err(Failure::Mechanism(offered.join(" ").chars().take(MECHANISMS_MAX_CHARS).collect()));
        }
        self.session.send(SaslInit {
            mechanism: credentials.mechanism().into(),
            initial_response: Some(credentials.response()),
            hostname: Some(hostname.clone()),
        });
        Ok(())
    }

    fn send_open(&mut self) {
        let options = &self.options;
        self.session.output.extend_from_slice(&AMQP_HEADER);
        self.session.send(Open {
            container_id: options.container_id.clone(),
            hostname: Some(options.hostname.clone()),
            max_frame_size: Some(options.max_frame_size),
            channel_max: Some(0),
            idle_time_out: Some(options.idle_timeout_ms).filter(|ms| *ms > 0),
            properties: options.properties.clone(),
            ..Open::default()
        });
    }
}
