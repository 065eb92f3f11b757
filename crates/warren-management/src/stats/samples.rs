//! The history of statistics. Clients request it with parameters such as `lengths_age`. As in RabbitMQ, the
//! samples appear in each metric's `_details` object.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::{Map, Value};
use tokio::time::Instant;
use warren_broker::admin::ProcessStats;
use warren_types::QueueId;

use super::series::{Resolution, Sample, Series};
use crate::error::ApiError;
use crate::response::reply::to_value;

/// Maximum number of samples per series in a response.
const SAMPLES_MAX: u64 = 500;
/// Maximum number of queues with a history. Each takes 45 KB.
const QUEUES_MAX: usize = 128;
/// How long a queue keeps its history without requests or traffic.
const QUEUE_RETENTION: Duration = Duration::from_secs(3_600);
/// How long after a request the history counts as being watched.
const WATCH_TIMEOUT: Duration = Duration::from_secs(60);
const HOUR_RESOLUTIONS: [Resolution; 2] =
    [Resolution { interval_ms: 2_000, capacity: 150 }, Resolution { interval_ms: 10_000, capacity: 361 }];
const DAY_RESOLUTIONS: [Resolution; 3] =
    [HOUR_RESOLUTIONS[0], HOUR_RESOLUTIONS[1], Resolution { interval_ms: 120_000, capacity: 721 }];

/// The fields of a queue's samples, in order. The first two are gauges, and the rest are counters.
const QUEUE_FIELDS: [&str; 10] = [
    "messages_ready",
    "messages_unacknowledged",
    "publish",
    "deliver",
    "deliver_no_ack",
    "get",
    "get_no_ack",
    "get_empty",
    "redeliver",
    "ack",
];
/// The additional fields of the cluster's samples.
const PUBLISHER_FIELDS: [&str; 3] = ["confirm", "return_unroutable", "drop_unroutable"];
const BACKLOG_FIELDS: [&str; 2] = ["messages_ready", "messages_unacknowledged"];
const NODE_FIELDS: [&str; 4] = ["mem_used", "disk_free", "fd_used", "sockets_used"];
/// Fields that are the sums of other fields.
const SUM_FIELDS: [(&str, &[&str]); 2] = [
    ("messages", &["messages_ready", "messages_unacknowledged"]),
    ("deliver_get", &["deliver", "deliver_no_ack", "get", "get_no_ack"]),
];

pub(super) type QueueSample = [u64; QUEUE_FIELDS.len()];
pub(super) type ClusterSample = [u64; QUEUE_FIELDS.len() + PUBLISHER_FIELDS.len()];
type NodeSample = [u64; NODE_FIELDS.len()];

/// The samples that a node keeps.
pub(crate) struct SampleStore {
    cluster: Mutex<Series<{ QUEUE_FIELDS.len() + PUBLISHER_FIELDS.len() }>>,
    backlog: Mutex<Series<{ BACKLOG_FIELDS.len() }>>,
    nodes: Mutex<BTreeMap<String, Series<{ NODE_FIELDS.len() }>>>,
    /// The last two samples of each node, from which its rates are computed.
    processes: Mutex<BTreeMap<String, [ProcessStats; 2]>>,
    queues: Mutex<BTreeMap<QueueId, QueueSeries>>,
    last_request: Mutex<Option<Instant>>,
}

struct QueueSeries {
    series: Series<{ QUEUE_FIELDS.len() }>,
    /// When the queue was last requested or had traffic.
    last_used: Instant,
}

/// The object that a history belongs to.
pub(crate) enum Subject<'a> {
    Cluster,
    Node(&'a str),
    Queue(QueueId),
}

impl Default for SampleStore {
    fn default() -> Self {
        Self {
            cluster: Mutex::new(Series::new(&DAY_RESOLUTIONS)),
            backlog: Mutex::new(Series::new(&DAY_RESOLUTIONS)),
            nodes: Mutex::default(),
            processes: Mutex::default(),
            queues: Mutex::default(),
            last_request: Mutex::default(),
        }
    }
}

/// The history ranges that a request asks for with `X_age` and `X_incr` parameters, in seconds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Ranges {
    lengths: Option<Range>,
    message_rates: Option<Range>,
    node: Option<Range>,
}

#[derive(Clone, Copy, Debug)]
struct Range {
    age_s: u64,
    step_s: u64,
}

impl Ranges {
    /// Parses the history parameters of a query.
    ///
    /// # Errors
    /// Returns 400 if a value is not a number, or if too many samples are requested.
    pub(crate) fn read(query: &[(String, String)]) -> Result<Self, ApiError> {
        let read = |name: &str| {
            let get = |end: &str| {
                let found = query.iter().find(|(key, _)| key.strip_prefix(name) == Some(end));
                let bad = |_| ApiError::BadRequest(format!("{name}{end} is not a number of seconds"));
                found.map(|(_, value)| value.parse::<u64>().map_err(bad)).transpose()
            };
            let (Some(age_s), Some(step_s)) = (get("_age")?, get("_incr")?) else { return Ok(None) };
            if step_s == 0 || age_s / step_s > SAMPLES_MAX {
                let text = format!("{name}_age and {name}_incr request more than {SAMPLES_MAX} samples");
                return Err(ApiError::BadRequest(text));
            }
            Ok(Some(Range { age_s, step_s }))
        };
        Ok(Self { lengths: read("lengths")?, message_rates: read("msg_rates")?, node: read("node_stats")? })
    }

