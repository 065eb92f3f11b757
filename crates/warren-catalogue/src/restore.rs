//! Converts a catalogue that was restored from a backup into the catalogue of a new cluster.

use warren_proto::catalogue::{Command, DeclareQueue, NodeRecord, ParameterRecord, ShardRecord};
use warren_types::table::{AMQPValue, FieldTable};
use warren_types::{AmqpError, NodeId, QueueId, ShardId};

use crate::last_backup;
use crate::state::Catalogue;

/// The global parameter that only a restored cluster has. Its value is a JSON string that is unique to the restore.
pub const RESTORED_AS: &str = "internal_restored_as";
/// The global parameter with the links of a restored cluster that wait for their release.
pub const HELD_LINKS: &str = "internal_link_held";
/// The global parameter with the names that a primary shares with its standby. A restored cluster does not inherit them.
pub const PAIRED_NAMES: &str = "internal_paired_names";
/// The virtual host for recovered queues whose declarations are lost. No user has permissions in it at first.
pub const RECOVERED_VHOST: &str = "warren-recovered";

/// A queue that has messages in a shard, but is newer than the recovered catalogue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UndeclaredQueue {
    /// The queue's id.
    pub id: QueueId,
    /// The shard that has its messages.
    pub shard: ShardId,
    /// Whether the messages are stored as a stream.
    pub is_stream: bool,
}

impl UndeclaredQueue {
    /// Returns the name that the queue gets in [`RECOVERED_VHOST`].
    #[must_use]
    pub fn name(&self) -> String {
        format!("queue-{}", self.id.0)
    }
}

impl Catalogue {
    /// Moves all replicas and transient queues to `node`, which becomes the only member of a new cluster that
    /// other nodes may join. The former nodes are permanently removed, and are refused if they try to rejoin.
    ///
    /// # Errors
    /// Returns an [`AmqpError`] if the catalogue has no cluster, comes from a standby, or if `node` cannot be added to it.
    pub fn into_single_node(mut self, node: &NodeRecord, cluster: u64) -> Result<Self, AmqpError> {
        let log_format = self.usable_log_format();
        self.dissolve_pairing()?;
        // The restored copy of a shard is the one that serves, whatever its generation.
        self.cluster.iter_mut().for_each(|cluster| cluster.recoveries.clear());
        let former: Vec<NodeId> = self.nodes().map(|former| former.id).filter(|id| *id != node.id).collect();
        self.apply(&Command::AddNode(node.clone()))?;
        // The node may lead its shards before it has recorded its start. Its queues must keep their groups meanwhile.
        if let Some(node) = self.nodes.get_mut(&node.id) {
            node.log_format = log_format;
        }
        let shards: Vec<ShardId> = self.shards().map(|shard| shard.shard).collect();
        for shard in shards {
            let here = ShardRecord { shard, replicas: vec![node.id], preferred: node.id };
            self.apply(&Command::SetShardReplicas(here))?;
        }
        for from in former {
            self.apply(&Command::MoveTransient { from, to: node.id })?;
            self.apply(&Command::RemoveNode { node: from })?;
        }
        if let Some(record) = &mut self.cluster {
            record.id = cluster;
        }
        for name in [PAIRED_NAMES, HELD_LINKS].into_iter().chain(last_backup::PARAMETERS) {
            let (component, name) = (String::new(), name.to_owned());
            self.apply(&Command::ClearParameter { vhost: None, component, name })?;
        }
        self.apply(&Command::SetParameter(ParameterRecord {
            vhost: None,
            component: String::new(),
            name: RESTORED_AS.to_owned(),
            value: format!("\"{cluster:016x}\""),
        }))?;
        Ok(self)
    }

