//! The server side of a connection, run by the connection driver. This file decides when the next frame may be
//! decoded, and dispatches frames and events.

mod close;
mod handshake;
mod replies;
mod requests;
mod subscriptions;
mod timers;

use std::time::Duration;

use bytes::{Buf, BytesMut};
use warren_types::connection::{Backpressure, Command, Event, Severity, Step, UNWRITTEN_MAX_BYTES};
use warren_types::spare::Fifo;
use warren_types::stream::{Payload, StreamCommand, StreamEvent};
use warren_types::{AmqpError, ReplyCode};

use self::close::Drain;
use self::handshake::{Handshake, Login};
use self::replies::Pending;
use self::subscriptions::Subscriptions;
use self::timers::Timers;
use crate::frame::{Code, Frame, Reader, ReplyTo, SIZE_BYTES, Writer, key};
use crate::publishers::Publishers;
use crate::settings::{Endpoint, Settings};

/// The size of the output buffer at which decoding stops, because the client is not reading its responses. Deliveries
/// alone never fill the buffer this far.
const RESPONSES_MAX_BYTES: usize = 4 * UNWRITTEN_MAX_BYTES;
/// How much input is read while decoding is paused. Reading on detects heartbeats and a closed socket.
const READ_AHEAD_BYTES: usize = 64 * 1024;
/// How long DeletePublisher waits for the publisher's outstanding confirms, which cannot be sent afterwards.
const DELETE_PUBLISHER_TIMEOUT: Duration = Duration::from_secs(1);

/// The state machine of one stream connection. Times are durations since the connection was accepted.
#[derive(Debug)]
pub struct Machine {
    settings: Settings,
    endpoint: Endpoint,
    stage: Stage,
    login: Login,
    now: Duration,
    timers: Timers,
    commands: Fifo<StreamCommand>,
    /// Output that precedes the driver's output buffer.
    shared_output: Vec<Payload>,
    /// The size of the largest frame that the client may send now.
    frame_limit: usize,
    /// The remaining bytes of a frame that is too large.
    skipped_bytes: usize,
    request: Option<(ReplyTo, Pending)>,
    publishers: Publishers,
    subscriptions: Subscriptions,
    /// The correlation id of the server's last request.
    correlation_id: u32,
    drain: Option<Drain>,
    wants_input: bool,
    is_input_closed: bool,
    is_blocked: bool,
    /// The value of [`Backpressure::awaits_responses`] that the broker has.
    awaits_broker: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Handshake(Handshake),
    Open,
    /// The server sends this response after a delay, and then closes the socket.
    Refusing(ReplyTo, Code),
    /// The server has sent Close, and is waiting for the response.
    Closing,
    Finished,
}

/// The reason why no frame can be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pause {
    /// The next frame is incomplete.
    Input,
    /// The client is not reading its responses.
    Output,
    /// The next frame must wait for a reply, for confirms or for capacity.
    Broker,
}

impl Machine {
    /// Creates the state machine for a new connection.
    #[must_use]
    pub fn new(settings: Settings, endpoint: Endpoint) -> Self {
        Self {
            settings,
            endpoint,
            stage: Stage::Handshake(Handshake::PeerProperties),
            login: Login::new(&settings),
            now: Duration::ZERO,
            timers: Timers::new(settings.handshake_timeout),
            commands: Fifo::default(),
            shared_output: Vec::new(),
            frame_limit: settings.frame_limit(settings.initial_frame_max),
            skipped_bytes: 0,
            request: None,
            publishers: Publishers::new(settings),
            subscriptions: Subscriptions::default(),
            correlation_id: 0,
            drain: None,
            wants_input: true,
            is_input_closed: false,
            is_blocked: false,
            awaits_broker: false,
        }
    }

    /// Decodes input and returns the next step for the driver. After calling any other method, call this until it
    /// returns `None`. Events that a command produces immediately must be handled before the next poll.
    ///
    /// While `has_capacity` is false, decoding stops at the first frame that publishes or needs a reply from the broker.
    pub fn poll(
        &mut self,
        now: Duration,
        input: &mut BytesMut,
        out: &mut BytesMut,
        has_capacity: bool,
    ) -> Option<Step<StreamCommand>> {
        self.now = now;
        loop {
            if let Some(publish) = self.publishers.take_chunk() {
                return Some(Step::Command(StreamCommand::Connection(Command::Publish(publish))));
            }
            if let Some(command) = self.commands.pop_front() {
                return Some(Step::Command(command));
            }
            if self.stage == Stage::Finished {
                return Some(Step::Finish);
            }
            if let Err(pause) = self.next_frame(input, out, has_capacity)
                && !self.publishers.flush()
            {
                self.on_pause(pause, input, has_capacity, out);
                if self.commands.is_empty() && self.stage != Stage::Finished {
                    return None;
                }
            }
        }
    }

