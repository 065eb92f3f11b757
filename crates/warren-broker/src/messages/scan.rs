//! Scans a queue's messages in order, in chunks, on the node that serves the queue. Consumers are not affected.

use std::collections::VecDeque;
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use warren_message::Matcher;
use warren_proto::operate::find::Location;
use warren_proto::session::Counts;
use warren_proto::shard::StoredMessage;
use warren_queue::{BacklogState, MessageStatus, QueueLane};
use warren_raft::blocking;
use warren_types::history::Cause;
use warren_types::{Position, QueueHost, QueueId, UnixMillis};

use crate::queues::hosts::HostInput;
use crate::queues::inspection::{Chunk, Inspection};
use crate::session::Sessions;

/// The maximum number of messages per read, and the approximate maximum size of a read.
pub(super) const CHUNK_MESSAGES: u32 = 512;
pub(super) const CHUNK_BYTES: u64 = 4 << 20;

/// The messages of one queue. Every method returns `None` if they can no longer be read on this node.
#[async_trait]
pub(super) trait MessageSource: Send + Sync {
    async fn lanes(&self) -> Option<Vec<QueueLane>>;
    /// Reads from a lane. `limits` has the maximum number of messages and of bytes.
    async fn read(&self, part: QueueId, from: Position, limits: (u32, u64)) -> Option<Chunk>;
    /// Returns the status of each message, or `None` for those that have left the queue.
    async fn statuses(&self, positions: Vec<Position>) -> Option<Vec<Option<MessageStatus>>>;
    /// Like [`Self::statuses`], in more detail.
    async fn locate(&self, positions: Vec<Position>) -> Option<Vec<Option<Location>>>;
    /// Returns when each of the messages becomes ready, or `None` for those that are not delayed.
    async fn due_times(&self, messages: Vec<StoredMessage>) -> Option<Vec<Option<UnixMillis>>>;
    /// Waits until [`Self::lanes`] reflects everything that was committed, which a read may already have seen.
    async fn catch_up(&self) -> Option<()> {
        Some(())
    }
}

/// A handle to a queue that this node serves.
#[derive(Clone)]
pub(super) struct Inspector {
    queue: QueueId,
    inputs: mpsc::Sender<HostInput>,
}

/// Every method returns `None` when this node no longer serves the queue, or cannot read the message.
impl Inspector {
    pub(super) fn new(sessions: &Sessions, queue: QueueId) -> Option<Self> {
        let host = sessions.cluster.catalogue().read().queue_by_id(queue)?.host;
        Self::on_host(sessions, host, queue)
    }

    /// Like [`Self::new`], for a queue that may have been deleted.
    pub(super) fn on_host(sessions: &Sessions, host: QueueHost, queue: QueueId) -> Option<Self> {
        Some(Self { queue, inputs: sessions.hosts.get(host)?.inputs().clone() })
    }

    pub(super) async fn request<T>(
        &self,
        question: impl FnOnce(oneshot::Sender<T>) -> Inspection,
    ) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        self.inputs.send(HostInput::Inspect(question(answer))).await.ok()?;
        answered.await.ok()
    }

    /// Returns the queue's counts and its parts, the separately stored sequences that hold
    /// its messages.
    pub(super) async fn parts(&self) -> Option<(Vec<QueueLane>, Counts)> {
        self.request(|answer| Inspection::Parts { queue: self.queue, answer }).await
    }

    /// Releases the messages in `snapshot` that the queue held back, and takes the next snapshot.
    pub(super) async fn release(&self, snapshot: u64) -> Option<BacklogState> {
        self.request(|answer| Inspection::Release { queue: self.queue, snapshot, answer }).await
    }

    /// Withholds messages from consumers, skipping any that are not ready. Returns the positions of the
    /// withheld messages.
    pub(super) async fn withdraw(
        &self,
        messages: Vec<StoredMessage>,
        include_delayed: bool,
    ) -> Option<Vec<Position>> {
        self.request(|answer| Inspection::Withdraw { queue: self.queue, include_delayed, messages, answer })
            .await
    }

    pub(super) async fn restore(&self, positions: Vec<Position>) -> Option<()> {
        if positions.is_empty() {
            return Some(());
        }
        let restore = Inspection::Restore { queue: self.queue, positions };
        self.inputs.send(HostInput::Inspect(restore)).await.ok()
    }

    /// Removes messages withheld by [`Self::withdraw`], and waits until the removal is committed.
    pub(super) async fn remove(&self, positions: Vec<Position>, cause: Cause) -> Option<()> {
        if positions.is_empty() {
            return Some(());
        }
        self.request(|answer| Inspection::Remove { queue: self.queue, positions, cause, answer }).await
    }
}

