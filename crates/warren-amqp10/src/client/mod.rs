//! The client's side of a connection, with one session and at most one link in each direction.
//!
//! The client does not recover. Any [`Failure`] ends the connection, and its owner opens a new one. The owner also
//! keeps the time, and calls [`Client::heartbeat`].

mod handshake;
mod receiver;
mod sender;
mod session;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};

pub use self::handshake::{Credentials, Options};
use self::receiver::Receiver;
pub use self::receiver::ReceiverOptions;
use self::sender::Sender;
pub use self::sender::{Outgoing, Oversized};
use self::session::{CHANNEL, Session};
use crate::frame::{self, Frame, FrameError, SASL_HEADER};
use crate::performative::{
    self, Attach, Close, DeliveryState, Detach, End, Flow, Performative, RECEIVER, SENDER, Source, Target,
};
use crate::{Error, Field as _, Value};

/// The amount of unsent output above which `echo` is not answered, so that a peer that never reads cannot make the
/// output grow.
const ECHO_OUTPUT_MAX_BYTES: usize = 64 * 1024;
/// The maximum length of a peer's error condition in messages.
const CONDITION_MAX_CHARS: usize = 100;
/// The terminus durability `unsettled-state`. A broker that creates a queue for an address then makes it durable.
const DURABLE: u32 = 2;

/// Why a connection cannot continue.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages explain each variant")]
pub enum Failure {
    #[error("the server does not speak AMQP 1.0 with SASL")]
    Header,
    #[error("the server offers only these SASL mechanisms: {0}")]
    Mechanism(String),
    #[error("SASL authentication failed with code {0}")]
    Login(u8),
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("the broker violated the AMQP 1.0 protocol: {0}")]
    Violation(&'static str),
    #[error("the broker sent a message of more than {0} bytes")]
    TooLarge(usize),
    #[error("the source does not apply the filter '{0}'")]
    FilterIgnored(String),
    #[error("the broker detached the link: {}", describe(.0.as_ref()))]
    Detached(Option<Error>),
    #[error("the broker ended the session: {}", describe(.0.as_ref()))]
    Ended(Option<Error>),
    #[error("the broker closed the connection: {}", describe(.0.as_ref()))]
    Closed(Option<Error>),
}

fn describe(error: Option<&Error>) -> String {
    error.map_or_else(|| "no error given".to_owned(), |error| truncated(error).to_string())
}

/// Limits the size of a peer's error, which ends up in logs and status reports.
fn truncated(error: &Error) -> Error {
    let condition: String = error.condition.0.chars().take(CONDITION_MAX_CHARS).collect();
    Error::new(&condition, error.description.as_deref().unwrap_or("no description"))
}

/// The result of processing the peer's frames.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// The session has begun, and links can be attached.
    Opened,
    /// The peer has accepted a link.
    Attached,
    /// A message has arrived.
    Delivery {
        /// The delivery's number, starting at 1.
        tag: u64,
        /// The encoded message.
        payload: Bytes,
    },
    /// The peer has settled a message. Only `accepted` means that it has taken responsibility for the message.
    Outcome {
        /// The number that [`Client::send`] returned.
        number: u64,
        /// The outcome, if the peer gave one.
        state: Option<DeliveryState>,
    },
    /// The peer has responded to [`Client::stop_receiving`].
    Stopped,
    /// The peer has responded to [`Client::close`].
    Closed,
}

/// The options of a link in either direction.
#[derive(Clone, Debug, Default)]
pub struct LinkOptions {
    /// The link's name.
    pub name: String,
    /// The address of the peer's terminus.
    pub address: String,
    /// The address of the client's terminus.
    pub local_address: Option<String>,
    /// Whether deliveries are settled when they are sent.
    pub is_settled: bool,
    /// The link's properties.
    pub properties: Value,
}

