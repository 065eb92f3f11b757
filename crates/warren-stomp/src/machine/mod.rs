//! The server side of a connection, run by the connection driver. [`Machine`] turns the actions of a
//! [`Connection`] into broker commands and applies broker events to it. It also handles login, deadlines and
//! graceful shutdown.

mod deadlines;

use std::time::Duration;

use bytes::{BufMut, BytesMut};
use warren_types::connection::{
    Command, ConnectionDetails, Credentials, Deliveries, Event, LoginRefusal, Severity, Step,
    UNWRITTEN_MAX_BYTES,
};
use warren_types::request::{Publish, ReturnReason};
use warren_types::spare::Fifo;
use warren_types::{AMQPValue, AmqpError, FieldTable, PublishToken};

use self::deadlines::{DeadlineAction, Deadlines};
use crate::connection::{Action, Closing, Connection, Outcome};
use crate::delivery::Delivery;
use crate::error::ErrorFrame;

/// How long the server keeps processing the input of a disconnected client.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum amount of input that is buffered for a client that is not reading.
const UNDECODED_MAX_BYTES: usize = 64 * 1024;
/// How long a shutdown waits for the client's acks.
const SHUTDOWN_ACKS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a shutdown waits for the outcomes of the client's publishes.
const SHUTDOWN_RECEIPTS_TIMEOUT: Duration = Duration::from_secs(4);

/// Information about a client that is available before its first frame.
#[derive(Clone, Debug)]
pub struct Peer {
    /// The credentials to use if the client sends no `login` header.
    pub default_login: Credentials,
    /// How long the client may take to log in.
    pub login_timeout: Duration,
    /// Whether the client uses WebSocket.
    pub is_websocket: bool,
}

/// A login that the broker is checking.
#[derive(Debug)]
struct Login {
    vhost: String,
    is_anonymous: bool,
}

/// The state machine of one STOMP connection. Times are durations since the connection was accepted.
#[derive(Debug)]
pub struct Machine {
    connection: Connection,
    peer: Peer,
    steps: Fifo<Step>,
    login: Option<Login>,
    deadlines: Deadlines,
    wants_input: bool,
    is_blocked: bool,
    is_input_closed: bool,
    /// The deadline for ending the connection after the client closed the socket without DISCONNECT.
    disconnect_deadline: Option<Duration>,
    /// When the node began to shut down, and the error that will close the connection.
    shutdown: Option<Box<(Duration, AmqpError)>>,
    closing: Option<Closing>,
}

impl Machine {
    /// Creates the state machine for a new connection.
    #[must_use]
    pub fn new(connection: Connection, peer: Peer) -> Self {
        let mut machine = Self {
            connection,
            peer,
            steps: Fifo::default(),
            login: None,
            deadlines: Deadlines::default(),
            wants_input: true,
            is_blocked: false,
            is_input_closed: false,
            disconnect_deadline: None,
            shutdown: None,
            closing: None,
        };
        machine.describe();
        machine
    }

    /// Decodes input and returns the next step for the driver. After calling any other method, call this
    /// until it returns `None`. While `has_capacity` is false, a frame that publishes waits, and so do the
    /// frames after it.
    pub fn poll(
        &mut self,
        now: Duration,
        input: &mut BytesMut,
        out: &mut BytesMut,
        has_capacity: bool,
    ) -> Option<Step> {
        let step = self.next_step(now, input, out, has_capacity);
        if self.connection.errors.is_empty() {
            return step;
        }
        // The errors are logged first, because the step may end the connection.
        let lines =
            self.connection.errors.drain(..).map(|text| Command::Log(Severity::ClientError, text.into()));
        self.steps = lines.map(Step::Command).chain(step).chain(std::mem::take(&mut self.steps)).collect();
        self.steps.pop_front()
    }

