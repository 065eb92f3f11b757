//! Tells bulk publishers from the connections that they must not delay.

use std::time::Duration;

use tokio::time::Instant;

/// The time that a byte takes at 4 MB/s, the highest sustained rate that is not bulk traffic.
const NANOS_PER_BYTE: u64 = 250;
/// How far a connection may be ahead of that rate, which is 256 KB.
const BURST: Duration = Duration::from_millis(64);
/// Bounds how long a connection counts as a bulk publisher after it has slowed down.
const DEBT_MAX: Duration = Duration::from_secs(1);

/// A leaky bucket.
#[derive(Debug, Default)]
pub(in crate::client) struct BulkDetector {
    empty_at: Option<Instant>,
}

impl BulkDetector {
    /// Counts a batch, and returns whether it is bulk traffic.
    pub(in crate::client) fn record(&mut self, now: Instant, bytes: usize) -> bool {
        let earlier = self.empty_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(now));
        let debt = earlier + Duration::from_nanos((bytes as u64).saturating_mul(NANOS_PER_BYTE));
        self.empty_at = Some(now + debt.min(DEBT_MAX));
        debt > BURST
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_flood_is_bulk_traffic_and_only_while_it_lasts() {
        let (mut detector, start) = (BulkDetector::default(), Instant::now());
        let mut record = |at_ms, bytes| detector.record(start + Duration::from_millis(at_ms), bytes);
        assert!((0..1000).all(|at_ms| !record(at_ms, 1300)));
        assert!(!record(1000, 200_000));
        assert!((1001..9000).all(|at_ms| record(at_ms, 200_000)));
        assert!(!record(10_000, 1300));
    }
}
