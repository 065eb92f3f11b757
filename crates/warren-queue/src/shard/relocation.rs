//! A host's part in moving transient queues away from a node that stops.

use warren_proto::shard::QueueState;
use warren_types::{Position, QueueId, UnixMillis};

use super::{HostLeader, new_queue};
use crate::input::QueueDirectory;
use crate::lane::LaneId;

impl HostLeader {
    /// Stops deliveries permanently, except from queues whose limits would then drop messages. The host keeps accepting
    /// publishes and acks, even after the catalogue has moved their queues.
    pub fn evacuate(&mut self) {
        self.is_evacuating = true;
    }

    /// Returns the position above which no client has received a message of a stored lane.
    #[must_use]
    pub fn delivered_mark(&self, lane: QueueId) -> Option<Position> {
        let (id, lane) = LaneId::split(lane);
        self.queues.get(&id)?.delivered_mark(lane)
    }

    /// Starts to serve a queue whose lanes were copied into this host's store. The host must have no state for it.
    pub fn adopt(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        id: QueueId,
        lanes: &[QueueState],
    ) {
        let mut queue = new_queue(&self.config, id, now);
        lanes.iter().for_each(|state| queue.open(LaneId::split(state.queue).1, state));
        // Clients acknowledge to the old host, so nobody claims these.
        queue.release_withheld();
        self.admission.expect_message_keys(queue.message_keys.is_some());
        self.queues.insert(id, queue);
        self.catalogue.add(id, directory);
        self.configure_inherited(now, directory, id);
        self.expiry_checks.check_abandoned_at(self.config.claim_deadline(now, now));
    }
}