    fn next_step(
        &mut self,
        now: Duration,
        input: &mut BytesMut,
        out: &mut BytesMut,
        has_capacity: bool,
    ) -> Option<Step> {
        if let Some(step) = self.steps.pop_front() {
            return Some(step);
        }
        if self.closing.is_some() {
            return Some(Step::Finish);
        }
        // A forced close must not wait for a client that has stopped reading.
        // Neither must the last frames of a client that has closed its side.
        if out.len() < UNWRITTEN_MAX_BYTES || self.connection.is_closed() || self.is_input_closed {
            let undecoded = input.len();
            let action = self.connection.next(input, out, has_capacity);
            if input.len() < undecoded {
                // Each frame gets its own deadline, even if every read ends inside a frame.
                self.deadlines.track_partial_frame(now, None);
            }
            if let Some(action) = action {
                return Some(self.on_action(action));
            }
        }
        if self.shutdown_deadline().is_some_and(|deadline| deadline <= now)
            && let Some(shutdown) = self.shutdown.take()
        {
            self.connection.fail(&shutdown.1.into(), out);
            return Some(self.on_action(Action::Close(Closing::Failed)));
        }
        let is_idle = self.connection.wants_input();
        if self.is_input_closed && is_idle && out.is_empty() && self.connection.all_publishes_resolved() {
            return Some(Step::Finish);
        }
        let decodes = out.len() < UNWRITTEN_MAX_BYTES;
        let has_partial_frame = decodes && self.connection.has_partial_frame(input);
        self.deadlines.track_partial_frame(now, has_partial_frame.then_some(input.len()));
        // Keep reading while the output is full, so that missed heart-beats are still detected.
        let wants_input = is_idle && (decodes || input.len() < UNDECODED_MAX_BYTES);
        if !std::mem::replace(&mut self.wants_input, wants_input) {
            self.deadlines.restart(now);
        }
        None
    }

    /// Applies an event from the broker.
    pub fn handle_event(&mut self, now: Duration, event: Event, out: &mut BytesMut) {
        if self.closing.is_some() {
            return;
        }
        match event {
            Event::Authenticated { user, result } => self.on_authenticated(&user, result, out),
            Event::VhostOpened(result) => self.on_vhost_opened(result, out),
            Event::Response { reply, .. } => self.connection.on_response(reply, out),
            Event::Confirmed(tokens) => self.on_published(&tokens, &Outcome::Done, out),
            Event::Rejected(tokens) => self.on_published(&tokens, &Outcome::Refused, out),
            Event::Unroutable(publish) => {
                self.connection.on_publish_outcome(publish.number, Outcome::Unroutable, out)
            }
            Event::PublishFailed(token, error) => self.on_published(&[token], &Outcome::Failed(error), out),
            // Drop deliveries during shutdown. The broker requeues them when the connection closes.
            Event::Deliveries(_) if self.shutdown.is_some() => {}
            Event::Deliveries(deliveries) => self.deliver(deliveries, out),
            Event::ConsumerCancelled(_, subscription) => {
                self.connection.on_consumer_cancelled(subscription, out)
            }
            Event::ConsumerTimedOut(subscription) => self.connection.on_consumer_timeout(subscription, out),
            // STOMP has no way to notify a blocked client, so its frames simply wait.
            Event::Blocked(_) => self.is_blocked = true,
            Event::Unblocked => self.is_blocked = false,
            Event::Close { error, is_shutdown: true, .. } if self.connection.is_open() => {
                self.connection.drain();
                self.shutdown.get_or_insert_with(|| Box::new((now, error)));
            }
            Event::Close { error, .. } => self.connection.fail(&error.into(), out),
            Event::Disconnect => self.abort(out),
            Event::Returned(_)
            | Event::ConsumerEnded(..)
            | Event::CreditDrained { .. }
            | Event::Link(_)
            | Event::CheckTimeouts(_)
            | Event::CheckAccess
            | Event::ChannelQuota(_)
            | Event::DescribeChannels
            | Event::QueuesReleased
            | Event::Drained
            | Event::Replaced { .. } => {}
        }
    }

    /// Handles all expired deadlines. It is safe to call this early.
    pub fn handle_timeout(&mut self, now: Duration, out: &mut BytesMut) {
        if !self.wants_input {
            self.deadlines.restart(now);
        }
        let due = match self.liveness_deadline() {
            Some(deadline) if deadline > now => DeadlineAction::Nothing,
            None => DeadlineAction::Nothing,
            Some(_) if self.disconnect_deadline.is_some() => return self.abort(out),
            Some(_) if self.connection.is_open() => self.deadlines.due(now, self.connection.heart_beat()),
            Some(_) => DeadlineAction::TimedOut("login timed out"),
        };
        match due {
            DeadlineAction::Nothing => {}
            DeadlineAction::HeartBeat => {
                // Any other output serves as a heart-beat.
                if out.is_empty() {
                    out.put_u8(b'\n');
                }
                self.deadlines.last_write = now;
            }
            DeadlineAction::TimedOut(reason) => {
                self.submit(Command::Log(Severity::Info, format!("closing connection: {reason}").into()));
                self.abort(out);
            }
        }
    }

