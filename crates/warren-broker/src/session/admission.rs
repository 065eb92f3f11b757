//! Holds back the batches of bulk publishers while a session's window is full. Other connections' publishes overtake them.
//!
//! A connection sends nothing else until its batch is admitted. That keeps its order, makes bulk publishers take turns, and
//! leaves the excess in their sockets.

use std::collections::VecDeque;
use std::time::Duration;
use std::vec::IntoIter;

use tokio::sync::oneshot;
use tokio::time::Instant;
use warren_queue::HomeSession;
use warren_store::simulation;
use warren_types::{PublishToken, SessionPublish};

use super::window::Window;

/// A host that makes no room for this long is stalled. The window then opens, so that a failover does not block a
/// connection's other channels.
const STALL_TIMEOUT: Duration = Duration::from_millis(250);

/// Scales a size, so that a simulation's few messages can count as a flood.
pub(crate) fn weigh(bytes: usize) -> usize {
    bytes.saturating_mul(usize::try_from(simulation::traffic_weight()).unwrap_or(1))
}

struct Waiting {
    publishes: IntoIter<(PublishToken, SessionPublish)>,
    /// Dropping it lets the connection continue.
    _turn: oneshot::Sender<()>,
}

pub(super) struct Admission {
    start: Instant,
    window: Window,
    waiting: VecDeque<Waiting>,
    /// When a batch began to wait, or the host last made room for one.
    last_progress: Instant,
}

impl Admission {
    pub(super) fn new() -> Self {
        let start = Instant::now();
        Self { start, window: Window::default(), waiting: VecDeque::new(), last_progress: start }
    }

    pub(super) fn hold(&mut self, batch: Vec<(PublishToken, SessionPublish)>, turn: oneshot::Sender<()>) {
        if self.waiting.is_empty() {
            self.last_progress = Instant::now();
        }
        self.waiting.push_back(Waiting { publishes: batch.into_iter(), _turn: turn });
    }

    /// Passes on as many publishes as the window allows.
    pub(super) fn admit(&mut self, home: &mut HomeSession) {
        let now = Instant::now();
        if self.deadline().is_some_and(|deadline| deadline <= now) {
            self.window.open();
            self.last_progress = now;
        }
        if self.admit_up_to(self.window.bytes(), home) {
            self.last_progress = now;
        }
        self.window.observe(now - self.start, home.unconfirmed_sequences(), weigh(home.unconfirmed_bytes()));
    }

    pub(super) fn admit_all(&mut self, home: &mut HomeSession) {
        self.admit_up_to(usize::MAX, home);
    }

    /// Returns when [`Self::admit`] must be called at the latest.
    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.waiting.is_empty()).then(|| self.last_progress + STALL_TIMEOUT)
    }

    /// Forgets the measurements, because the next leader has its own latency.
    pub(super) fn reset(&mut self) {
        self.window = Window::default();
    }

    /// Returns whether any publish was admitted.
    fn admit_up_to(&mut self, limit: usize, home: &mut HomeSession) -> bool {
        let before = home.unconfirmed_count();
        while let Some(Waiting { publishes, .. }) = self.waiting.front_mut()
            && weigh(home.unconfirmed_bytes()) < limit
        {
            if let Some((token, publish)) = publishes.next() {
                home.publish(token, publish);
            }
            if publishes.as_slice().is_empty() {
                self.waiting.pop_front();
            }
        }
        home.unconfirmed_count() > before
    }
}
