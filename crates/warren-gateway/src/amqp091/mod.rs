//! AMQP 0-9-1: one task for each connection. It reads, lets `warren-amqp`'s machine decode and step, carries
//! out the machine's actions, and writes. A channel with an outstanding request waits, while the others go on
//! (`requests`). While anything else is outstanding (`pending`), the connection stops reading, which slows
//! the client, but goes on writing.
//!
//! Before: [`crate::listener`]. After: [`warren_broker::Client`], whose events come back
//! here.

mod actions;
mod cancel;
mod closing;
mod consumer_timeout;
mod deliveries;
mod drain;
mod heartbeat;
mod listing;
mod pending;
mod pressure;
mod requests;
mod start;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, Sleep};
use tracing::{debug, info};
use warren_amqp::{Action, Connection as Machine};
use warren_broker::Client;
use warren_broker::client::login::LoginError;
use warren_broker::client::{Channels, ClientEvent, UNWRITTEN_MAX_BYTES, View};
use warren_proto::session::Delivery;
use warren_types::{AmqpError, ChannelNumber, Message, QueueHost, QueueId, ReplyCode, SubscriptionId};

use self::closing::Ended;
use self::drain::Drain;
use self::heartbeat::Heartbeats;
use self::pending::{Done, Pending, wait};
use self::requests::{Answer, Requests};
pub(crate) use self::start::{Proven, Settings, serve, serve_proven};
use crate::socket::Place;

/// First read buffer: most connections are idle most of the time.
const READ_MIN: usize = 2 * 1024;
/// Read buffer of a busy connection.
const READ_MAX: usize = 64 * 1024;
/// Most events taken in one turn.
const EVENTS_PER_TURN: usize = 64;
/// How long the peer may take to close its side after the last frame of a close.
const LINGER: Duration = Duration::from_secs(5);

/// Events that wait until the answer to a channel's request is written.
#[derive(Default)]
struct Deferred {
    /// Deliveries of a consumer whose consume-ok is not written yet, and those that arrive during a drain.
    deliveries: Vec<(SubscriptionId, QueueHost, QueueId, Vec<Delivery>)>,
    /// Consumers whose queue was deleted while their channel waits for an answer.
    cancelled: Vec<SubscriptionId>,
}

/// One client's connection.
struct Connection {
    machine: Machine,
    client: Client,
    settings: Arc<Settings>,
    /// The user that SASL EXTERNAL logs in, from the client's certificate.
    certified_user: Result<String, LoginError>,
    place: Place,
    input: BytesMut,
    out: BytesMut,
    /// Most bytes of `out` that may belong to answers.
    answer_bytes: usize,
    deferred: Deferred,
    /// An action that waits until the publishes before it are routed.
    stashed: Option<Action>,
    pending: Option<Pending>,
    requests: Requests,
    drain: Option<Box<Drain>>,
    ending: Option<Ended>,
    /// Until when the requests of a client are still carried out that has closed its side.
    vanished: Option<Instant>,
    /// Whether nothing may be written until the exclusive queues are deleted: only then does the client get
    /// the close.
    holds_back: bool,
    /// The machine's clock counts from here.
    started: Instant,
    check_timeouts_every: Duration,
}

/// The machine with its output, as the broker reports the results of publishes to it.
struct Wire<'a> {
    machine: &'a mut Machine,
    out: &'a mut BytesMut,
}

impl Channels for Wire<'_> {
    fn is_open(&self, channel: ChannelNumber, opening: u32) -> bool {
        self.machine.is_open(channel, opening)
    }

    fn confirm(&mut self, channel: ChannelNumber, opening: u32, numbers: &[u64]) {
        self.machine.confirm(channel, opening, numbers, self.out);
    }

    fn refuse(&mut self, channel: ChannelNumber, opening: u32, numbers: &[u64]) {
        self.machine.reject_publish(channel, opening, numbers, self.out);
    }

    fn give_back(&mut self, channel: ChannelNumber, opening: u32, _number: u64, message: &Message) {
        self.machine.return_message(channel, opening, ReplyCode::NoRoute, message, self.out);
    }

    fn fail(&mut self, channel: ChannelNumber, opening: u32, error: AmqpError) {
        let (class, publish) = (60, 40);
        self.machine.fail_channel(channel, opening, error, class, publish, self.out);
    }
}

/// The event that woke the loop up.
enum Wakeup {
    Wrote(std::io::Result<usize>),
    Read(std::io::Result<usize>),
    Events,
    Urgent,
    Done(Box<Done>),
    Answered(ChannelNumber, Answer),
    Sent,
    Deadline,
    CheckTimeouts,
    Cut,
}

/// Whether a connection's task has something left to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Goes {
    On,
    ToItsEnd,
}

/// A connection's deadlines.
struct Timers {
    handshake_by: Instant,
    heartbeats: Heartbeats,
    deadline: Pin<Box<Sleep>>,
    check_timeouts: Pin<Box<Sleep>>,
}

