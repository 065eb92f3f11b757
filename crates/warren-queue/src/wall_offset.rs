//! Converts between a host's time and the wall clock, in which clients and operators name points in time.

use warren_types::UnixMillis;

/// How far the wall clock is ahead of a host's time, in milliseconds. It is zero except for transient queues, whose
/// time ignores the wall clock's steps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WallOffset(pub i64);

impl WallOffset {
    /// Converts a time of the host.
    #[must_use]
    pub fn to_wall(self, time: UnixMillis) -> UnixMillis {
        UnixMillis(time.0.saturating_add_signed(self.0))
    }

    /// Converts a time of the wall clock.
    #[must_use]
    pub fn to_host(self, time: UnixMillis) -> UnixMillis {
        UnixMillis(time.0.saturating_add_signed(self.0.saturating_neg()))
    }
}
