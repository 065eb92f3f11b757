//! Applies the commands for nodes and shards, and their effects on transient queues.

use std::collections::BTreeSet;
use std::sync::Arc;

use warren_proto::catalogue::{
    ClusterRecord, Duty, Form, NodeRecord, NodeState, NodeUp, PermissionRecord, ShardRecord,
};
use warren_types::{AmqpError, NodeId, QueueHost, QueueId, QueueSpec, ReplyCode};

use super::Effect;
use crate::names::{amqp_error, check_name};
use crate::placement;
use crate::state::Catalogue;

/// Maximum number of shards. Each is a Raft group on several nodes.
const SHARDS_MAX: u32 = 65_536;

const DEFAULT_VHOST: &str = "/";
const MATCH_ALL_PATTERN: &str = ".*";

fn invalid(text: impl Into<String>) -> AmqpError {
    amqp_error(ReplyCode::PreconditionFailed, text)
}

impl Catalogue {
    pub(super) fn form(&mut self, form: &Form) -> Result<Effect, AmqpError> {
        match &self.cluster {
            Some(cluster) if cluster.id == form.cluster_id => return Ok(Effect::unchanged()),
            Some(cluster) => {
                return Err(invalid(format!("cluster '{}' is already formed", cluster.name)));
            }
            None => {}
        }
        let ids: BTreeSet<_> = form.nodes.iter().map(|node| node.id).collect();
        if form.nodes.is_empty() || ids.len() != form.nodes.len() {
            return Err(invalid("a cluster needs at least one node, without duplicates"));
        }
        if form.shards == 0 || form.shards > SHARDS_MAX {
            return Err(invalid(format!("a cluster has 1 to {SHARDS_MAX} shards, not {}", form.shards)));
        }
        if form.replication == 0 {
            return Err(invalid("a shard needs at least one replica"));
        }
        check_name("user name", &form.default_user.name)?;
        let vhost = if form.default_vhost.is_empty() { DEFAULT_VHOST } else { &form.default_vhost };
        check_name("virtual host name", vhost)?;
        let [configure, write, read] = match &form.default_permissions {
            Some(patterns) => [&patterns.configure, &patterns.write, &patterns.read].map(String::as_str),
            None => [MATCH_ALL_PATTERN; 3],
        };
        // Checked here, because a refused command must change nothing.
        for pattern in [configure, write, read] {
            crate::access::Pattern::compile(pattern)?;
        }

        self.cluster = Some(ClusterRecord {
            id: form.cluster_id,
            name: form.name.clone(),
            replication: form.replication,
            copies: None,
            placement: Default::default(),
            recoveries: Vec::new(),
            formed: form.time,
            added_shards: Vec::new(),
        });
        for node in &form.nodes {
            self.nodes.insert(node.id, new_node(node));
        }
        for shard in placement::place_shards(&form.nodes, form.shards, form.replication) {
            self.queue_index.add_shard(shard.shard);
            self.shards.insert(shard.shard, shard);
        }
        let mut effect = self.create_vhost(vhost)?;
        self.put_user(&form.default_user)?;
        self.set_permissions(&PermissionRecord {
            user: form.default_user.name.clone(),
            vhost: vhost.to_owned(),
            configure: configure.to_owned(),
            write: write.to_owned(),
            read: read.to_owned(),
        })?;
        if form.is_held {
            self.hold();
        }
        effect.created = true;
        Ok(effect)
    }

    pub(super) fn add_node(&mut self, record: &NodeRecord) -> Result<Effect, AmqpError> {
        check_name("node name", &record.name)?;
        if self.removed.contains(&record.id) {
            return Err(invalid(format!("node {} was removed from the cluster", record.id)));
        }
        let Some(node) = self.nodes.get_mut(&record.id) else {
            self.nodes.insert(record.id, new_node(record));
            return Ok(Effect::created());
        };
        if node.record() == *record {
            return Ok(Effect::unchanged());
        }
        *node = NodeState {
            http_address: node.http_address.take(),
            incarnation: node.incarnation,
            duty: node.duty,
            log_format: node.log_format,
            ..new_node(record)
        };
        Ok(Effect::changed())
    }

