//! Measures the virtual hosts that limit their publishers, and collects the reports of the other nodes. While there
//! is no such virtual host, the task only waits for changes of the catalogue.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::oneshot;
use warren_catalogue::quota::ROUND;
use warren_proto::operate::{HostBytes, OperatorRequest, QuotaUsage, Reply};
use warren_types::{NodeId, QueueHost, QueueId};

use crate::cluster::Cluster;
use crate::connections::registry::Clients;
use crate::limits::quota::{Quota, Quotas};
use crate::queues::hosts::{HostInput, Hosts};
use crate::queues::inspection::Inspection;

/// Timeout for the response of a host or a node, after which its previous response is used.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of queues that may be measured per [`ROUND`]. More queues lengthen the pause, which bounds the CPU use.
const QUEUES_PER_ROUND: f64 = 10_000.0;

pub(super) async fn run(
    cluster: Arc<Cluster>,
    hosts: Arc<Hosts>,
    clients: Arc<Clients>,
    quotas: Arc<Quotas>,
) {
    let mut revisions = cluster.catalogue().revision();
    loop {
        revisions.mark_unchanged();
        quotas.sync(&cluster, &clients);
        let limited = quotas.all();
        if limited.is_empty() {
            // Most changes of the catalogue are declarations, so they are debounced.
            tokio::time::sleep(ROUND).await;
            if revisions.changed().await.is_err() {
                return;
            }
            continue;
        }
        let measurements: Vec<_> = limited.iter().map(|quota| measure(&cluster, &hosts, quota)).collect();
        let queues: usize = join_all(measurements).await.into_iter().sum();
        collect_reports(&cluster, &clients, &limited).await;
        tokio::time::sleep(ROUND.mul_f64((queues as f64 / QUEUES_PER_ROUND).max(1.0))).await;
    }
}

/// Measures a virtual host's queues on this node's hosts. Returns the number of its queues.
async fn measure(cluster: &Cluster, hosts: &Hosts, quota: &Quota) -> usize {
    if quota.with(|machine, _| machine.limits().max_bytes.is_none()) {
        quota.measured.lock().clear();
        return 0;
    }
    let mut by_host = BTreeMap::<QueueHost, Vec<QueueId>>::new();
    for spec in cluster.catalogue().read().queues(&quota.vhost) {
        by_host.entry(spec.host).or_default().push(spec.id);
    }
    let count = by_host.values().map(Vec::len).sum();
    let mut requests = Vec::new();
    for (host, handle) in hosts.entries() {
        let queues = by_host.remove(&host);
        let shard = match host {
            QueueHost::Shard(shard) => Some(shard.0),
            QueueHost::Node(_) => None,
        };
        requests.push(tokio::time::timeout(RESPONSE_TIMEOUT, async move {
            let Some(queues) = queues else { return Some(HostBytes { shard, bytes: 0 }) };
            let (answer, response) = oneshot::channel();
            handle
                .inputs()
                .send(HostInput::Inspect(Inspection::StoredBytes { queues, answer }))
                .await
                .ok()?;
            Some(HostBytes { shard, bytes: response.await.ok()? })
        }));
    }
    let measured = join_all(requests).await.into_iter().flatten().flatten().collect();
    *quota.measured.lock() = measured;
    count
}

async fn collect_reports(cluster: &Cluster, clients: &Clients, quotas: &[Arc<Quota>]) {
    let mut by_vhost = BTreeMap::<String, Vec<(NodeId, QuotaUsage)>>::new();
    for (node, reply) in cluster.broadcast_request(&OperatorRequest::Quotas, RESPONSE_TIMEOUT).await {
        let Reply::Quotas(reports) = reply else { continue };
        for report in reports {
            by_vhost.entry(report.vhost.clone()).or_default().push((node, report));
        }
    }
    let mut reachable: Vec<NodeId> = cluster.catalogue().read().nodes().map(|node| node.id).collect();
    reachable.retain(|node| cluster.is_reachable(*node));
    for quota in quotas {
        let mut reports = by_vhost.remove(&quota.vhost).unwrap_or_default();
        reports.push((cluster.node(), quota.usage()));
        quota.update(clients, |machine, now| machine.end_round(now, &reachable, &reports));
    }
}
