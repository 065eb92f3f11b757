//! Handles CONNECT: authenticates the client, restores its stored session and sends CONNACK.

use std::time::Duration;

use bytes::{Bytes, BytesMut};

use super::close::CloseReason;
use super::log_writer::LogWriter;
use super::publish_ids::Slots;
use super::session::SessionQueueKind;
use super::steps::Step;
use super::{Action, Connection, Failure, Phase, Request, StoredSession};
use crate::alias::OutgoingAliases;
use crate::encode::{self, ConnAck};
use crate::packet::{Connect, Packet, Version, Will};
use crate::stored::names::CLIENT_ID_MAX;
use crate::stored::session_log::SessionLog;
use crate::{DecodeError, Outbound, Reason, Sender, decode, topic};

/// The delay before CONNACK is sent to a client with invalid credentials. It slows down password guessing.
const FAILED_LOGIN_DELAY: Duration = Duration::from_secs(3);

impl Connection {
    pub(super) fn read_connect(&mut self, input: &mut BytesMut, out: &mut BytesMut) -> bool {
        let level = protocol_level(input);
        match decode(input, None, self.settings.connect_max_bytes) {
            Ok(Some(Packet::Connect(connect))) => {
                (self.client.version, self.socket.has_early_input) = (connect.version, !input.is_empty());
                self.client.packet_max_bytes =
                    connect.properties.maximum_packet_size.map_or(usize::MAX, |max| max as usize);
                match self.check_connect(&connect) {
                    Ok(()) => {
                        self.actions.push_back(Action::Login(connect.clone()));
                        self.phase = Phase::LoggingIn(connect);
                    }
                    Err(failure) => self.refuse(failure, out),
                }
            }
            Ok(None) if !self.socket.has_ended => return false,
            Ok(_) => self.finish(),
            Err(error) => {
                let failure = Failure::new(error.reason(), error.to_string());
                match (error, level) {
                    (DecodeError::Version(..5), _) => self.client.version = Version::V3_1_1,
                    // MQTT 3 has no return code for a malformed CONNECT.
                    (_, Some(3 | 4)) => {
                        self.actions.push_back(Action::CloseSocket(Some(failure)));
                        self.finish();
                        return true;
                    }
                    _ => {}
                }
                self.refuse(failure, out);
            }
        }
        true
    }

    fn check_connect(&self, connect: &Connect) -> Result<(), Failure> {
        let id = connect.client_id.as_str();
        let is_invalid =
            |will: &Will| topic::routing_key(will.topic.bytes(), self.settings.sparkplug).is_err();
        let (reason, text) = if connect.properties.authentication_method.is_some() {
            (Reason::BadAuthenticationMethod, "enhanced authentication is not supported")
        } else if id.is_empty() && !connect.clean_start && connect.version != Version::V5 {
            (Reason::ClientIdentifierNotValid, "a persistent session needs a client identifier")
        } else if id.len() > CLIENT_ID_MAX || id.starts_with("$share/") {
            (Reason::ClientIdentifierNotValid, "the client identifier is too long, or begins with '$share/'")
        } else if connect.will.as_deref().is_some_and(is_invalid) {
            (Reason::TopicNameInvalid, "invalid will topic")
        } else {
            return Ok(());
        };
        Err(Failure::new(reason, text))
    }

    /// Rejects a connection that has no session state to clean up yet.
    pub(super) fn refuse(&mut self, failure: Failure, out: &mut BytesMut) {
        encode::refuse(out, self.client.version, failure.reason, self.reason_string(&failure));
        self.actions.push_back(Action::CloseSocket(Some(failure)));
        self.finish();
    }

    pub(super) fn on_login(&mut self, result: Result<String, Failure>, out: &mut BytesMut) {
        let Phase::LoggingIn(connect) = std::mem::replace(&mut self.phase, Phase::OpeningSession) else {
            return self.finish();
        };
        self.client.id = match result {
            Ok(id) => id,
            Err(failure) if failure.reason == Reason::QuotaExceeded => return self.refuse(failure, out),
            Err(failure) => {
                return self.phase = Phase::Refusing(self.now.elapsed + FAILED_LOGIN_DELAY, failure);
            }
        };
        let properties = &connect.properties;
        let expiry_s = match (connect.version, connect.clean_start) {
            (Version::V5, _) => properties.session_expiry_s.unwrap_or_default(),
            (Version::V3_1 | Version::V3_1_1, true) => 0,
            (Version::V3_1 | Version::V3_1_1, false) => u32::MAX,
        };
        self.set_session_expiry(expiry_s);
        let client = &mut self.client;
        client.has_assigned_id = connect.client_id.is_empty();
        (client.is_bridge, client.clean_start) = (connect.is_bridge, connect.clean_start);
        client.idle_timeout =
            (connect.keep_alive_s > 0).then(|| Duration::from_millis(u64::from(connect.keep_alive_s) * 1500));
        client.connected_at = self.now.wall;
        client.in_flight_max =
            properties.receive_maximum.unwrap_or(u16::MAX).min(self.settings.prefetch.max(1));
        // Copy the will, because slices would keep the read buffer alive for the lifetime of the connection.
        client.will = connect.will.map(|will| {
            let (topic, payload) = (will.topic.as_str().into(), Bytes::copy_from_slice(&will.payload));
            Box::new(Will { topic, payload, ..*will })
        });
        let aliases = properties.topic_alias_maximum.unwrap_or_default().min(self.settings.topic_alias_max);
        self.outbound.aliases = OutgoingAliases::new(aliases);
        if connect.version == Version::V5 || connect.is_bridge {
            self.enable_client_id_tagging();
        }
        let clean_start = connect.clean_start;
        self.steps.push(Step::Required(Request::AuthorizeSession { clean_start }));
        // Store the will before taking over the session, so that a concurrent connection either finds the
        // will or is itself replaced by this one.
        if let Some(will) = &self.client.will {
            let Will { topic, payload, qos, retain, properties } = &**will;
            let will = Outbound { topic, qos: *qos, retain: *retain, properties: Some(properties), payload };
            // A stored session may have No Local subscriptions, which are not known yet.
            let id = Some(&*self.client.id)
                .filter(|_| connect.version == Version::V5 || connect.is_bridge || !clean_start);
            let sender = Sender::new(id, self.settings.exchange.clone(), self.settings.sparkplug);
            if let Ok(message) = sender.message(will, self.now.wall) {
                let message = self.will_id().attach_to(&message);
                self.steps.push(Step::Required(Request::StoreWill(message, self.will_delay_s())));
            }
        }
        self.steps.push(Step::Required(Request::OpenSession { clean_start }));
    }