    /// Records that data was read from the socket.
    pub fn handle_read(&mut self, now: Duration) {
        self.deadlines.last_read = now;
    }

    /// Records that data was written to the socket.
    pub fn handle_write(&mut self, now: Duration) {
        self.deadlines.last_write = now;
    }

    /// Handles EOF from the client, which may still be waiting for receipts.
    pub fn handle_end_of_input(&mut self, now: Duration) {
        self.is_input_closed = true;
        self.disconnect_deadline.get_or_insert(now + DISCONNECT_TIMEOUT);
    }

    /// Handles a socket that can no longer be written to. The remaining input is still processed, unless a
    /// resource alarm blocks the connection.
    pub fn handle_end_of_output(&mut self, now: Duration) {
        self.submit(Command::UnsubscribeAll);
        self.disconnect_deadline.get_or_insert(now + DISCONNECT_TIMEOUT);
        if self.is_blocked {
            self.closing.get_or_insert(Closing::Failed);
        }
    }

    /// Returns the time at which [`Self::handle_timeout`] should next be called.
    #[must_use]
    pub fn deadline(&self) -> Option<Duration> {
        self.liveness_deadline().into_iter().chain(self.shutdown_deadline()).min()
    }

    /// Whether the driver should read from the socket.
    #[must_use]
    pub fn wants_input(&self) -> bool {
        self.wants_input
    }

    /// Whether a shutdown is closing the connection of a client that may keep sending without reading. Its messages
    /// are lost until the socket is closed.
    #[must_use]
    pub fn is_losing_publishes(&self) -> bool {
        self.connection.is_losing_publishes()
    }

    /// Whether the output must wait for the broker's cleanup. A client that has the receipt for its
    /// DISCONNECT expects its exclusive queues to be gone.
    #[must_use]
    pub fn holds_output(&self) -> bool {
        self.closing == Some(Closing::Graceful)
    }