    /// Applies an event from the broker.
    pub fn handle_event(&mut self, now: Duration, event: StreamEvent, out: &mut BytesMut) {
        self.now = now;
        match event {
            _ if self.stage == Stage::Finished => {}
            StreamEvent::Connection(event) => self.on_connection_event(event, out),
            StreamEvent::Reply(result) => self.on_reply(result, out),
            StreamEvent::Deliver(subscription, chunk) => self.deliver(subscription, chunk, out),
            StreamEvent::ConsumerUpdate { subscription, active } => {
                self.update_consumer(subscription, active, out)
            }
            StreamEvent::Unavailable { stream, publishers, subscriptions } => {
                for id in publishers {
                    self.publishers.remove(id);
                }
                for id in subscriptions {
                    self.subscriptions.remove(id);
                }
                Writer::new(key::METADATA_UPDATE, out).code(Code::STREAM_NOT_AVAILABLE).string(&stream);
            }
        }
    }

    /// Removes the buffers that must be written, in order, before the contents of the output buffer. This is how large
    /// chunks reach the socket without being copied. Call it before each write.
    pub fn take_shared_output(&mut self) -> impl Iterator<Item = Payload> {
        self.shared_output.drain(..)
    }

    /// Whether the driver should read from the socket.
    #[must_use]
    pub fn wants_input(&self) -> bool {
        self.wants_input
    }

    /// Handles the next frame, or completes the open chunk if that must come first.
    fn next_frame(
        &mut self,
        input: &mut BytesMut,
        out: &mut BytesMut,
        has_capacity: bool,
    ) -> Result<(), Pause> {
        if self.is_waiting()
            || (self.stage == Stage::Open && self.request.is_some() && !self.may_pass_request(input))
        {
            return Err(Pause::Broker);
        }
        if out.len() >= RESPONSES_MAX_BYTES {
            return Err(Pause::Output);
        }
        if self.skipped_bytes > 0 {
            let skipped = self.skipped_bytes.min(input.len());
            input.advance(skipped);
            self.skipped_bytes -= skipped;
        }
        let mut unread = Reader(input);
        let size = unread.u32().ok_or(Pause::Input)? as usize;
        let is_too_large = size > self.frame_limit;
        let key = if is_too_large { None } else { Reader(unread.0.get(..size).ok_or(Pause::Input)?).u16() };
        if key != Some(key::PUBLISH) && self.publishers.flush() {
            return Ok(());
        }
        let Some(frame) = unread.0.get(..size).filter(|_| !is_too_large) else {
            self.skipped_bytes = size.saturating_add(SIZE_BYTES);
            self.fail(Code::FRAME_TOO_LARGE, "frame too large", out);
            return Ok(());
        };
        if self.stage == Stage::Open && key.is_some_and(|key| self.must_wait(key, frame, has_capacity)) {
            return Err(Pause::Broker);
        }
        match (Frame::decode(frame), self.stage) {
            (None, _) => self.fail(Code::UNKNOWN_FRAME, "unknown frame", out),
            (Some(frame), Stage::Open) => self.on_frame(frame, out),
            (Some(frame), Stage::Handshake(step)) => self.on_handshake_frame(step, frame, out),
            (Some(frame), Stage::Closing) => self.on_closing_frame(&frame, out),
            (Some(_), Stage::Refusing(..) | Stage::Finished) => {}
        }
        input.advance(SIZE_BYTES + size);
        Ok(())
    }

    /// Whether no frame of any kind may be decoded.
    fn is_waiting(&self) -> bool {
        match self.stage {
            Stage::Handshake(step) => step.awaits_broker(),
            Stage::Open => self.drain.is_some_and(|drain| !drain.accepts_frames()),
            Stage::Closing => false,
            Stage::Refusing(..) | Stage::Finished => true,
        }
    }

    /// Whether the next frame is independent of the request in flight, which may wait long for a leader.
    fn may_pass_request(&self, input: &[u8]) -> bool {
        let mut frame = Reader(input);
        match (frame.u32(), frame.u16(), frame.u16(), frame.u8()) {
            (_, Some(key::CREDIT), _, Some(id)) => self.skipped_bytes == 0 && self.subscriptions.contains(id),
            (_, key, ..) => self.skipped_bytes == 0 && key == Some(key::HEARTBEAT),
        }
    }

    fn must_wait(&mut self, key: u16, frame: &[u8], has_capacity: bool) -> bool {
        match key {
            key::PUBLISH => self.drain.is_none() && (!has_capacity || self.publishers.is_full()),
            key::DELETE_PUBLISHER => {
                // The publisher's id follows the key, the version and the correlation id.
                let awaits_confirms = frame.get(8).is_some_and(|id| self.publishers.awaits_confirms(*id));
                let until =
                    self.timers.delete_publisher.take().unwrap_or(self.now + DELETE_PUBLISHER_TIMEOUT);
                self.timers.delete_publisher = (awaits_confirms && self.now < until).then_some(until);
                self.timers.delete_publisher.is_some()
            }
            key::CREDIT
            | key::HEARTBEAT
            | key::UNSUBSCRIBE
            | key::CONSUMER_UPDATE_RESPONSE
            | key::EXCHANGE_COMMAND_VERSIONS
            | key::CLOSE => false,
            // An alarm stops only publishes. Consumers store and query their offsets on any connection.
            _ => !has_capacity && !self.is_blocked,
        }
    }