#[async_trait]
impl MessageSource for Inspector {
    async fn lanes(&self) -> Option<Vec<QueueLane>> {
        Some(self.parts().await?.0)
    }

    async fn read(&self, part: QueueId, from: Position, limits: (u32, u64)) -> Option<Chunk> {
        let after = Position(from.0.saturating_sub(1));
        let (max_messages, max_bytes) = limits;
        self.request(|answer| Inspection::Read { part, after, max_messages, max_bytes, answer }).await
    }

    async fn statuses(&self, positions: Vec<Position>) -> Option<Vec<Option<MessageStatus>>> {
        self.request(|answer| Inspection::Statuses { queue: self.queue, positions, answer }).await
    }

    async fn locate(&self, positions: Vec<Position>) -> Option<Vec<Option<Location>>> {
        self.request(|answer| Inspection::Locate { queue: self.queue, positions, answer }).await
    }

    async fn due_times(&self, messages: Vec<StoredMessage>) -> Option<Vec<Option<UnixMillis>>> {
        if messages.is_empty() {
            return Some(Vec::new());
        }
        self.request(|answer| Inspection::DueTimes { queue: self.queue, messages, answer }).await
    }

    async fn catch_up(&self) -> Option<()> {
        self.request(Inspection::ConfirmLeadership).await
    }
}

/// A message found by a scan.
pub(crate) struct ScannedMessage {
    pub(super) number: u64,
    /// When the message is due, if it is scheduled.
    pub(super) due_at: Option<UnixMillis>,
    /// The message, with its position in the queue.
    pub(super) stored: StoredMessage,
}

impl ScannedMessage {
    /// Describes a message that was read from `lane`.
    pub(crate) fn new(lane: QueueLane, stored: StoredMessage) -> Self {
        Self {
            number: lane.number(stored.position),
            due_at: lane.due_time(&stored),
            stored: StoredMessage { position: lane.position(stored.position), ..stored },
        }
    }
}

/// Returns a queue's lanes in the order of their message numbers.
pub(super) async fn ordered_lanes(source: &impl MessageSource) -> Option<Vec<QueueLane>> {
    let mut lanes = source.lanes().await?;
    // A stream's scheduled messages have no offset yet, so they are numbered like those of a queue.
    lanes.iter_mut().for_each(|lane| lane.is_stream &= !lane.is_scheduled());
    lanes.sort_by_key(QueueLane::start);
    Some(lanes)
}

/// Returns the number of the last message in each lane that is not scheduled.
pub(super) fn lane_ends(lanes: &[QueueLane]) -> Vec<u64> {
    let used = lanes.iter().filter(|lane| !lane.is_scheduled() && lane.last.0 > 0);
    used.map(|lane| lane.number(lane.last)).collect()
}

/// The maximum work that one request may do.
#[derive(Clone, Copy)]
pub(super) struct WorkLimit {
    pub(super) messages: u64,
    pub(super) bytes: u64,
    pub(super) time: Duration,
}

/// The state of a queue scan within one request.
pub(super) struct Scan<S = Inspector> {
    pub(super) inspector: S,
    parts: VecDeque<QueueLane>,
    /// Whether the scan stops at `last` in each lane that is not scheduled, even if more messages have arrived.
    is_bounded: bool,
    from: u64,
    limit: WorkLimit,
    searched: u64,
    bytes: u64,
    until: Instant,
}

