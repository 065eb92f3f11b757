//! The state that the threads of a run share, and the thread that samples it.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use super::arguments::StreamArguments;
use crate::clock::{SECOND_NS, monotonic_ns, ns_as_seconds, process_cpu_ns, seconds_as_ns};
use crate::error::BenchError;
use crate::process::{Usage, usage};
use crate::report::grouped::grouped;

/// The schedule and the counters of a run. Threads update the counters once per socket read.
#[derive(Debug)]
pub(super) struct Run<'a> {
    pub(super) arguments: &'a StreamArguments,
    pub(super) start_ns: u64,
    pub(super) warmup_end_ns: u64,
    /// When publishing or replaying stops.
    pub(super) deadline_ns: u64,
    pub(super) confirmed: AtomicU64,
    /// Deliveries to all consumers.
    pub(super) delivered: AtomicU64,
    /// Bytes that all consumers have read.
    pub(super) delivered_bytes: AtomicU64,
    /// Number of publishers that still have messages to send or confirms to receive.
    pub(super) active_publishers: AtomicUsize,
    /// Set when a thread fails, to stop the others.
    pub(super) is_aborted: AtomicBool,
}

/// The counters and the resource usage at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) time_ns: u64,
    pub(super) confirmed: u64,
    pub(super) delivered: u64,
    pub(super) delivered_bytes: u64,
    pub(super) client_cpu_ns: u64,
    pub(super) broker: Option<Usage>,
}

impl<'a> Run<'a> {
    /// Starts the clock.
    pub(super) fn start(arguments: &'a StreamArguments) -> Self {
        let start_ns = monotonic_ns();
        Self {
            arguments,
            start_ns,
            warmup_end_ns: start_ns + seconds_as_ns(arguments.warmup),
            deadline_ns: arguments.duration_ns().map_or(u64::MAX, |duration_ns| start_ns + duration_ns),
            confirmed: AtomicU64::new(0),
            delivered: AtomicU64::new(0),
            delivered_bytes: AtomicU64::new(0),
            active_publishers: AtomicUsize::new(arguments.producers()),
            is_aborted: AtomicBool::new(false),
        }
    }

    pub(super) fn sample(&self) -> Sample {
        Sample {
            broker: usage(&self.arguments.common.pids),
            time_ns: monotonic_ns(),
            confirmed: self.confirmed.load(SeqCst),
            delivered: self.delivered.load(SeqCst),
            delivered_bytes: self.delivered_bytes.load(SeqCst),
            client_cpu_ns: process_cpu_ns(),
        }
    }

    /// Fails if the broker at `address` has made no progress with `request` for too long.
    pub(super) fn check_stall(
        &self,
        stalled_ns: u64,
        address: &str,
        request: &'static str,
    ) -> Result<(), BenchError> {
        if stalled_ns <= seconds_as_ns(self.arguments.patience) {
            return Ok(());
        }
        Err(BenchError::Timeout { address: address.to_owned(), request, waited_s: stalled_ns / SECOND_NS })
    }

    /// Prints progress every second until the sender of `finished` is dropped.
    ///
    /// Returns the sample at the end of the warm-up and the brokers' peak memory. The sample is `first` if
    /// there is no warm-up or the run ends during it.
    pub(super) fn monitor(&self, first: Sample, finished: &Receiver<()>) -> (Sample, u64) {
        let (mut baseline, mut previous, mut rss_peak_bytes) = (first, first, 0);
        loop {
            let is_warming_up = baseline.time_ns < self.warmup_end_ns;
            let warmup_end_ns = if is_warming_up { self.warmup_end_ns } else { u64::MAX };
            let wait_ns = warmup_end_ns.min(previous.time_ns + SECOND_NS).saturating_sub(monotonic_ns());
            if finished.recv_timeout(Duration::from_nanos(wait_ns)) != Err(RecvTimeoutError::Timeout) {
                return (baseline, rss_peak_bytes);
            }
            let sample = self.sample();
            rss_peak_bytes = rss_peak_bytes.max(sample.broker.map_or(0, |broker| broker.rss_bytes));
            if sample.time_ns >= warmup_end_ns {
                baseline = sample;
            }
            if sample.time_ns >= previous.time_ns + SECOND_NS {
                self.print_progress(&previous, &sample);
                previous = sample;
            }
        }
    }

    fn print_progress(&self, previous: &Sample, sample: &Sample) {
        if self.arguments.common.quiet {
            return;
        }
        let seconds = ns_as_seconds(sample.time_ns - previous.time_ns);
        let rate = |count: u64| grouped((count as f64 / seconds) as u64);
        eprintln!(
            "{:>4} s  confirmed {}/s  delivered {}/s",
            (sample.time_ns - self.start_ns) / SECOND_NS,
            rate(sample.confirmed - previous.confirmed),
            rate(sample.delivered - previous.delivered),
        );
    }
}