    fn on_frame(&mut self, frame: Frame<'_>, out: &mut BytesMut) {
        match frame {
            // The client gets no confirm, so it sends these messages again on its next connection.
            Frame::Publish { .. } if self.drain.is_some() => {}
            Frame::Publish { publisher, has_filters, count, entries } => {
                if self.publishers.publish(publisher, has_filters, count, entries, out).is_none() {
                    self.abort("malformed entry in a Publish frame");
                }
            }
            Frame::Credit { subscription, credit } => self.credit(subscription, credit, out),
            Frame::StoreOffset { reference, stream, offset } => self.store_offset(reference, stream, offset),
            Frame::ConsumerUpdated { correlation_id, offset } => {
                self.on_consumer_updated(correlation_id, offset)
            }
            Frame::Request(to, request) => self.on_request(to, request, out),
            Frame::Heartbeat => {}
            Frame::Tune { .. } | Frame::Closed => self.fail(Code::UNKNOWN_FRAME, "unknown frame", out),
        }
    }

    /// Does the bookkeeping that follows a batch of frames.
    fn on_pause(&mut self, pause: Pause, unread: &[u8], has_capacity: bool, out: &mut BytesMut) {
        let unread_bytes = unread.len();
        while let Some((publisher, counts)) = self.publishers.take_counts() {
            self.commands.push_back(StreamCommand::CountPublishes(publisher, counts));
        }
        // Without capacity, the node may be short of memory for the rest of a large frame.
        let wants_input = unread_bytes < READ_AHEAD_BYTES || (pause == Pause::Input && has_capacity);
        if !std::mem::replace(&mut self.wants_input, wants_input) {
            self.timers.last_read = self.now;
        }
        let awaits_broker =
            unread_bytes > 0 && (pause == Pause::Broker || (pause == Pause::Input && !wants_input));
        if self.awaits_broker {
            self.timers.last_stall = self.now;
        }
        if std::mem::replace(&mut self.awaits_broker, awaits_broker) != awaits_broker {
            self.submit(Command::Backpressure(Backpressure {
                holds_responses: false,
                awaits_responses: awaits_broker,
            }));
        }
        if self.is_input_closed {
            self.continue_disconnect(pause, unread);
        }
        self.continue_drain(out);
    }

    fn on_connection_event(&mut self, event: Event, out: &mut BytesMut) {
        match event {
            Event::Authenticated { user, result } => self.on_authenticated(user, result, out),
            Event::VhostOpened(result) => self.on_vhost_opened(result, out),
            Event::Confirmed(tokens) => {
                self.publishers.resolve(tokens.iter().map(|token| token.number), Code::OK, out)
            }
            Event::Rejected(tokens) => self.on_rejected(&tokens, out),
            Event::PublishFailed(token, error) => {
                self.publishers.resolve([token.number], publish_error(&error), out)
            }
            Event::Unroutable(publish) => {
                self.publishers.resolve([publish.number], Code::STREAM_NOT_FOUND, out)
            }
            // The protocol has no way to notify a blocked client, so its frames wait.
            Event::Blocked(_) => self.is_blocked = true,
            Event::Unblocked => self.is_blocked = false,
            Event::DescribeChannels => self.submit(Command::Channels(Vec::new())),
            Event::Drained => self.on_drained(),
            Event::Close { grace, .. } => self.on_close_request(grace),
            Event::Disconnect => self.finish(),
            Event::Response { .. }
            | Event::Returned(_)
            | Event::Deliveries(_)
            | Event::CreditDrained { .. }
            | Event::Link(_)
            | Event::ConsumerEnded(..)
            | Event::ConsumerCancelled(..)
            | Event::ConsumerTimedOut(_)
            | Event::CheckAccess
            | Event::CheckTimeouts(_)
            | Event::ChannelQuota(_)
            | Event::QueuesReleased
            | Event::Replaced { .. } => {}
        }
    }

    fn submit(&mut self, command: Command) {
        self.commands.push_back(StreamCommand::Connection(command));
    }

    fn log(&mut self, severity: Severity, text: String) {
        self.submit(Command::Log(severity, text.into()));
    }

    fn next_correlation_id(&mut self) -> u32 {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        self.correlation_id
    }
}

fn publish_error(error: &AmqpError) -> Code {
    match error.code {
        ReplyCode::AccessRefused => Code::ACCESS_REFUSED,
        ReplyCode::NotFound => Code::STREAM_NOT_FOUND,
        ReplyCode::PreconditionFailed => Code::PRECONDITION_FAILED,
        _ => Code::INTERNAL_ERROR,
    }
}