    /// Removes a node and deletes its transient queues. Use `MoveTransient` first to preserve them.
    pub(super) fn remove_node(&mut self, node: NodeId) -> Result<Effect, AmqpError> {
        if let Some(shard) = self.shards.values().find(|shard| shard.replicas.contains(&node)) {
            return Err(invalid(format!("node {node} still holds a replica of shard {}", shard.shard)));
        }
        if self.nodes.len() == 1 && self.nodes.contains_key(&node) {
            return Err(invalid(format!("node {node} is the only node in the cluster")));
        }
        if self.nodes.remove(&node).is_none() {
            return Ok(Effect::unchanged());
        }
        self.removed.insert(node);
        let mut effect = Effect::changed();
        let hosted = self.queue_index.on_node(node).map(|queue| queue.id);
        let owned = self.queue_index.owned_by_node(node).map(|(_, queue)| queue);
        let gone: BTreeSet<QueueId> = hosted.chain(owned).collect();
        self.drop_queues(gone, &mut effect);
        Ok(effect)
    }

    /// Marks a node as active, drained or leaving. The last node with [`Duty::Full`] cannot be drained or
    /// removed.
    pub(super) fn set_duty(&mut self, node: NodeId, duty: Duty) -> Result<Effect, AmqpError> {
        let others = self.nodes.values().filter(|other| other.id != node && other.duty == Duty::Full).count();
        let state = self.nodes.get_mut(&node).ok_or_else(|| not_a_member(node))?;
        if state.duty == duty {
            return Ok(Effect::unchanged());
        }
        if duty != Duty::Full && others == 0 {
            return Err(invalid(format!(
                "node '{}' is the last one that is neither drained nor leaving, so no node could take \
                 over",
                state.name
            )));
        }
        state.duty = duty;
        Ok(Effect::changed())
    }

    /// Adds those of the shards that do not exist yet, so a retry or a concurrent request adds none twice.
    pub(super) fn add_shards(&mut self, shards: &[ShardRecord]) -> Result<Effect, AmqpError> {
        let new: Vec<&ShardRecord> =
            shards.iter().filter(|shard| !self.shards.contains_key(&shard.shard)).collect();
        if new.is_empty() {
            return Ok(Effect::unchanged());
        }
        self.check_nodes_support_new_shards()?;
        for (shard, expected) in new.iter().zip(self.shard_count().saturating_add(1)..=u32::MAX) {
            if shard.shard.0 != expected {
                return Err(invalid(format!("the next shard is {expected}, not {}", shard.shard)));
            }
            self.check_placement(shard)?;
        }
        let cluster = self.cluster.as_mut().ok_or_else(|| invalid("the cluster is not formed yet"))?;
        for shard in new {
            cluster.added_shards.push(shard.clone());
            self.queue_index.add_shard(shard.shard);
            self.shards.insert(shard.shard, shard.clone());
        }
        Ok(Effect::created())
    }

    pub(super) fn check_placement(&self, wanted: &ShardRecord) -> Result<(), AmqpError> {
        let distinct: BTreeSet<_> = wanted.replicas.iter().collect();
        if wanted.replicas.is_empty() || distinct.len() != wanted.replicas.len() {
            return Err(invalid(format!(
                "shard {} needs at least one replica, and at most one per node",
                wanted.shard
            )));
        }
        if let Some(unknown) = wanted.replicas.iter().find(|node| !self.nodes.contains_key(node)) {
            return Err(not_a_member(*unknown));
        }
        if !wanted.replicas.contains(&wanted.preferred) {
            return Err(invalid(format!(
                "node {} holds no replica of shard {}",
                wanted.preferred, wanted.shard
            )));
        }
        Ok(())
    }

    pub(super) fn set_shard_replicas(&mut self, wanted: &ShardRecord) -> Result<Effect, AmqpError> {
        self.check_placement(wanted)?;
        self.check_not_recovering(wanted.shard)?;
        let shard = self
            .shards
            .get_mut(&wanted.shard)
            .ok_or_else(|| amqp_error(ReplyCode::NotFound, format!("no shard {}", wanted.shard)))?;
        if shard == wanted {
            return Ok(Effect::unchanged());
        }
        *shard = wanted.clone();
        Ok(Effect::changed())
    }

