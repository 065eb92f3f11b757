//! Exponential backoff for leadership transfers, so that leaders do not follow a flapping link.

use std::time::{Duration, Instant};

/// A cause that recurs within this many backoff periods counts as the same one.
const RELAPSE_TIMES: u32 = 4;

/// A delay after each transfer, doubled whenever its cause recurs.
#[derive(Debug)]
pub(crate) struct TransferBackoff {
    least: Duration,
    most: Duration,
    pause: Duration,
    last: Option<Instant>,
}

impl TransferBackoff {
    pub(crate) fn new(least: Duration, most: Duration) -> Self {
        Self { least, most, pause: least, last: None }
    }

    /// Whether the backoff has elapsed.
    pub(crate) fn allows(&self, now: Instant) -> bool {
        self.last.is_none_or(|last| now.saturating_duration_since(last) >= self.pause)
    }

    /// Records a transfer and starts the next backoff.
    pub(crate) fn begin_pause(&mut self, now: Instant) {
        let rested = self.last.replace(now).map(|last| now.saturating_duration_since(last));
        let is_relapse = rested.is_some_and(|rested| rested < self.pause * RELAPSE_TIMES);
        self.pause = if is_relapse { (self.pause * 2).min(self.most) } else { self.least };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_while_the_reason_comes_back_and_are_short_again_after_a_while() {
        let began = Instant::now();
        let at = |s| began + Duration::from_secs(s);
        let mut restraint = TransferBackoff::new(Duration::from_secs(2), Duration::from_secs(16));
        assert!(restraint.allows(began));
        let mut times = Vec::new();
        for second in 0..60 {
            if restraint.allows(at(second)) {
                restraint.begin_pause(at(second));
                times.push(second);
            }
        }
        assert_eq!(times, [0, 2, 6, 14, 30, 46]);
        restraint.begin_pause(at(200));
        assert!(!restraint.allows(at(201)) && restraint.allows(at(202)));
    }
}