impl Timers {
    fn new(connection: &Connection) -> Self {
        let handshake = Duration::from_millis(connection.settings.handshake_timeout_ms);
        let handshake_by = Instant::now() + handshake;
        let check_at = connection.started + connection.check_timeouts_every;
        Self {
            handshake_by,
            heartbeats: Heartbeats::default(),
            deadline: Box::pin(tokio::time::sleep_until(handshake_by)),
            check_timeouts: Box::pin(tokio::time::sleep_until(check_at)),
        }
    }

    /// Sets the timers for the connection's present state.
    fn set(&mut self, connection: &Connection) {
        let soonest = Instant::now() + connection.check_timeouts_every;
        if self.check_timeouts.deadline() > soonest {
            self.check_timeouts.as_mut().reset(soonest);
        }
        let deadline = connection.deadline(&mut self.heartbeats, self.handshake_by);
        let deadline = connection.drain.as_ref().map_or(deadline, |drain| deadline.min(drain.wake_at()));
        if self.deadline.deadline() != deadline {
            self.deadline.as_mut().reset(deadline);
        }
    }
}

impl Connection {
    async fn run<S>(mut self, stream: S)
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let (mut read, mut write) = tokio::io::split(stream);
        let mut timers = Timers::new(&self);
        let (entry, mailbox) = (Arc::clone(self.client.entry()), Arc::clone(self.client.events()));
        let mut events = Vec::new();
        debug!(connection = %self.client.name(), "accepted");
        loop {
            let takes_answers = self.work(&mut events);
            if self.is_left() {
                self.log_lost();
                break;
            }
            self.count_memory();
            self.report_handed_over();
            timers.set(&self);
            let reads = self.reads(takes_answers);
            if self.ending.is_some() && !reads && self.out.is_empty() {
                break;
            }
            if self.out.is_empty()
                && let Some(ended) = &mut self.ending
                && std::mem::take(&mut ended.half_closes)
            {
                // Some clients wait for this before they close their side; for one that is gone it makes no
                // difference.
                let _gone = write.shutdown().await;
            }
            if reads {
                self.make_room();
            }
            entry.note_unwritten(self.out.len() + self.requests.waiting_bytes());
            let writes = !self.out.is_empty() && !self.holds_back;
            let takes_events = self.out.len() < UNWRITTEN_MAX_BYTES;
            let wakeup = tokio::select! {
                biased;
                wrote = write.write_buf(&mut self.out), if writes => Wakeup::Wrote(wrote),
                done = wait(&mut self.pending), if self.pending.is_some() => Wakeup::Done(Box::new(done)),
                (channel, answer) = self.requests.next(takes_answers), if !self.requests.is_empty() => {
                    Wakeup::Answered(channel, answer)
                }
                () = self.client.sent_some(), if !self.client.has_sent() => Wakeup::Sent,
                count = mailbox.recv_many(&mut events, EVENTS_PER_TURN), if takes_events => {
                    if count == 0 { Wakeup::Cut } else { Wakeup::Events }
                }
                () = mailbox.urgent(), if !takes_events => Wakeup::Urgent,
                got = read.read_buf(&mut self.input), if reads => Wakeup::Read(got),
                () = timers.deadline.as_mut() => Wakeup::Deadline,
                () = timers.check_timeouts.as_mut(), if self.ending.is_none() => Wakeup::CheckTimeouts,
                () = entry.cut() => Wakeup::Cut,
            };
            if self.take(wakeup, &mut events, &mut timers) == Goes::ToItsEnd {
                break;
            }
        }
        // The remaining output, a `close-ok` or an error text, is written if the socket takes it.
        let mut out = std::mem::take(&mut self.out);
        let farewell = async move {
            let _lost = tokio::time::timeout(Duration::from_secs(1), async {
                while !out.is_empty() && write.write_buf(&mut out).await.is_ok_and(|wrote| wrote > 0) {}
                write.shutdown().await
            })
            .await;
            drop(read);
        };
        if self.holds_back {
            self.clean_up().await;
            farewell.await;
        } else {
            // The clean-up may wait for a leader, while the socket is closed at once.
            tokio::join!(self.clean_up(), farewell);
        }
    }

    /// Does all that can be done now; whether the client takes answers.
    fn work(&mut self, events: &mut Vec<ClientEvent>) -> bool {
        self.machine.set_time(self.now_ms());
        if self.out.len() < UNWRITTEN_MAX_BYTES {
            self.client.events().try_recv_many(events, EVENTS_PER_TURN);
            self.take_events(events);
        }
        let takes_answers = !self.takes_no_answers();
        if takes_answers {
            let before = self.out.len();
            self.advance();
            self.count_answers(before);
        }
        if self.drain.is_some() {
            self.continue_drain();
        }
        takes_answers
    }

    /// Whether the client has gone and everything that it sent is carried out.
    fn is_left(&self) -> bool {
        self.vanished.is_some() && self.ending.is_none() && self.has_acted() && !self.machine.keeps_frames()
    }

    /// Whether the connection reads from its socket now.
    fn reads(&self, takes_answers: bool) -> bool {
        match &self.ending {
            Some(ended) => ended.discard_input,
            None => {
                takes_answers
                    && self.has_acted()
                    && !self.client.is_blocked()
                    && self.machine.reads_on()
                    && self.vanished.is_none()
            }
        }
    }

    fn take(&mut self, wakeup: Wakeup, events: &mut Vec<ClientEvent>, timers: &mut Timers) -> Goes {
        match wakeup {
            Wakeup::Read(Ok(0) | Err(_)) if self.ending.is_none() => self.vanish(),
            Wakeup::Wrote(Ok(0) | Err(_)) if self.ending.is_none() && self.machine.keeps_frames() => {
                // The client does not read any more.
                self.out.clear();
                self.vanish();
            }
            Wakeup::Wrote(Ok(0)) | Wakeup::Wrote(Err(_)) | Wakeup::Read(Ok(0)) | Wakeup::Read(Err(_)) => {
                if self.ending.is_none() {
                    self.log_lost();
                }
                return Goes::ToItsEnd;
            }
            Wakeup::Wrote(Ok(octets)) => {
                timers.heartbeats.note_written();
                self.client.entry().note_written(octets);
                self.count_written();
            }
            Wakeup::Read(Ok(octets)) => {
                timers.heartbeats.note_read();
                self.client.entry().note_read(octets);
                if self.ending.is_some() {
                    self.discard();
                }
            }
            Wakeup::Events => self.take_events(events),
            Wakeup::Urgent => self.take_urgent(),
            Wakeup::Done(done) => {
                let before = self.out.len();
                self.on_done(*done);
                self.count_answers(before);
            }
            Wakeup::Answered(channel, answer) => {
                let before = self.out.len();
                self.on_answer(channel, answer);
                self.count_answers(before);
            }
            Wakeup::Sent => {}
            Wakeup::CheckTimeouts => {
                self.check_timeouts();
                self.give_back_unseen();
                timers.check_timeouts.as_mut().reset(Instant::now() + self.check_timeouts_every);
            }
            // The next turn continues the drain. If another deadline is due as well, the timer fires again.
            Wakeup::Deadline
                if self.drain.as_ref().is_some_and(|drain| drain.wake_at() <= Instant::now()) => {}
            Wakeup::Deadline => return self.on_deadline(&mut timers.heartbeats),
            Wakeup::Cut => return Goes::ToItsEnd,
        }
        Goes::On
    }

    /// Whether the next frames can be processed: nothing that must come first is outstanding.
    fn has_acted(&self) -> bool {
        self.pending.is_none() && self.client.has_sent() && self.stashed.is_none()
    }

    /// Decodes and acts until something is outstanding or the input runs dry.
    fn advance(&mut self) {
        let quota = self.client.channel_quota();
        self.machine.set_channel_quota(
            quota.map(|quota| warren_amqp::ChannelQuota { limit: quota.limit, elsewhere: quota.elsewhere }),
        );
        self.step();
        if self.ending.is_some() && !self.input.is_empty() {
            self.discard();
        }
        self.client.count_channels(self.machine.open_channels());
    }

    fn step(&mut self) {
        if self.pending.is_none() && self.ending.is_none() && self.client.gather_queue_gone() {
            self.ask_cluster();
        }
        while self.pending.is_none()
            && self.client.has_sent()
            && self.ending.is_none()
            && !self.client.is_blocked()
        {
            let action = match self.stashed.take() {
                Some(action) => action,
                None => match self.machine.next(&mut self.input, &mut self.out) {
                    Some(Action::Publish(publish)) => {
                        self.block_if_alarmed();
                        if self.client.push(publish) {
                            self.route(&View::MayLag);
                        }
                        continue;
                    }
                    // Settlements need not wait for the publishes before them, although these may close the
                    // channel.
                    Some(settle @ Action::Settle { .. }) => {
                        self.act(settle);
                        continue;
                    }
                    Some(action) => action,
                    None => {
                        // A message of several frames, or one of a transaction.
                        if self.machine.take_content_came() {
                            self.block_if_alarmed();
                        }
                        break;
                    }
                },
            };
            if self.client.has_publishes() {
                // The order within a channel: messages published before the action are routed first.
                self.route(&View::MayLag);
                if self.pending.is_some() || !self.client.has_sent() {
                    self.stashed = Some(action);
                    break;
                }
            }
            self.act(action);
        }
        if self.pending.is_none() && self.client.has_sent() && self.client.has_publishes() {
            self.route(&View::MayLag);
        }
    }

    fn wait_for(&mut self, done: impl Future<Output = Done> + Send + 'static) {
        self.pending = Some(Box::pin(done));
    }

    fn make_room(&mut self) {
        let spare = self.input.capacity() - self.input.len();
        if spare < READ_MIN {
            let wanted = if self.input.is_empty() && spare == 0 && self.input.capacity() == 0 {
                READ_MIN
            } else {
                READ_MAX
            };
            self.input.reserve(wanted);
        }
    }

    fn log_lost(&self) {
        if self.client.vhost_is_open() {
            info!(connection = %self.client.name(), "client unexpectedly closed TCP connection");
        } else {
            debug!(connection = %self.client.name(), "closed before it was opened");
        }
    }
}
