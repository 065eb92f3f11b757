//! Admits a node's publishers fairly, so that a flood does not delay other applications.
//!
//! Bulk publishers take turns within a window, and their excess stays in their sockets. Small batches of a connection
//! that is within its share never wait. This module sees only the sizes of batches.

mod light;
mod window;

use std::collections::VecDeque;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tracing::debug;
use warren_rpc::LightPublishers;
use warren_store::simulation;

use self::light::RateMeter;
pub(crate) use self::window::TURN_BYTES;
use self::window::{LeaseId, Window};

/// The work for an empty message in one queue, expressed in bytes.
const MESSAGE_COST_BYTES: usize = 256;
/// How far a connection may be ahead of its share without taking a turn.
const FREE_BYTES: u64 = 64 << 10;
/// Bounds how far a connection counts as ahead of its share, so that a past flood is soon forgotten.
const AHEAD_MAX_BYTES: u64 = 2 * TURN_BYTES as u64;
/// The highest cost of an ordinary batch, before routing. It is well above that of a full turn of small messages.
const ORDINARY_MAX_BYTES: usize = 4 * TURN_BYTES;
/// The number of waiting connections that may fill their batches. It bounds their memory, and the time of a round.
const FILLING_MAX: usize = 32;
/// The interval at which the timer for overdue leases checks whether a pause has ended.
const PAUSED_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the cost of storing `bytes` of messages as `entries` entries in queues.
pub(crate) fn cost(bytes: usize, entries: usize) -> usize {
    bytes + entries * MESSAGE_COST_BYTES
}

/// Lets a simulation's few messages count as a flood.
fn weigh(cost: usize) -> usize {
    cost.saturating_mul(usize::try_from(simulation::traffic_weight()).unwrap_or(1))
}

/// Each size of batch has its own window and turns. A very large message cannot be divided, so its turn may last many
/// seconds. In one window, a light publisher would use up its share in that time, and then wait for such turns.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Size {
    Ordinary,
    Large,
}

impl Size {
    fn of(cost: usize) -> Self {
        if weigh(cost) <= ORDINARY_MAX_BYTES { Self::Ordinary } else { Self::Large }
    }
}

/// The admission of all publishers of a node.
pub(crate) struct Admission {
    start: Instant,
    /// Turns cost a flood some throughput, so they apply only while the cluster has a publisher to protect.
    light_publishers: Arc<LightPublishers>,
    /// The bytes that one connection's fair share amounts to since the start, as in start-time fair queueing.
    fair_bytes: AtomicU64,
    /// While this is set, nobody gets a turn.
    is_paused: AtomicBool,
    ordinary: Mutex<State>,
    large: Mutex<State>,
}

/// The turns for one size of batch.
struct State {
    size: Size,
    window: Window,
    waiting: Waiting,
    /// Whether a task watches for overdue leases.
    has_timer: bool,
}

impl State {
    fn new(size: Size) -> Self {
        Self { size, window: Window::default(), waiting: Waiting::default(), has_timer: false }
    }
}

/// The connections that wait for a turn. Those within their share go first, but only every other time, because new
/// connections are always within it.
#[derive(Default)]
struct Waiting {
    within_share: VecDeque<oneshot::Sender<Turn>>,
    ahead: VecDeque<oneshot::Sender<Turn>>,
    was_last_within_share: bool,
}

impl Waiting {
    fn len(&self) -> usize {
        self.within_share.len() + self.ahead.len()
    }

    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn pop(&mut self) -> Option<oneshot::Sender<Turn>> {
        self.was_last_within_share =
            self.ahead.is_empty() || !(self.was_last_within_share || self.within_share.is_empty());
        if self.was_last_within_share { self.within_share.pop_front() } else { self.ahead.pop_front() }
    }
}

