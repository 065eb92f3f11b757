//! The load generator: one thread and one epoll instance for all connections. It wakes up when a socket is ready, when
//! the next paced message is due, and ten times per second to check its deadlines.

use std::os::fd::OwnedFd;

use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::io::Errno;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, timerfd_create, timerfd_settime,
};

use crate::arguments::{Mode, Plan};
use crate::clock::{SECOND_NS, monotonic_ns, timespec};
use crate::connection::{Connection, Readiness};
use crate::error::BenchError;
use crate::ledger::{Ledger, Selection};
use crate::measurements::{Measurements, Window};
use crate::pacing::Pacing;
use crate::producer::Producer;
use crate::protocol::{Protocol, Role};
use crate::report::progress::Progress;
use crate::socket::Socket;

/// How a run ended.
#[derive(Debug)]
pub(crate) enum Termination {
    /// All messages were published, confirmed and delivered.
    Complete,
    /// Progress stopped while messages were still outstanding.
    Stalled,
    /// The deadline was reached.
    DeadlineReached,
    /// A connection failed.
    Failed(BenchError),
}

/// A run's result, with its connections still open.
#[derive(Debug)]
pub(crate) struct Outcome<D: Protocol> {
    pub(crate) measurements: Measurements,
    pub(crate) window: Window,
    pub(crate) ending: Termination,
    connections: Vec<Connection<D::Role>>,
}

impl<D: Protocol> Outcome<D> {
    /// Closes the connections gracefully, except those of a failed run and the producers of an unfinished one.
    pub(crate) fn close(&mut self) -> Result<(), BenchError> {
        let connections = std::mem::take(&mut self.connections);
        match self.ending {
            Termination::Complete => connections.into_iter().try_for_each(Connection::end::<D>),
            // The broker does not read from a blocked producer, so it would never respond to a close.
            Termination::Stalled | Termination::DeadlineReached => connections
                .into_iter()
                .filter(|connection| connection.role.producer().is_none())
                .try_for_each(Connection::end::<D>),
            Termination::Failed(_) => Ok(()),
        }
    }
}

/// The load generator.
#[derive(Debug)]
pub(crate) struct Engine<'a, D: Protocol> {
    plan: &'a Plan,
    epoll: OwnedFd,
    /// Timer for the next message of a fixed-rate run. The epoll timeout is not used because it has only
    /// millisecond resolution.
    timer: Option<OwnedFd>,
    armed_ns: u64,
    slots: Vec<Slot<D>>,
    /// Indexes of the slots that have work to do.
    runnable: Vec<usize>,
    measurements: Measurements,
    window: Window,
    progress: Progress,
    start_ns: u64,
    is_warmed_up: bool,
    /// Number of messages that a consume-only run expects.
    expected: u64,
}

#[derive(Debug)]
struct Slot<D: Protocol> {
    connection: Connection<D::Role>,
    is_runnable: bool,
    awaits_writable: bool,
}

/// The message type of a protocol's producers.
type Message<D> = <<D as Protocol>::Role as Role>::Message;

/// The timer's epoll token.
const TIMER_TOKEN: u64 = u64::MAX;
/// Interval between deadline checks.
const TICK_NS: u64 = SECOND_NS / 10;
/// Messages that are due within this interval are sent in one wakeup.
const COALESCE_NS: u64 = 100_000;
/// Size of the read buffer, which holds several frames.
const SCRATCH_BYTES: usize = 512 * 1024;
/// Maximum number of events per `epoll_wait`.
const MAX_EVENTS: usize = 256;

impl<'a, D: Protocol> Engine<'a, D> {
    /// Opens all of the plan's connections. The queues must exist. `run` tags this run's messages.
    ///
    /// # Errors
    /// Returns an error if a connection fails or the broker refuses a request.
    pub(crate) fn open(plan: &'a Plan, run: u8, expected: u64) -> Result<Self, BenchError> {
        let mut consumers = Vec::new();
        for (index, uri) in (0..plan.consumers).zip(plan.consumer_uris.iter().cycle()) {
            consumers.push(D::open_consumer(plan, uri, index)?);
        }
        let mut producers = Vec::new();
        for (index, uri) in (0..plan.producers).zip(plan.producer_uris.iter().cycle()) {
            producers.push(D::open_producer(plan, uri, index)?);
        }
        let selection = if plan.mode == Mode::ConsumeOnly { Selection::Any } else { Selection::Run(run) };
        let mut measurements = Measurements::new(Ledger::new(selection, plan.distribution()))?;
        // A consume-only run is measured from its first subscription.
        let mut window = Window::begin(plan, &mut measurements);
        for (index, client) in consumers.iter_mut().enumerate() {
            D::subscribe(plan, index, client)?;
        }
        if plan.mode != Mode::ConsumeOnly {
            window = Window::begin(plan, &mut measurements);
        }
        let start_ns = monotonic_ns();
        let epoll =
            epoll::create(epoll::CreateFlags::CLOEXEC).map_err(system_error("create an epoll instance"))?;
        let mut engine = Self {
            plan,
            epoll,
            timer: None,
            armed_ns: u64::MAX,
            slots: Vec::new(),
            runnable: Vec::new(),
            measurements,
            progress: Progress::new(plan, start_ns),
            window,
            start_ns,
            is_warmed_up: plan.warmup_ns == 0,
            expected,
        };
        for (index, client) in consumers.into_iter().enumerate() {
            let (parts, role) = D::consumer(plan, index, client);
            engine.add(parts, role)?;
        }
        for (index, client) in producers.into_iter().enumerate() {
            let pacing = match plan.rate {
                None => Pacing::Unlimited,
                Some(rate) => Pacing::fixed(rate, index, plan.producers, start_ns),
            };
            let (parts, role) = D::producer(plan, index, run, client, pacing);
            engine.add(parts, role)?;
        }
        if plan.rate.is_some() {
            engine.add_timer()?;
        }
        Ok(engine)
    }

