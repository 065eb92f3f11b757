//! A compact snapshot of all queue counts. The queue list is reused until the catalogue changes, and only the
//! sortable statistics are kept for each queue.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::join;
use tokio::sync::Mutex;
use tokio::time::Instant;
use warren_broker::admin::{Admin, Counts, QueueCounters, is_stream};
use warren_types::{QueueHost, QueueId, QueueSpec};

use super::stream_consumers::count_by_stream;

/// Maximum age of the counts that the UI shows.
pub(crate) const SNAPSHOT_MAX_AGE: Duration = Duration::from_millis(1_500);
/// Maximum number of active queues whose full counters are kept.
const ACTIVE_QUEUES_MAX: usize = 1_000;
/// How long a snapshot waits for other nodes' stream consumers. It waits as long for the queue counts.
const STREAM_CONSUMERS_TIMEOUT: Duration = Duration::from_secs(1);

/// Caches the latest snapshot.
#[derive(Default)]
pub(crate) struct SnapshotCache(Mutex<Option<Arc<Snapshot>>>);

/// A point-in-time snapshot of the statistics of all queues.
pub(crate) struct Snapshot {
    taken_at: Instant,
    names: Arc<QueueList>,
    /// The statistics of each queue, in the same order as `names`.
    queue_stats: Vec<QueueStats>,
    /// The totals for each virtual host.
    pub(crate) totals: BTreeMap<Arc<str>, Totals>,
    /// The counters of queues with traffic.
    pub(crate) active_queues: Vec<Counts>,
}

/// The part of a snapshot that changes only with the catalogue.
struct QueueList {
    revision: u64,
    specs: Vec<Arc<QueueSpec>>,
    indices: HashMap<QueueId, u32>,
    hosts: Vec<QueueHost>,
    has_streams: bool,
    /// Whether each queue has a dead-letter exchange. Computed on first use.
    dead_lettering: OnceLock<Vec<bool>>,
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
    pub(crate) bytes: u64,
    /// When the oldest ready message arrived, in Unix milliseconds; 0 if no message is ready.
    pub(crate) oldest_ready_at: u64,
    /// The publish rate, in messages per second.
    pub(crate) publish: f32,
    pub(crate) deliver: f32,
    pub(crate) ack: f32,
}

impl QueueStats {
    fn of(counts: &Counts) -> Self {
        let rate = |count: u64| per_second(count, counts.recent_ms) as f32;
        let QueueCounters { publish, deliver, deliver_no_ack, get, get_no_ack, ack, .. } = counts.recent;
        Self {
            is_known: true,
            is_paused: counts.detail.is_paused,
            consumers: counts.consumers,
            ready: counts.ready,
            unacked: counts.unacked,
            bytes: counts.ready_bytes.saturating_add(counts.unacked_bytes),
            oldest_ready_at: counts.detail.oldest_ready_at,
            publish: rate(publish),
            deliver: rate(deliver + deliver_no_ack + get + get_no_ack),
            // A message that is delivered with automatic acknowledgement leaves the queue at once.
            ack: rate(ack + deliver_no_ack + get_no_ack),
        }
    }

    pub(crate) fn messages(&self) -> u64 {
        self.ready.saturating_add(self.unacked)
    }

    /// Returns the change in queue length per second.
    pub(crate) fn growth(&self) -> f32 {
        self.publish - self.ack
    }

    /// Returns whether consumers are falling behind. The threshold ignores small fluctuations.
    pub(crate) fn is_growing(&self) -> bool {
        self.growth() > 0.1 * self.publish && self.ready > 0
    }
}

/// Statistics summed over the queues of a virtual host.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    pub(crate) queues: usize,
    pub(crate) consumers: u64,
    pub(crate) ready: u64,
    pub(crate) unacked: u64,
    /// Messages in streams, which retain consumed messages.
    pub(crate) in_streams: u64,
    /// The change in the number of messages per second, excluding streams.
    pub(crate) growth: f64,
    pub(crate) total: QueueCounters,
    pub(crate) recent: QueueCounters,
    pub(crate) recent_ms: u64,
}

impl Totals {
    fn add(&mut self, counts: &Counts, stats: &QueueStats, spec: &QueueSpec) {
        match is_stream(&spec.arguments) {
            true => self.in_streams += stats.messages(),
            false => self.growth += f64::from(stats.growth()),
        }
        self.consumers += u64::from(counts.consumers);
        self.ready += counts.ready;
        self.unacked += counts.unacked;
        self.total = self.total.saturating_add(counts.total);
        self.recent = self.recent.saturating_add(counts.recent);
        self.recent_ms = self.recent_ms.max(counts.recent_ms);
    }

    pub(crate) fn saturating_add(mut self, other: &Self) -> Self {
        self.queues += other.queues;
        self.consumers += other.consumers;
        self.ready += other.ready;
        self.unacked += other.unacked;
        self.in_streams += other.in_streams;
        self.growth += other.growth;
        self.total = self.total.saturating_add(other.total);
        self.recent = self.recent.saturating_add(other.recent);
        self.recent_ms = self.recent_ms.max(other.recent_ms);
        self
    }
}

