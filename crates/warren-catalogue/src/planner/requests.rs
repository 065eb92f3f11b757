//! Collects the queues' requests for copies by shard. It reads the catalogue in steps, so that its lock is held briefly.

use std::collections::{BTreeMap, BTreeSet};

use warren_types::{NodeId, QueueHost, QueueId, ShardId};

use crate::copies::CopyRequest;
use crate::state::Catalogue;

/// The number of queues that one step reads.
const QUEUES_PER_STEP: usize = 2048;

/// What the queues of one shard ask for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    /// The highest request that is in effect, and a queue that makes it.
    pub granted: Option<(u32, QueueId)>,
    /// The same for the requests that wait for an operator's approval, if that is higher.
    pub waiting: Option<(u32, QueueId)>,
    /// The nodes that an operator has named for a replica.
    pub added: BTreeSet<NodeId>,
    /// The nodes that an operator has named to give up a replica.
    pub removed: BTreeSet<NodeId>,
}

/// The requests that exceed a number of copies.
#[derive(Debug, Default)]
pub struct RequestScan {
    /// The settings revision and the number of copies with which the current pass began.
    basis: Option<(u64, u32)>,
    /// The last queue that this pass has read.
    position: QueueId,
    /// Whether this pass has reached the newest queue.
    is_finished: bool,
    requests: BTreeMap<QueueId, (ShardId, CopyRequest)>,
}

impl RequestScan {
    /// Reads the next queues, and keeps the requests above `copies`. Returns whether the result is current. Only a change
    /// of settings makes it read a queue again.
    pub fn step(&mut self, catalogue: &Catalogue, copies: u32) -> bool {
        let basis = Some((catalogue.settings_revision(), copies));
        // A pass is never abandoned, because constant changes would then keep it from reaching the newer queues.
        if self.basis.is_none() || (self.is_finished && self.basis != basis) {
            (self.basis, self.position) = (basis, QueueId(0));
        }
        let mut queues = catalogue.queue_index.after(self.position);
        for queue in queues.by_ref().take(QUEUES_PER_STEP) {
            self.position = queue.id;
            let QueueHost::Shard(shard) = queue.host else { continue };
            let request = catalogue.copy_request(queue);
            if request.granted.max(request.waiting) > copies {
                self.requests.insert(queue.id, (shard, request));
            } else {
                self.requests.remove(&queue.id);
            }
        }
        self.is_finished = queues.next().is_none();
        self.is_finished && self.basis == basis
    }

    /// Whether the current pass has reached the newest queue.
    #[must_use]
    pub fn has_read_all(&self) -> bool {
        self.is_finished
    }

    /// Returns the demands of the shards that have any. The cost is linear in the number of requests.
    pub fn demands(&mut self, catalogue: &Catalogue) -> BTreeMap<ShardId, Demand> {
        self.requests.retain(|queue, _| catalogue.queue_by_id(*queue).is_some());
        let mut demands = BTreeMap::<ShardId, Demand>::new();
        let floor = self.basis.map_or(0, |(_, copies)| copies);
        for (queue, (shard, request)) in &self.requests {
            let demand = demands.entry(*shard).or_default();
            for (highest, copies) in
                [(&mut demand.granted, request.granted), (&mut demand.waiting, request.waiting)]
            {
                if copies > highest.map_or(floor, |(copies, _)| copies) {
                    *highest = Some((copies, *queue));
                }
            }
        }
        for demand in demands.values_mut() {
            let granted = demand.granted.map_or(0, |(copies, _)| copies);
            demand.waiting = demand.waiting.filter(|(copies, _)| *copies > granted);
        }
        for named in
            catalogue.queue_copies.values().filter(|one| !one.added.is_empty() || !one.removed.is_empty())
        {
            if let Some(QueueHost::Shard(shard)) = catalogue.queue_by_id(named.queue).map(|queue| queue.host)
            {
                let demand = demands.entry(shard).or_default();
                demand.added.extend(&named.added);
                demand.removed.extend(&named.removed);
            }
        }
        demands
    }
}
