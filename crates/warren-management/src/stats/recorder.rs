//! Records samples periodically, and more often while a client is watching.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use warren_broker::admin::{Counts, Operator, QueueCounters, Traffic};
use warren_types::QueueId;
use warren_types::rates::PERIOD_MS;

use super::samples::{ClusterSample, QueueSample, now_ms};
use super::{SNAPSHOT_MAX_AGE, Stats};
use crate::Management;

const WATCHED_INTERVAL: Duration = Duration::from_secs(2);
const UNWATCHED_INTERVAL: Duration = Duration::from_secs(10);
/// The minimum ratio of the pause between samples to the time that sampling takes. This bounds the recorder's
/// CPU share.
const IDLE_FACTOR: u32 = 20;
/// Maximum number of active queues whose history is recorded without a request.
const ACTIVE_QUEUES_MAX: usize = 64;

/// Turns counters that reset with each new leader into monotonic ones.
#[derive(Clone, Copy)]
struct MonotonicCounters<const N: usize> {
    seen: [u64; N],
    sums: [u64; N],
    at_ms: u64,
}

impl<const N: usize> MonotonicCounters<N> {
    fn new(seen: [u64; N], at_ms: u64) -> Self {
        Self { seen, sums: seen, at_ms }
    }

    /// Adds the latest counter values, and returns the monotonic sums. `recent` is the rate per
    /// `recent_ms`, and is used to estimate the increase of a counter that was reset.
    fn add(&mut self, seen: [u64; N], recent: [u64; N], recent_ms: u64, at_ms: u64) -> [u64; N] {
        let passed_ms = at_ms.saturating_sub(self.at_ms).min(recent_ms);
        for (((sum, before), now), recent) in self.sums.iter_mut().zip(self.seen).zip(seen).zip(recent) {
            let estimate = recent.saturating_mul(passed_ms).checked_div(recent_ms).unwrap_or_default();
            *sum = sum.saturating_add(now.checked_sub(before).unwrap_or(estimate));
        }
        (self.seen, self.at_ms) = (seen, at_ms);
        self.sums
    }
}

#[derive(Default)]
struct Recorder {
    cluster: Option<MonotonicCounters<11>>,
    queues: BTreeMap<QueueId, MonotonicCounters<8>>,
    /// The period of service that the queue ids belong to.
    period: Option<u64>,
}

pub(super) async fn run(management: &Management, stop: &CancellationToken) {
    let mut recorder = Recorder::default();
    let mut pause = WATCHED_INTERVAL;
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(pause) => {}
        }
        let stats = management.stats();
        let Some(admin) = management.admin().filter(|admin| admin.ready().is_ok()) else {
            stats.history.interrupt_cluster();
            stats.history.interrupt_queues(None);
            pause = WATCHED_INTERVAL;
            continue;
        };
        // Indexing the queues of a large cluster is a one-time cost, so it must not lengthen the pause.
        let Ok(directory) = stats.queues.directory(admin.as_ref()).await else { return };
        let period = directory.cursor().and_then(|cursor| cursor.period);
        drop(directory);
        // The first sample keeps the queues that clients have requested so far.
        if std::mem::replace(&mut recorder.period, period) != period && recorder.cluster.is_some() {
            recorder.queues.clear();
            stats.history.forget_queues();
        }
        let began = Instant::now();
        recorder.sample(admin.as_ref(), stats).await;
        let took = began.elapsed();
        stats.recorded.notify_waiters();
        pause = if stats.history.is_watched() { WATCHED_INTERVAL } else { UNWATCHED_INTERVAL };
        pause = pause.saturating_sub(took).max(took.saturating_mul(IDLE_FACTOR));
    }
}

