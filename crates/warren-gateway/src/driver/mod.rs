//! The connection driver. It owns the socket and the timer, applies backpressure, and connects a protocol's
//! state machine to the broker. It is generic over the machine and the session, so it adds no dynamic
//! dispatch to the hot path.
//!
//! ```text
//! socket <-> driver <-> Machine (pure)
//!              |
//!           Session: commands in, events out
//! ```
//!
//! The driver is independent of the protocol. Data that a client sent before closing its socket is still
//! processed.

mod hang_up;
mod shared_output;
mod transport;

use std::pin::pin;
use std::time::Duration;

use bytes::BytesMut;
use tokio::time::{Instant, sleep_until, timeout};
use warren_broker::client::ClientEntry;
use warren_rpc::network::Wire;
pub(crate) use warren_types::connection::Step;
use warren_types::connection::UNWRITTEN_MAX_BYTES;
use warren_types::{DeliveryRef, UnixMillis};

pub(crate) use self::shared_output::{SharedOutput, can_send_files};
pub(crate) use self::transport::Buffers;
use self::transport::{Progress, Transport};

/// How far ahead the timer is set when the machine has no deadline.
const NO_DEADLINE: Duration = Duration::from_secs(86_400);

/// How long the final output of a connection may be held back while the broker cleans up the session.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);

/// How often the socket of a blocked publisher is checked for a close.
const HANG_UP_INTERVAL: Duration = Duration::from_millis(100);
/// How long a connection keeps the buffers of a burst. A busy one would otherwise allocate them for every write.
const RELEASE_DELAY: Duration = Duration::from_secs(1);
/// How long the remaining input of a blocked publisher that has gone may take. A command may wait for its publishes.
const HANG_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// The [linger](Machine::linger) of a protocol that does not choose its own.
pub(crate) const DEFAULT_LINGER: Duration = Duration::from_secs(1);
/// The [linger](Machine::linger) for a publisher that may never read. It notices the close only when a write fails,
/// and loses every message until then.
pub(crate) const WRITE_ONLY_LINGER: Duration = Duration::from_millis(250);

/// The time since the connection was accepted, and the wall-clock time.
pub(crate) type Now = (Duration, UnixMillis);

/// A protocol's state machine. It never waits or reads a clock.
pub(crate) trait Machine: Send {
    type Command: Send;
    type Event: Send;

    /// How the socket buffers are sized.
    const BUFFERS: Buffers = Buffers::Compact;

    /// Consumes input until the driver has a step to perform. While `has_capacity` is false, publishes must
    /// wait.
    fn poll(
        &mut self,
        now: Now,
        input: &mut BytesMut,
        out: &mut BytesMut,
        has_capacity: bool,
    ) -> Option<Step<Self::Command>>;
    fn handle_event(&mut self, now: Now, event: Self::Event, out: &mut BytesMut);
    /// Moves the output that must not be copied to `shared`, which is written before the output buffer. The machine
    /// must first have moved the earlier contents of the output buffer there too.
    fn take_shared_output(&mut self, _shared: &mut SharedOutput) {}
    /// Returns the size of the frame at the start of `input`, if that is known, so that a large frame can be read
    /// into one buffer. Used only with [`Buffers::Retained`].
    fn next_frame_bytes(&self, _input: &[u8]) -> Option<usize> {
        None
    }
    fn handle_timeout(&mut self, now: Now, out: &mut BytesMut);
    fn handle_read(&mut self, now: Now);
    fn handle_write(&mut self, now: Now);
    fn handle_end_of_input(&mut self, now: Now);
    /// Called when the socket accepts no more output and the output buffer has been dropped. Input can still
    /// be read.
    fn handle_end_of_output(&mut self, now: Now) {
        self.handle_write(now);
    }
    /// Returns when `handle_timeout` must be called next, relative to the time at which the connection was
    /// accepted.
    fn deadline(&self) -> Option<Duration>;
    fn wants_input(&self) -> bool;
    /// Whether the machine has stopped encoding deliveries, and can therefore accept events even if the
    /// output buffer is full.
    fn is_closing(&self) -> bool {
        false
    }
    /// Whether the output must be held back. After [`Step::Finish`], held output is written once the broker
    /// has cleaned up the session.
    fn holds_output(&self) -> bool {
        false
    }
    /// How long the driver waits for the client to close its side, after closing its own.
    fn linger(&self) -> Duration {
        DEFAULT_LINGER
    }
    /// The size in bytes of the received messages that the machine has buffered.
    fn buffered_bytes(&self) -> usize;
}

/// The broker's side of a connection. It authorizes every command before executing it.
pub(crate) trait Session<M: Machine>: Send {
    /// Starts a command. If the result is available immediately, it is appended to `events`.
    fn submit(&mut self, command: M::Command, events: &mut Vec<M::Event>);
    /// Waits for events or for publish capacity. Deliveries and confirms stay queued unless `accepts_deliveries` is
    /// true. This method is cancel safe.
    fn wait(
        &mut self,
        events: &mut Vec<M::Event>,
        accepts_deliveries: bool,
    ) -> impl Future<Output = ()> + Send;
    /// Whether the broker can accept more publishes.
    fn has_capacity(&self) -> bool;
    /// Whether an alarm or a limit has blocked the client's publishes.
    fn is_blocked(&self) -> bool;
    /// Lets a blocked connection read the `unread_bytes` that its client left when it closed the socket. Returns false
    /// if the broker has no room for them yet.
    fn release_blocked(&mut self, unread_bytes: usize, events: &mut Vec<M::Event>) -> bool;
    /// Charges the bytes that the connection has buffered to the node's memory budget for publishes.
    fn set_buffered_bytes(&mut self, bytes: usize);
    /// Reports the deliveries that have been written to the socket, with their sizes. This releases their
    /// flow-control credit.
    fn record_written(&mut self, deliveries: &[(DeliveryRef, usize)]);
    /// The bytes of messages that the session holds back for a client that is not reading.
    fn queued_bytes(&self) -> usize {
        0
    }
    /// Returns the connection's counters, or `None` if the connection is not registered yet.
    fn entry(&self) -> Option<&ClientEntry>;
    /// Requeues unsettled deliveries and releases the connection's resources.
    fn close(&mut self) -> impl Future<Output = ()> + Send;
}