    /// Returns the size in bytes of the messages that have been received but not yet published.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        self.connection.held_bytes()
    }

    fn liveness_deadline(&self) -> Option<Duration> {
        self.disconnect_deadline.or_else(|| match self.connection.is_open() {
            true => self.deadlines.next(self.connection.heart_beat()),
            false => self.login.is_none().then_some(self.peer.login_timeout),
        })
    }

    fn shutdown_deadline(&self) -> Option<Duration> {
        let (since, _) = self.shutdown.as_deref()?;
        Some(match (self.connection.all_publishes_resolved(), self.connection.all_deliveries_settled()) {
            (false, _) => *since + SHUTDOWN_RECEIPTS_TIMEOUT,
            (true, false) => *since + SHUTDOWN_ACKS_TIMEOUT,
            (true, true) => *since,
        })
    }

    fn submit(&mut self, command: Command) {
        self.steps.push_back(Step::Command(command));
    }

    /// Ends the connection without writing the remaining output. Its deliveries return to their queues.
    fn abort(&mut self, out: &mut BytesMut) {
        out.clear();
        self.closing = Some(Closing::Failed);
    }

    fn on_action(&mut self, action: Action) -> Step {
        Step::Command(match action {
            Action::Open { credentials, vhost } => {
                let credentials = credentials.map_or_else(
                    || self.peer.default_login.clone(),
                    |given| Credentials::Password {
                        mechanism: "PLAIN",
                        user: given.user,
                        password: given.password,
                    },
                );
                // As in RabbitMQ, backends receive only the user name for a certificate login.
                let login_vhost = (credentials != Credentials::Certificate).then(|| vhost.clone());
                self.login = Some(Login { vhost, is_anonymous: credentials == Credentials::Anonymous });
                Command::Authenticate(credentials, login_vhost)
            }
            Action::Publish { number, message, is_transactional } => {
                Command::Publish(Publish { is_transactional, ..Publish::independent(number, message) })
            }
            Action::Request(request) => Command::request(0, request),
            // Consuming may clear an alarm, and the receipts show this client which messages are not stored yet.
            Action::Settle { outcome, deliveries } if self.connection.tracks_all_publishes() => {
                Command::SettleDespiteAlarm(outcome, deliveries)
            }
            Action::Settle { outcome, deliveries } => Command::settle(outcome, deliveries),
            Action::Cancel(subscription) => Command::Unsubscribe(subscription),
            Action::Close(closing) => {
                self.closing = Some(closing);
                return Step::Finish;
            }
        })
    }

    fn on_authenticated(&mut self, user: &str, result: Result<(), LoginRefusal>, out: &mut BytesMut) {
        let Some(login) = &self.login else { return };
        match result {
            Ok(()) => self.submit(Command::OpenVhost(login.vhost.clone())),
            Err(LoginRefusal::LoopbackOnly) => self.refuse_login("non-loopback access denied".into(), out),
            Err(LoginRefusal::BadCredentials) => {
                // The configured anonymous user is not disclosed.
                let user = if login.is_anonymous { "guest" } else { user };
                self.refuse_login(format!("Access refused for user '{user}'"), out);
            }
        }
    }

    fn on_vhost_opened(&mut self, result: Result<(), AmqpError>, out: &mut BytesMut) {
        let Some(Login { vhost, .. }) = self.login.take() else { return };
        match result {
            Ok(()) => {
                self.connection.on_opened(Ok(()), out);
                self.submit(Command::CountChannels(1));
                self.describe();
            }
            // Clients give up after an ERROR frame here, but reconnect after a closed socket.
            Err(error) if error.is_temporary() => self.abort(out),
            // Report a limit error to the client, because a later attempt may succeed.
            Err(error) if error.text.ends_with(") is reached") => self.refuse_login(error.text, out),
            Err(_) => self.refuse_login(format!("Virtual host '{vhost}' access denied"), out),
        }
    }

    fn refuse_login(&mut self, detail: String, out: &mut BytesMut) {
        self.login = None;
        self.connection.on_opened(Err(ErrorFrame::bad_connect(detail)), out);
    }

    /// Reports the connection's details to the broker for connection listings, in the same form as RabbitMQ.
    fn describe(&mut self) {
        let (version, heart_beat) = (self.connection.version(), self.connection.heart_beat());
        let metrics_name = match version {
            "1.0" => "stomp10",
            "1.1" => "stomp11",
            _ => "stomp12",
        };
        let prefix = if self.peer.is_websocket { "Web " } else { "" };
        let mut client_properties = FieldTable::default();
        client_properties.insert("product".into(), AMQPValue::LongString("STOMP client".into()));
        client_properties
            .insert("session_id".into(), AMQPValue::LongString(self.connection.session_id().into()));
        let heartbeat_s = heart_beat.send_interval_ms.max(heart_beat.receive_interval_ms) / 1000;
        self.submit(Command::SetDetails(Box::new(ConnectionDetails {
            protocol: self.connection.is_open().then(|| (format!("{prefix}STOMP {version}"), metrics_name)),
            heartbeat_s: u16::try_from(heartbeat_s).unwrap_or(u16::MAX),
            frame_max: 0,
            channel_max: 1,
            client_properties,
        })));
    }

    fn on_published(&mut self, tokens: &[PublishToken], outcome: &Outcome, out: &mut BytesMut) {
        for token in tokens {
            self.connection.on_publish_outcome(token.number, outcome.clone(), out);
        }
    }

    fn deliver(&mut self, Deliveries { origin, messages }: Deliveries, out: &mut BytesMut) {
        for queued in messages {
            let (source, counts, bytes) =
                (origin.source(&queued), origin.counts(&queued), queued.message.size());
            let (subscription, redelivered) = (origin.subscription, queued.redelivered);
            let delivery = Delivery { subscription, source, redelivered, counts, message: queued.message };
            match self.connection.deliver(&delivery, out) {
                true => self.steps.push_back(Step::Sent { delivery: source, bytes, end: out.len() }),
                false => self.submit(Command::Return(vec![source], ReturnReason::NeverDelivered)),
            }
        }
    }
}