    /// Sets the session expiry interval, capped at the configured maximum. `u32::MAX` means that the session
    /// never expires.
    pub(super) fn set_session_expiry(&mut self, requested_s: u32) {
        let granted_s = requested_s.min(self.settings.session_expiry_max_s.unwrap_or(u32::MAX));
        self.session.expiry_s = Some(granted_s).filter(|s| *s != u32::MAX);
    }

    pub(super) fn on_session(&mut self, stored: StoredSession) {
        let StoredSession {
            queues,
            log: records,
            had_delayed_will,
            is_contended,
            revoked,
            allows_early_pubcomp,
        } = stored;
        self.inbound.allows_early_pubcomp = allows_early_pubcomp;
        let exists = had_delayed_will || queues.iter().any(Option::is_some);
        let [qos0, qos1, log] = queues;
        for (queue_kind, queue) in SessionQueueKind::ALL.into_iter().zip([qos0, qos1]) {
            if let Some(queue) = queue {
                self.restore_queue(queue_kind, queue);
            }
        }
        self.log = log.map(|queue| {
            let state = SessionLog::restore(&records, self.client.connected_at);
            Box::new(LogWriter::new(state, queue.expires_ms, self.now.elapsed))
        });
        if self.client.clean_start {
            self.discard_session(Step::Required);
        } else if exists {
            self.revoke(revoked);
            (self.session.is_present, self.session.is_contended) = (true, is_contended);
            self.inbound.slots = Slots::restore(self.log.iter().flat_map(|log| log.state.all_received()));
            SessionQueueKind::ALL
                .into_iter()
                .for_each(|queue_kind| self.steps.push(Step::Consume(queue_kind)));
            self.session.groups.keys().for_each(|filter| self.steps.push(Step::JoinGroup(filter.clone())));
            // CONNACK confirms the interval, so it must apply even if this node fails.
            if let Some(request) = self.expiry_request(true) {
                self.session.has_expiry_timer = true;
                self.steps.push(Step::BestEffort(request));
            }
        }
        self.steps.push(Step::ConnAck);
    }

    pub(super) fn send_connack(&mut self, out: &mut BytesMut) {
        let connack = ConnAck {
            session_present: self.session.is_present,
            session_expiry_s: Some(self.session.expiry_s.unwrap_or(u32::MAX)),
            maximum_packet_size: u32::try_from(self.settings.packet_max_bytes).ok(),
            assigned_client_id: self.client.has_assigned_id.then_some(&self.client.id),
            topic_alias_maximum: Some(self.settings.topic_alias_max),
            ..ConnAck::default()
        };
        encode::connack(out, self.client.version, &connack);
        self.phase = Phase::Open;
        self.socket.last_input = self.now.elapsed;
        self.resume_releases(out);
        self.send_waiting(out);
    }

    /// Rejects a connection while its session is being opened. The client's will is discarded.
    pub(super) fn abort_session_open(&mut self, failure: Failure, out: &mut BytesMut) {
        encode::refuse(out, self.client.version, failure.reason, self.reason_string(&failure));
        self.actions.push_back(Action::CloseSocket(Some(failure)));
        self.closing.ending = Some(CloseReason::Disconnected { with_will: false });
        self.begin_cleanup();
        self.steps.push(Step::Finish);
    }
}

/// Reads the protocol level of the CONNECT at the start of `input`, masking out the flag that Mosquitto
/// bridges set.
fn protocol_level(input: &[u8]) -> Option<u8> {
    let rest = input.strip_prefix(&[0x10])?;
    let (_, length_bytes) = crate::wire::read_varint(rest).ok()??;
    let (name_length, rest) = rest.get(length_bytes..)?.split_first_chunk()?;
    rest.get(usize::from(u16::from_be_bytes(*name_length))).map(|level| level & 0x7f)
}
