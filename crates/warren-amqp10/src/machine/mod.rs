//! The server's side of a connection, run by the connection driver. It takes bytes, broker events and the time, and
//! produces bytes and broker commands. Times are durations since the connection was accepted.
//!
//! A session handles its frames in order. While it waits for the broker, for example during an attach, its later
//! frames are deferred and the other sessions continue.

mod attach;
mod attach_plan;
mod close;
mod consumer;
mod context;
mod deletions;
mod deliver;
mod detach;
mod events;
mod filters;
mod handshake;
mod job;
mod jobs;
mod link;
mod listing;
mod management;
mod publish;
mod publisher;
mod session;
mod settle;
mod timers;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use warren_message::amqp10::EMPTY_VALUES_MAX;
use warren_types::connection::{Backpressure, ChannelQuota, Command, Step, UNWRITTEN_MAX_BYTES};
use warren_types::link::LinkCommand;

use self::close::Closing;
use self::context::Context;
use self::handshake::Handshake;
use self::session::Session;
use self::timers::Timers;
use crate::error::{DECODE_ERROR, FRAMING_ERROR, ILLEGAL_STATE, RESOURCE_LIMIT_EXCEEDED};
use crate::frame::{self, Frame, FrameError};
use crate::performative::{Begin, Performative};
use crate::{Error, Value};

/// The size of the deferred frames at which the connection stops reading.
const DEFERRED_MAX_BYTES: usize = 8 << 20;
/// The size of the publishes that an alarm holds back at which the connection stops reading. Until then, its
/// consumers continue.
const HELD_MAX_BYTES: usize = 16 << 20;

/// The settings of a connection.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The server's container id.
    pub container_id: String,
    /// The map of properties in the server's `open`.
    pub properties: Value,
    /// The SASL mechanisms to offer: any of `PLAIN`, `AMQPLAIN`, `ANONYMOUS` and `EXTERNAL`.
    pub mechanisms: Vec<&'static str>,
    /// The virtual host of a client whose `hostname` does not start with `vhost:`.
    pub default_vhost: String,
    /// Whether addresses of version 1 are accepted.
    pub allows_address_v1: bool,
    /// The maximum frame size in bytes.
    pub frame_max_bytes: u32,
    /// The heartbeat interval in seconds; 0 disables it. Half of it is announced as the idle timeout, and a client
    /// that is silent for twice the interval is disconnected.
    pub heartbeat_s: u16,
    /// The maximum number of sessions.
    pub sessions_max: u16,
    /// The maximum number of links per session.
    pub links_max: u32,
    /// The maximum size of a message in bytes.
    pub message_max_bytes: u64,
    /// The maximum total size of incomplete messages in bytes.
    pub incomplete_max_bytes: u64,
    /// The maximum frame size before the connection is open.
    pub handshake_frame_max_bytes: u32,
    /// The time within which the client must open the connection.
    pub handshake_timeout: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            container_id: String::new(),
            properties: Value::Null,
            mechanisms: vec!["PLAIN", "AMQPLAIN", "ANONYMOUS"],
            default_vhost: "/".to_owned(),
            allows_address_v1: false,
            frame_max_bytes: 131_072,
            heartbeat_s: 60,
            sessions_max: 64,
            links_max: 256,
            message_max_bytes: 16 << 20,
            incomplete_max_bytes: 256 << 20,
            handshake_frame_max_bytes: 8192,
            handshake_timeout: Duration::from_secs(10),
        }
    }
}

/// The state machine of one AMQP 1.0 connection.
#[derive(Debug)]
pub struct Machine {
    context: Context,
    /// The progress of the handshake; `None` once the connection is open.
    handshake: Option<Handshake>,
    closing: Closing,
    timers: Timers,
    channel_max: u16,
    channel_quota: Option<ChannelQuota>,
    sessions: BTreeMap<u16, Session>,
    /// The channels whose session is waiting, with the frames that have arrived for them since.
    waiting: BTreeMap<u16, VecDeque<Frame>>,
    deferred_bytes: usize,
    /// The links whose queue was deleted, and that have not been detached yet.
    deletions: Vec<deletions::Deletion>,
    /// Whether something has happened that a session may be waiting for.
    may_resume: bool,
    /// Whether the broker accepted more work at the last poll.
    has_capacity: bool,
    /// Whether the input holds no complete frame.
    needs_input: bool,
    /// An upper bound on the bytes in the output buffer that are not deliveries.
    response_bytes: usize,
    /// The backpressure state last reported to the broker.
    backpressure: Backpressure,
}

