//! Measures the virtual hosts that limit their publishers. While there is no such virtual host, the task only waits for
//! changes of the catalogue.
//!
//! The reachable node with the lowest id collects all reports and sends them to the others, so the number of requests is
//! linear in the number of nodes. A node that gets no complete round collects the reports itself.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};
use warren_catalogue::quota::{QuotaMachine, ROUND};
use warren_proto::history::{Evictable, HistoryUsage};
use warren_proto::operate::{HostBytes, OperatorRequest, QuotaReport, QuotaRound, QuotaUsage, Reply};
use warren_queue::share_evictable;
use warren_types::history::Pressure;
use warren_types::{NodeId, QueueHost, QueueId, ShardId};

use crate::cluster::Cluster;
use crate::connections::registry::Clients;
use crate::limits::quota::{Quota, Quotas};
use crate::queues::hosts::{HostInput, Hosts};
use crate::queues::inspection::{HistoryCommand, Inspection};

/// Timeout for a node's report, after which its previous one is used.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a node waits for the coordinating node's next round.
const COORDINATOR_TIMEOUT: Duration = ROUND.saturating_mul(3);

pub(super) async fn run(
    cluster: Arc<Cluster>,
    hosts: Arc<Hosts>,
    clients: Arc<Clients>,
    quotas: Arc<Quotas>,
) {
    let (mut revisions, mut received) = (cluster.catalogue().revision(), quotas.received_round.subscribe());
    let mut next_own_round = Instant::now();
    loop {
        let is_received = timeout_at(next_own_round, received.changed()).await.is_ok();
        revisions.mark_unchanged();
        quotas.sync(&cluster, &clients);
        let limited = quotas.all();
        if limited.is_empty() {
            // Most changes of the catalogue are declarations, so they are debounced.
            tokio::time::sleep(ROUND).await;
            if revisions.changed().await.is_err() {
                return;
            }
            received.mark_unchanged();
            continue;
        }
        if is_received {
            let round = received.borrow_and_update().clone();
            if reachable(&cluster).iter().all(|node| round.reports.contains_key(&node.0)) {
                end_round(&cluster, &hosts, &clients, &limited, round);
                next_own_round = Instant::now() + COORDINATOR_TIMEOUT;
                continue;
            }
            if Instant::now() < next_own_round {
                continue;
            }
        }
        let round = collect(&cluster, &hosts, &limited).await;
        if reachable(&cluster).into_iter().min() == Some(cluster.node()) {
            let (cluster, request) = (Arc::clone(&cluster), OperatorRequest::QuotaRound(round.clone()));
            tokio::spawn(async move { cluster.broadcast_request(&request, RESPONSE_TIMEOUT).await });
        }
        end_round(&cluster, &hosts, &clients, &limited, round);
        // A round that arrived meanwhile is no newer, and would count the same time twice.
        received.mark_unchanged();
        next_own_round = Instant::now() + ROUND;
    }
}

fn reachable(cluster: &Cluster) -> Vec<NodeId> {
    let mut nodes: Vec<NodeId> = cluster.catalogue().read().nodes().map(|node| node.id).collect();
    nodes.retain(|node| cluster.is_reachable(*node));
    nodes
}

async fn collect(cluster: &Cluster, hosts: &Hosts, quotas: &[Arc<Quota>]) -> QuotaRound {
    let others = cluster.broadcast_request(&OperatorRequest::Quotas, RESPONSE_TIMEOUT);
    let (mut replies, own) = join(others, report(hosts, quotas)).await;
    replies.push((cluster.node(), own));
    let reports = replies.into_iter().filter_map(|(node, reply)| {
        let Reply::Quotas(vhosts) = reply else { return None };
        Some((node.0, QuotaReport { vhosts }))
    });
    QuotaRound { reports: reports.collect() }
}

fn end_round(cluster: &Cluster, hosts: &Hosts, clients: &Clients, quotas: &[Arc<Quota>], round: QuotaRound) {
    let mut by_node = BTreeMap::<NodeId, BTreeMap<String, QuotaUsage>>::new();
    for (node, QuotaReport { vhosts }) in round.reports {
        by_node
            .insert(NodeId(node), vhosts.into_iter().map(|report| (report.vhost.clone(), report)).collect());
    }
    let reachable = reachable(cluster);
    for quota in quotas {
        // A node that is catching up may not know the limit yet, and must not hold back the publishers.
        let reports: Vec<_> = by_node
            .iter_mut()
            .map(|(node, all)| (*node, all.remove(&quota.vhost).unwrap_or_default()))
            .collect();
        quota.update(clients, |machine, now| machine.end_round(now, &reachable, &reports));
        shrink_histories(cluster, hosts, quota, &reports);
    }
}

