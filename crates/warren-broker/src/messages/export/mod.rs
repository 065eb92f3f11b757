//! Reads one page of a queue's export, on the node that serves the queue. Consumers are not affected.

pub(crate) mod cursor;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use warren_message::chunk::split_records;
use warren_message::scheduling::delivery_time;
use warren_message::{Matcher, Properties};
use warren_proto::operate::{Export, Exported};
use warren_proto::shard::StoredMessage;
use warren_queue::QueueLane;
use warren_raft::blocking;
use warren_store::{Replica, StoreError};
use warren_types::{Message, Position, QueueHost, QueueSpec, UnixMillis};

use self::cursor::{Cursor, Range, Stage};
use super::saved::{MESSAGE_OVERHEAD_BYTES, PAGE_BYTES, records, split_entries, stored_form};
use super::scan::{CHUNK_BYTES, CHUNK_MESSAGES, Inspector, MessageSource, ScannedMessage, ordered_lanes};
use super::stored::ReplicaSource;
use crate::clock;
use crate::session::Sessions;

/// The time after which a request starts no further read.
const REQUEST_TIME: Duration = Duration::from_secs(1);

/// Handles a request. Returns `None` if this node does not serve the queue, or stops serving it.
pub(super) async fn export(sessions: &Sessions, request: Export) -> Option<Exported> {
    let cluster = &sessions.cluster;
    let spec = Arc::clone(cluster.catalogue().read().queue_by_id(request.queue)?);
    let (shard, replica) = match spec.host {
        QueueHost::Shard(shard) => (Some(shard), Some(cluster.raft().replica(shard)?)),
        QueueHost::Node(..) => (None, None),
    };
    if cluster.is_read_only() {
        // Transient queues lose their messages when their host stops.
        let Some(shard) = shard else { return Some(Exported::default()) };
        let source = ReplicaSource::open(cluster, shard, &spec).await?;
        // Nothing arrives, and the messages may have the times of another cluster's clocks.
        let page = Page::new(&spec, replica, request).read(&source, UnixMillis(u64::MAX)).await;
        // A rejoin may have started to replace the data during the read.
        return page.filter(|_| cluster.is_read_only());
    }
    let inspector = Inspector::on_host(sessions, spec.host, spec.id)?;
    let mut total = None;
    if request.cursor.is_none() {
        // A deposed leader would end the export before messages that are already confirmed.
        inspector.catch_up().await?;
        let (_, counts) = inspector.parts().await?;
        total = Some(counts.ready + counts.unacked + counts.delayed);
    }
    let page = Page::new(&spec, replica, request).read(&inspector, clock::now()).await?;
    Some(Exported { total, ..page })
}

/// The state of one request.
struct Page<'a> {
    spec: &'a QueueSpec,
    replica: Option<Replica>,
    request: Export,
    matcher: Matcher,
    result: Exported,
    bytes: usize,
}

impl<'a> Page<'a> {
    fn new(spec: &'a QueueSpec, replica: Option<Replica>, request: Export) -> Self {
        let matcher = Matcher::text(&request.search, request.ignore_case);
        Self { spec, replica, request, matcher, result: Exported::default(), bytes: 0 }
    }

    /// Reads messages of one stage.
    async fn read(mut self, source: &impl MessageSource, now: UnixMillis) -> Option<Exported> {
        let (lanes, deadline) = (ordered_lanes(source).await?, Instant::now() + REQUEST_TIME);
        let mut cursor = match &self.request.cursor {
            Some(text) => Cursor::parse(text)?,
            None => {
                let from = self.request.from.or_else(|| self.request.count.map(|_| 0));
                Cursor::begin(self.spec, &lanes, from, now)
            }
        };
        let Some(stage) = cursor.ranges.first().map(|range| range.stage) else { return Some(self.result) };
        let until = cursor.time_limit(stage);
        self.result.became_due_by = (stage == Stage::BecameDue).then_some(now);
        while let Some(range) = cursor.ranges.first_mut().filter(|range| range.stage == stage) {
            if self.missing() == 0
                || self.bytes >= PAGE_BYTES
                || (self.result.examined > 0 && Instant::now() >= deadline)
            {
                break;
            }
            if let Some((lane, from)) = range.start(&lanes) {
                range.first = self.read_lane(source, (lane, from), *range, until).await?;
                continue;
            }
            cursor.ranges.remove(0);
            if stage == Stage::Scheduled {
                source.catch_up().await?;
                cursor.end_scheduled(&ordered_lanes(source).await?);
            }
        }
        Some(Exported { next: cursor.next(), ..self.result })
    }

