//! The measurements of a run: the ledger, the latencies, and the time of the last event of each kind.

use crate::arguments::Plan;
use crate::clock::{monotonic_ns, process_cpu_ns};
use crate::error::BenchError;
use crate::latency::Latency;
use crate::ledger::{Counts, Ledger};
use crate::process::{Usage, usage};

/// The measurements, written by producers and consumers.
#[derive(Debug)]
pub(crate) struct Measurements {
    pub(crate) ledger: Ledger,
    /// Time from publish to confirm.
    pub(crate) confirm: Latency,
    /// Time from publish to delivery.
    pub(crate) delivery: Latency,
    pub(crate) last_publish_ns: u64,
    pub(crate) last_confirm_ns: u64,
    pub(crate) last_delivery_ns: u64,
    /// Time of the first delivery, or 0 if there has been none.
    pub(crate) first_delivery_ns: u64,
    /// Number of times that the broker blocked publishers (`connection.blocked`).
    pub(crate) blocked: u64,
}

impl Measurements {
    /// Creates empty measurements.
    pub(crate) fn new(ledger: Ledger) -> Result<Self, BenchError> {
        Ok(Self {
            ledger,
            confirm: Latency::new()?,
            delivery: Latency::new()?,
            last_publish_ns: 0,
            last_confirm_ns: 0,
            last_delivery_ns: 0,
            first_delivery_ns: 0,
            blocked: 0,
        })
    }

    /// Records the time of a delivery.
    #[inline]
    pub(crate) fn on_delivery(&mut self, now_ns: u64) {
        self.last_delivery_ns = now_ns;
        if self.first_delivery_ns == 0 {
            self.first_delivery_ns = now_ns;
        }
    }

    /// Returns the time of the last publish, confirm or delivery, or 0 if there was none.
    pub(crate) fn last_ns(&self) -> u64 {
        self.last_publish_ns.max(self.last_confirm_ns).max(self.last_delivery_ns)
    }
}

/// The measured period, which starts after the warm-up.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    /// When the window began.
    pub(crate) start_ns: u64,
    /// The counts at the start.
    pub(crate) counts: Counts,
    /// The brokers' resource usage at the start.
    pub(crate) usage: Option<Usage>,
    /// This process's CPU time at the start.
    pub(crate) process_cpu_ns: u64,
    /// The brokers' peak memory since the start.
    pub(crate) rss_peak_bytes: u64,
}

impl Window {
    /// Starts the period now. Clears the latencies and takes a snapshot of the counts.
    pub(crate) fn begin(plan: &Plan, measurements: &mut Measurements) -> Self {
        measurements.confirm.clear();
        measurements.delivery.clear();
        let usage = usage(&plan.common.pids);
        Self {
            start_ns: monotonic_ns(),
            counts: measurements.ledger.counts,
            usage,
            process_cpu_ns: process_cpu_ns(),
            rss_peak_bytes: usage.map_or(0, |usage| usage.rss_bytes),
        }
    }

    /// Samples the brokers' memory.
    pub(crate) fn sample_memory(&mut self, plan: &Plan) {
        let now = usage(&plan.common.pids).map_or(0, |usage| usage.rss_bytes);
        self.rss_peak_bytes = self.rss_peak_bytes.max(now);
    }
}