impl Machine {
    /// Creates the machine for a connection whose input starts with a protocol header.
    #[must_use]
    pub fn new(settings: Arc<Settings>) -> Self {
        let mut context = Context::new(settings);
        context.command(Command::Link(LinkCommand::UseAmqp10));
        Self {
            context,
            handshake: Some(Handshake::SaslHeader),
            closing: Closing::default(),
            timers: Timers::default(),
            channel_max: 0,
            channel_quota: None,
            sessions: BTreeMap::new(),
            waiting: BTreeMap::new(),
            deferred_bytes: 0,
            deletions: Vec::new(),
            may_resume: false,
            has_capacity: true,
            needs_input: true,
            response_bytes: 0,
            backpressure: Backpressure::default(),
        }
    }

    /// Whether a protocol header asks for any layer of AMQP 1.0.
    #[must_use]
    pub fn is_requested_by(header: &[u8; 8]) -> bool {
        matches!(header, [b'A', b'M', b'Q', b'P', 0 | 2 | 3, 1, 0, 0])
    }

    /// Decodes input and returns the next step for the driver. After calling any other method, call this until it
    /// returns `None`. `has_capacity` must be false while the broker accepts no publishes.
    pub fn poll(
        &mut self,
        now: Duration,
        input: &mut BytesMut,
        out: &mut BytesMut,
        has_capacity: bool,
    ) -> Option<Step> {
        (self.context.now, self.has_capacity) = (now, has_capacity);
        loop {
            if let Some(command) = self.context.commands.pop_front() {
                return Some(Step::Command(command));
            }
            if (has_capacity || self.closing.is_finished)
                && let Some(publish) = self.context.take_publish()
            {
                return Some(Step::Command(Command::Publish(publish)));
            }
            if self.closing.is_finished {
                return Some(Step::Finish);
            }
            let (before, delivered_before) = (out.len(), self.context.delivered_bytes);
            self.response_bytes = self.response_bytes.min(before);
            let has_progressed = self.step(input, out);
            let delivered = self.context.delivered_bytes.wrapping_sub(delivered_before);
            self.response_bytes += (out.len() - before).saturating_sub(delivered);
            if !has_progressed && !self.on_idle(out) {
                return None;
            }
        }
    }

    /// Whether the driver should read from the socket.
    #[must_use]
    pub fn wants_input(&self) -> bool {
        self.needs_input && (self.closing.discards_input() || self.may_decode())
    }

    /// Whether the machine has stopped sending deliveries.
    #[must_use]
    pub fn is_closing(&self) -> bool {
        self.closing.discards_input()
    }