    /// Records that a node has started. A restart deletes the exclusive queues of the node's
    /// earlier connections, and its transient queues unless a surviving node may have consumers on
    /// them.
    pub(super) fn node_up(&mut self, up: &NodeUp) -> Result<Effect, AmqpError> {
        let node = self.nodes.get_mut(&up.node).ok_or_else(|| not_a_member(up.node))?;
        if up.incarnation < node.incarnation {
            return Err(invalid(format!(
                "node {} already has incarnation {}, which is newer than {}",
                up.node, node.incarnation, up.incarnation
            )));
        }
        let started = up.incarnation > node.incarnation;
        let wanted = NodeState {
            id: up.node,
            name: up.name.clone(),
            address: up.address.clone(),
            zone: node.zone.clone(),
            http_address: up.http_address.clone(),
            incarnation: up.incarnation,
            duty: node.duty,
            log_format: up.log_format,
        };
        if *node == wanted {
            return Ok(Effect::unchanged());
        }
        *node = wanted;
        let mut effect = Effect::changed();
        if started {
            let survivors: BTreeSet<NodeId> = up
                .alive
                .iter()
                .filter(|(id, incarnation)| {
                    *id != up.node && self.nodes.get(id).is_some_and(|node| node.incarnation == *incarnation)
                })
                .map(|(id, _)| *id)
                .collect();
            let stays = |queue: &QueueSpec| match queue.exclusive {
                None => !survivors.is_empty(),
                Some(owner) if owner.node == up.node => owner.incarnation == up.incarnation,
                Some(owner) => {
                    survivors.contains(&owner.node)
                        && self.is_current_incarnation(owner.node, owner.incarnation)
                }
            };
            let hosted =
                self.queue_index.on_node(up.node).filter(|queue| !stays(queue)).map(|queue| queue.id);
            let owned = self
                .queue_index
                .owned_by_node(up.node)
                .filter(|(owner, _)| owner.incarnation != up.incarnation)
                .map(|(_, queue)| queue);
            let gone: BTreeSet<QueueId> = hosted.chain(owned).collect();
            self.drop_queues(gone, &mut effect);
        }
        Ok(effect)
    }

    pub(super) fn move_transient(&mut self, from: NodeId, to: NodeId) -> Result<Effect, AmqpError> {
        if !self.nodes.contains_key(&to) {
            return Err(not_a_member(to));
        }
        let mut effect = Effect::unchanged();
        if from == to {
            return Ok(effect);
        }
        let hosted: Vec<Arc<QueueSpec>> = self.queue_index.on_node(from).cloned().collect();
        // An exclusive queue is also moved if its owner is connected to another node.
        let gone: BTreeSet<QueueId> = self.queue_index.owned_by_node(from).map(|(_, queue)| queue).collect();
        for queue in hosted.iter().filter(|queue| !gone.contains(&queue.id)) {
            let QueueHost::Node(_, slot) = queue.host else { continue };
            let moved = Arc::new(QueueSpec { host: QueueHost::Node(to, slot), ..QueueSpec::clone(queue) });
            self.queue_index.remove(queue.id);
            self.queue_index.insert(&moved);
            effect.touch(&moved.vhost);
            if let Some(vhost) = self.vhosts.get_mut(&moved.vhost) {
                vhost.put_queue(moved);
            }
        }
        self.drop_queues(gone, &mut effect);
        Ok(effect)
    }

    pub(crate) fn is_current_incarnation(&self, node: NodeId, incarnation: u64) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.incarnation == incarnation)
    }
}

fn new_node(record: &NodeRecord) -> NodeState {
    NodeState {
        id: record.id,
        name: record.name.clone(),
        address: record.address.clone(),
        zone: record.zone.clone(),
        http_address: None,
        incarnation: 0,
        duty: Duty::Full,
        log_format: 0,
    }
}

pub(super) fn not_a_member(node: NodeId) -> AmqpError {
    amqp_error(ReplyCode::NotFound, format!("node {node} is not a member of the cluster"))
}
