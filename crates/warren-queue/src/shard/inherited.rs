//! Carries the queues' counters to the next leader when a shard moves towards its traffic.
//!
//! They are added only to the counts of single queues. The host's totals leave them out, because the previous leader's
//! node still reports them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use warren_proto::session::{Counts, QueueCounters};
use warren_types::QueueId;
use warren_types::rates::PERIOD_MS;

use super::HostLeader;

/// Maximum number of queues whose counters are passed on. It bounds the leadership offer and the next leader's listings.
const QUEUES_MAX: usize = 4096;

/// Each queue's counters under earlier leaders, and when they last increased.
#[derive(Debug, Default)]
pub(super) struct InheritedCounters(BTreeMap<QueueId, (QueueCounters, u64)>);

impl InheritedCounters {
    pub(super) fn add_to(&self, mut counts: Counts) -> Counts {
        if let Some((total, active_at)) = self.0.get(&counts.queue) {
            counts.total = counts.total.saturating_add(*total);
            counts.inherited = *total;
            counts.detail.active_at = counts.detail.active_at.max(*active_at);
        }
        counts
    }

    /// Adds the counters to a listing, including those of the queues that this leader has not used.
    pub(super) fn add_to_list(&self, mut list: Vec<Counts>) -> Vec<Counts> {
        if self.0.is_empty() {
            return list;
        }
        let mut unlisted = self.0.clone();
        for counts in &list {
            unlisted.remove(&counts.queue);
        }
        let unused = |queue| Counts { queue, recent_ms: PERIOD_MS, ..Counts::default() };
        list.extend(unlisted.into_keys().map(unused));
        list.into_iter().map(|counts| self.add_to(counts)).collect()
    }

    pub(super) fn remove(&mut self, queue: QueueId) {
        self.0.remove(&queue);
    }
}

impl HostLeader {
    /// Returns the counters of the most recently active queues, for the next leader. All other counts are 0.
    #[must_use]
    pub fn counters_to_pass_on(&self) -> Vec<Counts> {
        let counters = |queue, total, active_at| {
            let mut counts = Counts { queue, total, ..Counts::default() };
            counts.detail.active_at = active_at;
            counts
        };
        let in_use = self
            .queues
            .values()
            .map(|queue| counters(queue.id, queue.meter.total(), queue.meter.active_at().0));
        let mut list = self.metrics.inherited().add_to_list(in_use.chain(self.idle.list()).collect());
        list.retain(|counts| counts.total != QueueCounters::default());
        list.sort_by_key(|counts| Reverse(counts.detail.active_at));
        let most_recent = list.into_iter().take(QUEUES_MAX);
        most_recent.map(|counts| counters(counts.queue, counts.total, counts.detail.active_at)).collect()
    }

    /// Continues from the previous leader's [counters](Self::counters_to_pass_on).
    pub fn inherit_counters(&mut self, counters: &[Counts]) {
        let entry = |counts: &Counts| (counts.queue, (counts.total, counts.detail.active_at));
        *self.metrics.inherited_mut() =
            InheritedCounters(counters.iter().take(QUEUES_MAX).map(entry).collect());
    }
}
