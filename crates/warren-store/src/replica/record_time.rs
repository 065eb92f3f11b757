//! Looks up when a message was recorded, without reading from disk.

use warren_types::{Position, QueueId, UnixMillis};

use crate::Replica;
use crate::replica::state::LockedState;

impl Replica {
    /// Returns the leader's time for the first live message at or after `position`. Returns `None` if there is
    /// no such message, or if it was stored without a time. Does not block.
    ///
    /// For a stream's message that is in a segment file, the result is a lower bound: the time of the segment's
    /// first message, or of the head that this replica last found for the stream's retention.
    #[must_use]
    pub fn time_at(&self, queue: QueueId, position: Position) -> Option<UnixMillis> {
        let locked = self.locked();
        let time = locked.state.time_at(queue, position).or_else(|| stream_time_at(&locked, queue, position));
        time.filter(|time| time.0 > 0)
    }
}

fn stream_time_at(locked: &LockedState, queue: QueueId, position: Position) -> Option<UnixMillis> {
    let stream = locked.state.streams.get(&queue)?;
    let position = position.max(stream.first());
    let segments = locked.segments.of(queue);
    if let Some(segment) = segments.get(segments.partition_point(|segment| segment.end <= position)) {
        let head = stream.found_head.filter(|(head, _)| *head <= position).map(|(_, time)| time);
        return head.max(Some(segment.first.time));
    }
    stream.logged.get(stream.logged.partition_point(|run| run.end <= position)).map(|run| run.time)
}