impl<S: MessageSource> Scan<S> {
    /// Starts a scan at the first message whose number is at least `from`.
    pub(super) async fn begin(inspector: S, from: u64, limit: WorkLimit) -> Option<Self> {
        let parts = ordered_lanes(&inspector).await?;
        let until = Instant::now() + limit.time;
        Some(Self {
            inspector,
            parts: parts.into(),
            is_bounded: false,
            from,
            limit,
            searched: 0,
            bytes: 0,
            until,
        })
    }

    /// In a stream, seeks to the first message that is not older than `since`.
    pub(super) async fn seek(&mut self, since: UnixMillis) -> Option<()> {
        let Some(part) = self.parts.front().copied().filter(|part| part.is_stream) else { return Some(()) };
        let (mut low, mut high) = (1, part.last.0.saturating_add(1));
        while low < high {
            let middle = low + (high - low) / 2;
            let (found, _) = self.inspector.read(part.stored, Position(middle), (1, 1)).await?;
            match found.first() {
                Some(found) if found.time < since => low = found.position.0.saturating_add(1),
                Some(_) | None => high = middle,
            }
        }
        self.from = part.number(Position(low));
        Some(())
    }

    /// Skips all messages that are not scheduled.
    pub(super) fn skip_unscheduled(&mut self) {
        self.parts.retain(|part| part.is_scheduled());
    }

    /// Skips all scheduled messages.
    pub(super) fn skip_scheduled(&mut self) {
        self.parts.retain(|part| !part.is_scheduled());
    }

    /// Skips the messages after these numbers, which are the [ends](lane_ends) of the lanes at an earlier time.
    pub(super) fn end_at(&mut self, ends: &[u64]) {
        self.is_bounded = true;
        self.parts.retain_mut(|part| {
            let lane = *part;
            let last = |end: &u64| lane.first_position_from(*end).filter(|last| lane.number(*last) == *end);
            let last = if lane.is_scheduled() { Some(lane.last) } else { ends.iter().find_map(last) };
            part.last = last.unwrap_or(lane.last);
            last.is_some()
        });
    }

    /// Skips all messages before `number`.
    pub(super) fn skip_to(&mut self, number: u64) {
        self.from = self.from.max(number);
    }

    /// Reads up to `max_messages` more messages. Returns an empty list at the end of the queue.
    pub(super) async fn read(&mut self, max_messages: u32) -> Option<Vec<ScannedMessage>> {
        while let Some(part) = self.parts.front().copied() {
            let Some(place) = part.first_position_from(self.from) else {
                self.parts.pop_front();
                continue;
            };
            let limits = (max_messages.clamp(1, CHUNK_MESSAGES), CHUNK_BYTES);
            let (mut read, mut is_last) = self.inspector.read(part.stored, place, limits).await?;
            if self.is_bounded && !part.is_scheduled() {
                is_last |= read.last().is_some_and(|last| last.position >= part.last);
                read.retain(|stored| stored.position <= part.last);
            }
            if is_last {
                self.parts.pop_front();
            }
            let Some(last) = read.last() else { continue };
            self.from = part.number(last.position).saturating_add(1);
            self.searched += read.len() as u64;
            self.bytes += read.iter().map(|stored| stored.message.size() as u64).sum::<u64>();
            return Some(read.into_iter().map(|stored| ScannedMessage::new(part, stored)).collect());
        }
        Some(Vec::new())
    }

    /// Returns the message number at which the next read starts, or `None` at the end of the queue.
    pub(super) fn next(&self) -> Option<u64> {
        (!self.parts.is_empty()).then_some(self.from)
    }

    /// Number of messages read so far.
    pub(super) fn searched(&self) -> u64 {
        self.searched
    }

    /// Whether the request has reached its work limit.
    pub(super) fn is_exhausted(&self) -> bool {
        self.searched >= self.limit.messages || self.bytes >= self.limit.bytes || Instant::now() >= self.until
    }
}

/// Returns the messages in `found` that match.
pub(super) async fn search(found: Vec<ScannedMessage>, matcher: Matcher) -> Vec<ScannedMessage> {
    if matcher.matches_all() {
        return found;
    }
    let chosen = move || found.into_iter().filter(|one| matcher.matches(&one.stored.message)).collect();
    // The blocking task fails only if the runtime is shutting down.
    blocking(chosen).await.unwrap_or_default()
}