/// The current wall-clock time.
pub(crate) fn wall_clock() -> UnixMillis {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    UnixMillis(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// Serves one connection until its machine has finished.
pub(crate) async fn run<M: Machine, S: Session<M>>(
    machine: &mut M,
    session: &mut S,
    stream: impl Wire + 'static,
) {
    let (start, mut transport, mut events) = (Instant::now(), Transport::new(stream, M::BUFFERS), Vec::new());
    let (mut timer, mut now) = (pin!(sleep_until(start + NO_DEADLINE)), (Duration::ZERO, wall_clock()));
    let (mut closing, mut give_up_at, mut release_at) = (None, None, None);
    'serve: loop {
        loop {
            if !events.is_empty() {
                events.drain(..).for_each(|event| machine.handle_event(now, event, &mut transport.out));
            }
            match machine.poll(now, &mut transport.input, &mut transport.out, session.has_capacity()) {
                None => break,
                Some(Step::Command(command)) => session.submit(command, &mut events),
                Some(Step::Sent { delivery, bytes, end }) => transport.track_delivery(delivery, bytes, end),
                Some(Step::CloseSocket(command)) => {
                    session.submit(command, &mut events);
                    machine.take_shared_output(&mut transport.shared);
                    session.record_written(&transport.take_all_deliveries());
                    closing = transport.close(machine.linger()).map(tokio::spawn);
                }
                Some(Step::Finish) => break 'serve,
            }
        }
        machine.take_shared_output(&mut transport.shared);
        session.set_buffered_bytes(transport.input.len() + machine.buffered_bytes());
        if let Some(entry) = session.entry() {
            entry.set_unwritten_bytes(transport.unwritten_bytes() + session.queued_bytes());
        }
        if release_at.take_if(|at: &mut Duration| *at <= now.0).is_some() {
            transport.release_buffers();
            events.shrink_to_fit();
        }
        release_at = release_at.or(transport.has_grown.then_some(now.0 + RELEASE_DELAY));
        // Only move the timer to an earlier time. Otherwise every packet would reset it, by extending the
        // keep-alive deadline.
        let next_check = session.is_blocked().then(|| now.0 + HANG_UP_INTERVAL).or(give_up_at);
        let deadline = machine.deadline().into_iter().chain(next_check).chain(release_at).min();
        if let Some(deadline) = deadline.map(|at| start + at).filter(|at| *at < timer.deadline()) {
            timer.as_mut().reset(deadline);
        }
        let accepts_deliveries = transport.unwritten_bytes() < UNWRITTEN_MAX_BYTES || machine.is_closing();
        transport.next_frame_bytes = machine.next_frame_bytes(&transport.input).unwrap_or(0);
        let progress = tokio::select! {
            biased;
            () = session.wait(&mut events, accepts_deliveries) => None,
            progress = transport.progress(machine.wants_input(), !machine.holds_output()) => Some(progress),
            () = timer.as_mut() => None,
        };
        now = (start.elapsed(), wall_clock());
        match progress {
            None => {}
            Some(Progress::Read(count)) => {
                machine.handle_read(now);
                session.entry().inspect(|entry| entry.record_read(count));
            }
            Some(Progress::Wrote(count)) => {
                machine.handle_write(now);
                session.entry().inspect(|entry| entry.record_written(count));
                session.record_written(&transport.take_written_deliveries());
            }
            Some(Progress::EndOfInput) => machine.handle_end_of_input(now),
            Some(Progress::OutputDropped) => machine.handle_end_of_output(now),
        }
        // Check on every iteration, since a busy connection may never reach the timer branch of the
        // `select!`.
        if start + now.0 >= timer.deadline() {
            timer.as_mut().reset(start + now.0 + NO_DEADLINE);
            machine.handle_timeout(now, &mut transport.out);
            if give_up_at.is_some_and(|at| now.0 >= at) {
                break;
            }
            let unread = session.is_blocked().then(|| transport.unread_bytes_if_closed()).flatten();
            if unread.is_some_and(|bytes| session.release_blocked(bytes, &mut events)) {
                give_up_at = Some(now.0 + HANG_UP_TIMEOUT);
            }
        }
    }
    machine.take_shared_output(&mut transport.shared);
    session.record_written(&transport.take_all_deliveries());
    let mut cleanup = Box::pin(session.close());
    let is_clean = machine.holds_output() && timeout(CLEANUP_TIMEOUT, &mut cleanup).await.is_ok();
    // The cleanup may wait for a leader, so the socket is closed concurrently.
    let closing = closing.or_else(|| transport.close(machine.linger()).map(tokio::spawn));
    if !is_clean {
        cleanup.await;
    }
    if let Some(closing) = closing {
        let _stopping = closing.await;
    }
}
