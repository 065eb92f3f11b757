//! Rate-limits the logging of refused requests, per source and in total, so that a client guessing passwords
//! cannot fill the disk or crowd out another client's log lines. Suppressed lines are counted.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Length of a rate-limiting window.
const WINDOW: Duration = Duration::from_secs(10);
/// Maximum number of lines per source in a window.
const LINES_PER_SOURCE: u32 = 5;
/// Maximum number of lines from all sources in a window, which also bounds the number of sources tracked.
const LINES_TOTAL: u32 = 50;

/// Whether to log a refused request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Log the request.
    Write,
    /// Count the request without logging it.
    Suppress,
    /// Count the request, which is the first to be suppressed, and log the total after this delay.
    SuppressFirst(Duration),
}

/// The number of lines logged in the current window, and the number suppressed.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    window_start: Option<Instant>,
    lines: u32,
    by_source: BTreeMap<Option<IpAddr>, u32>,
    suppressed: u64,
}

impl Throttle {
    pub(super) fn pass(&mut self, now: Instant, from: Option<IpAddr>) -> Verdict {
        let age = self.window_start.map(|window_start| now.saturating_duration_since(window_start));
        if age.is_none_or(|age| age >= WINDOW) {
            (self.window_start, self.lines) = (Some(now), 0);
            self.by_source.clear();
        }
        if self.lines < LINES_TOTAL {
            let lines = self.by_source.entry(from).or_default();
            if *lines < LINES_PER_SOURCE {
                *lines += 1;
                self.lines += 1;
                return Verdict::Write;
            }
        }
        self.suppressed += 1;
        match self.suppressed {
            1 => Verdict::SuppressFirst(WINDOW),
            _ => Verdict::Suppress,
        }
    }

    /// Returns and resets the number of suppressed lines.
    pub(super) fn take_suppressed(&mut self) -> u64 {
        std::mem::take(&mut self.suppressed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(number: u8) -> Option<IpAddr> {
        Some(IpAddr::from([10, 0, 0, number]))
    }

    #[test]
    fn one_source_does_not_hide_another_and_suppressed_lines_are_counted() {
        let (mut throttle, now) = (Throttle::default(), Instant::now());
        for _ in 0..LINES_PER_SOURCE {
            assert_eq!(throttle.pass(now, source(1)), Verdict::Write);
        }
        assert_eq!(throttle.pass(now, source(1)), Verdict::SuppressFirst(WINDOW));
        assert_eq!(throttle.pass(now, source(1)), Verdict::Suppress);
        assert_eq!(throttle.pass(now, source(2)), Verdict::Write);
        assert_eq!(throttle.pass(now + WINDOW, source(1)), Verdict::Write);
        assert_eq!((throttle.take_suppressed(), throttle.take_suppressed()), (2, 0));
    }

    #[test]
    fn total_lines_and_tracked_sources_are_bounded() {
        let (mut throttle, now) = (Throttle::default(), Instant::now());
        let written = (0..=u8::MAX).filter(|number| throttle.pass(now, source(*number)) == Verdict::Write);
        assert_eq!(written.count(), LINES_TOTAL as usize);
        assert_eq!(throttle.by_source.len(), LINES_TOTAL as usize);
        assert_eq!(throttle.take_suppressed(), 256 - u64::from(LINES_TOTAL));
    }
}