impl Admission {
    pub(crate) fn new(light_publishers: Arc<LightPublishers>) -> Arc<Self> {
        let (fair_bytes, is_paused) = Default::default();
        let [ordinary, large] = [Size::Ordinary, Size::Large].map(|size| Mutex::new(State::new(size)));
        Arc::new(Self { start: Instant::now(), light_publishers, fair_bytes, is_paused, ordinary, large })
    }

    fn state(&self, size: Size) -> MutexGuard<'_, State> {
        match size {
            Size::Ordinary => self.ordinary.lock(),
            Size::Large => self.large.lock(),
        }
    }

    /// Starts or ends a pause for all publishers that exceed their share.
    pub(crate) fn set_paused(self: &Arc<Self>, is_paused: bool) {
        if self.is_paused.swap(is_paused, Ordering::Relaxed) && !is_paused {
            self.admit_waiting(self.state(Size::Ordinary));
            self.admit_waiting(self.state(Size::Large));
        }
    }

    fn is_paused(&self) -> bool {
        self.is_paused.load(Ordering::Relaxed)
    }

    fn start_turn(self: &Arc<Self>, state: &mut State, now: Duration, bytes: usize) -> Turn {
        Turn {
            admission: Arc::clone(self),
            size: state.size,
            lease: state.window.lease(now, bytes),
            sent: None,
        }
    }

    /// Gives turns to the waiting connections while the window has room.
    fn admit_waiting(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        if state.waiting.is_empty() || self.is_paused() {
            return;
        }
        let (now, mut turns) = (self.start.elapsed(), Vec::new());
        while state.window.has_room(now, TURN_BYTES)
            && let Some(connection) = state.waiting.pop()
        {
            if !connection.is_closed() {
                turns.push((connection, self.start_turn(&mut state, now, TURN_BYTES)));
            }
        }
        // A turn that is not received takes the lock when it is dropped.
        drop(state);
        for (connection, turn) in turns {
            let _closed = connection.send(turn);
        }
    }

    /// Admits the waiting connections when leases are overdue, until none is left.
    async fn expire_leases(self: Arc<Self>, size: Size) {
        loop {
            let expiry = {
                let mut state = self.state(size);
                state.has_timer = !state.waiting.is_empty();
                if !state.has_timer {
                    return;
                }
                if self.is_paused() {
                    self.start.elapsed() + PAUSED_POLL_INTERVAL
                } else {
                    state.window.next_expiry().unwrap_or_default()
                }
            };
            tokio::time::sleep_until(self.start + expiry).await;
            self.admit_waiting(self.state(size));
        }
    }
}

/// A part of the window for one batch. Dropping it frees that part.
pub(crate) struct Turn {
    admission: Arc<Admission>,
    size: Size,
    lease: LeaseId,
    /// When the batch was sent, and its cost.
    sent: Option<(Instant, usize)>,
}

impl Turn {
    /// Records that the batch is being sent. Drop the result once its hosts have confirmed it.
    pub(crate) fn send(mut self, cost: usize) -> Arc<Self> {
        let cost = weigh(cost);
        self.sent = Some((Instant::now(), cost));
        let mut state = self.admission.state(self.size);
        // The share counts one more publisher than there are, so that a lone flood still exceeds it.
        self.admission.fair_bytes.fetch_add((cost / (state.waiting.len() + 2)) as u64, Ordering::Relaxed);
        state.window.resize(self.lease, cost);
        self.admission.admit_waiting(state);
        Arc::new(self)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut state = self.admission.state(self.size);
        if let Some((at, cost)) = self.sent {
            state.window.on_confirmed(self.lease, at.elapsed(), cost);
        }
        state.window.release(self.lease);
        self.admission.admit_waiting(state);
    }
}

/// Whether a connection may send its batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Send,
    /// Wait for [`Share::admitted`], and keep adding to the batch until it is full.
    Fill,
    /// Wait for [`Share::admitted`], and read nothing more.
    Wait,
}

#[derive(Default)]
enum Stage {
    #[default]
    Idle,
    Waiting(Verdict, oneshot::Receiver<Turn>),
    /// A small batch of a connection that is within its share needs no turn.
    Admitted(Option<Turn>),
}

