//! The state machine of an MQTT connection. Its inputs are bytes, broker events and the current time. Its
//! outputs are bytes, [`Action`]s and a deadline.
//!
//! PUBLISH, PUBREL, SUBSCRIBE and UNSUBSCRIBE take effect in the order in which they arrive. Acknowledgements
//! and pings may overtake them, so they keep working while publishes are blocked. The broker authorizes every
//! operation.

mod close;
mod connect;
mod inbound;
mod interface;
mod log_writer;
mod outbound;
mod publish_ids;
mod replay;
mod revocation;
mod session;
mod steps;
mod subscribe;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use warren_types::UnixMillis;
use warren_types::spare::Fifo;

use self::close::{CloseReason, Closing};
use self::inbound::Inbound;
pub use self::interface::*;
use self::log_writer::LogWriter;
use self::outbound::Outbound;
use self::replay::Replay;
pub use self::session::GROUP_MEMBER;
use self::session::Session;
use self::steps::Steps;
use crate::packet::{Connect, Packet, Version, Will};
use crate::reason::Reason;
pub use crate::stored::session_log::LogWrite;
use crate::{decode, encode};

/// How long a client may pause in the middle of a packet.
const PACKET_TIMEOUT: Duration = Duration::from_secs(30);
/// The number and total size of backlogged packets at which reading pauses.
const BACKLOG_MAX: usize = 1024;
const BACKLOG_MAX_BYTES: usize = 256 << 10;
/// The maximum number of bytes read from a client that does not read its own responses. Reading pauses at
/// this limit so that responses do not pile up.
const PENDING_RESPONSE_MAX_BYTES: usize = 4 << 20;

#[derive(Debug)]
enum Phase {
    AwaitingConnect,
    LoggingIn(Box<Connect>),
    /// The login failed, and the CONNACK is delayed until the given time.
    Refusing(Duration, Failure),
    OpeningSession,
    Open,
    /// The will and the session are being cleaned up.
    CleaningUp,
    Finished,
}

/// The client's parameters from CONNECT.
#[derive(Debug)]
struct Client {
    version: Version,
    id: String,
    has_assigned_id: bool,
    is_bridge: bool,
    clean_start: bool,
    connected_at: UnixMillis,
    /// The idle timeout, which is 1.5 times the keep-alive interval.
    idle_timeout: Option<Duration>,
    packet_max_bytes: usize,
    in_flight_max: u16,
    will: Option<Box<Will>>,
}

/// Packets that have been decoded but not processed yet.
#[derive(Debug, Default)]
struct Backlog {
    packets: Fifo<(Packet, usize)>,
    bytes: usize,
    /// When to send an unrequested PINGRESP if the backlog is still full.
    pingresp_at: Option<Duration>,
}

/// The state of the client's socket.
#[derive(Debug, Default)]
struct Socket {
    last_input: Duration,
    has_partial_packet: bool,
    /// Whether more input arrived in the same read as CONNECT.
    has_early_input: bool,
    has_ended: bool,
    /// Whether the client has sent a packet that needs a response, other than a ping.
    expects_packets: bool,
    /// The total size of the packets that need a response and were decoded since the last write to the
    /// socket.
    pending_response_bytes: usize,
}

/// One client's connection.
#[derive(Debug)]
pub struct Connection {
    settings: Arc<Settings>,
    /// A random number that distinguishes this connection from all others.
    token: u64,
    now: Now,
    phase: Phase,
    client: Client,
    socket: Socket,
    backlog: Backlog,
    actions: Fifo<Action>,
    steps: Steps,
    session: Session,
    inbound: Inbound,
    outbound: Outbound,
    /// The session log. Only persistent sessions that use QoS 2 have one.
    log: Option<Box<LogWriter>>,
    replay: Option<Box<Replay>>,
    closing: Closing,
}