    fn is_none(self) -> bool {
        self.lengths.or(self.message_rates).or(self.node).is_none()
    }

    fn range_for(self, name: &str) -> Option<Range> {
        match name {
            name if name.starts_with("messages") => self.lengths,
            name if NODE_FIELDS.contains(&name) => self.node,
            _ => self.message_rates,
        }
    }
}

impl SampleStore {
    /// Adds the requested samples to the `_details` objects of a document.
    pub(crate) fn put(&self, document: &mut Value, subject: &Subject<'_>, ranges: Ranges) {
        *lock(&self.last_request) = Some(Instant::now());
        if let Subject::Queue(queue) = subject {
            self.track(*queue);
        }
        if ranges.is_none() {
            return;
        }
        match subject {
            Subject::Cluster => {
                let names: Vec<&str> = QUEUE_FIELDS.into_iter().chain(PUBLISHER_FIELDS).collect();
                insert_samples(document, &lock(&self.cluster), &names, ranges);
                if let Some(backlog) = document.get_mut("backlog") {
                    insert_samples(backlog, &lock(&self.backlog), &BACKLOG_FIELDS, ranges);
                }
            }
            Subject::Node(name) => {
                if let Some(series) = lock(&self.nodes).get(*name) {
                    insert_samples(document, series, &NODE_FIELDS, ranges);
                }
            }
            Subject::Queue(queue) => {
                if let Some(history) = lock(&self.queues).get(queue) {
                    insert_samples(document, &history.series, &QUEUE_FIELDS, ranges);
                }
            }
        }
    }

    /// Returns whether a client has requested statistics recently.
    pub(super) fn is_watched(&self) -> bool {
        lock(&self.last_request).is_some_and(|last_request| last_request.elapsed() < WATCH_TIMEOUT)
    }

    /// Leaves a gap in the history of the cluster.
    pub(super) fn interrupt_cluster(&self) {
        lock(&self.cluster).interrupt();
        lock(&self.backlog).interrupt();
    }

    /// Leaves a gap in the history of one queue, or of all.
    pub(super) fn interrupt_queues(&self, queue: Option<QueueId>) {
        let mut queues = lock(&self.queues);
        let selected = queues.iter_mut().filter(|(id, _)| queue.is_none_or(|queue| queue == **id));
        selected.for_each(|(_, known)| known.series.interrupt());
    }

    pub(super) fn add_cluster(&self, at_ms: u64, values: ClusterSample) {
        lock(&self.cluster).push(Sample { at_ms, values });
    }

    pub(super) fn add_backlog(&self, at_ms: u64, values: [u64; BACKLOG_FIELDS.len()]) {
        lock(&self.backlog).push(Sample { at_ms, values });
    }

    /// Adds a node's sample. The history of a removed node stays until this node restarts.
    pub(super) fn add_node(&self, name: &str, at_ms: u64, stats: ProcessStats) {
        let values: NodeSample = [stats.resident_bytes, stats.disk_free, stats.open_files, stats.connections];
        lock(&self.processes)
            .entry(name.to_owned())
            .and_modify(|last| *last = [last[1], stats])
            .or_insert([stats; 2]);
        let mut nodes = lock(&self.nodes);
        nodes
            .entry(name.to_owned())
            .or_insert_with(|| Series::new(&DAY_RESOLUTIONS))
            .push(Sample { at_ms, values });
    }

    /// Returns a node's statistics of a few seconds ago, or `current` if there are none from its current run.
    pub(crate) fn earlier_process_stats(&self, name: &str, current: ProcessStats) -> ProcessStats {
        let earlier = lock(&self.processes).get(name).map(|[earlier, _]| *earlier);
        earlier.filter(|earlier| earlier.uptime_ms < current.uptime_ms).unwrap_or(current)
    }

    /// Starts or continues to record a queue's history. At the limit, this evicts the least recently used queue.
    pub(super) fn track(&self, queue: QueueId) {
        let mut queues = lock(&self.queues);
        if let Some(known) = queues.get_mut(&queue) {
            known.last_used = Instant::now();
            return;
        }
        if queues.len() >= QUEUES_MAX {
            let oldest = queues.iter().min_by_key(|(_, known)| known.last_used).map(|(queue, _)| *queue);
            oldest.and_then(|oldest| queues.remove(&oldest));
        }
        queues
            .insert(queue, QueueSeries { series: Series::new(&HOUR_RESOLUTIONS), last_used: Instant::now() });
    }

    /// Discards the history of all queues, because their ids may now belong to other queues.
    pub(super) fn forget_queues(&self) {
        lock(&self.queues).clear();
    }