    /// Reads one chunk of a range. Returns the number to continue from.
    async fn read_lane(
        &mut self,
        source: &impl MessageSource,
        (lane, from): (QueueLane, Position),
        range: Range,
        until: Option<UnixMillis>,
    ) -> Option<u64> {
        let (read, is_end) = match self.replica.clone().filter(|_| lane.is_stream) {
            Some(replica) => {
                let read = blocking(move || read_stream(&replica, lane, from)).await.ok()?;
                read.inspect_err(|error| tracing::warn!(%error, "failed to read a stream for an export"))
                    .ok()?
            }
            None => source.read(lane.stored, from, (CHUNK_MESSAGES, CHUNK_BYTES)).await?,
        };
        let mut read = Vec::from_iter(read.into_iter().map(|stored| ScannedMessage::new(lane, stored)));
        let is_late = |found: &ScannedMessage| {
            found.number > range.last || until.is_some_and(|until| found.stored.time > until)
        };
        let next = match read.last() {
            Some(last) if !is_end && !is_late(last) => last.number + 1,
            last => last.map_or(0, |last| last.number).max(lane.number(lane.last)) + 1,
        };
        read.retain(|found| {
            !is_late(found) && (range.stage != Stage::BecameDue || was_scheduled(&found.stored.message))
        });
        self.result.examined += read.len() as u64;
        let selected = select(read, self.matcher.clone()).await?;
        let statuses = source.statuses(selected.iter().map(|found| found.stored.position).collect()).await?;
        for (found, _) in selected.into_iter().zip(statuses).filter(|(_, status)| status.is_some()) {
            if self.missing() == 0 {
                return Some(found.number);
            }
            self.bytes += found.stored.message.size() + MESSAGE_OVERHEAD_BYTES;
            self.result.messages.push(stored_form(found));
        }
        Some(next)
    }

    /// Returns how many more messages the response may have.
    fn missing(&self) -> u64 {
        self.request.count.unwrap_or(u64::MAX).saturating_sub(self.result.messages.len() as u64)
    }
}

/// Reads a stream's messages, and whether they reach its end. Unlike a host's read, this does not convert the messages of
/// stream clients, but puts each into a chunk of its own. Blocks.
fn read_stream(
    replica: &Replica,
    lane: QueueLane,
    from: Position,
) -> Result<(Vec<StoredMessage>, bool), StoreError> {
    let (mut messages, mut bytes, mut after) = (Vec::new(), 0, Position(from.0.saturating_sub(1)));
    loop {
        let (loaded, is_end) = replica.load(lane.stored, after, CHUNK_MESSAGES as usize, PAGE_BYTES / 4)?;
        let is_end = is_end || loaded.is_empty();
        for entry in loaded.into_iter().flat_map(split_entries) {
            if bytes >= PAGE_BYTES {
                return Ok((messages, false));
            }
            after = Position(entry.position.0 + u64::from(entry.message.records()) - 1);
            if after < from {
                continue;
            }
            let mut records = split_records(&entry.message);
            if records.is_empty() {
                records.push((0, entry.message));
            }
            for (index, message) in records {
                let position = Position(entry.position.0 + u64::from(index));
                if position >= from {
                    bytes += message.size() + MESSAGE_OVERHEAD_BYTES;
                    messages.push(StoredMessage { position, delivery_count: 0, time: entry.time, message });
                }
            }
        }
        if is_end || !messages.is_empty() {
            return Ok((messages, is_end));
        }
    }
}

/// Returns the messages that match.
async fn select(mut read: Vec<ScannedMessage>, matcher: Matcher) -> Option<Vec<ScannedMessage>> {
    if matcher.matches_all() {
        return Some(read);
    }
    let select = move || {
        read.retain(|found| records(&found.stored.message).iter().any(|(_, record)| matcher.matches(record)));
        // A message keeps its whole log entry in memory.
        read.iter_mut().for_each(|found| found.stored.message = found.stored.message.detached());
        read
    };
    blocking(select).await.ok()
}

/// Whether a message has a delivery time, or the negated delay that a delayed exchange leaves.
fn was_scheduled(message: &Message) -> bool {
    delivery_time(message).is_some()
        || Properties::new(&message.properties).integer_header("x-delay").is_some_and(|delay| delay < 0)
}
