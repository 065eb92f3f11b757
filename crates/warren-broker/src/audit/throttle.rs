//! Limits the refusals that are written: a few of each source and not many in all, so that a client that
//! guesses passwords neither fills the disk nor hides another. The others are counted.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Length of a window.
const WINDOW: Duration = Duration::from_secs(10);
/// Most lines of one source in a window.
const OF_SOURCE: u32 = 5;
/// Maximum number of lines from all sources in a window, which also bounds the number of sources tracked.
const OF_ALL: u32 = 50;

/// What to do with a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Write the refusal.
    Write,
    /// Only count the refusal.
    LeaveOut,
    /// Only count the refusal, as the first one left out; write the number of those left out after this time.
    LeaveOutFirst(Duration),
}

/// The lines written in the current window, and the number of refusals left out since it was last written.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    began: Option<Instant>,
    lines: u32,
    by_source: BTreeMap<Option<IpAddr>, u32>,
    left_out: u64,
}

impl Throttle {
    pub(super) fn pass(&mut self, now: Instant, from: Option<IpAddr>) -> Verdict {
        let age = self.began.map(|began| now.saturating_duration_since(began));
        if age.is_none_or(|age| age >= WINDOW) {
            (self.began, self.lines) = (Some(now), 0);
            self.by_source.clear();
        }
        if self.lines < OF_ALL {
            let lines = self.by_source.entry(from).or_default();
            if *lines < OF_SOURCE {
                *lines += 1;
                self.lines += 1;
                return Verdict::Write;
            }
        }
        self.left_out += 1;
        match self.left_out {
            1 => Verdict::LeaveOutFirst(WINDOW),
            _ => Verdict::LeaveOut,
        }
    }

    /// The number of refusals left out since the last call.
    pub(super) fn sum_up(&mut self) -> u64 {
        std::mem::take(&mut self.left_out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(number: u8) -> Option<IpAddr> {
        Some(IpAddr::from([10, 0, 0, number]))
    }

    #[test]
    fn one_source_does_not_hide_another_and_what_is_left_out_is_counted() {
        let (mut throttle, now) = (Throttle::default(), Instant::now());
        for _ in 0..OF_SOURCE {
            assert_eq!(throttle.pass(now, source(1)), Verdict::Write);
        }
        assert_eq!(throttle.pass(now, source(1)), Verdict::LeaveOutFirst(WINDOW));
        assert_eq!(throttle.pass(now, source(1)), Verdict::LeaveOut);
        assert_eq!(throttle.pass(now, source(2)), Verdict::Write);
        assert_eq!(throttle.pass(now + WINDOW, source(1)), Verdict::Write);
        assert_eq!((throttle.sum_up(), throttle.sum_up()), (2, 0));
    }

    #[test]
    fn many_sources_are_neither_all_written_nor_all_remembered() {
        let (mut throttle, now) = (Throttle::default(), Instant::now());
        let written = (0..=u8::MAX).filter(|number| throttle.pass(now, source(*number)) == Verdict::Write);
        assert_eq!(written.count(), OF_ALL as usize);
        assert_eq!(throttle.by_source.len(), OF_ALL as usize);
        assert_eq!(throttle.sum_up(), 256 - u64::from(OF_ALL));
    }
}
