//! This node's totals for metrics, and the traffic of the cluster's exchanges and virtual hosts.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use futures_util::future::BoxFuture;
use warren_api::calls::{GetExchangeFlows, GetVhostFlows};
use warren_queue::MoveReason;
use warren_types::QueueHost;

use super::Operator;
use super::admin::{ExchangeFlow, NodeMetrics, Partial, QuotaStatus, VhostFlow};
use super::node_requests::exchanges;

impl Operator {
    /// This node's metrics.
    pub fn figures(&self) -> BoxFuture<'_, NodeMetrics> {
        Box::pin(async move {
            let (sum, hosts) = self.broker.hosts.totals().await;
            let clients = &self.broker.clients;
            let of_shard = |(host, totals): &(QueueHost, _)| match host {
                QueueHost::Shard(shard) => Some((*shard, *totals)),
                QueueHost::Node(..) => None,
            };
            let moves = |reason| self.broker.hosts.leader_moves(reason).load(Ordering::Relaxed);
            NodeMetrics {
                hosts: hosts.iter().map(|(host, _)| *host).collect(),
                totals: sum.queues,
                usage: clients.usage(),
                transient: hosts
                    .iter()
                    .filter(|(host, _)| matches!(host, QueueHost::Node(..)))
                    .map(|(_, totals)| totals.queues.all())
                    .fold(Default::default(), warren_queue::Totals::saturating_add),
                published: clients.traffic().published().snapshot(),
                publishers: clients.publishers(),
                protocols: clients.by_protocol(),
                consumers: clients.consumers_by_protocol(),
                stream_delivered: self.broker.streams.delivered.load(Ordering::Relaxed),
                commits: sum.commits,
                waits: sum.waits,
                log: self.broker.raft().store_metrics(),
                leader_moves: MoveReason::ALL.map(|reason| (reason.name(), moves(reason))).into(),
                shard_commits: hosts
                    .iter()
                    .filter_map(of_shard)
                    .map(|(shard, totals): (_, crate::queues::inspection::HostTotals)| {
                        (shard, totals.commits)
                    })
                    .collect(),
            }
        })
    }

    /// The publish counts of each exchange across all nodes, by virtual host and name. Exchanges without publishes are
    /// omitted, and so may be all but the `only` one.
    pub fn exchange_flows(
        &self,
        only: Option<(&str, &str)>,
    ) -> BoxFuture<'_, Partial<BTreeMap<(String, String), ExchangeFlow>>> {
        let add = |sums: &mut BTreeMap<(String, String), ExchangeFlow>, flows: Vec<ExchangeFlow>| {
            for flow in flows {
                let key = (flow.vhost.clone(), flow.name.clone());
                sums.entry(key).and_modify(|sum| sum.add_node(&flow)).or_insert(flow);
            }
        };
        let exchange = only.map(|(vhost, name)| (vhost.to_owned(), name.to_owned()));
        Box::pin(self.gather(GetExchangeFlows { exchange }, add))
    }

    /// The traffic of each virtual host that has had clients, across all nodes. All but the `only` one may be omitted.
    pub fn vhost_flows(&self, only: Option<&str>) -> BoxFuture<'_, Partial<BTreeMap<String, VhostFlow>>> {
        let add = |sums: &mut BTreeMap<String, VhostFlow>, flows: Vec<VhostFlow>| {
            for flow in flows {
                sums.entry(flow.vhost.clone()).and_modify(|sum| sum.include(&flow)).or_insert(flow);
            }
        };
        Box::pin(self.gather(GetVhostFlows { vhost: only.map(str::to_owned) }, add))
    }

    /// The virtual hosts that limit their publishers, sorted by name.
    pub fn quotas(&self) -> Vec<QuotaStatus> {
        self.broker.quotas.all().iter().map(|quota| quota.status()).collect()
    }

    /// The publish counts of each exchange on this node.
    pub fn local_exchange_traffic(&self) -> Vec<ExchangeFlow> {
        exchanges(&self.broker, None)
    }
}
