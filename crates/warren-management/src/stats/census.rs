//! A snapshot of all queue counts. It stores only the sortable statistics, and none for idle queues.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use warren_broker::admin::{Counts, QueueCounters, is_internal_queue};
use warren_types::parking::Parked;
use warren_types::{QueueHost, QueueId};

use super::directory::Directory;
use super::growth::{Growth, per_second};
use super::id_map::IdMap;

/// Maximum age of the counts that the UI shows.
pub(crate) const SNAPSHOT_MAX_AGE: Duration = Duration::from_millis(1_500);
/// A snapshot with more queues in use than this is too expensive to take for every request for totals.
pub(super) const COUNTED_PER_REQUEST_MAX: usize = 1_000;
/// Maximum number of active queues whose full counters are kept.
const ACTIVE_QUEUES_MAX: usize = 1_000;

/// A point-in-time snapshot of the statistics of all queues.
pub(crate) struct Snapshot {
    pub(super) taken_at: Instant,
    pub(crate) directory: Arc<Directory>,
    /// The statistics of the queues that have messages, consumers or traffic, or are paused.
    queue_stats: IdMap<QueueStats>,
    /// The number of queues for which hosts have sent counts. The cost of a snapshot depends on it.
    counted: usize,
    /// The hosts that did not respond.
    pub(super) unresponsive: Vec<QueueHost>,
    /// The totals for each virtual host. Internal queues add only to the number of queues.
    pub(crate) totals: BTreeMap<Arc<str>, Totals>,
    /// The part of `totals` that belongs to queues whose messages wait for consumers.
    backlogs: BTreeMap<Arc<str>, Totals>,
    /// The counters of queues with traffic.
    pub(crate) active_queues: Vec<Counts>,
    /// The queues that have parked messages. Some may be deleted, and thus not in the directory.
    pub(super) parked: Vec<(QueueId, Parked)>,
}

/// The queue statistics that lists display and sort by.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct QueueStats {
    /// Whether the queue's host responded.
    pub(crate) is_known: bool,
    pub(crate) is_paused: bool,
    pub(crate) consumers: u32,
    pub(crate) ready: u64,
    pub(crate) unacked: u64,
    pub(crate) retrying: u64,
    pub(crate) scheduled: u64,
    pub(crate) held: u64,
    pub(crate) has_held_groups: bool,
    pub(crate) parked: u64,
    pub(crate) bytes: u64,
    /// When the oldest ready message arrived, in Unix milliseconds; 0 if no message is ready.
    pub(crate) oldest_ready_at: u64,
    /// The publish rate, in messages per second.
    pub(crate) publish: f32,
    pub(crate) deliver: f32,
    pub(crate) ack: f32,
    /// The change in queue length per second.
    pub(crate) growth: f32,
    /// Whether workers fetch messages with `basic.get`.
    pub(crate) is_polled: bool,
    /// Whether the consumers could accept more messages most of the time.
    pub(super) has_idle_consumers: bool,
    /// Whether clients have consumed from the queue under its current leader.
    pub(super) was_consumed: bool,
    /// Whether the messages wait to expire and be dead-lettered, and not for a consumer.
    pub(crate) is_delay_queue: bool,
    pub(super) oldest_delivery_ms: u64,
    pub(super) slowest_ack_ms: u64,
    pub(super) looping_number: u64,
    pub(super) looping_redeliveries: u32,
}

impl QueueStats {
    /// Returns the statistics of a queue for which its host sent no counts.
    fn idle(host: QueueHost, unresponsive: &[QueueHost]) -> Self {
        Self { is_known: !unresponsive.contains(&host), ..Self::default() }
    }

