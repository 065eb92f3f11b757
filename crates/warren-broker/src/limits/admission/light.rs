//! Recognizes light publishers, which floods must not delay. Pure.

use std::time::{Duration, Instant};

/// The period over which a connection's rate is measured.
const PERIOD: Duration = Duration::from_millis(100);
/// The highest rate of a light publisher, which is about 3,000 messages of 1 KiB per second.
const LIGHT_BYTES_PER_MS: u128 = 4000;

/// Measures the publish rate of one connection.
#[derive(Debug, Default)]
pub(super) struct RateMeter {
    /// The start of the current period, and the bytes since then.
    period: Option<(Instant, usize)>,
    has_completed_period: bool,
}

impl RateMeter {
    /// Counts a batch. Returns whether it ends a period in which the connection was a light publisher.
    pub(super) fn record(&mut self, now: Instant, bytes: usize) -> bool {
        let (since, counted) = self.period.get_or_insert((now, 0));
        let elapsed = now.saturating_duration_since(*since);
        if elapsed < PERIOD {
            *counted += bytes;
            return false;
        }
        let is_light = is_light(*counted, elapsed);
        (self.period, self.has_completed_period) = (Some((now, bytes)), true);
        is_light
    }

    /// Whether a connection that closes now was a light publisher, although it has not completed a period.
    pub(super) fn was_briefly_light(&self) -> bool {
        !self.has_completed_period && self.period.is_some_and(|(_, bytes)| is_light(bytes, PERIOD))
    }
}

fn is_light(bytes: usize, elapsed: Duration) -> bool {
    bytes as u128 <= elapsed.as_millis() * LIGHT_BYTES_PER_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Publishes 100 batches, and returns whether the connection counted as light at any time.
    fn is_ever_light(every_ms: u64, bytes: usize) -> bool {
        let (mut meter, start) = (RateMeter::default(), Instant::now());
        (0..100).any(|number| meter.record(start + Duration::from_millis(number * every_ms), bytes))
            || meter.was_briefly_light()
    }

    #[test]
    fn steady_rare_and_brief_publishers_are_light_but_no_part_of_a_flood_is() {
        assert!(is_ever_light(5, 1300));
        assert!(is_ever_light(10_000, 1_000_000));
        assert!(is_ever_light(0, 1300));
        assert!(!is_ever_light(5, 80_000));
        assert!(!is_ever_light(0, 80_000));
    }
}