impl Connection {
    /// Creates the state machine for a new socket. `token` must be random.
    #[must_use]
    pub fn new(settings: Arc<Settings>, token: u64) -> Self {
        let client = Client {
            version: Version::V5,
            id: String::new(),
            has_assigned_id: false,
            is_bridge: false,
            clean_start: true,
            connected_at: UnixMillis(0),
            idle_timeout: None,
            packet_max_bytes: usize::MAX,
            in_flight_max: 1,
            will: None,
        };
        Self {
            inbound: Inbound::new(&settings),
            settings,
            token,
            now: Now::default(),
            phase: Phase::AwaitingConnect,
            client,
            socket: Socket::default(),
            backlog: Backlog::default(),
            actions: Fifo::default(),
            steps: Steps::default(),
            session: Session::default(),
            outbound: Outbound::default(),
            log: None,
            replay: None,
            closing: Closing::default(),
        }
    }

    /// Processes input and returns the next action for the driver, or `None` if the machine is waiting for
    /// input, an event or its deadline. Publishes are paused while `has_capacity` is false, until the
    /// input has ended.
    pub fn poll(
        &mut self,
        now: Now,
        input: &mut BytesMut,
        out: &mut BytesMut,
        has_capacity: bool,
    ) -> Option<Action> {
        self.now = now;
        loop {
            if let Some(action) = self.actions.pop_front() {
                return Some(action);
            }
            let progressed = match self.phase {
                Phase::AwaitingConnect => self.read_connect(input, out),
                Phase::LoggingIn(_) | Phase::Refusing(..) | Phase::Finished => false,
                Phase::OpeningSession | Phase::CleaningUp => self.start_step(out),
                Phase::Open => {
                    self.start_step(out)
                        || self.start_backlog(out, has_capacity)
                        || self.read_packet(input, out)
                        // These come last, so that all packets from one read are batched into one write.
                        || self.store_retained()
                        || self.write_log()
                        || self.continue_replay()
                        || self.continue_closing(out)
                }
            };
            if !progressed {
                return self.actions.pop_front();
            }
        }
    }

    fn read_packet(&mut self, input: &mut BytesMut, out: &mut BytesMut) -> bool {
        if !self.accepts_packets() {
            return false;
        }
        let before = input.len();
        let decoded = decode(input, Some(self.client.version), self.settings.packet_max_bytes);
        self.socket.has_partial_packet = matches!(decoded, Ok(None)) && !input.is_empty();
        match decoded {
            Ok(Some(packet)) => self.on_packet(packet, before - input.len(), out),
            Ok(None) if self.socket.has_ended => self.end_input(CloseReason::Lost),
            Ok(None) => return false,
            Err(error) => {
                self.end_input(CloseReason::Failed(Failure::new(error.reason(), error.to_string())))
            }
        }
        true
    }

    fn on_packet(&mut self, packet: Packet, bytes: usize, out: &mut BytesMut) {
        self.socket.pending_response_bytes += match &packet {
            Packet::Publish(publish) if publish.id == 0 => 0,
            Packet::PubAck(_) | Packet::PubComp(_) => 0,
            Packet::Publish(_) => 4,
            _ => bytes,
        };
        self.socket.expects_packets |= match &packet {
            Packet::Publish(publish) => publish.id != 0,
            Packet::PingReq => false,
            _ => true,
        };
        match packet {
            Packet::PubAck(ack) => self.on_puback(ack, out),
            Packet::PubRec(ack) => self.on_pubrec(ack, out),
            Packet::PubComp(ack) => self.on_pubcomp(ack, out),
            Packet::PingReq => encode::pingresp(out),
            Packet::Disconnect(disconnect) => self.on_disconnect(&disconnect),
            Packet::Connect(_) | Packet::Auth => {
                self.end_input(CloseReason::Failed(Failure::new(
                    Reason::ProtocolError,
                    "unexpected AUTH packet",
                )));
            }
            // Drop these during shutdown. The client will resend them to another node.
            Packet::Publish(_) | Packet::Subscribe(_) | Packet::Unsubscribe(_) if self.is_shutting_down() => {
            }
            Packet::Publish(_) | Packet::PubRel(_) | Packet::Subscribe(_) | Packet::Unsubscribe(_) => {
                self.backlog.bytes += bytes;
                self.backlog.packets.push_back((packet, bytes));
                self.schedule_pingresp();
            }
        }
    }

