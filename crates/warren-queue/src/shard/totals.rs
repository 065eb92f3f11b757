//! Totals over a host's queues, for metrics.

use warren_proto::session::QueueCounters;
use warren_types::{QueueSettings, UnixMillis};

use super::HostLeader;
use super::inherited::InheritedCounters;
use crate::queue::Queue;
use crate::recent_waits::{Histogram, RecentWaits};
use crate::{DeathCounts, DeathReason, WaitTimes};

/// Totals over the queues of one type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Messages ready for delivery.
    pub ready: u64,
    /// Messages delivered and not settled.
    pub unacked: u64,
    /// Messages that are delayed.
    pub delayed: u64,
    /// The delayed messages that wait for a retry.
    pub retrying: u64,
    /// Body bytes of the ready messages.
    pub ready_bytes: u64,
    /// Body bytes of the messages delivered and not settled.
    pub unacked_bytes: u64,
    /// Number of consumers.
    pub consumers: u64,
    /// Counters since this leader was elected. They include deleted queues, so they never decrease.
    pub counted: QueueCounters,
    /// The messages that were dead-lettered or dropped since this leader was elected.
    pub deaths: DeathCounts,
    /// Ready messages in memory.
    pub loaded: u64,
    /// Approximate body bytes of the messages in memory.
    pub loaded_bytes: u64,
    /// The sum of the queues' consumer capacities, in thousandths.
    pub capacity: u64,
}

impl Totals {
    /// Adds two sets of totals.
    #[must_use]
    pub fn saturating_add(self, other: Self) -> Self {
        Self {
            ready: self.ready + other.ready,
            unacked: self.unacked + other.unacked,
            delayed: self.delayed + other.delayed,
            retrying: self.retrying + other.retrying,
            ready_bytes: self.ready_bytes.saturating_add(other.ready_bytes),
            unacked_bytes: self.unacked_bytes.saturating_add(other.unacked_bytes),
            consumers: self.consumers + other.consumers,
            counted: self.counted.saturating_add(other.counted),
            deaths: self.deaths.saturating_add(other.deaths),
            loaded: self.loaded.saturating_add(other.loaded),
            loaded_bytes: self.loaded_bytes.saturating_add(other.loaded_bytes),
            capacity: self.capacity.saturating_add(other.capacity),
        }
    }
}

/// Totals by declared queue type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TotalsByType {
    /// Classic queues.
    pub classic: Totals,
    /// Quorum queues.
    pub quorum: Totals,
    /// Streams.
    pub stream: Totals,
}

impl TotalsByType {
    /// Adds two sets of totals.
    #[must_use]
    pub fn saturating_add(self, other: Self) -> Self {
        Self {
            classic: self.classic.saturating_add(other.classic),
            quorum: self.quorum.saturating_add(other.quorum),
            stream: self.stream.saturating_add(other.stream),
        }
    }

    /// The sum over all types.
    #[must_use]
    pub fn all(self) -> Totals {
        self.classic.saturating_add(self.quorum).saturating_add(self.stream)
    }

    fn for_settings_mut(&mut self, settings: &QueueSettings) -> &mut Totals {
        match (&settings.stream, settings.is_quorum) {
            (Some(_), _) => &mut self.stream,
            (None, true) => &mut self.quorum,
            (None, false) => &mut self.classic,
        }
    }

    /// Returns `None` for a queue that holds the broker's own records.
    fn for_queue_mut(&mut self, queue: &Queue) -> Option<&mut Totals> {
        if queue.settings.holds_records {
            None
        } else if queue.schedule.is_stream() {
            Some(&mut self.stream)
        } else {
            Some(self.for_settings_mut(&queue.settings))
        }
    }
}

/// The statistics that do not belong to a queue in use.
#[derive(Debug, Default)]
pub(super) struct Metrics {
    /// Counters of deleted and idle queues.
    retained: TotalsByType,
    inherited: InheritedCounters,
    wait_times: WaitTimes,
    recent_waits: RecentWaits,
}

impl Metrics {
    /// Adds the counters of a queue whose full state is being dropped.
    pub(super) fn retain_counters(&mut self, queue: &Queue) {
        let Some(of_type) = self.retained.for_queue_mut(queue) else { return };
        of_type.counted = of_type.counted.saturating_add(queue.meter.total());
    }

    /// Subtracts the counters that an idle queue has brought back into use.
    pub(super) fn release_counters(&mut self, queue: &Queue) {
        let Some(of_type) = self.retained.for_queue_mut(queue) else { return };
        let missing = queue.meter.total().since(of_type.counted);
        of_type.counted = of_type.counted.since(queue.meter.total());
        // The queue may have been converted while it was idle.
        let other =
            if queue.settings.is_quorum { &mut self.retained.classic } else { &mut self.retained.quorum };
        other.counted = other.counted.since(missing);
    }

    /// Counts messages that have left a queue without being consumed.
    pub(super) fn count_deaths(&mut self, settings: &QueueSettings, reason: DeathReason, messages: u64) {
        if !settings.holds_records {
            self.retained.for_settings_mut(settings).deaths.count(settings, reason, messages);
        }
    }

    /// Counts a dead letter that its destination queues have stored.
    pub(super) fn count_dead_letter_stored(&mut self, settings: &QueueSettings) {
        self.retained.for_settings_mut(settings).deaths.confirmed += u64::from(settings.is_at_least_once());
    }

    pub(super) fn inherited(&self) -> &InheritedCounters {
        &self.inherited
    }

    pub(super) fn inherited_mut(&mut self) -> &mut InheritedCounters {
        &mut self.inherited
    }

    /// Returns where deliveries record their waits: for the host, and for the queue that is being served.
    pub(super) fn wait_recorders(&mut self) -> (&mut WaitTimes, &mut Histogram) {
        (&mut self.wait_times, &mut self.recent_waits.pending)
    }

    pub(super) fn recent_waits_mut(&mut self) -> &mut RecentWaits {
        &mut self.recent_waits
    }
}

impl HostLeader {
    /// Returns the times that messages have waited for their first delivery under this leader.
    #[must_use]
    pub fn wait_times(&self) -> WaitTimes {
        self.metrics.wait_times
    }

    /// Returns the totals over the queues of users' messages. The cost is linear in the number of queues that are
    /// not idle and of unacknowledged messages.
    #[must_use]
    pub fn totals(&self, now: UnixMillis) -> TotalsByType {
        let mut totals = self.metrics.retained;
        for queue in self.queues.values() {
            let Some(of_type) = totals.for_queue_mut(queue) else { continue };
            let counts = queue.counts_at(now);
            *of_type = of_type.saturating_add(Totals {
                ready: counts.ready,
                unacked: counts.unacked,
                delayed: counts.delayed,
                retrying: counts.detail.retrying,
                ready_bytes: counts.ready_bytes,
                unacked_bytes: counts.unacked_bytes,
                consumers: counts.consumers.into(),
                counted: counts.total,
                deaths: DeathCounts::default(),
                loaded: counts.detail.loaded,
                loaded_bytes: counts.detail.loaded_bytes,
                capacity: counts.detail.capacity.into(),
            });
        }
        totals
    }
}