impl Recorder {
    async fn sample(&mut self, admin: &Operator, stats: &Stats) {
        let Ok(snapshot) = stats.queues.snapshot(admin, SNAPSHOT_MAX_AGE).await else { return };
        let (flow, process_stats) = (admin.flow().await, admin.process_stats().await);
        let at_ms = now_ms();
        let all = snapshot.totals.values().fold(super::Totals::default(), |sum, one| sum.saturating_add(one));

        if let (Some(all), Some(flow)) = (all.known(), flow.complete()) {
            // The counters that a new leader has inherited are no new traffic.
            let seen = cluster_counters(&all.total.since(all.inherited), &flow.total);
            let recent = cluster_counters(&all.recent, &flow.recent);
            let monotonic = self.cluster.get_or_insert_with(|| MonotonicCounters::new(seen, at_ms));
            let counters = monotonic.add(seen, recent, PERIOD_MS, at_ms);
            let mut values: ClusterSample = [0; 13];
            fill_sample(&mut values, &[all.ready, all.unacked], &counters);
            stats.history.add_cluster(at_ms, values);
            let backlog = snapshot.backlog(|_| true);
            stats.history.add_backlog(at_ms, [backlog.ready, backlog.unacked]);
        } else {
            stats.history.interrupt_cluster();
        }

        let names: BTreeMap<_, _> = admin.nodes().into_iter().map(|node| (node.id, node.name)).collect();
        for (node, process_stats) in process_stats {
            if let Some(name) = names.get(&node) {
                stats.history.add_node(name, at_ms, process_stats);
            }
        }

        let mut active_queues: Vec<&Counts> = snapshot.active_queues.iter().collect();
        active_queues.sort_by_key(|counts| std::cmp::Reverse(counts.recent.publish + counts.recent.ack));
        active_queues.iter().take(ACTIVE_QUEUES_MAX).for_each(|counts| stats.history.track(counts.queue));
        let active_queues: BTreeMap<QueueId, &Counts> =
            active_queues.into_iter().map(|counts| (counts.queue, counts)).collect();
        let tracked = stats.history.tracked();
        self.queues.retain(|queue, _| tracked.contains(queue));
        let reader = admin.reader();
        for queue in tracked {
            let current = reader.spec_by_id(queue).map(|spec| snapshot.stats(queue, spec.host));
            let Some(current) = current.filter(|current| current.is_known) else {
                stats.history.interrupt_queues(Some(queue));
                continue;
            };
            // Without traffic, the counters are unchanged.
            let counters = match (active_queues.get(&queue), self.queues.get_mut(&queue)) {
                (Some(counts), Some(monotonic)) => monotonic.add(
                    queue_counters(&counts.total),
                    queue_counters(&counts.recent),
                    counts.recent_ms,
                    at_ms,
                ),
                (Some(counts), None) => {
                    let monotonic = MonotonicCounters::new(queue_counters(&counts.total), at_ms);
                    self.queues.insert(queue, monotonic);
                    monotonic.sums
                }
                (None, Some(monotonic)) => monotonic.sums,
                (None, None) => [0; 8],
            };
            let mut values: QueueSample = [0; 10];
            fill_sample(&mut values, &[current.ready, current.unacked], &counters);
            stats.history.add_queue(queue, at_ms, values);
        }
    }
}

/// Fills a sample with the gauges, followed by the counters.
fn fill_sample(values: &mut [u64], gauges: &[u64], counters: &[u64]) {
    for (value, number) in values.iter_mut().zip(gauges.iter().chain(counters)) {
        *value = *number;
    }
}

/// Returns a queue's counters in the field order of the history's samples.
fn queue_counters(tally: &QueueCounters) -> [u64; 8] {
    let QueueCounters {
        publish, deliver, deliver_no_ack, get, get_no_ack, get_empty, redeliver, ack, ..
    } = *tally;
    [publish, deliver, deliver_no_ack, get, get_no_ack, get_empty, redeliver, ack]
}

/// Returns the cluster's counters in the field order of the history's samples. `publish` is counted on the
/// publisher side, so a message counts once even if it reached several queues.
fn cluster_counters(tally: &QueueCounters, traffic: &Traffic) -> [u64; 11] {
    let [_, deliver, deliver_no_ack, get, get_no_ack, get_empty, redeliver, ack] = queue_counters(tally);
    let Traffic { publish, confirm, return_unroutable, drop_unroutable, .. } = *traffic;
    [
        publish,
        deliver,
        deliver_no_ack,
        get,
        get_no_ack,
        get_empty,
        redeliver,
        ack,
        confirm,
        return_unroutable,
        drop_unroutable,
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_reset_does_not_decrease_the_sum() {
        let mut monotonic = MonotonicCounters::new([100], 0);
        assert_eq!(monotonic.add([150], [50], 5_000, 2_000), [150]);
        assert_eq!(monotonic.add([10], [25], 5_000, 4_000), [160], "two of five seconds' increase");
        assert_eq!(monotonic.add([30], [25], 5_000, 6_000), [180]);
        assert_eq!(monotonic.add([0], [0], 0, 8_000), [180]);
    }
}
