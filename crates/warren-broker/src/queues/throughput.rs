//! Measures a host's publishes and deliveries per second. Operators read the rate without a request to the host.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use warren_proto::session::{HomeFrame, LeaderFrame, SessionResponse};
use warren_types::UnixMillis;
use warren_types::rates::RateWindow;

/// Minimum interval between updates of the rate, which keeps its lock off the hot path.
const UPDATE_INTERVAL: Duration = Duration::from_millis(200);

/// The rate of a host's messages.
pub(crate) struct Throughput {
    started: Instant,
    window: Mutex<RateWindow<1>>,
}

impl Throughput {
    /// Returns the publishes and deliveries per [`PERIOD_MS`](warren_types::rates::PERIOD_MS).
    pub(crate) fn rate(&self) -> u64 {
        let [rate] = self.window.lock().rates(self.time_of(Instant::now()));
        rate
    }

    /// The window needs only differences, so it runs on the monotonic clock.
    fn time_of(&self, instant: Instant) -> UnixMillis {
        let elapsed = instant.saturating_duration_since(self.started);
        UnixMillis(u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX))
    }
}

/// Counts the messages in a host's frames.
pub(super) struct ThroughputMeter {
    messages: u64,
    updated_at: Instant,
    pub(super) throughput: Arc<Throughput>,
}

impl ThroughputMeter {
    pub(super) fn new(now: Instant) -> Self {
        let throughput = Arc::new(Throughput { started: now, window: Mutex::default() });
        Self { messages: 0, updated_at: now, throughput }
    }

    pub(super) fn on_received(&mut self, frame: &HomeFrame) {
        if let HomeFrame::Publish { messages, .. } = frame {
            self.messages += messages.iter().map(|publish| u64::from(publish.message.records())).sum::<u64>();
        }
    }

    pub(super) fn on_sent(&mut self, frame: &LeaderFrame) {
        if let LeaderFrame::Deliver { deliveries, .. } = frame {
            self.messages += deliveries.len() as u64;
        } else if let LeaderFrame::Reply { response: SessionResponse::Got { delivery, .. }, .. } = frame {
            self.messages += u64::from(delivery.is_some());
        }
    }

    /// Updates the rate if that is due.
    pub(super) fn poll(&mut self, now: Instant) {
        if now >= self.updated_at + UPDATE_INTERVAL {
            self.updated_at = now;
            self.throughput.window.lock().record([self.messages], self.throughput.time_of(now));
        }
    }
}