    fn of(counts: &Counts) -> Self {
        let rate = |count: u64| per_second(count, counts.recent_ms) as f32;
        let QueueCounters { publish, deliver, deliver_no_ack, get, get_no_ack, ack, .. } = counts.recent;
        let total = counts.total;
        let was_consumed = [total.deliver, total.deliver_no_ack, total.get_no_ack, total.ack] != [0; 4];
        Self {
            is_known: true,
            is_paused: counts.detail.is_paused,
            consumers: counts.consumers,
            ready: counts.ready,
            unacked: counts.unacked,
            retrying: counts.detail.retrying,
            scheduled: counts.delayed.saturating_sub(counts.detail.retrying),
            held: counts.detail.held,
            has_held_groups: counts.detail.held_groups > 0,
            parked: counts.detail.parked.total().messages,
            bytes: counts.ready_bytes.saturating_add(counts.unacked_bytes),
            oldest_ready_at: counts.detail.oldest_ready_at,
            publish: rate(publish),
            deliver: rate(deliver + deliver_no_ack + get + get_no_ack),
            // A message that is delivered with automatic acknowledgement leaves the queue at once.
            ack: rate(ack + deliver_no_ack + get_no_ack),
            growth: Growth::of(counts).messages() as f32,
            is_polled: counts.detail.is_polled,
            has_idle_consumers: counts.detail.capacity > 500,
            was_consumed,
            is_delay_queue: counts.detail.dead_letters_on_expiry && counts.consumers == 0 && !was_consumed,
            oldest_delivery_ms: counts.detail.oldest_delivery_ms,
            slowest_ack_ms: counts.detail.slowest_ack_ms,
            looping_number: counts.detail.looping_number,
            looping_redeliveries: counts.detail.looping_redeliveries,
        }
    }

    pub(crate) fn messages(&self) -> u64 {
        self.ready.saturating_add(self.unacked).saturating_add(self.retrying)
    }

    /// Returns whether more messages arrive than leave. The threshold ignores small fluctuations. A delay queue is meant to
    /// fill until its first messages expire.
    pub(super) fn is_filling(&self) -> bool {
        let threshold = if self.publish > 0.0 { 0.1 * self.publish } else { 0.05 };
        !self.is_delay_queue && self.growth > threshold
    }

    /// Returns whether consumers are falling behind.
    pub(crate) fn is_growing(&self) -> bool {
        self.is_filling() && self.ready > 0
    }
}

/// Statistics summed over the queues of a virtual host.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    pub(crate) queues: usize,
    pub(crate) consumers: u64,
    pub(crate) ready: u64,
    pub(crate) unacked: u64,
    pub(crate) retrying: u64,
    pub(crate) growth: Growth,
    /// Whether a queue's host did not respond. All sums except `queues` are then too low, and must not be shown.
    is_incomplete: bool,
    pub(crate) total: QueueCounters,
    /// The part of `total` that earlier leaders counted.
    pub(crate) inherited: QueueCounters,
    /// The rates of `total`, per [`PERIOD_MS`](warren_types::rates::PERIOD_MS).
    pub(crate) recent: QueueCounters,
}

impl Totals {
    pub(crate) fn messages(&self) -> u64 {
        self.ready + self.unacked + self.retrying
    }

    /// Sums queues like a snapshot, but without the stream protocol's consumers.
    pub(super) fn of<'a>(queues: impl Iterator<Item = (&'a str, Option<Counts>)>) -> Self {
        let mut sum = Self::default();
        for (name, counts) in queues {
            sum.queues += 1;
            sum.is_incomplete |= counts.is_none();
            counts.iter().filter(|_| !is_internal_queue(name)).for_each(|counts| sum.add(counts));
        }
        sum
    }

    /// Returns the totals, unless some queues are missing from them.
    pub(crate) fn known(self) -> Option<Self> {
        (!self.is_incomplete).then_some(self)
    }

    pub(crate) fn add(&mut self, counts: &Counts) {
        self.growth = self.growth.plus(Growth::of(counts));
        self.consumers += u64::from(counts.consumers);
        self.ready += counts.ready;
        self.unacked += counts.unacked;
        self.retrying += counts.detail.retrying;
        self.total = self.total.saturating_add(counts.total);
        self.inherited = self.inherited.saturating_add(counts.inherited);
        self.recent = self.recent.saturating_add(counts.recent.rescaled(counts.recent_ms));
    }

    pub(crate) fn saturating_add(mut self, other: &Self) -> Self {
        self.queues += other.queues;
        self.consumers += other.consumers;
        self.ready += other.ready;
        self.unacked += other.unacked;
        self.retrying += other.retrying;
        self.growth = self.growth.plus(other.growth);
        self.is_incomplete |= other.is_incomplete;
        self.total = self.total.saturating_add(other.total);
        self.inherited = self.inherited.saturating_add(other.inherited);
        self.recent = self.recent.saturating_add(other.recent);
        self
    }
}

