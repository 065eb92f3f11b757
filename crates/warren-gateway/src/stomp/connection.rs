//! The task of one STOMP connection.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::time::{Instant, sleep_until, timeout};
use tracing::{debug, info};
use warren_broker::client::UNWRITTEN_MAX_BYTES;
use warren_stomp::{Action, Closing, Connection as Machine, Credentials, Delivery};
use warren_types::{AmqpError, DeliveryRef};

use super::Settings;
use super::deadlines::{Deadlines, Due};
use super::login::{refusal, shown_user};
use crate::single_channel::{Event, Outcome, SingleChannel};
use crate::socket::{CloseCode, Socket};

/// First read buffer: most connections are idle most of the time.
const READ_MIN: usize = 2 * 1024;
/// Read buffer of a busy connection.
const READ_MAX: usize = 64 * 1024;
/// How long what a client sent before it went is still carried out.
const VANISHED_MAX: Duration = Duration::from_secs(10);
/// How long a client that says goodbye waits until nothing of it is left in the broker.
const CLEAN_UP_MAX: Duration = Duration::from_secs(5);
/// How long the client may take to read the last frames, and to close its side.
const LINGER: Duration = Duration::from_secs(2);

/// How long a shutdown waits for the client's acks, and for the outcomes of its publishes.
const SHUTDOWN_ACKS_MAX: Duration = Duration::from_secs(1);
const SHUTDOWN_RECEIPTS_MAX: Duration = Duration::from_secs(4);

/// A delivery in the output.
struct Unwritten {
    source: DeliveryRef,
    bytes: usize,
    /// The delivery is written when so many bytes of the whole connection are.
    end: u64,
}

/// One client's connection.
pub(super) struct Connection {
    machine: Machine,
    channel: SingleChannel,
    settings: Arc<Settings>,
    socket: Socket,
    input: BytesMut,
    out: BytesMut,
    /// Bytes that the socket has taken since the connection began.
    written: u64,
    unwritten: VecDeque<Unwritten>,
    deadlines: Deadlines,
    closing: Option<Closing>,
    /// Until when the frames of a client are still carried out that has closed its side.
    vanished: Option<Instant>,
    /// When the node began to shut down, and the error with which the connection will close.
    shutdown: Option<Box<(Instant, AmqpError)>>,
}

/// The event that woke the loop up.
enum Wakeup {
    Wrote(std::io::Result<usize>),
    Read(std::io::Result<usize>),
    Events,
    Deadline,
}

/// Whether a connection's task has something left to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Goes {
    On,
    ToItsEnd,
}

impl Connection {
    pub(super) fn new(
        machine: Machine,
        channel: SingleChannel,
        settings: Arc<Settings>,
        socket: Socket,
    ) -> Self {
        let deadlines = Deadlines::new(Instant::now(), settings.login_timeout);
        Self {
            machine,
            channel,
            settings,
            socket,
            input: BytesMut::new(),
            out: BytesMut::new(),
            written: 0,
            unwritten: VecDeque::new(),
            deadlines,
            closing: None,
            vanished: None,
            shutdown: None,
        }
    }