    fn add(&mut self, parts: Socket, role: D::Role) -> Result<(), BenchError> {
        let connection = Connection::new(parts, role)?;
        let index = self.slots.len();
        epoll::add(&self.epoll, connection.stream(), EventData::new_u64(index as u64), EventFlags::IN)
            .map_err(system_error("register a socket with epoll"))?;
        self.slots.push(Slot { connection, is_runnable: true, awaits_writable: false });
        self.runnable.push(index);
        Ok(())
    }

    fn add_timer(&mut self) -> Result<(), BenchError> {
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC)
            .map_err(system_error("create a timer"))?;
        epoll::add(&self.epoll, &timer, EventData::new_u64(TIMER_TOKEN), EventFlags::IN)
            .map_err(system_error("register a socket with epoll"))?;
        self.timer = Some(timer);
        Ok(())
    }

    /// Runs until the plan is complete, or the run stalls, times out or fails.
    pub(crate) fn run(mut self) -> Outcome<D> {
        let ending = self.run_to_end().unwrap_or_else(Termination::Failed);
        // Take a final sample, since the last one may be up to a second old.
        self.window.sample_memory(self.plan);
        Outcome {
            measurements: self.measurements,
            window: self.window,
            ending,
            connections: self.slots.into_iter().map(|slot| slot.connection).collect(),
        }
    }

    fn run_to_end(&mut self) -> Result<Termination, BenchError> {
        let mut scratch = vec![0; SCRATCH_BYTES];
        let mut events = Vec::with_capacity(MAX_EVENTS);
        for slot in &mut self.slots {
            slot.connection.start(monotonic_ns(), &mut self.measurements)?;
        }
        let mut next_tick_ns = 0;
        loop {
            let now_ns = monotonic_ns();
            let is_tick = now_ns >= next_tick_ns;
            if is_tick {
                next_tick_ns = now_ns + TICK_NS;
                self.on_tick(now_ns)?;
            }
            self.drive(now_ns)?;
            if let Some(ending) = self.ending(now_ns, is_tick) {
                return Ok(ending);
            }
            self.arm_timer(now_ns)?;
            let wait_ns = if self.runnable.is_empty() { next_tick_ns.saturating_sub(now_ns) } else { 0 };
            events.clear();
            match epoll::wait(&self.epoll, spare_capacity(&mut events), Some(&timespec(wait_ns))) {
                Ok(_) | Err(Errno::INTR) => {}
                Err(error) => return Err(system_error("wait for socket events")(error)),
            }
            for event in events.drain(..) {
                let (data, flags) = (event.data, event.flags);
                self.on_event(data.u64(), flags, &mut scratch)?;
            }
        }
    }

    fn on_event(&mut self, token: u64, flags: EventFlags, scratch: &mut [u8]) -> Result<(), BenchError> {
        if token == TIMER_TOKEN {
            self.on_timer();
            return Ok(());
        }
        let index = usize::try_from(token).unwrap_or(usize::MAX);
        let Some(slot) = self.slots.get_mut(index) else {
            return Ok(());
        };
        if flags.intersects(EventFlags::IN | EventFlags::HUP | EventFlags::ERR) {
            slot.connection.read(scratch, monotonic_ns, &mut self.measurements)?;
        }
        mark_runnable(slot, index, &mut self.runnable);
        Ok(())
    }

    /// Runs every runnable connection once.
    fn drive(&mut self, now_ns: u64) -> Result<(), BenchError> {
        // A connection with more to send waits for the next round, so that it cannot starve the others or delay reads.
        for index in std::mem::take(&mut self.runnable) {
            let Some(slot) = self.slots.get_mut(index) else {
                continue;
            };
            slot.is_runnable = false;
            let readiness = slot.connection.drive(now_ns, &mut self.measurements)?;
            if readiness == Readiness::Ready {
                mark_runnable(slot, index, &mut self.runnable);
            }
            let awaits_writable = readiness == Readiness::Blocked;
            if awaits_writable != slot.awaits_writable {
                slot.awaits_writable = awaits_writable;
                let interest =
                    if awaits_writable { EventFlags::IN | EventFlags::OUT } else { EventFlags::IN };
                epoll::modify(
                    &self.epoll,
                    slot.connection.stream(),
                    EventData::new_u64(index as u64),
                    interest,
                )
                .map_err(system_error("register a socket with epoll"))?;
            }
        }
        Ok(())
    }

    /// Arms the timer for the next scheduled message, ignoring producers that are blocked.
    fn arm_timer(&mut self, now_ns: u64) -> Result<(), BenchError> {
        let Some(timer) = &self.timer else {
            return Ok(());
        };
        let next = self
            .slots
            .iter()
            .filter(|slot| !slot.awaits_writable)
            .filter_map(|slot| slot.connection.role.producer().and_then(Producer::next_due_ns));
        let Some(next_ns) = next.min().map(|next_ns| next_ns.max(now_ns + 1)) else {
            return Ok(());
        };
        // At high rates, one wakeup sends several messages. Each keeps its own scheduled time.
        let next_ns = if next_ns < self.armed_ns.saturating_add(COALESCE_NS) && self.armed_ns <= now_ns {
            next_ns.max(self.armed_ns + COALESCE_NS)
        } else {
            next_ns
        };
        if next_ns != self.armed_ns {
            self.armed_ns = next_ns;
            let at = Itimerspec { it_interval: timespec(0), it_value: timespec(next_ns) };
            timerfd_settime(timer, TimerfdTimerFlags::ABSTIME, &at).map_err(system_error("set a timer"))?;
        }
        Ok(())
    }

    fn on_timer(&mut self) {
        if let Some(timer) = &self.timer {
            // The expiration count is irrelevant, and a timer that was rearmed in the meantime has none.
            let _read: Result<usize, Errno> = rustix::io::read(timer, &mut [0; 8]);
        }
        for (index, slot) in self.slots.iter_mut().enumerate() {
            if slot.connection.role.producer().is_some() {
                mark_runnable(slot, index, &mut self.runnable);
            }
        }
    }

    fn on_tick(&mut self, now_ns: u64) -> Result<(), BenchError> {
        if !self.is_warmed_up && now_ns >= self.start_ns + self.plan.warmup_ns {
            self.is_warmed_up = true;
            self.window = Window::begin(self.plan, &mut self.measurements);
        }
        let is_over = self.plan.duration_ns.is_some_and(|duration_ns| now_ns >= self.start_ns + duration_ns);
        for (index, slot) in self.slots.iter_mut().enumerate() {
            slot.connection.flush_acks();
            slot.connection.keep_alive(now_ns);
            if !slot.connection.is_flushed() {
                mark_runnable(slot, index, &mut self.runnable);
            }
            if is_over && let Some(producer) = slot.connection.role.producer_mut() {
                producer.stop();
            }
        }
        if self.progress.is_due(now_ns) {
            self.window.sample_memory(self.plan);
            let in_flight = self.producers().map(Producer::in_flight).sum();
            self.progress.print(now_ns, &self.measurements, in_flight);
        }
        Ok(())
    }

    fn producers(&self) -> impl Iterator<Item = &Producer<Message<D>>> {
        self.slots.iter().filter_map(|slot| slot.connection.role.producer())
    }

    /// Returns how the run ended, if it has. The whole ledger is scanned only if `scan_ledger` is set.
    fn ending(&self, now_ns: u64, scan_ledger: bool) -> Option<Termination> {
        if self.is_complete(now_ns, scan_ledger) {
            return Some(Termination::Complete);
        }
        if now_ns > self.start_ns + self.plan.deadline_ns {
            return Some(Termination::DeadlineReached);
        }
        let quiet_since_ns = self.measurements.last_ns().max(self.start_ns);
        (now_ns.saturating_sub(quiet_since_ns) > self.plan.stall_timeout_ns).then_some(Termination::Stalled)
    }

    fn is_complete(&self, now_ns: u64, scan_ledger: bool) -> bool {
        let counts = &self.measurements.ledger.counts;
        match self.plan.mode {
            Mode::ConsumeOnly => {
                let is_over =
                    self.plan.duration_ns.is_some_and(|duration_ns| now_ns >= self.start_ns + duration_ns);
                is_over || counts.distinct() + counts.foreign >= self.expected
            }
            Mode::Both | Mode::PublishOnly => {
                if !self.producers().all(|producer| producer.is_done() && producer.in_flight() == 0) {
                    return false;
                }
                if !self.slots.iter().all(|slot| slot.connection.is_flushed()) {
                    return false;
                }
                if self.plan.mode == Mode::PublishOnly {
                    return true;
                }
                let copies = self.plan.distribution().copies();
                let routed = counts.published.saturating_sub(counts.returned);
                counts.distinct() >= routed * copies
                    || scan_ledger
                        && self.plan.confirm_window.is_some()
                        && self.measurements.ledger.missing() == 0
            }
        }
    }
}

/// Marks a slot as runnable.
#[inline]
fn mark_runnable<D: Protocol>(slot: &mut Slot<D>, index: usize, runnable: &mut Vec<usize>) {
    if !slot.is_runnable {
        slot.is_runnable = true;
        runnable.push(index);
    }
}

fn system_error(operation: &'static str) -> impl Fn(Errno) -> BenchError {
    move |error| BenchError::System { operation, source: error.into() }
}
