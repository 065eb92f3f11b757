//! A queue's counters and their rates. They cover this leader's term; `shard::inherited` has those of earlier
//! leaders.

use warren_proto::session::QueueCounters;
use warren_types::UnixMillis;
use warren_types::rates::RateWindow;

use super::ack_times::AckTimes;
use super::capacity::Capacity;

/// The numbers of messages that are ready, unacknowledged, and waiting for a retry.
pub(super) type Lengths = [u64; 3];

/// The current totals, and their recent changes.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    total: QueueCounters,
    capacity: Capacity,
    ack_times: AckTimes,
    /// The lengths before the first activity.
    initial_lengths: Lengths,
    /// `None` for a queue without any activity yet.
    windows: Option<Box<Windows>>,
}

#[derive(Debug)]
struct Windows {
    counters: RateWindow<{ QueueCounters::COUNT }>,
    /// Growth is measured on the lengths themselves, because messages also leave without an ack.
    lengths: RateWindow<3>,
    increased_at: UnixMillis,
}

impl Windows {
    fn starting_at(total: QueueCounters, lengths: Lengths, increased_at: UnixMillis) -> Box<Self> {
        let (counters, lengths) =
            (RateWindow::starting_at(total.to_array()), RateWindow::starting_at(lengths));
        Box::new(Self { counters, lengths, increased_at })
    }
}

impl Meter {
    /// Creates the meter of an empty queue, which continues from counters that last increased at `active_at`.
    pub(crate) fn resume(total: QueueCounters, active_at: UnixMillis) -> Self {
        Self { total, windows: Some(Windows::starting_at(total, [0; 3], active_at)), ..Self::default() }
    }

    pub(crate) fn total(&self) -> QueueCounters {
        self.total
    }

    pub(crate) fn total_mut(&mut self) -> &mut QueueCounters {
        &mut self.total
    }

    pub(super) fn update_capacity(&mut self, has_capacity: bool, now: UnixMillis) {
        self.capacity.update(has_capacity, now);
    }

    pub(super) fn capacity_at(&self, now: UnixMillis) -> u32 {
        self.capacity.at(now)
    }

    pub(super) fn on_settled(&mut self, delivered_at: UnixMillis) {
        self.ack_times.on_settled(delivered_at);
    }

    pub(super) fn slowest_ack_ms(&self) -> u64 {
        self.ack_times.slowest_ms()
    }

    /// Takes a sample. Call it whenever the counters or the lengths may have changed.
    pub(super) fn sample(&mut self, now: UnixMillis, lengths: Lengths) {
        self.ack_times.sample(now);
        if self.windows.is_none() {
            // The messages that a new leader finds in the store are no growth.
            for (initial, length) in self.initial_lengths.iter_mut().zip(lengths) {
                *initial = (*initial).max(length.saturating_sub(self.total.publish));
            }
            if self.total == QueueCounters::default() && lengths == self.initial_lengths {
                return;
            }
            self.windows =
                Some(Windows::starting_at(QueueCounters::default(), self.initial_lengths, UnixMillis(0)));
        }
        let Some(windows) = &mut self.windows else { return };
        if windows.counters.record(self.total.to_array(), now) {
            windows.increased_at = now;
        }
        windows.lengths.record(lengths, now);
    }

    /// When the counters last increased; 0 if they never did.
    pub(crate) fn active_at(&self) -> UnixMillis {
        self.windows.as_ref().map_or(UnixMillis(0), |windows| windows.increased_at)
    }

    /// Returns the rates of the counters.
    pub(super) fn rates(&self, now: UnixMillis) -> QueueCounters {
        let rates = self.windows.as_ref().map(|windows| windows.counters.rates(now));
        rates.map(QueueCounters::from_array).unwrap_or_default()
    }

    /// Returns the rates of change of the [`Lengths`].
    pub(super) fn growth(&self, now: UnixMillis) -> [i64; 3] {
        self.windows.as_ref().map(|windows| windows.lengths.signed_rates(now)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Publishes ten messages per second for 20 s, and returns the publish rate and the growth in thousandths per second.
    fn measure(ready: impl Fn(u64) -> u64) -> (u64, i64) {
        let mut meter = Meter::default();
        for count in 1..=200 {
            meter.total_mut().publish += 1;
            meter.sample(UnixMillis(1_000_000 + count * 100), [ready(count), 0, 0]);
        }
        let now = UnixMillis(1_020_000);
        (meter.rates(now).publish, meter.growth(now)[0])
    }

    #[test]
    fn growth_is_the_change_in_length_however_the_messages_leave() {
        let (publish, growth) = measure(|count| count);
        assert!(
            (9_500..=10_500).contains(&publish) && (9_500..=10_500).contains(&growth),
            "{publish} {growth}"
        );
        assert_eq!(measure(|count| count.min(50)), (publish, 0), "a queue at its length limit");
    }

    #[test]
    fn the_backlog_that_a_new_leader_finds_is_no_growth() {
        let mut meter = Meter::default();
        meter.total_mut().publish += 6;
        meter.sample(UnixMillis(1_000_000), [50_006, 0, 0]);
        assert_eq!(meter.growth(UnixMillis(1_005_000)), [1_000, 0, 0]);
    }

    #[test]
    fn old_activity_is_not_counted_as_recent() {
        let mut meter = Meter::default();
        meter.total_mut().publish += 6;
        meter.sample(UnixMillis(1_000_000), [0; 3]);
        assert_eq!([1_005_000, 1_010_000].map(|now| meter.rates(UnixMillis(now)).publish), [1_000, 0]);
        assert_eq!((meter.total().publish, meter.active_at()), (6, UnixMillis(1_000_000)));
    }
}