    /// Serves the client until it goes. In a box, which is not copied into each of the task's states.
    pub(super) async fn run<S>(mut self: Box<Self>, stream: S)
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let (mut read, mut write) = tokio::io::split(stream);
        let (mut events, mut deadline) = (Vec::new(), pin!(sleep_until(Instant::now())));
        loop {
            self.advance().await;
            if let Some((_, error)) = self
                .shutdown_deadline()
                .filter(|at| *at <= Instant::now())
                .and_then(|_| self.shutdown.take())
                .map(|shutdown| *shutdown)
            {
                self.machine.fail(&error.into(), &mut self.out);
                self.closing.get_or_insert(Closing::Failed);
            }
            let is_idle = self.machine.reads_on();
            let is_done = is_idle && self.out.is_empty() && self.machine.has_all_outcomes();
            if self.closing.is_some() || self.vanished.is_some() && is_done {
                break;
            }
            let takes_all = self.out.len() < UNWRITTEN_MAX_BYTES;
            let reads = is_idle && takes_all && self.vanished.is_none();
            if reads {
                self.make_room();
            }
            let entry = Arc::clone(self.channel.entry());
            entry.note_unwritten(self.out.len());
            self.channel.note_unfinished(self.input.len() + self.machine.held_bytes());
            self.deadlines.note_frame(Instant::now(), self.machine.is_within_frame(&self.input), reads);
            let next = self.next_deadline();
            if deadline.deadline() != next {
                deadline.as_mut().reset(next);
            }
            let Self { channel, input, out, .. } = &mut *self;
            let news = async {
                if takes_all {
                    channel.events(&mut events).await
                } else {
                    channel.urgent_events(&mut events).await
                }
            };
            let wakeup = tokio::select! {
                biased;
                wrote = write.write_buf(out), if !out.is_empty() => Wakeup::Wrote(wrote),
                () = news => Wakeup::Events,
                got = read.read_buf(input), if reads => Wakeup::Read(got),
                () = deadline.as_mut() => Wakeup::Deadline,
            };
            let goes = match wakeup {
                Wakeup::Events => self.take_events(&mut events),
                other => self.take(other),
            };
            if goes == Goes::ToItsEnd {
                self.out.clear();
                break;
            }
        }
        Box::pin(self.end(read, write)).await;
    }

    /// Carries out what the client has sent, as far as nothing must be waited for.
    async fn advance(&mut self) {
        while self.closing.is_none() && self.out.len() < UNWRITTEN_MAX_BYTES {
            let takes_publishes = self.channel.has_room();
            let Some(action) = self.machine.next(&mut self.input, &mut self.out, takes_publishes) else {
                break;
            };
            match action {
                // In a box, as below: every connection would have room for it as long as it lives.
                Action::Open { credentials, vhost } => Box::pin(self.open(credentials, &vhost)).await,
                Action::Publish { number, message } => self.channel.publish(number, message),
                Action::Request(request) => self.channel.request(0, request),
                Action::Settle { outcome, deliveries } => self.channel.settle(outcome, &deliveries),
                Action::Cancel(subscription) => self.channel.cancel(subscription),
                Action::Close(closing) => self.closing = Some(closing),
            }
        }
    }

    async fn open(&mut self, credentials: Option<Credentials>, vhost: &str) {
        let login = self.settings.login.of(credentials, &self.socket);
        let user = shown_user(&login);
        let opened = self.channel.open(login, vhost).await;
        let opened = opened.map_err(|error| refusal(&error, &user, vhost));
        if let Err(error) = &opened {
            let (title, detail) = error.texts();
            info!(connection = %self.socket.name(), "{title}: {detail}");
        }
        let is_open = opened.is_ok();
        self.machine.opened(opened, &mut self.out);
        if is_open {
            let heart_beat = self.machine.heart_beat();
            let heartbeat_s = heart_beat.sends_every_ms.max(heart_beat.expects_every_ms) / 1000;
            let version = self.machine.version();
            let carrier = if self.socket.web.is_some() { "Web " } else { "" };
            self.channel.speaks(
                format!("{carrier}STOMP {version}"),
                match version {
                    "1.0" => "stomp10",
                    "1.1" => "stomp11",
                    _ => "stomp12",
                },
            );
            self.channel.update_info(|info| {
                info.heartbeat_s = u16::try_from(heartbeat_s).unwrap_or(u16::MAX);
            });
        }
    }

    fn next_deadline(&self) -> Instant {
        let (is_open, beat) = (self.machine.is_open(), self.machine.heart_beat());
        let next = self.vanished.unwrap_or_else(|| self.deadlines.next(is_open, beat, self.input.len()));
        self.shutdown_deadline().map_or(next, |shutdown| shutdown.min(next))
    }

    fn shutdown_deadline(&self) -> Option<Instant> {
        let (since, _) = self.shutdown.as_deref()?;
        Some(match (self.machine.has_all_outcomes(), self.machine.has_settled_all()) {
            (false, _) => *since + SHUTDOWN_RECEIPTS_MAX,
            (true, false) => *since + SHUTDOWN_ACKS_MAX,
            (true, true) => *since,
        })
    }

    fn take(&mut self, wakeup: Wakeup) -> Goes {
        match wakeup {
            Wakeup::Read(Ok(0) | Err(_)) => {
                // It may have closed one side only, and wait for answers.
                self.vanished = Some(Instant::now() + VANISHED_MAX);
            }
            Wakeup::Wrote(Ok(0) | Err(_)) => return Goes::ToItsEnd,
            Wakeup::Read(Ok(octets)) => {
                self.deadlines.note_read(Instant::now());
                self.channel.entry().note_read(octets);
            }
            Wakeup::Wrote(Ok(octets)) => {
                self.deadlines.note_written(Instant::now());
                self.channel.entry().note_written(octets);
                self.written += octets as u64;
                self.report_written(self.written);
            }
            Wakeup::Deadline => return self.on_deadline(),
            Wakeup::Events => {}
        }
        Goes::On
    }

    fn on_deadline(&mut self) -> Goes {
        if self.vanished.is_some_and(|until| Instant::now() >= until) {
            return Goes::ToItsEnd;
        }
        let (is_open, beat) = (self.machine.is_open(), self.machine.heart_beat());
        match self.deadlines.due(Instant::now(), is_open, beat, self.input.len()) {
            Due::Nothing => {}
            Due::HeartBeat if self.out.is_empty() => self.out.put_u8(b'\n'),
            // The client does not read.
            Due::HeartBeat => self.deadlines.note_written(Instant::now()),
            Due::Late(reason) => {
                info!(connection = %self.socket.name(), "closed: {reason}");
                return Goes::ToItsEnd;
            }
        }
        Goes::On
    }

    /// Tells the broker of the deliveries that were written up to this byte of the connection.
    fn report_written(&mut self, end: u64) {
        let count = self.unwritten.partition_point(|delivery| delivery.end <= end);
        if count > 0 {
            let written: Vec<(DeliveryRef, usize)> =
                self.unwritten.drain(..count).map(|delivery| (delivery.source, delivery.bytes)).collect();
            self.channel.written(&written);
        }
    }

    fn take_events(&mut self, events: &mut Vec<Event>) -> Goes {
        for event in events.drain(..) {
            let Self { machine, out, .. } = self;
            match event {
                Event::Published { number, outcome } => {
                    let outcome = match outcome {
                        Outcome::Taken => warren_stomp::Outcome::Done,
                        Outcome::Unroutable => warren_stomp::Outcome::Unroutable,
                        Outcome::Refused => warren_stomp::Outcome::Refused,
                        Outcome::Failed(error) => warren_stomp::Outcome::Failed(error),
                    };
                    machine.published(number, outcome, out);
                }
                Event::Answered { reply, .. } => machine.answered(reply, out),
                // The channel requeues it when it closes.
                Event::Delivered { .. } if self.shutdown.is_some() => {}
                Event::Delivered { subscription, source, redelivered, counts, message } => {
                    let bytes = message.size();
                    let delivery = Delivery { subscription, source, redelivered, counts, message };
                    if machine.deliver(&delivery, out) {
                        let end = self.written + out.len() as u64;
                        self.unwritten.push_back(Unwritten { source, bytes, end });
                    } else {
                        self.channel.give_back(&[source]);
                    }
                }
                Event::Cancelled(subscription) => machine.cancelled(subscription, out),
                Event::Overdue(subscription) => machine.overdue(subscription, out),
                // STOMP has no word for it: what the client sends waits.
                Event::Blocked(reason) => debug!(connection = %self.socket.name(), %reason, "blocked"),
                Event::Unblocked => debug!(connection = %self.socket.name(), "unblocked"),
                Event::Close(error) => {
                    if let Some(web) = &self.socket.web {
                        web.close_with(CloseCode::GOING_AWAY);
                    }
                    if self.channel.broker().is_stopping() && machine.is_open() {
                        machine.drain();
                        self.shutdown.get_or_insert_with(|| Box::new((Instant::now(), error)));
                    } else {
                        machine.fail(&error.into(), out);
                    }
                }
                // STOMP's clients claim no name.
                Event::Replaced { .. } => {}
                Event::Cut => return Goes::ToItsEnd,
            }
        }
        Goes::On
    }

    fn make_room(&mut self) {
        let spare = self.input.capacity() - self.input.len();
        if spare < READ_MIN {
            // A large frame doubles the buffer, so that its bytes are not copied with each read.
            let wanted = if self.input.capacity() == 0 { READ_MIN } else { READ_MAX.max(self.input.len()) };
            self.input.reserve(wanted);
        }
    }

    /// Ends the connection. A client that has said goodbye gets its receipt once its queues are gone; others
    /// are told at once what was wrong.
    async fn end<S>(mut self: Box<Self>, mut read: ReadHalf<S>, mut write: WriteHalf<S>)
    where
        S: AsyncRead + AsyncWrite,
    {
        // What is still in the output is written below.
        let end = self.written + self.out.len() as u64;
        self.report_written(end);
        let Self { channel, closing, mut out, .. } = *self;
        let farewell = async move {
            let _lost = timeout(LINGER, async {
                while !out.is_empty() && write.write_buf(&mut out).await.is_ok_and(|wrote| wrote > 0) {}
                write.shutdown().await?;
                // With input that nobody reads, the system would tell the client of a reset instead.
                let mut rest = [0; 1024];
                while read.read(&mut rest).await? > 0 {}
                Ok::<(), std::io::Error>(())
            })
            .await;
        };
        let mut cleaned_up = pin!(channel.close());
        if closing == Some(Closing::Graceful) {
            let is_clean = timeout(CLEAN_UP_MAX, cleaned_up.as_mut()).await.is_ok();
            farewell.await;
            if !is_clean {
                cleaned_up.await;
            }
        } else {
            tokio::join!(cleaned_up, farewell);
        }
    }
}
