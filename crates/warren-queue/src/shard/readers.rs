//! Serves the readers of streams, and applies retention.

use warren_proto::session::LeaderFrame;
use warren_types::{QueueId, UnixMillis};

use super::{HostLeader, touch};
use crate::Output;

impl HostLeader {
    /// Delivers in-memory messages to readers, requests further reads, and applies retention.
    pub(super) fn serve_stream(&mut self, now: UnixMillis, id: QueueId, outputs: &mut Vec<Output>) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        queue.serve_readers(now);
        for ((session, subscription), deliveries) in queue.take_outboxes() {
            let auto_ack = queue.consumers.is_auto_ack((session, subscription));
            let total = &mut queue.meter.total;
            *(if auto_ack { &mut total.deliver_no_ack } else { &mut total.deliver }) +=
                deliveries.len() as u64;
            let frame =
                LeaderFrame::Deliver { subscription, queue: id, deliveries, active_since: 0, more: false };
            self.sessions.send(session, frame, outputs);
        }
        for ((session, subscription), limit) in queue.finish_drains() {
            self.sessions.send(session, LeaderFrame::Drained { subscription, limit }, outputs);
        }
        queue.meter.sample(now);
        queue.update_capacity(now);
        queue.retain(now);
        let read = queue.start_next_stream_read();
        for (session, request, response) in queue.take_browsed() {
            self.sessions.send(session, LeaderFrame::Reply { request, response }, outputs);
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

    /// Schedules a retention check for every stream that has a maximum age.
    pub(super) fn check_stream_ages(&mut self) {
        for queue in self.queues.values_mut() {
            if queue.schedule_age_check() {
                touch(queue, &mut self.touched);
            }
        }
    }
}
