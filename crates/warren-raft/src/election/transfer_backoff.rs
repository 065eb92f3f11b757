//! Exponential backoff for leadership transfers, so that a flapping link does not keep moving leaders.

use std::time::{Duration, Instant};

/// A transfer within this many backoff periods of the previous one is assumed to have the same cause.
const RECURRENCE_PERIODS: u32 = 4;

/// The backoff between leadership transfers. The delay doubles each time the cause of a transfer recurs.
#[derive(Debug)]
pub(crate) struct TransferBackoff {
    min: Duration,
    max: Duration,
    delay: Duration,
    last: Option<Instant>,
}

impl TransferBackoff {
    pub(crate) fn new(min: Duration, max: Duration) -> Self {
        Self { min, max, delay: min, last: None }
    }

    /// Whether the backoff has elapsed.
    pub(crate) fn allows(&self, now: Instant) -> bool {
        self.last.is_none_or(|last| now.saturating_duration_since(last) >= self.delay)
    }

    /// Records a transfer and starts the next backoff.
    pub(crate) fn record_transfer(&mut self, now: Instant) {
        let since_last = self.last.replace(now).map(|last| now.saturating_duration_since(last));
        let has_recurred = since_last.is_some_and(|since_last| since_last < self.delay * RECURRENCE_PERIODS);
        self.delay = if has_recurred { (self.delay * 2).min(self.max) } else { self.min };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_grows_while_the_cause_recurs_and_resets_later() {
        let began = Instant::now();
        let at = |s| began + Duration::from_secs(s);
        let mut backoff = TransferBackoff::new(Duration::from_secs(2), Duration::from_secs(16));
        assert!(backoff.allows(began));
        let mut times = Vec::new();
        for second in 0..60 {
            if backoff.allows(at(second)) {
                backoff.record_transfer(at(second));
                times.push(second);
            }
        }
        assert_eq!(times, [0, 2, 6, 14, 30, 46]);
        backoff.record_transfer(at(200));
        assert!(!backoff.allows(at(201)) && backoff.allows(at(202)));
    }
}
