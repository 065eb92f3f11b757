//! A host's idle queues. The rest of the leader treats them like queues that it has never used, and
//! `HostLeader::queue` restores their full state on the next use.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;

use warren_proto::session::{Counts, QueueCounters};
use warren_types::rates::PERIOD_MS;
use warren_types::{QueueId, UnixMillis};

use crate::queue::{IdleQueue, Meter};

/// Maximum number of idle queues whose counters are kept. Listings include each of them, so the limit keeps the cost
/// of a listing independent of the number of idle queues. The counters of the least recently active queue are dropped.
const COUNTERS_MAX: usize = 1024;

/// The idle queues of one host.
#[derive(Debug, Default)]
pub(super) struct IdleQueues {
    by_id: BTreeMap<QueueId, IdleQueue>,
    /// The counters of recently active queues, and when they last increased.
    counters: BTreeMap<QueueId, (QueueCounters, UnixMillis)>,
    /// The keys of `counters`, least recently active first.
    by_activity: BTreeSet<(UnixMillis, QueueId)>,
}

impl IdleQueues {
    pub(super) fn insert(&mut self, id: QueueId, queue: IdleQueue, meter: &Meter) {
        self.by_id.insert(id, queue);
        if meter.total() == QueueCounters::default() {
            return;
        }
        self.counters.insert(id, (meter.total(), meter.active_at()));
        self.by_activity.insert((meter.active_at(), id));
        if self.counters.len() > COUNTERS_MAX
            && let Some((_, oldest)) = self.by_activity.pop_first()
        {
            self.counters.remove(&oldest);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(super) fn contains(&self, id: QueueId) -> bool {
        self.by_id.contains_key(&id)
    }

    pub(super) fn ids(&self, range: impl RangeBounds<QueueId>) -> impl Iterator<Item = QueueId> {
        self.by_id.range(range).map(|(id, _)| *id)
    }

    pub(super) fn get_mut(&mut self, id: QueueId) -> Option<&mut IdleQueue> {
        self.by_id.get_mut(&id)
    }

    pub(super) fn get_or_insert(&mut self, id: QueueId, now: UnixMillis) -> &mut IdleQueue {
        self.by_id.entry(id).or_insert_with(|| IdleQueue::new(now))
    }

    /// Removes a queue, and returns it with the counters that were kept.
    pub(super) fn remove(&mut self, id: QueueId) -> Option<(IdleQueue, Meter)> {
        let queue = self.by_id.remove(&id)?;
        let Some((total, active_at)) = self.counters.remove(&id) else {
            return Some((queue, Meter::default()));
        };
        self.by_activity.remove(&(active_at, id));
        Some((queue, Meter::resume(total, active_at)))
    }

    pub(super) fn counts(&self, id: QueueId) -> Option<Counts> {
        self.by_id.get(&id)?;
        let (total, active_at) = self.counters.get(&id).copied().unwrap_or_default();
        let mut counts = Counts { queue: id, total, recent_ms: PERIOD_MS, ..Counts::default() };
        counts.detail.active_at = active_at.0;
        Some(counts)
    }

    /// Returns the counts of the queues whose counters were kept. All counts of the others are 0.
    pub(super) fn list(&self) -> impl Iterator<Item = Counts> {
        self.counters.keys().filter_map(|id| self.counts(*id))
    }
}
