//! Keeps a standby's definitions equal to its primary's, and adapts them to this cluster at a promotion.
//!
//! The primary's commands run unchanged, with the primary's nodes, shards and role in place of this cluster's. Queues
//! therefore get the same ids and shards on both sides.

use std::mem::swap;

use warren_proto::catalogue::{Command, Duty};
use warren_proto::standby::Item;
use warren_types::{AmqpError, NodeId, QueueId, ShardId};

use super::Effect;
use crate::planner::{ClusterView, place_new_shards};
use crate::role::refusal;
use crate::source::Source;
use crate::state::Catalogue;

/// Maximum number of shards in any cluster.
const SHARDS_MAX: u32 = 65_536;

enum Mirrored {
    Part,
    Command(Box<Command>),
    Catalogue(Box<Catalogue>),
}

impl Catalogue {
    /// Applies those of the primary's commands and snapshots that have not been applied yet.
    pub(super) fn mirror(&mut self, items: &[Item]) -> Result<Effect, AmqpError> {
        let applied = self.pairing.as_ref().map_or(0, |pairing| pairing.applied);
        let (mut decoded, mut parts) = (Vec::new(), self.source_parts.clone());
        for item in items.iter().filter(|item| item.number > applied) {
            let mirrored = if !item.is_catalogue {
                Command::decode(&item.payload).map(|command| Mirrored::Command(Box::new(command)))
            } else if item.has_more {
                parts.push(item.payload.clone());
                Ok(Mirrored::Part)
            } else {
                parts.push(item.payload.clone());
                let whole = std::mem::take(&mut parts).concat();
                Self::decode(&whole).map(|catalogue| Mirrored::Catalogue(Box::new(catalogue)))
            };
            let mirrored = mirrored
                .map_err(|error| refusal(format!("failed to read the primary's metadata: {error}")))?;
            decoded.push((item.number, mirrored));
        }
        let mut effect = Effect::unchanged();
        for (number, mirrored) in decoded {
            effect.changed = true;
            effect.deleted_queues.extend(match mirrored {
                Mirrored::Part => Vec::new(),
                Mirrored::Command(command) => self.execute_as_primary(&command),
                Mirrored::Catalogue(catalogue) => self.install(*catalogue),
            });
            if let Some(pairing) = &mut self.pairing {
                pairing.applied = number;
            }
        }
        self.source_parts = parts;
        Ok(effect)
    }

    /// Returns the queues that the command has deleted. The primary has refused the same commands.
    fn execute_as_primary(&mut self, command: &Command) -> Vec<QueueId> {
        let Some(mut source) = self.source.take() else { return Vec::new() };
        self.swap_cluster(&mut source);
        let outcome = self.apply(command);
        self.swap_cluster(&mut source);
        self.source = Some(source);
        outcome.map(|applied| applied.deleted_queues).unwrap_or_default()
    }

    /// Replaces the definitions, and returns the former queues.
    fn install(&mut self, mut primary: Self) -> Vec<QueueId> {
        let former = self.vhosts.values().flat_map(|vhost| vhost.queues.keys().copied()).collect();
        let mut cluster = Source::default();
        self.swap_cluster(&mut cluster);
        primary.swap_cluster(&mut cluster);
        primary.source = Some(cluster);
        primary.revision = primary.revision.max(self.revision);
        *self = primary;
        former
    }

    fn swap_cluster(&mut self, other: &mut Source) {
        swap(&mut self.cluster, &mut other.cluster);
        swap(&mut self.nodes, &mut other.nodes);
        swap(&mut self.removed, &mut other.removed);
        swap(&mut self.shards, &mut other.shards);
        swap(&mut self.pairing, &mut other.pairing);
    }

    /// Adds shards until the standby has `count`. They take no queues unless the primary has them too.
    pub(super) fn grow(&mut self, count: u32) -> Result<Effect, AmqpError> {
        let first = self.shard_count() + 1;
        if count < first {
            return Ok(Effect::unchanged());
        }
        let view = ClusterView::new(self, |_| true);
        let place = || place_new_shards(&view, (first..=count).map(ShardId));
        let placed = (count <= SHARDS_MAX).then(place).flatten();
        for shard in placed.ok_or_else(|| refusal(format!("cannot place {count} shards on this cluster")))? {
            self.cluster.iter_mut().for_each(|cluster| cluster.added_shards.push(shard.clone()));
            self.shards.insert(shard.shard, shard);
        }
        if self.source.is_none() {
            self.index_shards();
        }
        Ok(Effect::changed())
    }

    /// Treats the primary's nodes as crashed: their exclusive and auto-delete transient queues are deleted, and the
    /// others are recreated on this cluster's nodes.
    pub(super) fn take_over_definitions(&mut self) -> Effect {
        let mut effect = Effect::changed();
        let former: Vec<NodeId> =
            self.source.take().into_iter().flat_map(|source| source.nodes.into_keys()).collect();
        self.index_shards();
        let own: Vec<NodeId> =
            self.nodes().filter(|node| node.duty == Duty::Full).map(|node| node.id).collect();
        for (from, to) in former.into_iter().zip(own.into_iter().cycle()) {
            let hosted = self.queue_index.on_node(from);
            let ended = hosted.filter(|queue| queue.auto_delete || queue.exclusive.is_some());
            let ended: Vec<QueueId> = ended.map(|queue| queue.id).collect();
            self.drop_queues(ended, &mut effect);
            if let Ok(moved) = self.move_transient(from, to) {
                effect.deleted_queues.extend(moved.deleted_queues);
                effect.changed_vhosts.extend(moved.changed_vhosts);
            }
        }
        effect
    }
}
