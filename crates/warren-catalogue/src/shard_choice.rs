//! Decides which shards a new queue may go to. Of these, it gets the one with the fewest queues.

use std::cmp::Reverse;
use std::sync::Arc;

use warren_proto::catalogue::{DeclareQueue, ShardRecord};
use warren_types::{QueueHost, QueueSpec, ShardId};

use crate::feature::Feature;
use crate::state::Catalogue;

/// Queues that ask for more copies share a shard until it has this many queues more than the emptiest one. One leader
/// serves them all, so a cluster in which most queues ask must still use all of its shards.
const SHARED_QUEUES_MAX: usize = 64;

/// How well a shard would serve a new queue, the best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ShardHealth {
    /// It accepts messages.
    Serving,
    /// It is electing a leader, or an alarm blocks it.
    Interrupted,
    /// It has no majority.
    Unavailable,
}

impl Catalogue {
    /// Returns the shards that a new queue should avoid, given the proposer's view of their `health`.
    #[must_use]
    pub fn shards_to_avoid(
        &self,
        declare: &DeclareQueue,
        health: impl Fn(&ShardRecord) -> ShardHealth,
    ) -> Vec<ShardId> {
        let (mut best, mut avoided) = self.rank_shards(health);
        let copies = self.requested_by(declare);
        if copies > self.copies() {
            // Among the shards that lack the copies the order is fixed, because a burst of declarations would outrun the
            // metadata leader's record.
            let count = |shard: &ShardId| self.queue_count_of_host(QueueHost::Shard(*shard));
            best.sort_by_cached_key(|shard| {
                let present = self.shard_copies(*shard).min(copies);
                (Reverse(present), (present == copies).then(|| count(shard)), Reverse(*shard))
            });
            let limit = best.iter().map(count).min().unwrap_or_default() + SHARED_QUEUES_MAX;
            let chosen = best.iter().copied().find(|shard| count(shard) < limit);
            avoided.extend(best.into_iter().filter(|shard| Some(*shard) != chosen));
        }
        avoided
    }

    /// Like [`Self::shards_to_avoid`], from the catalogue alone.
    pub(crate) fn recorded_shards_to_avoid(&self) -> Vec<ShardId> {
        let unavailable = self.placement().map_or(&[][..], |placement| &placement.unavailable);
        let health = |shard: &ShardRecord| {
            if unavailable.binary_search(&shard.shard).is_ok() {
                ShardHealth::Unavailable
            } else {
                ShardHealth::Serving
            }
        };
        self.rank_shards(health).1
    }

    /// Returns the best shards and the others. Of equally healthy ones, those without a replica on a full disk are better.
    fn rank_shards(&self, health: impl Fn(&ShardRecord) -> ShardHealth) -> (Vec<ShardId>, Vec<ShardId>) {
        let full = self.placement().map_or(&[][..], |placement| &placement.full_nodes);
        let is_full = |shard: &ShardRecord| shard.replicas.iter().any(|node| full.contains(node));
        let ranked: Vec<_> =
            self.shards().map(|shard| ((health(shard), is_full(shard)), shard.shard)).collect();
        let best = ranked.iter().map(|(rank, _)| *rank).min();
        let with = |is_best: bool| {
            ranked
                .iter()
                .filter(|(rank, _)| (Some(*rank) == best) == is_best)
                .map(|(_, shard)| *shard)
                .collect()
        };
        (with(true), with(false))
    }

    fn requested_by(&self, declare: &DeclareQueue) -> u32 {
        if !self.supports(Feature::Copies) {
            return 0;
        }
        let DeclareQueue { vhost, name, durable, exclusive, auto_delete, arguments, .. } = declare;
        let arguments = self.stored_arguments(vhost, name, *durable, *exclusive, *auto_delete, arguments);
        let queue = QueueSpec {
            id: self.next_queue_id(),
            vhost: Arc::from(vhost.as_str()),
            name: Arc::from(name.as_str()),
            host: QueueHost::Shard(ShardId(1)),
            durable: *durable,
            exclusive: *exclusive,
            auto_delete: *auto_delete,
            arguments: arguments.into(),
        };
        self.copy_request(&queue).granted
    }
}
