//! Statistics that the management UI polls: a shared snapshot of all queue counts, their history, and problems.

mod cache;
mod census;
mod directory;
mod growth;
mod id_map;
pub(crate) mod parked;
mod problems;
mod queue_table;
mod recorder;
mod samples;
mod scrapers;
mod series;
mod stream_consumers;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

pub(crate) use self::census::{QueueStats, SNAPSHOT_MAX_AGE, Snapshot, Totals};
pub(crate) use self::directory::{Directory, Entry, Position};
pub(crate) use self::growth::{Growth, per_second};
pub(crate) use self::problems::{Problems, local_findings};
pub(crate) use self::queue_table::{QueueResponses, QueueTable};
pub(crate) use self::samples::{Ranges, SampleStore, Subject};
pub(crate) use self::stream_consumers::{add_stream_consumers, count_by_stream};

use self::cache::QueueCache;
use self::scrapers::AnonymousScrapers;
use crate::Management;

/// The statistics that a node keeps in memory.
#[derive(Default)]
pub(crate) struct Stats {
    pub(crate) queues: Arc<QueueCache>,
    pub(crate) problems: Problems,
    pub(crate) history: SampleStore,
    pub(crate) scrapers: AnonymousScrapers,
    /// Notified when the recorder has taken a snapshot of all queues.
    pub(crate) recorded: Notify,
    is_recording: AtomicBool,
}

/// Records samples until `stop` is cancelled. Only the first caller records; later calls return at once.
pub(crate) async fn record(management: Management, stop: CancellationToken) {
    if !management.stats().is_recording.swap(true, Ordering::Relaxed) {
        recorder::run(&management, &stop).await;
        management.stats().is_recording.store(false, Ordering::Relaxed);
    }
}

/// Returns the milliseconds since a message arrived, or `None` if `arrived_at` is 0, which means no message.
/// The arrival time comes from the leader's clock, which may be ahead of this node's.
pub(crate) fn age_ms(arrived_at: u64) -> Option<u64> {
    (arrived_at > 0).then(|| samples::now_ms().saturating_sub(arrived_at))
}
