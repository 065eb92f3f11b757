//! The coordinator's two clocks.

use warren_types::UnixMillis;

/// A reading of both clocks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Timestamp {
    /// For times that are stored, or compared with the primary's.
    pub wall: UnixMillis,
    /// For deadlines and intervals. It counts from any fixed point.
    pub monotonic_ms: i64,
}

impl Timestamp {
    /// Returns the milliseconds since `earlier`.
    #[must_use]
    pub fn ms_since(self, earlier: Self) -> u64 {
        u64::try_from(self.monotonic_ms.saturating_sub(earlier.monotonic_ms)).unwrap_or(0)
    }

    /// Returns the monotonic time after a delay.
    pub(crate) fn deadline(self, delay_ms: u64) -> i64 {
        self.monotonic_ms.saturating_add_unsigned(delay_ms)
    }

    /// Converts a time that an earlier coordinator has stored. If it is in the future, one of the clocks is wrong, so it
    /// must not count as recent.
    pub(crate) fn convert_stored(self, wall_ms: u64) -> Self {
        let monotonic_ms = self.monotonic_ms.saturating_sub_unsigned(self.wall.0.abs_diff(wall_ms));
        Self { wall: UnixMillis(wall_ms), monotonic_ms }
    }
}
