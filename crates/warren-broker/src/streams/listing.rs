//! Lists the publishers and consumers of stream clients, for operators.

use futures_util::future::join_all;
use warren_proto::stream::{Activity, ActivityRequest, Consumer, Publisher, request, response};
use warren_types::{NodeId, QueueHost};

use super::rpc::call;
use super::state::{ListedConsumer, Streams};
use crate::cluster::requests::NODE_TIMEOUT;

impl Streams {
    /// Lists the stream publishers and consumers of every node that responds.
    pub async fn stream_activity(&self) -> Activity {
        self.activity_of(&self.cluster.connected_nodes(), &ActivityRequest::default()).await.0
    }

    /// Lists the stream publishers and consumers of this node and of `others`, and returns the nodes that responded.
    pub(crate) async fn activity_of(
        &self,
        others: &[NodeId],
        filter: &ActivityRequest,
    ) -> (Activity, Vec<NodeId>) {
        let calls: Vec<_> = others
            .iter()
            .map(|node| call(self, *node, request::Kind::Activity(filter.clone()), NODE_TIMEOUT))
            .collect();
        let (mut all, mut responders) = (self.local_stream_activity(filter), vec![self.cluster.node()]);
        for (response, node) in join_all(calls).await.into_iter().zip(others) {
            if let Some(response::Kind::Activity(activity)) = response {
                all.publishers.extend(activity.publishers);
                all.consumers.extend(activity.consumers);
                responders.push(*node);
            }
        }
        (all, responders)
    }

    /// Lists this node's stream publishers and consumers that pass the filter.
    #[must_use]
    pub fn local_stream_activity(&self, filter: &ActivityRequest) -> Activity {
        let connections: Vec<_> = self.connections.lock().values().cloned().collect();
        let mut all = Activity::default();
        let admits = |wanted: &str, name: &str| wanted.is_empty() || wanted == name;
        for listing in connections {
            let listing = listing.lock();
            if !admits(&filter.connection, &listing.owner.connection) {
                continue;
            }
            let owner = || Some(listing.owner.clone());
            let publishers = listing.publishers.values().filter(|one| admits(&filter.stream, &one.stream));
            all.publishers.extend(publishers.map(|one| Publisher { owner: owner(), ..one.clone() }));
            let listed = |one: &ListedConsumer| Consumer {
                owner: owner(),
                lag: self.lag(one),
                ..one.consumer.clone()
            };
            let consumers =
                listing.consumers.values().filter(|one| admits(&filter.stream, &one.consumer.stream));
            all.consumers.extend(consumers.map(listed));
        }
        all
    }

    /// Returns a consumer's lag. Without a replica on this node, it is as of the consumer's last read.
    fn lag(&self, listed: &ListedConsumer) -> u64 {
        let (QueueHost::Shard(shard), true) = (listed.stream.host, listed.consumer.is_active) else {
            return 0;
        };
        let Some(replica) = self.cluster.raft().replica(shard) else { return listed.consumer.lag };
        let bounds = replica.stream_bounds(listed.stream.id);
        bounds.next.0.saturating_sub(bounds.first.0.max(listed.next.saturating_add(1)))
    }
}
