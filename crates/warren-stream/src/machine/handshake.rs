//! The start of a connection, from PeerProperties to Open, and the renewal of its secret. As in RabbitMQ, a misplaced
//! frame during the handshake closes the socket without a response.

use bytes::BytesMut;
use warren_types::connection::{Command, ConnectionDetails, Credentials, LoginRefusal, Severity};
use warren_types::sasl::Mechanism;
use warren_types::stream::StreamRequest;
use warren_types::{AmqpError, FieldTable};

use super::replies::Pending;
use super::{Machine, Stage};
use crate::frame::{Code, Frame, ReplyTo, Request, Writer, key};
use crate::settings::Settings;

/// The protocol's name in listings and in metrics.
const PROTOCOL_NAME: &str = "stream";

/// What the handshake is waiting for. The client may skip PeerProperties, SaslHandshake and Tune.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Handshake {
    PeerProperties,
    /// SaslHandshake, which asks for the mechanisms.
    Mechanisms,
    SaslAuthenticate,
    /// The broker's decision about the credentials.
    Login(ReplyTo),
    Tune,
    Open,
    /// The broker's decision about the virtual host.
    Vhost(ReplyTo),
}

impl Handshake {
    pub(super) fn awaits_broker(self) -> bool {
        matches!(self, Self::Login(_) | Self::Vhost(_))
    }
}

/// What the handshake has established.
#[derive(Debug)]
pub(super) struct Login {
    client_properties: FieldTable,
    mechanism: Option<Mechanism>,
    /// The user name that the client sent. With a token, it need not be the name of the user.
    presented_user: String,
    user: String,
    frame_max: u32,
    heartbeat_s: u32,
}

impl Login {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            client_properties: FieldTable::default(),
            mechanism: None,
            presented_user: String::new(),
            user: String::new(),
            frame_max: settings.frame_max,
            heartbeat_s: settings.heartbeat_s,
        }
    }
}

impl Machine {
    pub(super) fn on_handshake_frame(&mut self, step: Handshake, frame: Frame<'_>, out: &mut BytesMut) {
        match (step, frame) {
            (_, Frame::Heartbeat) => {}
            (Handshake::PeerProperties, Frame::Request(to, Request::PeerProperties(properties))) => {
                self.login.client_properties = properties.client_properties();
                Writer::response(to, Code::OK, out).properties(&self.endpoint.properties);
                self.expect(Handshake::Mechanisms);
            }
            (
                Handshake::PeerProperties | Handshake::Mechanisms,
                Frame::Request(to, Request::SaslHandshake),
            ) => {
                self.offer_mechanisms(to, out);
                self.expect(Handshake::SaslAuthenticate);
            }
            (
                Handshake::PeerProperties | Handshake::Mechanisms | Handshake::SaslAuthenticate,
                Frame::Request(to, Request::SaslAuthenticate { mechanism, response }),
            ) => self.authenticate(to, mechanism, response, out),
            (Handshake::Tune, Frame::Tune { frame_max, heartbeat_s }) => {
                let limits = [frame_max, self.settings.frame_max].into_iter().filter(|limit| *limit > 0);
                (self.login.frame_max, self.login.heartbeat_s) = (limits.min().unwrap_or(0), heartbeat_s);
                self.expect(Handshake::Open);
            }
            (Handshake::Tune | Handshake::Open, Frame::Request(to, Request::Open { vhost })) => {
                self.submit(Command::OpenVhost(vhost.to_owned()));
                self.expect(Handshake::Vhost(to));
            }
            _ => self.abort("unexpected frame during the handshake"),
        }
    }

    pub(super) fn offer_mechanisms(&self, to: ReplyTo, out: &mut BytesMut) {
        let names: Vec<_> = self.endpoint.mechanisms.iter().map(|mechanism| mechanism.name()).collect();
        Writer::response(to, Code::OK, out).strings(&names);
    }

    fn expect(&mut self, step: Handshake) {
        self.stage = Stage::Handshake(step);
        self.timers.stage = (!step.awaits_broker()).then_some(self.now + self.settings.handshake_timeout);
    }