impl SnapshotCache {
    /// Returns a snapshot that is at most `age` old. Concurrent callers share one refresh.
    pub(crate) async fn get_or_refresh(&self, admin: &dyn Admin, age: Duration) -> Arc<Snapshot> {
        let requested = Instant::now();
        // The lock is held during the refresh, so that other callers wait for its result.
        let mut last = self.0.lock().await;
        if let Some(last) = last.as_ref().filter(|last| last.taken_at + age >= requested) {
            return Arc::clone(last);
        }
        let snapshot = Arc::new(Snapshot::take(admin, last.as_deref()).await);
        *last = Some(Arc::clone(&snapshot));
        snapshot
    }
}

impl QueueList {
    fn of(admin: &dyn Admin) -> Self {
        // Read the revision first. A newer list with an older revision only causes one extra reload.
        let revision = admin.revision();
        let specs = admin.queue_specs(None);
        let mut hosts: Vec<QueueHost> = specs.iter().map(|spec| spec.host).collect();
        hosts.sort_unstable();
        hosts.dedup();
        let indices = (0..).zip(&specs).map(|(index, spec)| (spec.id, index)).collect();
        let has_streams = specs.iter().any(|spec| is_stream(&spec.arguments));
        Self { revision, specs, indices, hosts, has_streams, dead_lettering: OnceLock::new() }
    }

    /// Counts the stream protocol's consumers of each stream.
    async fn stream_consumers(&self, admin: &dyn Admin) -> HashMap<QueueId, u32> {
        if !self.has_streams {
            return HashMap::new();
        }
        let activity = tokio::time::timeout(STREAM_CONSUMERS_TIMEOUT, admin.stream_activity()).await;
        count_by_stream(admin, &activity.unwrap_or_else(|_| admin.local_stream_activity()))
    }
}

impl Snapshot {
    async fn take(admin: &dyn Admin, last: Option<&Self>) -> Self {
        let taken_at = Instant::now();
        let known = last.map(|last| &last.names).filter(|names| names.revision == admin.revision());
        let names = known.map_or_else(|| Arc::new(QueueList::of(admin)), Arc::clone);
        let mut queue_stats = vec![QueueStats::default(); names.specs.len()];
        let mut totals: BTreeMap<Arc<str>, Totals> = BTreeMap::new();
        for spec in &names.specs {
            match totals.get_mut(&spec.vhost) {
                Some(totals) => totals.queues += 1,
                None => {
                    totals.insert(Arc::clone(&spec.vhost), Totals { queues: 1, ..Totals::default() });
                }
            }
        }
        let mut active_queues = Vec::new();
        let mut take = |counts: Counts| {
            let Some(index) = names.indices.get(&counts.queue).and_then(|index| usize::try_from(*index).ok())
            else {
                return;
            };
            let (Some(stats), Some(spec)) = (queue_stats.get_mut(index), names.specs.get(index)) else {
                return;
            };
            *stats = QueueStats::of(&counts);
            if let Some(totals) = totals.get_mut(&spec.vhost) {
                totals.add(&counts, stats, spec);
            }
            if counts.recent != QueueCounters::default() && active_queues.len() < ACTIVE_QUEUES_MAX {
                active_queues.push(counts);
            }
        };
        let (responded, stream_consumers) =
            join(admin.counts(&names.hosts, &mut take), names.stream_consumers(admin)).await;
        for (spec, stats) in names.specs.iter().zip(&mut queue_stats) {
            // A host omits queues that it has not loaded yet, which are therefore empty.
            stats.is_known |= responded.contains(&spec.host);
            if let Some(count) = stream_consumers.get(&spec.id) {
                stats.consumers += count;
                totals.entry(Arc::clone(&spec.vhost)).or_default().consumers += u64::from(*count);
            }
        }
        Self { taken_at, names, queue_stats, totals, active_queues }
    }

    /// Returns all queues, ordered by virtual host and name.
    pub(crate) fn queues(&self) -> impl Iterator<Item = QueueEntry<'_>> {
        (0..self.names.specs.len()).filter_map(|index| self.at(index))
    }

    /// Returns the queue at `index`, where queues are ordered by virtual host and name.
    pub(crate) fn at(&self, index: usize) -> Option<QueueEntry<'_>> {
        Some(QueueEntry { spec: self.names.specs.get(index)?, stats: self.queue_stats.get(index)?, index })
    }

    pub(crate) fn stats(&self, queue: QueueId) -> Option<&QueueStats> {
        self.queue_stats.get(usize::try_from(*self.names.indices.get(&queue)?).ok()?)
    }

    /// Determines which queues have a dead-letter exchange, unless that is already cached.
    pub(crate) fn load_dead_lettering(&self, admin: &dyn Admin) {
        self.names.dead_lettering.get_or_init(|| admin.have_dead_letter_exchange(&self.names.specs));
    }

    /// Returns whether the queue has a dead-letter exchange. Call [`Self::load_dead_lettering`] first.
    pub(crate) fn has_dead_letters(&self, entry: &QueueEntry<'_>) -> bool {
        let cached = self.names.dead_lettering.get();
        cached.and_then(|cached| cached.get(entry.index)).copied().unwrap_or_default()
    }
}

/// One queue in a snapshot.
#[derive(Clone, Copy)]
pub(crate) struct QueueEntry<'a> {
    pub(crate) spec: &'a Arc<QueueSpec>,
    pub(crate) stats: &'a QueueStats,
    pub(crate) index: usize,
}

pub(crate) fn per_second(count: u64, ms: u64) -> f64 {
    // Both numbers are small enough for a float to hold them exactly.
    if ms == 0 { 0.0 } else { count as f64 * 1000.0 / ms as f64 }
}