/// One connection's share of the node, and the admission of its next batch.
#[derive(Default)]
pub(crate) struct Share {
    meter: RateMeter,
    /// The value of [`Admission::fair_bytes`] at which the connection is within its share again.
    used_until: u64,
    /// The cost of the batch so far.
    cost: usize,
    stage: Stage,
}

impl Share {
    /// Asks to send a batch. Call it again when the batch has grown, or after [`Self::admitted`].
    pub(crate) fn ask(&mut self, admission: &Arc<Admission>, cost: usize) -> Verdict {
        let before = std::mem::replace(&mut self.cost, cost);
        let (added, size) = (cost.saturating_sub(before), Size::of(cost));
        let needs_request = match &self.stage {
            Stage::Idle => true,
            Stage::Waiting(..) => size != Size::of(before),
            Stage::Admitted(turn) => turn.as_ref().is_some_and(|turn| turn.size != size),
        };
        if needs_request {
            self.stage = self.request(admission, weigh(cost), size);
        }
        self.used_until += weigh(added) as u64;
        if added > 0 {
            let now = std::time::Instant::now();
            if self.meter.record(now, added) {
                admission.light_publishers.report(now);
            }
        }
        match self.stage {
            Stage::Waiting(verdict, _) => verdict,
            Stage::Idle | Stage::Admitted(_) => Verdict::Send,
        }
    }

    fn request(&mut self, admission: &Arc<Admission>, cost: usize, size: Size) -> Stage {
        let fair_bytes = admission.fair_bytes.load(Ordering::Relaxed);
        let ahead = self.used_until.saturating_sub(fair_bytes).min(AHEAD_MAX_BYTES);
        self.used_until = fair_bytes + ahead;
        if ahead + cost as u64 <= FREE_BYTES {
            return Stage::Admitted(None);
        }
        if !admission.is_paused() && !admission.light_publishers.exist(std::time::Instant::now()) {
            self.used_until = fair_bytes;
            return Stage::Admitted(None);
        }
        let (mut state, now) = (admission.state(size), admission.start.elapsed());
        if state.window.has_room(now, cost) && state.waiting.is_empty() && !admission.is_paused() {
            if state.window.is_empty() {
                // Capacity that no other connection wants is not counted against this one.
                self.used_until = fair_bytes;
            }
            return Stage::Admitted(Some(admission.start_turn(&mut state, now, cost)));
        }
        debug!(cost, others = state.waiting.len(), "waiting for a turn to publish");
        let (sender, turn) = oneshot::channel();
        let verdict = if state.waiting.len() < FILLING_MAX { Verdict::Fill } else { Verdict::Wait };
        if ahead <= FREE_BYTES {
            state.waiting.within_share.push_back(sender);
        } else {
            state.waiting.ahead.push_back(sender);
        }
        if !std::mem::replace(&mut state.has_timer, true) {
            tokio::spawn(Arc::clone(admission).expire_leases(size));
        }
        Stage::Waiting(verdict, turn)
    }

    /// Waits until the connection has its turn. Stays pending if it is not waiting for one. Cancel safe.
    pub(crate) async fn admitted(&mut self) {
        let Stage::Waiting(_, turn) = &mut self.stage else { return pending().await };
        self.stage = Stage::Admitted(turn.await.ok());
    }

    /// Ends the admission of the batch, and returns its turn if it has one.
    pub(crate) fn take_turn(&mut self) -> Option<Turn> {
        self.cost = 0;
        match std::mem::take(&mut self.stage) {
            Stage::Admitted(turn) => turn,
            Stage::Idle | Stage::Waiting(..) => None,
        }
    }

    /// Reports a light publisher that opens a connection for each message.
    pub(crate) fn close(&self, admission: &Admission) {
        if self.meter.was_briefly_light() {
            admission.light_publishers.report(std::time::Instant::now());
        }
    }
}

#[cfg(test)]
mod tests;
