//! Estimates the size of parked messages without their bodies, for `max-bytes`. No leader's memory outlasts them, so
//! this reads some of them from the replica.

use std::sync::Arc;
use std::time::Duration;

use warren_proto::operate::history::HistoryFilter;
use warren_queue::{ParkedSample, PositionSet};
use warren_store::StoreError;
use warren_types::parking::ParkCauses;
use warren_types::{Position, QueueId};

use super::source::{History, HistorySource, list_queues, notify};
use crate::limits::quota::Quotas;
use crate::queues::inspection::HistoryCommand;
use crate::session::Sessions;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long one queue may hold up the others.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The limits of a sample. One message is always allowed.
const SAMPLE_MESSAGES: u64 = 32;
const SAMPLE_BYTES: usize = 4 << 20;

/// Runs until it is dropped.
pub(crate) async fn run(sessions: Arc<Sessions>, quotas: Arc<Quotas>) {
    loop {
        warren_raft::pause(POLL_INTERVAL).await;
        if quotas.all().is_empty() {
            continue;
        }
        for queue in list_queues(&sessions, |answer| HistoryCommand::ListUnsampled { answer }).await {
            // The next poll repeats a sample that has failed.
            let _is_done = tokio::time::timeout(TIMEOUT, sample_queue(&sessions, &quotas, queue)).await;
        }
    }
}

async fn sample_queue(sessions: &Sessions, quotas: &Quotas, queue: QueueId) -> Option<()> {
    let spec = sessions.cluster.catalogue().read().current_or_deleted_queue(queue).cloned()?;
    quotas.get(&spec.vhost)?;
    let sample = HistorySource::open(sessions, queue).await?.read(read_sample).await?;
    notify(sessions, spec.host, HistoryCommand::RecordSample { queue, sample }).await
}

/// Reads messages at even distances.
fn read_sample(history: &History) -> Result<ParkedSample, StoreError> {
    let filter = HistoryFilter { parked: Some(ParkCauses::ALL), ..HistoryFilter::default() };
    let messages: u64 = history.select(&filter, 0).map(|entries| entries.range.count()).sum();
    let mut sample = ParkedSample { messages, ..ParkedSample::default() };
    let step = messages.div_ceil(SAMPLE_MESSAGES).max(1);
    let (mut positions, mut offset) = (PositionSet::new(), step / 2);
    for entries in history.select(&filter, 0) {
        while offset < entries.range.count() {
            positions.insert(Position(entries.range.first.0 + offset));
            offset += step;
        }
        offset -= entries.range.count();
        sample.newest = sample.newest.max(entries.time);
    }
    let (found, _) = history.load(&positions, SAMPLE_BYTES)?;
    let read = found.values().map(|scanned| &scanned.stored.message);
    let other_bytes: usize = read.map(|message| message.size().saturating_sub(message.body.len())).sum();
    sample.mean_other_bytes = other_bytes.checked_div(found.len()).unwrap_or_default() as u64;
    Ok(sample)
}
