//! Collects the facts about nodes, replicas, links and the standby from all nodes that respond.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use warren_api::problems::{ClientName, ClusterFacts, Findings, HistoryDrops, UnroutableFacts};
use warren_api::{HealthIssue, Node, Shard, StandbyPeer, StandbyStatus};
use warren_broker::admin::{
    HealthReport, NodeInfo, NodeStatus, Operator, ProcessStats, ShardDetails, ShardInfo, UPGRADE_HOLD,
};
use warren_types::NodeId;

use super::local::{check_node_certificates, is_local};
use super::upstreams::check_upstreams;

pub(super) async fn collect(admin: Arc<Operator>) -> Findings {
    let shards = admin.shards();
    let (details, statuses, process_stats, links, flow, standby) = tokio::join!(
        admin.shard_voters(&shards),
        admin.node_statuses(),
        admin.process_stats(),
        admin.link_reports(),
        admin.flow(),
        admin.standby_status(),
    );
    let process_stats: HashMap<NodeId, ProcessStats> = process_stats.into_iter().collect();
    let mut nodes = admin.nodes();
    nodes.sort_by(|one, other| one.name.cmp(&other.name));
    let unsound = nodes.iter().filter(|node| node.troubles.iter().any(HealthReport::is_unsound));
    let facts = ClusterFacts {
        nodes: nodes.iter().map(|node| node_facts(node, process_stats.get(&node.id))).collect(),
        shards: shards.iter().map(|shard| shard_facts(shard, details.get(&shard.shard), &statuses)).collect(),
        unsound: unsound.map(|node| id_of(node.id)).collect(),
        expected_nodes: admin.expected_nodes(),
        standby: standby_facts(standby),
        held_format: admin.global_parameter(UPGRADE_HOLD).map(|_| admin.log_formats().enabled),
        unroutable_rate: 0.0,
        history_drops: HistoryDrops {
            disk: flow.value.increase.drop_history_disk,
            max_bytes: flow.value.increase.drop_history_max_bytes,
            index_size: flow.value.increase.drop_history_index_size,
        },
    };
    let mut findings = Findings::default();
    facts.check(&mut findings);
    check_links(links, &mut findings);
    check_upstreams(admin.as_ref(), &mut findings);
    findings.add_unroutable(statuses.values().flat_map(unroutable_facts).collect());
    for quota in admin.quotas() {
        if let Some((limit, value)) = quota.blocking_limit {
            findings.add_blocked_vhost(&quota.vhost, limit, value);
        }
    }
    for policy in [false, true].into_iter().flat_map(|operator| admin.policies(None, operator)) {
        if policy.has_legacy_reach {
            findings.add_legacy_policy(&policy.vhost, &policy.name, policy.operator);
        }
    }
    // During an upgrade, this node's status omits these.
    check_node_certificates(admin.as_ref(), &mut findings);
    let reported = statuses.values().flat_map(|status| &status.findings);
    for finding in reported.filter_map(|text| serde_json::from_str(text).ok()) {
        findings.merge(finding);
    }
    findings
}

fn id_of(node: NodeId) -> String {
    format!("{:016x}", node.0)
}

fn node_facts(node: &NodeInfo, process_stats: Option<&ProcessStats>) -> Node {
    let process_stats = process_stats.copied().unwrap_or_default();
    let issues = node.troubles.iter().filter(|issue| !is_local(issue)).map(|issue| HealthIssue {
        kind: issue.kind.into(),
        stops_publishers: issue.stops_publishers,
        text: issue.text.clone(),
        ..HealthIssue::default()
    });
    Node {
        name: node.name.clone(),
        node_id: id_of(node.id),
        running: node.running,
        being_drained: node.duty != "full",
        duty: node.duty.into(),
        zone: node.zone.clone(),
        metadata_voter: node.metadata_voter,
        replicas: node.replicas as u64,
        has_saved_messages: node.has_saved_messages,
        troubles: issues.collect(),
        partitions: node.partitioned_from.clone(),
        fd_total: process_stats.open_files_max,
        disk_free: process_stats.disk_free,
        disk_free_limit: process_stats.disk_limit,
        disk_free_alarm: node.alarms.disk,
        ..Node::default()
    }
}

fn shard_facts(
    shard: &ShardInfo,
    details: Option<&ShardDetails>,
    statuses: &HashMap<NodeId, NodeStatus>,
) -> Shard {
    let of_leader = shard.leader.and_then(|leader| statuses.get(&leader));
    let lags = of_leader.into_iter().flat_map(|status| &status.lags).filter(|lag| lag.shard == shard.shard);
    Shard {
        name: shard.shard.map_or("metadata".to_owned(), |number| number.to_string()),
        shard: shard.shard.map(|number| number.0),
        leader: shard.leader.map(id_of),
        members: shard.members.iter().copied().map(id_of).collect(),
        voters: details.into_iter().flat_map(|details| &details.voters).copied().map(id_of).collect(),
        settled: shard.settled,
        lag: lags.map(|lag| (id_of(lag.node), lag.entries)).collect(),
        ..Shard::default()
    }
}

fn standby_facts(status: warren_broker::admin::StandbyStatus) -> StandbyStatus {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let mut facts = StandbyStatus {
        state: status.role.as_str().into(),
        stage: status.stage.as_str().into(),
        connected: status.is_connected,
        lag_ms: status.lag.map(millis),
        max_lag_ms: status.max_lag.map(millis),
        peer: status.peer.map(|peer| StandbyPeer { name: peer.name, ..StandbyPeer::default() }),
        error: status.error,
        ..StandbyStatus::default()
    };
    (facts.copy.remaining, facts.copy.total) = status.copying;
    facts
}

fn unroutable_facts(status: &NodeStatus) -> impl Iterator<Item = UnroutableFacts<'_>> {
    status.unroutable.iter().map(|route| UnroutableFacts {
        vhost: &route.vhost,
        exchange: &route.exchange,
        routing_key: &route.routing_key,
        messages: route.messages,
        client: ClientName {
            connection: &route.connection,
            provided_name: route.user_provided_name.as_deref(),
            user: &route.user,
        },
    })
}

fn check_links(mut reports: Vec<(NodeId, Vec<String>)>, findings: &mut Findings) {
    // Only the first links are named, so every node must check them in the same order.
    reports.sort_unstable_by_key(|(node, _)| *node);
    for report in reports.iter().flat_map(|(_, reports)| reports) {
        let report: Value = serde_json::from_str(report).unwrap_or_default();
        findings.check_link(report.get("component").and_then(Value::as_str).unwrap_or_default(), &report);
    }
}
