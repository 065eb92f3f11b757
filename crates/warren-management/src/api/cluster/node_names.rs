//! The names of the cluster's nodes.

use std::collections::BTreeMap;

use warren_broker::admin::{NodeInfo, Operator};
use warren_types::NodeId;

/// Maps node IDs to names, for lists that refer to many nodes.
#[cfg_attr(test, derive(Default))]
pub(crate) struct NodeNames(BTreeMap<NodeId, String>);

impl NodeNames {
    pub(crate) fn of(admin: &Operator) -> Self {
        Self(admin.nodes().into_iter().map(|node| (node.id, node.name)).collect())
    }

    /// Returns the node's name, or its ID if it has been removed from the cluster.
    pub(crate) fn get(&self, node: NodeId) -> String {
        self.0.get(&node).cloned().unwrap_or_else(|| format!("{:016x}", node.0))
    }

    pub(crate) fn all(&self, nodes: &[NodeId]) -> Vec<String> {
        nodes.iter().map(|node| self.get(*node)).collect()
    }
}

/// Finds a node by name. RabbitMQ's tools use `rabbit@HOST`, which matches a node if it is the only one with
/// that host in its name or address.
pub(crate) fn find_node<'a>(nodes: &'a [NodeInfo], name: &str) -> Option<&'a NodeInfo> {
    if let Some(named) = nodes.iter().find(|node| node.name == name) {
        return Some(named);
    }
    let host = name.strip_prefix("rabbit@").filter(|host| !host.is_empty())?;
    let is_meant = |node: &&NodeInfo| {
        let own = node.name.rsplit_once('@').map_or(node.name.as_str(), |(_, host)| host);
        let address = node.address.rsplit_once(':').map_or(node.address.as_str(), |(host, _)| host);
        own == host || address == host
    };
    let mut meant = nodes.iter().filter(is_meant);
    meant.next().filter(|_| meant.next().is_none())
}

#[cfg(test)]
mod tests {
    use crate::testing::TestNode;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_node_is_found_by_an_unambiguous_rabbitmq_name() {
        let node = TestNode::start().await;
        let client = node.client("guest");
        for (name, status) in [
            ("warren@a", 200),
            ("rabbit@a", 200),
            ("rabbit@127.0.0.1", 200),
            ("rabbit@", 404),
            ("rabbit@c", 404),
        ] {
            let reply = client.get(&format!("/api/nodes/{name}")).await;
            assert_eq!(reply.status, status, "{name}");
        }
        assert_eq!(client.get("/api/nodes/rabbit@a").await.body["name"], "warren@a");
        assert_eq!(client.get("/api/nodes/rabbit@a/memory").await.status, 200);
    }
}
