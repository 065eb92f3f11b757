//! The start of a connection: protocol headers (§2.2), SASL (§5.3) and `open` (§2.4.1).

use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use warren_message::amqp10::to_field;
use warren_types::connection::{Command, ConnectionDetails};
use warren_types::sasl::Mechanism;
use warren_types::{AMQPValue, AmqpError, FieldTable};

use super::Machine;
use crate::Symbol;
use crate::frame::{self, AMQP_HEADER, MIN_MAX_FRAME_SIZE, SASL_HEADER};
use crate::performative::{Open, Performative, SaslChallenge, SaslMechanisms, SaslOutcome};

/// The shortest idle timeout that a client may ask for.
const IDLE_TIMEOUT_MIN_MS: u32 = 1000;
const SASL_OK: u8 = 0;
const SASL_AUTHENTICATION_FAILED: u8 = 1;

/// What the handshake is waiting for.
#[derive(Debug)]
pub(super) enum Handshake {
    SaslHeader,
    SaslInit,
    /// The credentials for this mechanism, which the client did not send at first.
    SaslResponse(&'static str),
    Login,
    AmqpHeader,
    Open,
    /// The broker's decision about the virtual host.
    Vhost(Box<Open>),
}

impl Handshake {
    pub(super) fn expects_input(&self) -> bool {
        !matches!(self, Self::Login | Self::Vhost(_))
    }
}

impl Machine {
    /// Handles the next header or frame. Returns false if it has not arrived completely.
    pub(super) fn continue_handshake(
        &mut self,
        stage: Handshake,
        input: &mut BytesMut,
        out: &mut BytesMut,
    ) -> bool {
        let before = input.len();
        let next = match stage {
            Handshake::SaslHeader | Handshake::AmqpHeader => Ok(self.on_header(stage, input, out)),
            stage => match frame::decode(input, self.context.settings.handshake_frame_max_bytes) {
                Ok(frame) => match frame.and_then(|frame| frame.performative) {
                    Some(performative) => self.on_handshake_frame(&stage, performative, out),
                    None => Ok(stage),
                },
                Err(error) => Err(error.to_string()),
            },
        };
        self.needs_input = input.len() == before;
        self.handshake = Some(next.unwrap_or_else(|reason| {
            self.refuse(&reason, BytesMut::new());
            Handshake::Login
        }));
        !self.needs_input
    }

    fn on_header(&mut self, stage: Handshake, input: &mut BytesMut, out: &mut BytesMut) -> Handshake {
        let Some(header) = input.first_chunk::<8>().copied() else { return stage };
        input.advance(header.len());
        let is_sasl = matches!(stage, Handshake::SaslHeader);
        let expected = if is_sasl { SASL_HEADER } else { AMQP_HEADER };
        out.put_slice(&expected);
        if header != expected {
            self.finish_because("unexpected protocol header; AMQP 1.0 clients must log in with SASL");
            return stage;
        }
        if !is_sasl {
            return Handshake::Open;
        }
        let mechanisms = self.context.settings.mechanisms.iter().copied().map(Symbol::from).collect();
        frame::encode(0, SaslMechanisms { mechanisms }, out);
        Handshake::SaslInit
    }

    fn on_handshake_frame(
        &mut self,
        stage: &Handshake,
        performative: Performative,
        out: &mut BytesMut,
    ) -> Result<Handshake, String> {
        match (stage, performative) {
            (Handshake::SaslInit, Performative::SaslInit(init)) => {
                let offered = self.context.settings.mechanisms.iter().find(|name| **name == init.mechanism.0);
                let mechanism = *offered.ok_or("the client chose a SASL mechanism that was not offered")?;
                if init.initial_response.is_none() && mechanism.ends_with("PLAIN") {
                    frame::encode(0, SaslChallenge::default(), out);
                    return Ok(Handshake::SaslResponse(mechanism));
                }
                self.log_in(mechanism, &init.initial_response.unwrap_or_default())
            }
            (Handshake::SaslResponse(mechanism), Performative::SaslResponse(sasl)) => {
                self.log_in(mechanism, &sasl.response)
            }
            (Handshake::Open, Performative::Open(open)) => self.on_open(open),
            _ => Err("unexpected frame during the handshake".to_owned()),
        }
    }