    /// Adapts a restored catalogue to shards that are newer than it. It adds shards on `node` until it has `shards`,
    /// declares `queues`, and never assigns the ids up to `highest` again, because the shards have state for them.
    ///
    /// # Errors
    /// Returns an [`AmqpError`] if a shard or a queue cannot be added.
    pub fn catch_up_with_shards(
        &mut self,
        node: NodeId,
        shards: u32,
        queues: &[UndeclaredQueue],
        highest: QueueId,
    ) -> Result<(), AmqpError> {
        let here = |shard| ShardRecord { shard: ShardId(shard), replicas: vec![node], preferred: node };
        let added: Vec<ShardRecord> = (self.shard_count() + 1..=shards).map(here).collect();
        if !added.is_empty() {
            self.apply(&Command::AddShards(added))?;
        }
        let highest = highest.0.max(self.last_queue_id);
        for queue in queues {
            let mut arguments = FieldTable::default();
            if queue.is_stream {
                arguments.insert("x-queue-type".into(), AMQPValue::LongString("stream".into()));
            }
            let avoid =
                self.shards().map(|shard| shard.shard).filter(|shard| *shard != queue.shard).collect();
            self.apply(&Command::CreateVhost { name: RECOVERED_VHOST.to_owned() })?;
            self.last_queue_id = queue.id.0.saturating_sub(1);
            self.apply(&Command::DeclareQueue(DeclareQueue {
                vhost: RECOVERED_VHOST.to_owned(),
                name: queue.name(),
                durable: true,
                exclusive: None,
                auto_delete: false,
                arguments,
                home: node,
                slot: Default::default(),
                avoid,
                user: String::new(),
            }))?;
        }
        self.last_queue_id = highest;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use warren_proto::catalogue::{Form, UserRecord};
    use warren_types::UnixMillis;

    use super::*;

    fn node(id: u64) -> NodeRecord {
        NodeRecord { id: NodeId(id), name: format!("n{id}"), address: format!("h{id}:1"), zone: None }
    }

    fn formed() -> Catalogue {
        let mut catalogue = Catalogue::new();
        let form = Form {
            cluster_id: 7,
            name: "old".to_owned(),
            nodes: vec![node(1), node(2), node(3)],
            shards: 4,
            replication: 3,
            default_vhost: "/".to_owned(),
            default_permissions: None,
            is_held: false,
            default_user: UserRecord {
                name: "ann".to_owned(),
                password_hash: String::new(),
                tags: Vec::new(),
                old_password: None,
            },
            time: UnixMillis(1),
        };
        catalogue.apply(&Command::Form(form)).unwrap();
        catalogue
    }

    #[test]
    fn undeclared_queues_keep_their_ids_and_shards_and_no_id_is_reused() {
        let mut restored = formed().into_single_node(&node(9), 8).unwrap();
        let queues = [(3, 4, false), (5, 4, true)].map(|(id, shard, is_stream)| UndeclaredQueue {
            id: QueueId(id),
            shard: ShardId(shard),
            is_stream,
        });
        restored.catch_up_with_shards(NodeId(9), 4, &queues, QueueId(7)).unwrap();
        for queue in queues {
            let spec = restored.queue(RECOVERED_VHOST, &queue.name()).unwrap();
            let expected = (queue.id, warren_types::QueueHost::Shard(queue.shard), queue.is_stream);
            assert_eq!((spec.id, spec.host, crate::is_stream(&spec.arguments)), expected);
        }
        assert_eq!(restored.next_queue_id(), QueueId(8));
        assert!(restored.permissions().all(|permission| permission.vhost != RECOVERED_VHOST));
    }

    #[test]
    fn restore_moves_replicas_to_the_new_node_and_removes_old_nodes() {
        let moved = Catalogue::decode(&formed().encode()).unwrap().into_single_node(&node(9), 8).unwrap();
        assert_eq!(moved.nodes().map(|node| node.id).collect::<Vec<_>>(), [NodeId(9)]);
        assert!(moved.shards().all(|shard| shard.replicas == [NodeId(9)] && shard.preferred == NodeId(9)));
        assert_eq!(moved.shards().len(), 4);
        assert_eq!(moved.cluster().map(|cluster| cluster.id), Some(8));
        assert!(moved.is_removed(NodeId(1)) && moved.user("ann").is_some());
    }
}