    fn authenticate(&mut self, to: ReplyTo, name: &str, response: &[u8], out: &mut BytesMut) {
        let is_accepted = |mechanism: &Mechanism| {
            self.endpoint.mechanisms.contains(mechanism)
                || (*mechanism == Mechanism::External && self.endpoint.accepts_external)
        };
        let Some(mechanism) = Mechanism::from_name(name).filter(is_accepted) else {
            return self.refuse_now(to, Code::UNKNOWN_MECHANISM, "unsupported SASL mechanism", out);
        };
        let Some(credentials) = mechanism.credentials(response) else {
            return self.refuse_now(to, Code::SASL_ERROR, "malformed SASL response", out);
        };
        if let Credentials::Password { user, .. } = &credentials {
            self.login.presented_user.clone_from(user);
        }
        self.login.mechanism = Some(mechanism);
        self.submit(Command::Authenticate(credentials, None));
        self.expect(Handshake::Login(to));
    }

    pub(super) fn on_authenticated(
        &mut self,
        user: String,
        result: Result<(), LoginRefusal>,
        out: &mut BytesMut,
    ) {
        let Stage::Handshake(Handshake::Login(to)) = self.stage else { return };
        match result {
            Ok(()) => {
                self.login.user = user;
                Writer::response(to, Code::OK, out);
                Writer::new(key::TUNE, out).u32(self.settings.frame_max).u32(self.settings.heartbeat_s);
                self.expect(Handshake::Tune);
            }
            Err(LoginRefusal::BadCredentials) => self.refuse_later(to, Code::AUTHENTICATION_FAILED),
            Err(LoginRefusal::LoopbackOnly) => {
                Writer::response(to, Code::LOOPBACK_ONLY, out);
                self.finish();
            }
        }
    }

    pub(super) fn on_vhost_opened(&mut self, result: Result<(), AmqpError>, out: &mut BytesMut) {
        let Stage::Handshake(Handshake::Vhost(to)) = self.stage else { return };
        if let Err(error) = result {
            // Clients give up after any error code here, but reconnect after a closed socket.
            if error.is_temporary() {
                return self.abort(&error.text);
            }
            self.log(Severity::Info, format!("closing connection: {}", error.text));
            return self.refuse_later(to, Code::VHOST_REFUSED);
        }
        let Login { frame_max, heartbeat_s, .. } = self.login;
        let (host, port) = (self.endpoint.host.as_str(), self.endpoint.port.to_string());
        Writer::response(to, Code::OK, out)
            .properties(&[("advertised_host", host), ("advertised_port", &port)]);
        self.stage = Stage::Open;
        self.frame_limit = self.settings.frame_limit(frame_max);
        self.publishers.frame_max = self.frame_limit;
        self.timers.start_heartbeats(self.now, heartbeat_s);
        let details = ConnectionDetails {
            protocol: Some((PROTOCOL_NAME.to_owned(), PROTOCOL_NAME)),
            heartbeat_s: u16::try_from(heartbeat_s).unwrap_or(u16::MAX),
            frame_max,
            channel_max: 0,
            client_properties: std::mem::take(&mut self.login.client_properties),
        };
        self.submit(Command::SetDetails(Box::new(details)));
    }

    /// Handles SaslAuthenticate on an open connection, with which a client replaces an expiring token.
    pub(super) fn update_secret(&mut self, to: ReplyTo, name: &str, response: &[u8], out: &mut BytesMut) {
        let Some(mechanism) = self.login.mechanism.filter(|mechanism| mechanism.name() == name) else {
            return self.refuse_now(
                to,
                Code::CANNOT_CHANGE_MECHANISM,
                "the SASL mechanism cannot change",
                out,
            );
        };
        match mechanism.credentials(response) {
            None => self.refuse_now(to, Code::SASL_ERROR, "malformed SASL response", out),
            Some(Credentials::Password { user, .. })
                if user != self.login.presented_user && user != self.login.user =>
            {
                self.refuse_now(to, Code::CANNOT_CHANGE_USER, "the user name cannot change", out);
            }
            Some(credentials) => {
                self.start_request(to, StreamRequest::UpdateSecret(credentials), Pending::UpdateSecret)
            }
        }
    }
}