    fn log_in(&mut self, mechanism: &'static str, response: &[u8]) -> Result<Handshake, String> {
        let credentials = Mechanism::from_name(mechanism).and_then(|known| known.credentials(response));
        self.context.command(Command::Authenticate(credentials.ok_or("malformed SASL response")?, None));
        Ok(Handshake::Login)
    }

    pub(super) fn on_authenticated(&mut self, is_accepted: bool, out: &mut BytesMut) {
        if is_accepted {
            frame::encode(0, SaslOutcome { code: SASL_OK }, out);
            self.handshake = Some(Handshake::AmqpHeader);
        } else {
            let mut outcome = BytesMut::new();
            frame::encode(0, SaslOutcome { code: SASL_AUTHENTICATION_FAILED }, &mut outcome);
            self.refuse("login failed", outcome);
        }
    }

    fn on_open(&mut self, open: Box<Open>) -> Result<Handshake, String> {
        if open.max_frame_size.is_some_and(|size| size < MIN_MAX_FRAME_SIZE) {
            return Err(format!("max-frame-size is below {MIN_MAX_FRAME_SIZE} bytes"));
        }
        if open.idle_time_out.is_some_and(|ms| (1..IDLE_TIMEOUT_MIN_MS).contains(&ms)) {
            return Err(format!("idle-time-out is below {IDLE_TIMEOUT_MIN_MS} ms"));
        }
        let vhost = open.hostname.as_deref().and_then(|hostname| hostname.strip_prefix("vhost:"));
        let vhost = vhost.unwrap_or(&self.context.settings.default_vhost).to_owned();
        self.context.command(Command::OpenVhost(vhost));
        Ok(Handshake::Vhost(open))
    }

    pub(super) fn on_vhost_opened(&mut self, result: Result<(), AmqpError>, out: &mut BytesMut) {
        if let Err(error) = result {
            return self.refuse(&error.text, BytesMut::new());
        }
        let Some(Handshake::Vhost(open)) = self.handshake.take() else { return };
        let settings = &self.context.settings;
        self.channel_max = open.channel_max.unwrap_or(u16::MAX).min(settings.sessions_max.saturating_sub(1));
        let reply = Open {
            container_id: settings.container_id.clone(),
            max_frame_size: Some(settings.frame_max_bytes),
            channel_max: Some(self.channel_max),
            idle_time_out: Some(u32::from(settings.heartbeat_s) * 500).filter(|ms| *ms > 0),
            offered_capabilities: vec!["LINK_PAIR_V1_0".into(), "ANONYMOUS-RELAY".into()],
            properties: settings.properties.clone(),
            ..Open::default()
        };
        frame::encode(0, reply, out);
        let frame_max = open.max_frame_size.unwrap_or(u32::MAX).min(settings.frame_max_bytes);
        let details = ConnectionDetails {
            protocol: None,
            heartbeat_s: settings.heartbeat_s,
            frame_max,
            channel_max: self.channel_max,
            client_properties: client_properties(&open),
        };
        let idle_timeout = open.idle_time_out.filter(|ms| *ms > 0).map(|ms| Duration::from_millis(ms.into()));
        self.timers.start(self.context.now, idle_timeout);
        (self.context.frame_max_bytes, self.context.container_id) = (frame_max as usize, open.container_id);
        self.context.command(Command::SetDetails(Box::new(details)));
        // The response reports the user's channel quota.
        self.context.command(Command::CountChannels(0));
    }
}

/// Returns the client's properties for listings, with its container id.
fn client_properties(open: &Open) -> FieldTable {
    let mut properties = match to_field(&open.properties) {
        Some(AMQPValue::FieldTable(properties)) => properties,
        Some(_) | None => FieldTable::default(),
    };
    properties.insert("container_id".into(), AMQPValue::LongString(open.container_id.as_str().into()));
    properties
}
