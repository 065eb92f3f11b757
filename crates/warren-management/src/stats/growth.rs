//! How fast the message counts of queues change.

use warren_broker::admin::{Counts, Detail, QueueCounters};
use warren_types::rates::PERIOD_MS;

/// Changes per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Growth {
    pub(crate) ready: f64,
    pub(crate) unacked: f64,
    retrying: f64,
}

impl Growth {
    pub(crate) fn of(counts: &Counts) -> Self {
        Self::new(&counts.detail, counts.recent, counts.recent_ms)
    }

    pub(crate) fn new(detail: &Detail, recent: QueueCounters, recent_ms: u64) -> Self {
        if recent_ms != PERIOD_MS {
            return Self::from_counters(recent, recent_ms);
        }
        let [ready, unacked, retrying] = [detail.ready_growth, detail.unacked_growth, detail.retrying_growth]
            .map(|change| change as f64 * 1_000.0 / PERIOD_MS as f64);
        Self { ready, unacked, retrying }
    }

    /// Estimates the growth for a leader of release 0.4.0, which reports only its counters.
    fn from_counters(recent: QueueCounters, recent_ms: u64) -> Self {
        let QueueCounters { publish, deliver, deliver_no_ack, get, get_no_ack, redeliver, ack, .. } = recent;
        let rate = |count: u64| per_second(count, recent_ms);
        Self {
            ready: rate(publish + redeliver) - rate(deliver + deliver_no_ack + get + get_no_ack),
            unacked: rate(deliver + get) - rate(redeliver + ack),
            retrying: 0.0,
        }
    }

    /// The growth of all messages that are ready, unacknowledged or waiting for a retry.
    pub(crate) fn messages(self) -> f64 {
        self.ready + self.unacked + self.retrying
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            ready: self.ready + other.ready,
            unacked: self.unacked + other.unacked,
            retrying: self.retrying + other.retrying,
        }
    }
}

pub(crate) fn per_second(count: u64, ms: u64) -> f64 {
    // Both numbers are small enough for a float to hold them exactly.
    if ms == 0 { 0.0 } else { count as f64 * 1000.0 / ms as f64 }
}
