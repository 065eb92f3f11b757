//! The histories of a [`MemoryStore`]. Transient queues have none, but the leader's tests run on this store.

use warren_proto::history::{Archive, HistoryIndex, HistoryOp, HistoryStore, HistoryUsage, queue_of};
use warren_proto::shard::StoredMessage;
use warren_types::history::Cause;
use warren_types::parking::ParkCause;
use warren_types::{Position, PositionRange, QueueId, UnixMillis};

use super::{MemoryMessage, MemoryStore};

impl MemoryStore {
    /// Returns an archived message.
    #[must_use]
    pub fn archived_message(&self, lane: QueueId, position: Position) -> Option<StoredMessage> {
        let MemoryMessage { time, message, .. } = self.archived.get(&(lane, position))?.clone();
        Some(StoredMessage { position, delivery_count: 0, time, message })
    }

    pub(super) fn change_history(&mut self, change: &HistoryOp, time: UnixMillis) {
        match change {
            HistoryOp::Archive(archive) | HistoryOp::Unpark(archive) => {
                if matches!(change, HistoryOp::Unpark(_)) {
                    self.unpark(archive, time)
                } else {
                    self.archive(archive, time)
                }
                if let Some((index, limits)) =
                    self.histories.get_mut(&queue_of(archive.lane)).zip(archive.limits)
                {
                    index.set_limits(limits);
                }
            }
            HistoryOp::Erase { lane, ranges } => ranges.iter().for_each(|range| self.erase(*lane, *range)),
            // Only replicated shards are imported.
            HistoryOp::ImportPage { .. } | HistoryOp::ImportArchived { .. } => {}
        }
    }

    pub(super) fn drop_history_lane(&mut self, lane: QueueId) {
        if let Some(index) = self.histories.get_mut(&queue_of(lane)) {
            index.drop_lane(lane);
            self.erase(lane, PositionRange { first: Position(0), last: Position(u64::MAX) });
        }
    }

    fn archive(&mut self, Archive { lane, causes, spans, .. }: &Archive, time: UnixMillis) {
        let Some(queue) = self.queues.get_mut(lane) else { return };
        for (cause, range) in spans {
            let Some(cause) = causes.get(*cause as usize) else { continue };
            for position in Vec::from_iter(queue.messages.range(range.first..=range.last).map(|(at, _)| *at))
            {
                let Some(stored) = queue.remove(position) else { continue };
                let cause =
                    Cause { deliveries: cause.deliveries.max(stored.delivery_count), ..cause.clone() };
                self.histories.entry(queue_of(*lane)).or_default().push(
                    time,
                    *lane,
                    &cause,
                    PositionRange::one(position),
                );
                self.archived.insert((*lane, position), stored);
                self.parked.extend(cause.parked.map(|parked| ((*lane, position), parked)));
            }
        }
    }

    fn unpark(&mut self, Archive { lane, causes, spans, .. }: &Archive, time: UnixMillis) {
        let Some(index) = self.histories.get_mut(&queue_of(*lane)) else { return };
        for (cause, range) in spans {
            let Some(cause) = causes.get(*cause as usize) else { continue };
            for ((_, at), _) in
                self.parked.extract_if((*lane, range.first)..=(*lane, range.last), |_, _| true)
            {
                index.push(time, *lane, cause, PositionRange::one(at));
            }
        }
        self.prune(*lane);
    }

    fn usage_in(&self, lane: QueueId, range: PositionRange) -> HistoryUsage {
        let archived = self.archived.range((lane, range.first)..=(lane, range.last));
        let one = |(_, stored): (_, &MemoryMessage)| HistoryUsage {
            messages: 1,
            bytes: stored.message.body.len() as u64,
            memory: 0,
        };
        archived.map(one).fold(HistoryUsage::default(), HistoryUsage::saturating_add)
    }

    fn erase(&mut self, lane: QueueId, range: PositionRange) {
        self.archived.extract_if((lane, range.first)..=(lane, range.last), |_, _| true).for_each(drop);
        self.parked.extract_if((lane, range.first)..=(lane, range.last), |_, _| true).for_each(drop);
        self.prune(lane);
    }

    fn prune(&mut self, lane: QueueId) {
        let Some(index) = self.histories.get_mut(&queue_of(lane)) else { return };
        index.prune(|span| {
            let key = (span.lane, span.range.first);
            self.archived.contains_key(&key) && self.parked.get(&key).copied() == span.cause.parked
        });
        if index.is_empty() {
            self.histories.remove(&queue_of(lane));
        }
    }
}

impl HistoryStore for MemoryStore {
    fn index(&self, queue: QueueId) -> Option<&HistoryIndex> {
        self.histories.get(&queue)
    }

    fn lane_usage(&self, lane: QueueId) -> HistoryUsage {
        self.usage_in(lane, PositionRange { first: Position(0), last: Position(u64::MAX) })
    }

    fn parked_in_lane(&self, lane: QueueId, cause: ParkCause) -> HistoryUsage {
        let ranges =
            self.parked_in(lane, cause, PositionRange { first: Position(0), last: Position(u64::MAX) });
        ranges
            .into_iter()
            .map(|range| self.usage_in(lane, range))
            .fold(HistoryUsage::default(), HistoryUsage::saturating_add)
    }

    fn parked_in(&self, lane: QueueId, cause: ParkCause, range: PositionRange) -> Vec<PositionRange> {
        let parked = self.parked.range((lane, range.first)..=(lane, range.last));
        PositionRange::collect(parked.filter(|(_, other)| **other == cause).map(|((_, at), _)| *at))
    }

    fn archived(&self, lane: QueueId, range: PositionRange) -> Vec<PositionRange> {
        PositionRange::collect(
            self.archived.range((lane, range.first)..=(lane, range.last)).map(|((_, at), _)| *at),
        )
    }

    fn is_queued(&self, lane: QueueId, position: Position) -> bool {
        self.queues.get(&lane).is_some_and(|queue| queue.messages.contains_key(&position))
    }

    fn departed(&self, lane: QueueId) -> Option<u64> {
        let queue = self.queues.get(&lane)?;
        Some(queue.last.0.saturating_sub(queue.messages.len() as u64 + self.lane_usage(lane).messages))
    }

    fn body_size(&self, lane: QueueId, position: Position) -> (u64, Position) {
        (self.archived.get(&(lane, position)).map_or(0, |stored| stored.message.body.len() as u64), position)
    }
}
