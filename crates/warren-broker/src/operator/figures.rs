//! Implements [`Metrics`]: this node's totals for metrics.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use warren_api::calls::{GetExchangeFlows, GetVhostFlows};
use warren_queue::MoveReason;
use warren_types::QueueHost;

use super::Operator;
use super::admin::{ExchangeFlow, Metrics, NodeMetrics, QuotaStatus, VhostFlow};
use super::node_requests::exchanges;

#[async_trait]
impl Metrics for Operator {
    async fn figures(&self) -> NodeMetrics {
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
                .map(|(shard, totals): (_, crate::queues::inspection::HostTotals)| (shard, totals.commits))
                .collect(),
        }
    }

    async fn exchange_flows(&self) -> Vec<ExchangeFlow> {
        let responses = self.call_all(GetExchangeFlows {}).await;
        let mut sums: BTreeMap<(String, String), ExchangeFlow> = BTreeMap::new();
        for flow in responses.into_iter().flat_map(|(_, flows)| flows) {
            let sum = sums.entry((flow.vhost.clone(), flow.name.clone())).or_default();
            *sum = ExchangeFlow {
                publish_in: sum.publish_in + flow.publish_in,
                publish_out: sum.publish_out + flow.publish_out,
                recent_in: sum.recent_in + flow.recent_in,
                recent_out: sum.recent_out + flow.recent_out,
                recent_ms: sum.recent_ms.max(flow.recent_ms),
                confirmed: sum.confirmed + flow.confirmed,
                returned: sum.returned + flow.returned,
                dropped: sum.dropped + flow.dropped,
                ..flow
            };
        }
        sums.into_values().collect()
    }

    async fn vhost_flows(&self) -> Vec<VhostFlow> {
        self.call_all(GetVhostFlows {}).await.into_iter().flat_map(|(_, flows)| flows).collect()
    }

    fn quotas(&self) -> Vec<QuotaStatus> {
        self.broker.quotas.all().iter().map(|quota| quota.status()).collect()
    }

    fn local_exchange_traffic(&self) -> Vec<ExchangeFlow> {
        exchanges(&self.broker)
    }
}