    /// A PINGREQ cannot overtake a full backlog, and the client would disconnect without a response. It therefore gets
    /// one every half keep-alive interval.
    fn schedule_pingresp(&mut self) {
        if self.backlog.pingresp_at.is_none() && self.is_backlogged() {
            self.backlog.pingresp_at = self.client.idle_timeout.map(|timeout| self.now.elapsed + timeout / 3);
        }
    }

    fn is_backlogged(&self) -> bool {
        !self.accepts_packets() && self.closing.ending.is_none()
    }

    fn start_backlog(&mut self, out: &mut BytesMut, has_capacity: bool) -> bool {
        let may_start = match self.backlog.packets.front() {
            None => false,
            Some(_) if !self.steps.is_idle() => false,
            // A closing connection gets no more input, and would lose its backlog at the drain timeout.
            Some((Packet::Publish(_) | Packet::PubRel(_), _)) => {
                (has_capacity || self.closing.ending.is_some()) && self.accepts_publishes()
            }
            Some(_) => self.inbound.is_flushed(),
        };
        let Some((packet, bytes)) = self.backlog.packets.pop_front_if(|_| may_start) else { return false };
        self.backlog.bytes -= bytes;
        match packet {
            Packet::Publish(publish) => self.on_publish(publish, out),
            Packet::PubRel(ack) => self.on_pubrel(ack.id, out),
            Packet::Subscribe(subscribe) => self.on_subscribe(subscribe),
            Packet::Unsubscribe(unsubscribe) => self.on_unsubscribe(&unsubscribe),
            _ => debug_assert!(false, "only the packets above wait in the backlog"),
        }
        true
    }

    /// Handles an event from the broker.
    pub fn handle_event(&mut self, now: Now, event: Event, out: &mut BytesMut) {
        self.now = now;
        match event {
            Event::LoggedIn(result) => self.on_login(result, out),
            Event::Response(tag, result) => self.on_response(tag, result, out),
            Event::Published(number, outcome) => self.on_outcome(number, outcome, out),
            Event::Authorized(result) => self.on_authorized(result, out),
            Event::Retained(results) => self.on_retained(results, out),
            Event::Logged(result) => self.on_logged(&result, out),
            Event::Enqueued(result) => self.on_enqueued(result),
            Event::Settled(id, delivery) => self.on_settled(id, delivery, out),
            Event::Delivered(delivery) => self.on_delivery(delivery, out),
            Event::Blocked(is_blocked) => self.inbound.is_blocked = is_blocked,
            Event::CheckAccess => self.check_access(),
            Event::Revoked(filters) => self.on_revoked(filters, out),
            Event::Restored(filters) => self.on_restored(&filters),
            Event::Backlog(messages) => self.on_backlog(messages),
            Event::QueueDeleted => self.on_queue_deleted(),
            Event::Replaced { resumes } => self.on_replaced(resumes, out),
            Event::Shutdown(failure) => self.on_shutdown(failure, out),
            Event::Close(failure) => self.fail(failure, out),
        }
    }

    /// Records that data was read from the socket.
    pub fn handle_read(&mut self, now: Now) {
        self.socket.last_input = now.elapsed;
    }

    /// Records that data was written to the socket.
    pub fn handle_write(&mut self) {
        self.socket.pending_response_bytes = 0;
    }

    /// Records that the client's input has reached EOF. Input that was already received is still processed.
    pub fn handle_end_of_input(&mut self) {
        self.socket.has_ended = true;
    }

