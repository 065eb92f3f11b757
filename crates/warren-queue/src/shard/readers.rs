//! Serves the readers of streams, moves streams to segments, and applies retention.

use warren_proto::session::LeaderFrame;
use warren_proto::shard::{Op, StreamPoint};
use warren_types::{QueueId, UnixMillis};

use super::HostLeader;
use crate::{Output, QueueDirectory};

impl HostLeader {
    /// Delivers in-memory messages to readers, requests further reads, and applies retention.
    pub(super) fn serve_stream(&mut self, now: UnixMillis, id: QueueId, outputs: &mut Vec<Output>) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        queue.serve_readers(now);
        for ((session, subscription), deliveries) in queue.take_outboxes() {
            let auto_ack = queue.consumers.is_auto_ack((session, subscription));
            let total = queue.meter.total_mut();
            *(if auto_ack { &mut total.deliver_no_ack } else { &mut total.deliver }) +=
                deliveries.len() as u64;
            let frame = LeaderFrame::Deliver {
                subscription,
                queue: id,
                deliveries,
                active_since: 0,
                more: false,
                uncommitted: None,
            };
            self.sessions.send(session, frame, outputs);
        }
        for ((session, subscription), limit) in queue.finish_drains(now) {
            self.sessions.send(session, LeaderFrame::Drained { subscription, limit }, outputs);
        }
        queue.sample(now);
        queue.update_capacity(now);
        queue.retain(now);
        outputs.extend(queue.start_head_search(now));
        let read = queue.start_next_stream_read();
        for (session, request, response) in queue.take_browsed() {
            self.batcher.defer_response(session, request, response);
        }
        if let Some(read) = read {
            outputs.push(Output::Load {
                queue: id,
                after: read.after,
                max_messages: read.max_messages,
                max_bytes: read.max_bytes,
            });
        }
        self.record_removals(now, id, outputs);
    }

    /// Makes the replicas store a stream in segments from its next message on, if they do not already. A stream client
    /// has checked that they can, even if this node's catalogue does not show it yet.
    pub(super) fn open_stream(
        &mut self,
        id: QueueId,
        is_stream_client: bool,
        directory: &dyn QueueDirectory,
    ) {
        let Some(stream) = self.queues.get_mut(&id).and_then(|queue| queue.schedule.stream_mut()) else {
            return;
        };
        if stream.log.is_none() && (is_stream_client || directory.allows_segments(id)) {
            stream.log.get_or_insert_default();
            self.batcher.change_stream(Op::OpenStream { queue: id });
        }
    }

    /// Trims a stream to the head that the store has found.
    pub(super) fn on_head_found(&mut self, id: QueueId, head: Option<StreamPoint>) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        if let Some(head) = queue.head_found(head) {
            self.batcher.change_stream(Op::TrimStream { queue: id, head });
        }
        self.worklist.touch(queue);
    }
}
