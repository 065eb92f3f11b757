//! Prints a progress line to stderr once per second.

use crate::arguments::Plan;
use crate::clock::{SECOND_NS, ns_as_seconds};
use crate::ledger::Counts;
use crate::measurements::Measurements;
use crate::report::grouped::grouped;

/// Prints progress lines. Keeps the time and counts of the previous line to compute rates.
#[derive(Debug)]
pub(crate) struct Progress {
    quiet: bool,
    start_ns: u64,
    last_ns: u64,
    last: Counts,
}

impl Progress {
    /// Starts the first interval at `start_ns`.
    pub(crate) fn new(plan: &Plan, start_ns: u64) -> Self {
        Self { quiet: plan.common.quiet, start_ns, last_ns: start_ns, last: Counts::default() }
    }

    /// Whether a second has passed since the last line.
    pub(crate) fn is_due(&self, now_ns: u64) -> bool {
        now_ns.saturating_sub(self.last_ns) >= SECOND_NS
    }

    /// Prints a line.
    pub(crate) fn print(&mut self, now_ns: u64, measurements: &Measurements, in_flight: u64) {
        let counts = measurements.ledger.counts;
        if !self.quiet {
            let seconds = ns_as_seconds(now_ns - self.last_ns);
            let rate = |now: u64, before: u64| grouped(((now - before) as f64 / seconds) as u64);
            eprintln!(
                "{:>4} s  published {} ({}/s)  confirmed {} ({}/s, {} in flight)  delivered {} ({}/s)  confirm \
                 p50 {} ms{}",
                (now_ns - self.start_ns) / SECOND_NS,
                grouped(counts.published),
                rate(counts.published, self.last.published),
                grouped(counts.confirmed),
                rate(counts.confirmed, self.last.confirmed),
                grouped(in_flight),
                grouped(counts.delivered),
                rate(counts.delivered, self.last.delivered),
                measurements.confirm.p50_ms(),
                if measurements.blocked > 0 { "  (the broker has blocked publishers)" } else { "" },
            );
        }
        self.last_ns = now_ns;
        self.last = counts;
    }
}
