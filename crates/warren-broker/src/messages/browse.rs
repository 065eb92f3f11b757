//! Answers operators' requests to browse and delete the messages in this node's queues.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use warren_api::calls::{Release, Released, Removal, RemoveMessage};
use warren_catalogue::is_internal;
use warren_message::Matcher;
use warren_proto::operate::{Browse, Browsed, BrowsedMessage, MessageState};
use warren_proto::shard::StoredMessage;
use warren_queue::{BacklogState, MessageStatus};
use warren_types::history::{Cause, RemovalReason};
use warren_types::{QueueHost, UnixMillis};

use super::scan::{CHUNK_MESSAGES, Inspector, MessageSource, Scan, ScannedMessage, WorkLimit, search};
use super::stored::ReplicaSource;
use crate::queues::inspection::{Inspection, Uncommitted};
use crate::session::Sessions;

/// The maximum amount of work for one request. Searching a long queue therefore takes many requests.
pub(super) const WORK_LIMIT: WorkLimit =
    WorkLimit { messages: 100_000, bytes: 128 << 20, time: Duration::from_secs(2) };
/// Maximum total body size of a response.
pub(super) const RESPONSE_BYTES_MAX: usize = 16 << 20;

pub(crate) async fn release(sessions: &Arc<Sessions>, request: Release) -> Option<Released> {
    let Release { queue, snapshot, migration, taken } = request;
    let inspector = Inspector::new(sessions, queue)?;
    let state = inspector.release(snapshot).await?;
    let Uncommitted { result: tally, committed } =
        inspector.request(|answer| Inspection::Tally { queue, migration, taken, answer }).await?;
    committed.await.ok()?;
    if taken.is_some() && tally.is_none() {
        return None;
    }
    let BacklogState { snapshot, holds, waiting, is_used, ready, unacked } = state;
    Some(Released { snapshot, holds, waiting, is_used, ready, unacked, tally })
}

pub(super) async fn browse(sessions: &Arc<Sessions>, request: Browse) -> Option<Browsed> {
    let cluster = &sessions.cluster;
    if !cluster.is_read_only() {
        let inspector = Inspector::new(sessions, request.queue)?;
        // Nodes act on what they read from a journal, so a deposed leader must not respond.
        let is_journal = is_internal(&cluster.catalogue().read().queue_by_id(request.queue)?.name);
        if is_journal {
            inspector.request(Inspection::ConfirmLeadership).await?;
        }
        return browse_source(inspector, request).await;
    }
    let spec = Arc::clone(cluster.catalogue().read().queue_by_id(request.queue)?);
    // Transient queues lose their messages when their host stops.
    let QueueHost::Shard(shard) = spec.host else { return Some(Browsed::default()) };
    let source = ReplicaSource::open(cluster, shard, &spec).await?;
    // A rejoin may have started to replace the data during the read.
    browse_source(source, request).await.filter(|_| cluster.is_read_only())
}

async fn browse_source(source: impl MessageSource, browse: Browse) -> Option<Browsed> {
    let Browse { queue: _, from, from_time, count, search: wanted, ignore_case, body_max, scheduled_only } =
        browse;
    let matcher = Matcher::text(&wanted, ignore_case);
    let mut scan = Scan::begin(source, from, WORK_LIMIT).await?;
    if scheduled_only {
        scan.skip_unscheduled();
    }
    if let Some(since) = from_time {
        scan.seek(since).await?;
    }
    let mut looked = Browsed { next: scan.next(), ..Browsed::default() };
    let (count, mut bytes) = (count as usize, 0);
    while looked.messages.len() < count && bytes < RESPONSE_BYTES_MAX && !scan.is_exhausted() {
        let missing = u32::try_from(count - looked.messages.len()).unwrap_or(u32::MAX);
        let read = scan.read(if wanted.is_empty() { missing } else { CHUNK_MESSAGES }).await?;
        let numbers: Vec<u64> = read.iter().map(|found| found.number).collect();
        let found = search(read, matcher.clone()).await;
        let positions = found.iter().map(|found| found.stored.position).collect();
        let statuses = scan.inspector.statuses(positions).await?;
        let due_times = due_times(&scan.inspector, &found, &statuses).await?;
        (looked.next, looked.searched) = (scan.next(), scan.searched());
        for (found, place) in found.into_iter().zip(statuses) {
            let is_wanted =
                |place: &MessageStatus| !scheduled_only || matches!(place, MessageStatus::Delayed);
            let Some(place) = place.filter(is_wanted) else { continue };
            if looked.messages.len() == count || bytes >= RESPONSE_BYTES_MAX {
                // The next request starts at this message.
                let rest = numbers.iter().filter(|number| **number >= found.number).count();
                looked.searched = looked.searched.saturating_sub(rest as u64);
                looked.next = Some(found.number);
                break;
            }
            let due_at = due_times.get(&found.number).copied();
            let to_browsed = BrowsedMessage { due_at, ..to_browsed(found, place, body_max) };
            bytes += to_browsed.message.body.len();
            looked.messages.push(to_browsed);
        }
        if numbers.is_empty() {
            break;
        }
    }
    Some(looked)
}

/// Returns the due times of the delayed messages among `found`, by message number.
async fn due_times(
    inspector: &impl MessageSource,
    found: &[ScannedMessage],
    statuses: &[Option<MessageStatus>],
) -> Option<HashMap<u64, UnixMillis>> {
    let delayed =
        found.iter().zip(statuses).filter(|(_, status)| matches!(status, Some(MessageStatus::Delayed)));
    let (numbers, messages): (Vec<u64>, Vec<StoredMessage>) =
        delayed.map(|(found, _)| (found.number, found.stored.clone())).unzip();
    let times = inspector.due_times(messages).await?;
    Some(numbers.into_iter().zip(times).filter_map(|(number, time)| Some((number, time?))).collect())
}

pub(super) fn to_browsed(found: ScannedMessage, place: MessageStatus, body_max: u64) -> BrowsedMessage {
    let (state, redelivered) = match place {
        MessageStatus::Ready { redelivered } => (MessageState::Ready, redelivered),
        MessageStatus::Unacked { redelivered } => (MessageState::Unacked, redelivered),
        MessageStatus::Delayed => (MessageState::Delayed, false),
    };
    let mut message = found.stored.message;
    warren_message::take_earlier_failures(&mut message.properties);
    warren_message::amqp10::to_amqp_091(&mut message);
    let body_bytes = message.body.len() as u64;
    message.body.truncate(usize::try_from(body_max).unwrap_or(usize::MAX));
    BrowsedMessage { number: found.number, state, redelivered, message, body_bytes, due_at: None }
}

pub(crate) async fn remove(sessions: &Arc<Sessions>, request: RemoveMessage) -> Option<Removal> {
    let (queue, number, user) = (request.queue, request.number, request.user.as_str());
    let mut scan = Scan::begin(Inspector::new(sessions, queue)?, number, WORK_LIMIT).await?;
    let found = scan.read(1).await?.into_iter().find(|found| found.number == number);
    let Some(ScannedMessage { stored, .. }) = found else { return Some(Removal::Gone) };
    let position = stored.position;
    if scan.inspector.withdraw(vec![stored], false).await?.is_empty() {
        let statuses = scan.inspector.statuses(vec![position]).await?;
        let is_there = statuses.into_iter().any(|place| place.is_some());
        return Some(if is_there { Removal::Held } else { Removal::Gone });
    }
    scan.inspector.remove(vec![position], Cause::by_user(RemovalReason::Deleted, user)).await?;
    Some(Removal::Done)
}
