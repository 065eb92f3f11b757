//! Converts a catalogue that was restored from a backup into the catalogue of a new cluster.

use warren_proto::catalogue::{Command, NodeRecord, ShardRecord};
use warren_types::{AmqpError, NodeId, ShardId};

use crate::state::Catalogue;

impl Catalogue {
    /// Moves all replicas and transient queues to `node`, which becomes the only member of a new cluster that
    /// other nodes may join. The former nodes are permanently removed, and are refused if they try to rejoin.
    ///
    /// # Errors
    /// Returns an [`AmqpError`] if the catalogue has no cluster, comes from a standby, or if `node` cannot be added to it.
    pub fn into_single_node(mut self, node: &NodeRecord, cluster: u64) -> Result<Self, AmqpError> {
        let log_format = self.usable_log_format();
        self.dissolve_pairing()?;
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
        Ok(self)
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

    #[test]
    fn restore_moves_replicas_to_the_new_node_and_removes_old_nodes() {
        let mut catalogue = Catalogue::new();
        let form = Form {
            cluster_id: 7,
            name: "old".to_owned(),
            nodes: vec![node(1), node(2), node(3)],
            shards: 4,
            replication: 3,
            default_vhost: "/".to_owned(),
            default_permissions: None,
            default_user: UserRecord {
                name: "ann".to_owned(),
                password_hash: String::new(),
                tags: Vec::new(),
            },
            time: UnixMillis(1),
        };
        catalogue.apply(&Command::Form(form)).unwrap();
        let moved = Catalogue::decode(&catalogue.encode()).unwrap().into_single_node(&node(9), 8).unwrap();
        assert_eq!(moved.nodes().map(|node| node.id).collect::<Vec<_>>(), [NodeId(9)]);
        assert!(moved.shards().all(|shard| shard.replicas == [NodeId(9)] && shard.preferred == NodeId(9)));
        assert_eq!(moved.shards().len(), 4);
        assert_eq!(moved.cluster().map(|cluster| cluster.id), Some(8));
        assert!(moved.is_removed(NodeId(1)) && moved.user("ann").is_some());
    }
}
