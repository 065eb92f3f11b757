//! Finds out when a queue's or a group's oldest ready message arrived. The state machine knows the message's
//! position, and the store has the time of each position in memory, so no message is read.

use warren_proto::session::{Counts, LeaderFrame, SessionResponse};
use warren_queue::{ControlError, StoredAt};
use warren_types::groups::{GroupList, GroupQuery};
use warren_types::{QueueId, UnixMillis};

use super::{Backend, HostTask};

impl HostTask {
    /// Completes the queue statistics in `frame`, if it has any.
    #[inline]
    pub(super) fn add_oldest_ready_times(&self, frame: &mut LeaderFrame) {
        let LeaderFrame::Reply { response, .. } = frame else { return };
        if let SessionResponse::Info(counts) = response {
            self.add_oldest_ready_time(counts);
        } else if let SessionResponse::List(queues) = response {
            queues.iter_mut().for_each(|counts| self.add_oldest_ready_time(counts));
        }
    }

    /// Lists a queue's groups, each with the arrival time of its oldest ready message.
    pub(super) fn list_groups(&self, queue: QueueId, query: &GroupQuery) -> Result<GroupList, ControlError> {
        let (mut list, oldest) = self.machine.groups(queue, query)?;
        for (group, oldest) in list.groups.iter_mut().zip(oldest) {
            group.oldest_ready_at = oldest.and_then(|oldest| self.time_at(oldest));
        }
        Ok(list)
    }

    fn add_oldest_ready_time(&self, counts: &mut Counts) {
        if counts.ready > 0 {
            let times = self.machine.first_ready(counts.queue).into_iter().filter_map(|at| self.time_at(at));
            counts.detail.oldest_ready_at = times.min().map_or(0, |time| time.0);
        }
    }

    fn time_at(&self, StoredAt { lane, position }: StoredAt) -> Option<UnixMillis> {
        match &self.backend {
            Backend::Raft { replica, .. } => replica.time_at(lane, position),
            Backend::Memory(store) => store.time_at(lane, position),
        }
    }
}