impl Snapshot {
    /// Combines the hosts' responses with the number of stream protocol consumers of each stream.
    pub(super) fn new(
        taken_at: Instant,
        directory: Arc<Directory>,
        responses: &[(QueueHost, Vec<Counts>)],
        stream_consumers: &HashMap<QueueId, u32>,
    ) -> Self {
        let mut unresponsive = directory.hosts(None);
        unresponsive.retain(|host| responses.iter().all(|(responder, _)| responder != host));
        let counted: IdMap<&Counts> =
            responses.iter().flat_map(|(_, counts)| counts).map(|counts| (counts.queue, counts)).collect();
        let mut ids: Vec<QueueId> = counted.keys().copied().collect();
        ids.sort_unstable();
        let (mut queue_stats, mut totals, mut active_queues) =
            (IdMap::default(), BTreeMap::new(), Vec::new());
        let mut backlogs = BTreeMap::new();
        for (vhost, queues) in directory.vhosts() {
            let is_incomplete = !unresponsive.is_empty()
                && directory.hosts_of(vhost).any(|host| unresponsive.contains(&host));
            let mut sum = Totals { queues, is_incomplete, ..Totals::default() };
            let mut backlog = Totals { is_incomplete, ..Totals::default() };
            for entry in directory.candidates(vhost, &ids) {
                let idle = QueueStats::idle(entry.class.host, &unresponsive);
                let mut stats = idle;
                if let Some(counts) = counted.get(&entry.id) {
                    stats = QueueStats::of(counts);
                    if !is_internal_queue(entry.name) {
                        sum.add(counts);
                    }
                    if entry.has_backlog() {
                        backlog.add(counts);
                    }
                    if counts.recent != QueueCounters::default() && active_queues.len() < ACTIVE_QUEUES_MAX {
                        active_queues.push(**counts);
                    }
                }
                if entry.class.is_stream()
                    && let Some(count) = stream_consumers.get(&entry.id)
                {
                    stats.consumers += count;
                    sum.consumers += u64::from(*count);
                }
                if stats != idle {
                    queue_stats.insert(entry.id, stats);
                }
            }
            totals.insert(Arc::clone(vhost), sum);
            backlogs.insert(Arc::clone(vhost), backlog);
        }
        let parked = counted.values().map(|counts| (counts.queue, counts.detail.parked));
        let parked = parked.filter(|(_, parked)| !parked.is_empty()).collect();
        Self {
            taken_at,
            directory,
            queue_stats,
            counted: counted.len(),
            unresponsive,
            totals,
            backlogs,
            active_queues,
            parked,
        }
    }

    /// Returns the age up to which the snapshot serves a caller that shows only sums, and would like at most `age`.
    pub(super) fn max_age_for_totals(&self, age: Duration) -> Duration {
        if self.counted > COUNTED_PER_REQUEST_MAX { SNAPSHOT_MAX_AGE } else { age }
    }

    /// Returns whether every shard that has queues has responded.
    pub(crate) fn has_all_shards(&self) -> bool {
        !self.unresponsive.iter().any(|host| matches!(host, QueueHost::Shard(_)))
    }

    /// Sums the queues whose messages wait for consumers, in the selected virtual hosts.
    pub(crate) fn backlog(&self, is_selected: impl Fn(&str) -> bool) -> Totals {
        let selected = self.backlogs.iter().filter(|(vhost, _)| is_selected(vhost));
        selected.fold(Totals::default(), |sum, (_, one)| sum.saturating_add(one))
    }

    /// Returns the sorted IDs of the queues that are not idle and whose statistics pass `filter`.
    pub(super) fn ids_where(&self, filter: impl Fn(&QueueStats) -> bool) -> Vec<QueueId> {
        let mut ids: Vec<QueueId> =
            self.queue_stats.iter().filter(|(_, stats)| filter(stats)).map(|(id, _)| *id).collect();
        ids.sort_unstable();
        ids
    }

    pub(crate) fn stats(&self, queue: QueueId, host: QueueHost) -> QueueStats {
        self.queue_stats.get(&queue).copied().unwrap_or_else(|| QueueStats::idle(host, &self.unresponsive))
    }
}

#[cfg(test)]
mod tests {
    use warren_types::ShardId;

    use super::*;

    #[test]
    fn totals_are_shared_only_if_many_queues_are_in_use() {
        for (queues, max_age) in [(1_000, Duration::ZERO), (1_001, SNAPSHOT_MAX_AGE)] {
            let counts = (0..queues).map(|id| Counts { queue: QueueId(id), ..Counts::default() }).collect();
            let responses = [(QueueHost::Shard(ShardId(1)), counts)];
            let snapshot = Snapshot::new(Instant::now(), Arc::default(), &responses, &HashMap::new());
            assert_eq!(snapshot.max_age_for_totals(Duration::ZERO), max_age);
        }
    }
}
