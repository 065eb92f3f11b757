//! The monotonic clock and the process's CPU clock. Monotonic time counts from boot, so a publisher and a consumer in
//! different processes on one machine can compare it.

use rustix::time::{ClockId, Timespec, clock_gettime};

/// Nanoseconds in a second.
pub(crate) const SECOND_NS: u64 = 1_000_000_000;

/// Returns the monotonic time since boot, in nanoseconds.
pub(crate) fn monotonic_ns() -> u64 {
    nanoseconds(clock_gettime(ClockId::Monotonic))
}

/// Returns the user and system CPU time that this process has used so far, in nanoseconds.
pub(crate) fn process_cpu_ns() -> u64 {
    nanoseconds(clock_gettime(ClockId::ProcessCPUTime))
}

/// Converts nanoseconds to a `Timespec`.
pub(crate) fn timespec(ns: u64) -> Timespec {
    let (seconds, rest) = (ns / SECOND_NS, ns % SECOND_NS);
    Timespec { tv_sec: i64::try_from(seconds).unwrap_or(i64::MAX), tv_nsec: rest.cast_signed() }
}

/// Converts seconds to nanoseconds, clamping values that are negative or too large.
pub(crate) fn seconds_as_ns(seconds: f64) -> u64 {
    // About a century, so that sums of a few values cannot overflow.
    const MAX_SECONDS: f64 = 3.2e9;
    (seconds.clamp(0.0, MAX_SECONDS) * SECOND_NS as f64) as u64
}

/// Converts nanoseconds to seconds.
pub(crate) fn ns_as_seconds(ns: u64) -> f64 {
    ns as f64 / SECOND_NS as f64
}

fn nanoseconds(time: Timespec) -> u64 {
    time.tv_sec.cast_unsigned().saturating_mul(SECOND_NS).saturating_add(time.tv_nsec.cast_unsigned())
}