    /// Handles all expired deadlines. It is safe to call this early.
    pub fn handle_timeout(&mut self, now: Now, out: &mut BytesMut) {
        self.now = now;
        match &self.phase {
            Phase::AwaitingConnect if now.elapsed >= self.settings.login_timeout => self.finish(),
            Phase::Refusing(until, failure) if now.elapsed >= *until => self.refuse(failure.clone(), out),
            Phase::Open => {
                self.check_idle(out);
                self.retry_rejected();
                self.renew_log();
                self.retry_consumers();
            }
            Phase::CleaningUp if self.closing.deadline().is_some_and(|at| now.elapsed >= at) => self.finish(),
            _ => {}
        }
    }

    fn check_idle(&mut self, out: &mut BytesMut) {
        if !self.accepts_packets() {
            // Keep-alive packets cannot arrive while the socket is not being read.
            self.socket.last_input = self.now.elapsed;
        }
        let now = self.now.elapsed;
        if self.backlog.pingresp_at.take_if(|at| *at <= now).is_some() && self.is_backlogged() {
            encode::pingresp(out);
            self.schedule_pingresp();
        }
        let idle = self.now.elapsed.saturating_sub(self.socket.last_input);
        if self.client.idle_timeout.is_some_and(|timeout| idle >= timeout) {
            self.fail(Failure::new(Reason::KeepAliveTimeout, "keep-alive timeout"), out);
        } else if self.socket.has_partial_packet && idle >= PACKET_TIMEOUT {
            self.fail(Failure::new(Reason::MalformedPacket, "timed out in the middle of a packet"), out);
        }
    }

    /// Returns the time at which to next call [`Self::handle_timeout`], followed by [`Self::poll`].
    #[must_use]
    pub fn deadline(&self) -> Option<Duration> {
        let last_input = self.socket.last_input;
        match &self.phase {
            Phase::AwaitingConnect => Some(self.settings.login_timeout),
            Phase::Refusing(until, _) => Some(*until),
            Phase::LoggingIn(_) | Phase::Finished => None,
            Phase::OpeningSession => self.steps.deadline(),
            Phase::CleaningUp => self.closing.deadline(),
            Phase::Open => [
                self.client.idle_timeout.map(|timeout| last_input + timeout),
                self.socket.has_partial_packet.then_some(last_input + PACKET_TIMEOUT),
                self.backlog.pingresp_at,
                self.inbound.deadline(),
                self.steps.deadline(),
                self.session.consume_retry_at.filter(|_| self.steps.is_idle()),
                self.log.as_ref().and_then(|log| log.deadline()),
                self.replay_deadline(),
                self.closing.deadline(),
            ]
            .into_iter()
            .flatten()
            .min(),
        }
    }

    fn accepts_packets(&self) -> bool {
        self.closing.ending.is_none()
            && self.backlog.packets.len() < BACKLOG_MAX
            && self.backlog.bytes < BACKLOG_MAX_BYTES
    }

    /// Whether the driver should read from the socket.
    #[must_use]
    pub fn wants_input(&self) -> bool {
        match self.phase {
            Phase::AwaitingConnect => true,
            Phase::Open => {
                self.accepts_packets() && self.socket.pending_response_bytes < PENDING_RESPONSE_MAX_BYTES
            }
            _ => false,
        }
    }

    /// Returns whether the connection is closing, in which case it encodes no more deliveries.
    #[must_use]
    pub fn is_closing(&self) -> bool {
        self.closing.has_begun()
    }

    /// Returns the size in bytes of the messages that have been received but not yet passed to the broker.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        self.backlog.bytes + self.inbound.pipeline_bytes
    }

    fn acknowledge(&self, kind: encode::AckKind, id: u16, reason: Reason, out: &mut BytesMut) {
        encode::ack(out, self.client.version, kind, id, reason);
    }
}