    /// Returns the size of the frames and messages that the machine has buffered.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        self.deferred_bytes + self.context.incomplete_bytes + self.context.held_bytes
    }

    /// Whether frames may be handled. Deliveries that the client has not read do not prevent that, because it may
    /// still settle or publish.
    fn may_handle_frames(&self) -> bool {
        let accepts_publishes =
            self.has_capacity || self.context.is_blocked && self.context.held_bytes < HELD_MAX_BYTES;
        accepts_publishes && self.response_bytes < UNWRITTEN_MAX_BYTES
    }

    fn may_decode(&self) -> bool {
        self.may_handle_frames()
            && self.deferred_bytes < DEFERRED_MAX_BYTES
            && self.closing.accepts_frames()
            && self.handshake.as_ref().is_none_or(Handshake::expects_input)
    }

    /// Handles one frame or resumes one session. Returns false if there is nothing to do.
    fn step(&mut self, input: &mut BytesMut, out: &mut BytesMut) -> bool {
        if self.closing.discards_input() {
            input.clear();
            self.needs_input = true;
            return false;
        }
        if self.may_resume && self.may_handle_frames() {
            self.may_resume = self.resume(out);
            return true;
        }
        if !self.may_decode() {
            return false;
        }
        if let Some(handshake) = self.handshake.take() {
            return self.continue_handshake(handshake, input, out);
        }
        let decoded = frame::decode(input, self.context.settings.frame_max_bytes);
        self.needs_input = matches!(decoded, Ok(None));
        match decoded {
            Ok(None) => return false,
            Ok(Some(frame)) => self.on_frame(frame, out),
            Err(error @ (FrameError::TooLarge { .. } | FrameError::Header)) => {
                self.fail(Error::new(FRAMING_ERROR, error.to_string()));
            }
            Err(error @ (FrameError::Decode(_) | FrameError::Field(_))) => {
                self.fail(Error::new(DECODE_ERROR, error.to_string()));
            }
        }
        true
    }

    fn on_frame(&mut self, frame: Frame, out: &mut BytesMut) {
        match (&frame.performative, self.waiting.get_mut(&frame.channel)) {
            (None, _) => {}
            (Some(performative), _) if performative.is_sasl() => {
                self.fail(Error::new(FRAMING_ERROR, "unexpected SASL frame"));
            }
            (Some(Performative::Close(close)), _) => self.on_close(close),
            (Some(_), Some(deferred)) => {
                self.deferred_bytes += memory_size(&frame);
                deferred.push_back(frame);
            }
            (Some(_), None) => self.on_session_frame(frame, out),
        }
    }

    fn on_session_frame(&mut self, Frame { channel, performative, payload, .. }: Frame, out: &mut BytesMut) {
        let Some(performative) = performative else { return };
        if channel > self.channel_max {
            let text =
                format!("channel number ({channel}) exceeds maximum channel number ({})", self.channel_max);
            return self.fail(Error::new(FRAMING_ERROR, text));
        }
        let result = match (self.sessions.get_mut(&channel), performative) {
            (Some(session), performative) => session.on_frame(performative, payload, &mut self.context, out),
            (None, Performative::Begin(begin)) => return self.begin(channel, &begin, out),
            (None, Performative::End(_)) => return,
            (None, _) => Err(Error::new(ILLEGAL_STATE, format!("channel {channel} has no session"))),
        };
        match result {
            Ok(()) => self.advance(channel, out),
            Err(error) => self.fail(error),
        }
    }

    fn begin(&mut self, channel: u16, begin: &Begin, out: &mut BytesMut) {
        let mut session = Session::begin(channel, begin, &self.context, out);
        let count = self.sessions.len() as u64;
        if let Some(ChannelQuota { limit, .. }) =
            self.channel_quota.filter(|quota| quota.elsewhere + count >= quota.limit)
        {
            let text = format!("the user's limit of {limit} channels and sessions is reached");
            session.fail(Error::new(RESOURCE_LIMIT_EXCEEDED, text), &mut self.context, out);
        }
        self.sessions.insert(channel, session);
        self.context.command(Command::CountChannels(self.sessions.len()));
        self.context.command(Command::CheckAlarms);
    }

    /// Runs a session's jobs, and records whether it is waiting or has ended.
    fn advance(&mut self, channel: u16, out: &mut BytesMut) {
        let Some(session) = self.sessions.get_mut(&channel) else { return };
        session.run_jobs(&mut self.context, out);
        if session.is_waiting() {
            self.waiting.entry(channel).or_default();
        } else if session.is_over() {
            self.sessions.remove(&channel);
            self.context.command(Command::CountChannels(self.sessions.len()));
        }
    }

    /// Continues a session that has stopped waiting. Returns false if there is none.
    fn resume(&mut self, out: &mut BytesMut) -> bool {
        let mut next = self.waiting.keys().next().copied();
        while let Some(channel) = next {
            self.advance(channel, out);
            if !self.sessions.get(&channel).is_some_and(Session::is_waiting) {
                match self.waiting.get_mut(&channel).and_then(VecDeque::pop_front) {
                    Some(frame) => {
                        self.deferred_bytes -= memory_size(&frame);
                        self.on_session_frame(frame, out);
                    }
                    None => drop(self.waiting.remove(&channel)),
                }
                return true;
            }
            next = self.waiting.keys().copied().find(|later| *later > channel);
        }
        false
    }

    /// Does the bookkeeping that follows a batch of input. Returns whether there is more to poll.
    fn on_idle(&mut self, out: &mut BytesMut) -> bool {
        self.report_deletions(out);
        self.context.flush();
        let backpressure = Backpressure {
            holds_responses: self.response_bytes >= UNWRITTEN_MAX_BYTES,
            awaits_responses: self.deferred_bytes >= DEFERRED_MAX_BYTES,
        };
        if std::mem::replace(&mut self.backpressure, backpressure) != backpressure {
            self.context.command(Command::Backpressure(backpressure));
        }
        if self.context.commands.is_empty() {
            self.continue_closing(out);
        }
        !self.context.commands.is_empty() || self.closing.is_finished
    }
}

/// Returns an upper bound on the memory of a decoded frame, which may hold one value for each encoded byte.
fn memory_size(frame: &Frame) -> usize {
    (frame.size + EMPTY_VALUES_MAX) * size_of::<Value>()
}