    /// Returns the queues whose history is kept.
    pub(super) fn tracked(&self) -> Vec<QueueId> {
        let mut queues = lock(&self.queues);
        queues.retain(|_, known| known.last_used.elapsed() < QUEUE_RETENTION);
        queues.keys().copied().collect()
    }

    pub(super) fn add_queue(&self, queue: QueueId, at_ms: u64, values: QueueSample) {
        if let Some(known) = lock(&self.queues).get_mut(&queue) {
            known.series.push(Sample { at_ms, values });
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or_default()
}

fn insert_samples<const N: usize>(document: &mut Value, series: &Series<N>, names: &[&str], ranges: Ranges) {
    let single = names.iter().map(|name| (*name, std::slice::from_ref(name)));
    let all: Vec<(&str, &[&str])> = single.chain(SUM_FIELDS).collect();
    let put_in = |object: &mut Map<String, Value>| {
        for (name, parts) in &all {
            let (Some(range), true) = (ranges.range_for(name), object.contains_key(*name)) else { continue };
            let indices: Vec<usize> = names
                .iter()
                .enumerate()
                .filter(|(_, one)| parts.contains(one))
                .map(|(index, _)| index)
                .collect();
            let samples =
                series.resample(range.age_s.saturating_mul(1_000), range.step_s.saturating_mul(1_000));
            let value = |sample: &Sample<N>| {
                indices.iter().filter_map(|index| sample.values.get(*index)).sum::<u64>()
            };
            let values: Vec<(u64, u64)> = samples.iter().map(|one| (one.at_ms, value(one))).collect();
            let key = format!("{name}_details");
            let rate = object.get(&key).and_then(|details| details.get("rate")?.as_f64());
            object.insert(key, to_value(&with_samples(rate.unwrap_or_default(), &values)));
        }
    };
    let Value::Object(document) = document else { return };
    put_in(document);
    for inner in ["message_stats", "queue_totals"] {
        if let Some(Value::Object(inner)) = document.get_mut(inner) {
            put_in(inner);
        }
    }
}

/// Builds a rate with its history and averages. `values` holds `(time in milliseconds, value)` pairs, newest
/// first.
fn with_samples(rate: f64, values: &[(u64, u64)]) -> warren_api::Rate {
    let samples = values.iter().map(|&(timestamp, sample)| warren_api::Sample { sample, timestamp });
    let sum: f64 = values.iter().map(|(_, value)| *value as f64).sum();
    let avg = if values.is_empty() { 0.0 } else { sum / values.len() as f64 };
    let avg_rate = match (values.first(), values.last()) {
        (Some((newest_ms, newest)), Some((oldest_ms, oldest))) if newest_ms > oldest_ms => {
            (*newest as f64 - *oldest as f64) * 1_000.0 / (newest_ms - oldest_ms) as f64
        }
        _ => 0.0,
    };
    warren_api::Rate { rate, samples: Some(samples.collect()), avg: Some(avg), avg_rate: Some(avg_rate) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn ranges(query: &str) -> Result<Ranges, ApiError> {
        Ranges::read(&crate::request::query::pairs(query).unwrap())
    }

    #[test]
    fn samples_are_added_only_to_the_requested_rates() {
        let history = SampleStore::default();
        let now = now_ms();
        for ago_s in [20, 10, 0] {
            let mut values = [0; QUEUE_FIELDS.len() + PUBLISHER_FIELDS.len()];
            (values[0], values[1], values[2]) = (100 - ago_s, 5, 1_000 - 10 * ago_s);
            history.add_cluster(now - ago_s * 1_000, values);
        }
        let mut document = json!({ "queue_totals": { "messages": 105, "messages_details": { "rate": 1.0 } },
            "message_stats": { "publish": 1_000, "publish_details": { "rate": 10.0 } } });
        history.put(&mut document, &Subject::Cluster, ranges("lengths_age=20&lengths_incr=10").unwrap());
        let details = &document["queue_totals"]["messages_details"];
        assert_eq!(details["rate"], 1.0);
        let samples: Vec<_> = details["samples"].as_array().unwrap().iter().map(|s| &s["sample"]).collect();
        assert_eq!(samples, [105, 95, 85]);
        assert_eq!(details["avg_rate"], 1.0);
        assert_eq!(document["message_stats"]["publish_details"], json!({ "rate": 10.0 }), "not requested");
    }

    #[test]
    fn the_number_of_samples_is_limited() {
        assert!(ranges("lengths_age=86400&lengths_incr=1").is_err());
        assert!(ranges("lengths_age=60&lengths_incr=0").is_err());
        assert!(ranges("msg_rates_age=x&msg_rates_incr=5").is_err());
        assert!(ranges("lengths_age=60").unwrap().is_none());
        assert!(!ranges("node_stats_age=60&node_stats_incr=5").unwrap().is_none());
    }

    #[tokio::test]
    async fn the_least_recently_used_queue_is_evicted() {
        let history = SampleStore::default();
        for number in 0..=QUEUES_MAX as u64 {
            history.track(QueueId(number));
        }
        let tracked = history.tracked();
        assert_eq!((tracked.len(), tracked.contains(&QueueId(0))), (QUEUES_MAX, false));
    }
}
