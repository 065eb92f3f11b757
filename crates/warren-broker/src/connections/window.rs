//! Keeps earlier samples of counters, from which listings compute rates.

use std::time::{Duration, Instant};

/// The minimum period over which a rate is measured.
const PERIOD_MIN: Duration = Duration::from_secs(5);

/// Two earlier samples of some counters.
#[derive(Debug)]
pub(crate) struct Window<T>([(T, Instant); 2]);

impl<T: Copy + Default> Default for Window<T> {
    fn default() -> Self {
        Self([(T::default(), Instant::now()); 2])
    }
}

impl<T: Copy> Window<T> {
    /// Takes the current values, and returns earlier ones with their age in milliseconds.
    pub(crate) fn sample(&mut self, current: T) -> (T, u64) {
        let (now, [_, newer]) = (Instant::now(), self.0);
        if now.saturating_duration_since(newer.1) >= PERIOD_MIN {
            self.0 = [newer, (current, now)];
        }
        let [(before, since), _] = self.0;
        let age = now.saturating_duration_since(since).max(PERIOD_MIN);
        (before, u64::try_from(age.as_millis()).unwrap_or(u64::MAX))
    }
}