/// Histories and evictable parked messages never block publishers, but may use only what the queues leave of `max-bytes`.
/// Each node shrinks the histories on its own hosts by the same fraction. The oldest parked messages go after those.
fn shrink_histories(cluster: &Cluster, hosts: &Hosts, quota: &Quota, reports: &[(NodeId, QuotaUsage)]) {
    let status = quota.status();
    let by_shard = largest_by_shard(reports);
    let measured = || by_shard.values().copied();
    let total = measured().map(|(_, host)| host.history_bytes).fold(0, u64::saturating_add);
    let evictable = Vec::from_iter(measured().map(|(_, host)| host.evictable()));
    let parked = evictable.iter().copied().fold(Evictable::default(), Evictable::union).bytes;
    let all = total.saturating_add(parked);
    quota.record_histories(by_shard.iter().map(|(shard, (_, host))| (*shard, reclaimable_bytes(host))));
    let Some(room) =
        status.max_bytes.map(|max| max.saturating_sub(status.used_bytes)).filter(|room| *room < all)
    else {
        return;
    };
    let (by_host, pressure) = (queues_by_host(cluster, &quota.vhost), Pressure::VhostLimit);
    let shares = measured().zip(share_evictable(&evictable, room));
    for ((_, measured), share) in shares.filter(|((node, _), _)| *node == cluster.node()) {
        let Some(host) = measured.shard.map(|shard| QueueHost::Shard(ShardId(shard))) else { continue };
        let queues = || Some(by_host.get(&host).cloned().unwrap_or_default());
        let send = |command| {
            let input = HostInput::Inspect(Inspection::History(command));
            // A busy host gets the request with the next round.
            let _is_sent = hosts.get(host).is_some_and(|handle| handle.inputs().try_send(input).is_ok());
        };
        if measured.history_bytes > 0 {
            let history = HistoryUsage { bytes: measured.history_bytes, ..HistoryUsage::default() };
            let keep_bytes = history.scaled(room.saturating_sub(parked), total).bytes;
            send(HistoryCommand::Shrink { queues: queues(), keep_bytes, pressure });
        }
        if share < measured.evictable().bytes {
            send(HistoryCommand::Evict { queues: queues(), keep_bytes: share, pressure });
        }
    }
}

/// Returns one report for each shard. During a leader change, both leaders may report it.
fn largest_by_shard(reports: &[(NodeId, QuotaUsage)]) -> BTreeMap<u32, (NodeId, &HostBytes)> {
    let mut by_shard = BTreeMap::new();
    for (node, report) in reports {
        for (shard, host) in report.hosts.iter().filter_map(|host| Some((host.shard?, host))) {
            let kept = by_shard.entry(shard).or_insert((*node, host));
            if reclaimable_bytes(host) > reclaimable_bytes(kept.1) {
                *kept = (*node, host);
            }
        }
    }
    by_shard
}

fn reclaimable_bytes(host: &HostBytes) -> u64 {
    host.history_bytes.saturating_add(host.evictable().bytes)
}

/// Returns a virtual host's queues, including the deleted ones that have a history.
fn queues_by_host(cluster: &Cluster, vhost: &str) -> BTreeMap<QueueHost, Vec<QueueId>> {
    let (catalogue, mut by_host) = (cluster.catalogue().read(), BTreeMap::<QueueHost, Vec<QueueId>>::new());
    let deleted =
        catalogue.deleted_queues().map(|deleted| &deleted.spec).filter(|spec| *spec.vhost == *vhost);
    for spec in catalogue.queues(vhost).chain(deleted) {
        by_host.entry(spec.host).or_default().push(spec.id);
    }
    by_host
}

/// Measures this node for a round. A cached or partial report would let the requesting node discard unmeasured bytes.
pub(crate) async fn report(hosts: &Hosts, quotas: &[Arc<Quota>]) -> Reply {
    let statuses = Vec::from_iter(quotas.iter().map(|quota| quota.status()));
    let limited = statuses.iter().filter(|status| status.max_bytes.is_some());
    let vhosts = limited.map(|status| (status.vhost.clone(), status.blocking_limit.is_some())).collect();
    let Ok(mut by_host) = tokio::time::timeout(RESPONSE_TIMEOUT, measure(hosts, vhosts)).await else {
        return Reply::NotServed;
    };
    let usages = quotas.iter().zip(statuses).map(|(quota, status)| QuotaUsage {
        credit: quota.with(QuotaMachine::earn),
        hosts: by_host.iter_mut().filter(|_| status.max_bytes.is_some()).filter_map(Iterator::next).collect(),
        vhost: status.vhost,
    });
    Reply::Quotas(usages.collect())
}

/// Returns each host's usage of the virtual hosts, in their order.
async fn measure(hosts: &Hosts, vhosts: Arc<[(String, bool)]>) -> Vec<std::vec::IntoIter<HostBytes>> {
    let requests = hosts.all().into_iter().filter(|_| !vhosts.is_empty()).map(|handle| {
        let (answer, response) = oneshot::channel();
        let request = HostInput::Inspect(Inspection::Usage { vhosts: Arc::clone(&vhosts), answer });
        async move {
            handle.inputs().send(request).await.ok()?;
            response.await.ok()
        }
    });
    join_all(requests).await.into_iter().flatten().map(Vec::into_iter).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_that_two_leaders_report_counts_once_with_its_larger_size() {
        let reports = [(1, 1, 80), (2, 1, 30), (3, 2, 5)].map(|(node, shard, history_bytes)| {
            let hosts = vec![HostBytes { shard: Some(shard), history_bytes, ..HostBytes::default() }];
            (NodeId(node), QuotaUsage { hosts, ..QuotaUsage::default() })
        });
        let kept = largest_by_shard(&reports).into_values().map(|(node, host)| (node, host.history_bytes));
        assert_eq!(Vec::from_iter(kept), [(NodeId(1), 80), (NodeId(3), 5)]);
    }
}