impl LinkOptions {
    fn attach(self, handle: u32, role: bool, filter: Option<performative::Fields>) -> Attach {
        // Link pairs, which name both ends, are never durable.
        let durable = self.local_address.is_none().then_some(DURABLE);
        let (remote, local) = ((Some(self.address), durable), (self.local_address, None));
        let (source, target) = if role == SENDER { (local, remote) } else { (remote, local) };
        let mode = if self.is_settled { performative::SETTLED } else { performative::UNSETTLED };
        Attach {
            name: self.name,
            handle,
            role,
            snd_settle_mode: Some(mode),
            source: Source {
                address: source.0,
                durable: source.1,
                // By default, even a durable source expires when the session ends.
                expiry_policy: source.1.map(|_| "never".into()),
                filter,
                ..Source::default()
            }
            .into_value(),
            target: Target { address: target.0, durable: target.1, ..Target::default() }.into_value(),
            properties: self.properties,
            ..Attach::default()
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Handshake(handshake::Step),
    Open,
    /// The peer has ended the session, and the client has responded.
    Ended,
    /// The client has ended the session, and closes the connection when the peer responds.
    Ending,
    Closing,
    Closed,
}

/// The state of a client's connection.
#[derive(Debug)]
pub struct Client {
    options: Options,
    stage: Stage,
    session: Session,
    sender: Option<Sender>,
    receiver: Option<Receiver>,
    events: VecDeque<Event>,
    peer_idle_timeout_ms: Option<u32>,
}

impl Client {
    /// Starts the handshake.
    #[must_use]
    pub fn new(options: Options) -> Self {
        let mut session = Session::default();
        session.output.extend_from_slice(&SASL_HEADER);
        Self {
            options,
            stage: Stage::Handshake(handshake::Step::SaslHeader),
            session,
            sender: None,
            receiver: None,
            events: VecDeque::new(),
            peer_idle_timeout_ms: None,
        }
    }

    /// The bytes to write. The caller removes those that it has written.
    pub fn output(&mut self) -> &mut BytesMut {
        &mut self.session.output
    }

    /// The number of unsent bytes, including messages that wait for credit.
    #[must_use]
    pub fn backlog(&self) -> usize {
        self.session.output.len() + self.sender.as_ref().map_or(0, Sender::pending_bytes)
    }

    /// The time after which the peer closes a silent connection. It is known after [`Event::Opened`].
    #[must_use]
    pub fn peer_idle_timeout_ms(&self) -> Option<u32> {
        self.peer_idle_timeout_ms
    }

    /// Sends an empty frame, unless other output is waiting.
    pub fn heartbeat(&mut self) {
        if self.stage == Stage::Open && self.session.output.is_empty() {
            frame::encode_heartbeat(&mut self.session.output);
        }
    }

    /// Processes `input` up to the next event. Returns `None` if more input is needed.
    ///
    /// # Errors
    /// Returns a [`Failure`] if the peer has ended a link, the session or the connection, or violated the protocol.
    pub fn next_event(&mut self, input: &mut BytesMut) -> Result<Option<Event>, Failure> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(Some(event));
            }
            if !self.read_header(input)? {
                return Ok(None);
            }
            let Some(frame) = frame::decode(input, self.options.max_frame_size)? else { return Ok(None) };
            let Frame { performative: Some(performative), payload, .. } = frame else { continue };
            match (self.stage, performative) {
                (Stage::Closing, Performative::Close(_)) => {
                    self.stage = Stage::Closed;
                    return Ok(Some(Event::Closed));
                }
                (_, Performative::Close(close)) => {
                    self.session.send(Close::default());
                    self.stage = Stage::Closed;
                    return Err(Failure::Closed(close.error));
                }
                (Stage::Handshake(step), performative) => self.on_handshake(step, performative)?,
                (Stage::Open, performative) => self.on_session_frame(performative, payload)?,
                (Stage::Ending, Performative::End(_)) => self.send_close(),
                (Stage::Ended | Stage::Ending | Stage::Closing | Stage::Closed, _) => {}
            }
        }
    }

    /// Attaches the link on which [`Self::send`] sends messages. Call it once, after [`Event::Opened`].
    pub fn attach_sender(&mut self, options: LinkOptions) {
        self.sender = Some(Sender::attach(options, &mut self.session));
    }

    /// Attaches the link on which messages arrive. Call it once, after [`Event::Opened`].
    pub fn attach_receiver(&mut self, link: LinkOptions, options: ReceiverOptions) {
        self.receiver = Some(Receiver::attach(link, options, &mut self.session));
    }

    /// Sends a message as soon as there is credit. Returns its number, starting at 1, or 0 without a sending link.
    pub fn send(&mut self, message: Outgoing) -> u64 {
        self.sender.as_mut().map_or(0, |sender| sender.send(message, &mut self.session))
    }

    /// Reports that the next message exceeds the peer's limit. That message and later ones are never sent.
    #[must_use]
    pub fn oversized(&self) -> Option<Oversized> {
        self.sender.as_ref()?.oversized()
    }

    /// Accepts the unsettled deliveries with these tags, except those that are held, and renews the credit.
    pub fn accept(&mut self, tags: std::ops::RangeInclusive<u64>) {
        if let Some(receiver) = self.receiver.as_mut().filter(|_| self.stage == Stage::Open) {
            receiver.accept(tags, &mut self.session);
        }
    }

    /// Keeps a delivery unsettled until the connection closes. It still counts towards the prefetch.
    pub fn hold(&mut self, tag: u64) {
        if let Some(receiver) = &mut self.receiver {
            receiver.hold(tag);
        }
    }

    /// Changes the maximum number of unsettled deliveries. Deliveries in flight may exceed a lower limit.
    pub fn set_prefetch(&mut self, prefetch: u16) {
        if let Some(receiver) = self.receiver.as_mut().filter(|_| self.stage == Stage::Open) {
            receiver.set_prefetch(prefetch, &mut self.session);
        }
    }

    /// Whether the peer has taken deliveries back, as RabbitMQ does after its consumer timeout. The prefetch then grants
    /// no more credit.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        self.receiver.as_ref().is_some_and(|receiver| receiver.is_revoked)
    }

    /// Makes [`Self::close`] close the receiving link, which deletes a durable subscription with its messages (§2.6.6).
    /// Does nothing and returns false if a delivery is unsettled, because the subscription is then not empty.
    pub fn end_subscription(&mut self) -> bool {
        self.receiver.as_mut().is_none_or(Receiver::end_subscription)
    }

    /// Sets the credit of a link without a prefetch. If `drains` is set, the peer gives up the credit that it cannot use
    /// at once, and [`Event::Stopped`] follows the last delivery.
    pub fn grant(&mut self, credit: u32, drains: bool) {
        if let Some(receiver) = self.receiver.as_mut().filter(|_| self.stage == Stage::Open) {
            receiver.grant(credit, drains, &mut self.session);
        }
    }

    /// Returns deliveries to their queue, without counting them as failed.
    pub fn release(&mut self, tags: impl Iterator<Item = u64>) {
        if let Some(receiver) = self.receiver.as_mut().filter(|_| self.stage == Stage::Open) {
            receiver.release(tags, &mut self.session);
        }
    }

    /// Withdraws all credit. [`Event::Stopped`] follows the last delivery.
    pub fn stop_receiving(&mut self) {
        match self.receiver.as_mut().filter(|_| self.stage == Stage::Open) {
            Some(receiver) => receiver.stop(&mut self.session),
            None => self.events.push_back(Event::Stopped),
        }
    }

    /// Releases all unsettled deliveries and closes the connection. A durable subscription remains, unless
    /// [`Self::end_subscription`] was called. Returns whether [`Event::Closed`] will follow.
    pub fn close(&mut self) -> bool {
        self.events.clear();
        match self.stage {
            Stage::Open => {
                if self.sender.take().is_some() {
                    self.session.send(Detach { handle: sender::HANDLE, closed: Some(true), error: None });
                }
                if let Some(receiver) = self.receiver.take() {
                    receiver.detach(&mut self.session);
                }
                self.session.send(End::default());
                self.stage = Stage::Ending;
            }
            Stage::Ended => self.send_close(),
            Stage::Ending | Stage::Closing => {}
            Stage::Handshake(_) | Stage::Closed => return false,
        }
        true
    }

    fn send_close(&mut self) {
        frame::encode(CHANNEL, Close::default(), &mut self.session.output);
        self.stage = Stage::Closing;
    }

    fn on_session_frame(&mut self, performative: Performative, payload: Bytes) -> Result<(), Failure> {
        let Self { session, sender, receiver, events, .. } = self;
        match performative {
            Performative::Attach(attach) => {
                let is_accepted = match (attach.role, sender, receiver) {
                    (RECEIVER, Some(sender), _) => sender.on_attach(&attach)?,
                    (SENDER, _, Some(receiver)) => receiver.on_attach(&attach, session)?,
                    _ => return Err(Failure::Violation("attach for an unknown link")),
                };
                // A refusal is followed by a detach with the reason.
                events.extend(is_accepted.then_some(Event::Attached));
            }
            Performative::Flow(flow) => self.on_flow(&flow),
            Performative::Transfer(transfer) => {
                let receiver = receiver.as_mut().filter(|receiver| receiver.has_handle(transfer.handle));
                let receiver = receiver.ok_or(Failure::Violation("transfer on an unknown link"))?;
                session.next_incoming_id = session.next_incoming_id.wrapping_add(1);
                events.extend(receiver.on_transfer(&transfer, payload, session)?);
            }
            Performative::Disposition(disposition) => match (disposition.role, sender) {
                (RECEIVER, Some(sender)) => sender.on_disposition(&disposition, session, events),
                // RabbitMQ takes deliveries back after its consumer timeout, and sends no more until they are settled.
                (SENDER, _) if disposition.state == Some(DeliveryState::Released) => {
                    if let Some(receiver) = receiver {
                        receiver.on_released(&disposition, session);
                    }
                }
                _ => {}
            },
            Performative::Detach(detach) => {
                if receiver.take_if(|receiver| receiver.has_handle(detach.handle)).is_some() {
                    session.send(Detach { handle: receiver::HANDLE, closed: detach.closed, error: None });
                }
                return Err(Failure::Detached(detach.error));
            }
            Performative::End(end) => {
                session.send(End::default());
                self.stage = Stage::Ended;
                return Err(Failure::Ended(end.error));
            }
            Performative::Open(_)
            | Performative::Begin(_)
            | Performative::Close(_)
            | Performative::SaslMechanisms(_)
            | Performative::SaslInit(_)
            | Performative::SaslChallenge(_)
            | Performative::SaslResponse(_)
            | Performative::SaslOutcome(_) => {
                return Err(Failure::Violation("unexpected frame in a session"));
            }
        }
        Ok(())
    }

    fn on_flow(&mut self, flow: &Flow) {
        let Self { session, sender, receiver, events, .. } = self;
        session.on_flow(flow);
        let mut state = Flow::default();
        if let Some(sender) = sender {
            let is_for_sender = flow.handle.is_some_and(|handle| sender.has_handle(handle));
            if is_for_sender {
                sender.on_flow(flow);
            }
            sender.transmit(session);
            if is_for_sender {
                sender.drain(flow, session);
                state = sender.state();
            }
        }
        if let Some(receiver) = receiver
            && flow.handle.is_some_and(|handle| receiver.has_handle(handle))
        {
            events.extend(receiver.on_flow(flow));
            state = receiver.state();
        }
        if flow.echo == Some(true) && session.output.len() < ECHO_OUTPUT_MAX_BYTES {
            session.send_flow(state);
        }
    }
}
