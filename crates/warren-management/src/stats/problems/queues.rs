//! Finds the queues that have a problem. Idle queues are read again only after their settings have changed.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use warren_api::problems::{DeadLetterTarget, Findings, QueueFacts, kinds};
use warren_broker::admin::{CatalogueReader, CountsTimeout, Operator, Role};
use warren_types::{NodeId, QueueHost, QueueId};

use super::consumers::consumers_by_queue;
use crate::stats::cache::QueueCache;
use crate::stats::census::Snapshot;
use crate::stats::directory::{Entry, Position};
use crate::stats::{age_ms, parked};

pub(super) async fn collect(admin: Arc<Operator>, cache: Arc<QueueCache>, max_age: Duration) -> Findings {
    // The queues of a cluster that refuses clients do not run. The primary reports their problems.
    if admin.standby_role().0 != Role::Primary {
        return Findings::default();
    }
    // These steps fail only while the node is stopping.
    let Ok(mut snapshot) = cache.snapshot(admin.as_ref(), max_age).await else { return Findings::default() };
    let (reader, leaderless) = (admin.reader(), leaderless_hosts(admin.as_ref()));
    // A busy leader can miss the UI's short timeout, and its queues must not look healthy for that reason.
    if leaderless.is_empty() && !snapshot.has_all_shards() {
        snapshot = cache.take_snapshot(admin.as_ref(), CountsTimeout::Long).await.unwrap_or(snapshot);
    }
    let scanned = Arc::clone(&snapshot);
    let (mut findings, suspects) =
        spawn_blocking(move || scan(&scanned, reader.as_ref(), &leaderless)).await.unwrap_or_default();
    if suspects.is_empty() {
        return findings;
    }
    let ids: Vec<QueueId> = suspects.iter().filter_map(|at| Some(snapshot.directory.at(*at)?.id)).collect();
    let connections = admin.consuming_connections(&ids).await;
    let check = move || {
        let entries: Vec<Entry<'_>> = suspects.iter().filter_map(|at| snapshot.directory.at(*at)).collect();
        let mut by_queue = consumers_by_queue(&entries, &connections);
        for entry in entries {
            findings.check_consumers(
                facts_of(&snapshot, entry),
                &mut by_queue.remove(&entry.id).unwrap_or_default(),
            );
        }
        findings
    };
    spawn_blocking(check).await.unwrap_or_default()
}

fn leaderless_hosts(admin: &Operator) -> BTreeSet<QueueHost> {
    let (nodes, mut shards) = (admin.nodes(), admin.current_shards());
    let is_running = |id: NodeId| nodes.iter().any(|node| node.running && node.id == id);
    shards.retain(|shard| !shard.leader.is_some_and(is_running));
    shards.iter().filter_map(|shard| shard.shard).map(QueueHost::Shard).collect()
}

/// Returns the findings, and the queues whose consumers must be checked.
fn scan(
    snapshot: &Snapshot,
    reader: &CatalogueReader,
    leaderless: &BTreeSet<QueueHost>,
) -> (Findings, Vec<Position>) {
    let (mut findings, mut suspects) = (Findings::default(), Vec::new());
    let ids = snapshot.ids_where(|stats| {
        stats.is_paused || stats.has_held_groups || stats.messages() > 0 || stats.looping_redeliveries > 0
    });
    for (vhost, _) in snapshot.directory.vhosts() {
        scan_vhost(snapshot, reader, vhost, &ids, &mut findings, &mut suspects);
        if !leaderless.is_empty() {
            for entry in
                snapshot.directory.queues(vhost).filter(|entry| leaderless.contains(&entry.class.host))
            {
                findings.add_queue(kinds::UNAVAILABLE_QUEUES, vhost, entry.name);
            }
        }
    }
    add_abandoned_sessions(snapshot, reader, &mut findings);
    parked::queues(snapshot, reader).iter().for_each(|queue| findings.add_parked(queue));
    (findings, suspects)
}

fn add_abandoned_sessions(snapshot: &Snapshot, reader: &CatalogueReader, findings: &mut Findings) {
    for session in reader.abandoned_sessions() {
        let stats = || session.queues.iter().map(|queue| snapshot.stats(queue.id, queue.host));
        // A client that has just returned may not be recorded yet.
        if let Some(queue) = session.queues.first().filter(|_| stats().all(|stats| stats.consumers == 0)) {
            let messages = stats().map(|stats| stats.messages()).sum();
            findings.add_abandoned_session(
                &session.vhost,
                &session.client_id,
                &queue.name,
                session.offline_ms,
                messages,
            );
        }
    }
}

fn facts_of<'a>(snapshot: &Snapshot, entry: Entry<'a>) -> QueueFacts<'a> {
    let stats = snapshot.stats(entry.id, entry.class.host);
    QueueFacts {
        vhost: entry.vhost,
        name: entry.name,
        retains_messages: !entry.has_backlog(),
        is_paused: stats.is_paused,
        has_held_groups: stats.has_held_groups,
        has_consumers: stats.consumers > 0 || stats.is_polled || stats.unacked > 0,
        has_idle_consumers: stats.has_idle_consumers,
        was_consumed: stats.was_consumed,
        is_delay_queue: stats.is_delay_queue,
        is_growing: stats.is_filling(),
        ready: stats.ready,
        unacked: stats.unacked,
        publish_rate: stats.publish,
        ack_rate: stats.ack,
        oldest_ready_ms: age_ms(stats.oldest_ready_at).unwrap_or_default(),
        oldest_delivery_ms: stats.oldest_delivery_ms,
        slowest_ack_ms: stats.slowest_ack_ms,
        looping_position: stats.looping_number,
        looping_redeliveries: stats.looping_redeliveries,
    }
}

fn scan_vhost(
    snapshot: &Snapshot,
    reader: &CatalogueReader,
    vhost: &str,
    ids: &[QueueId],
    findings: &mut Findings,
    suspects: &mut Vec<Position>,
) {
    let settings = snapshot.directory.settings(vhost, reader);
    for spec in settings.iter().flat_map(|summary| &summary.conflicts).filter_map(|id| reader.spec_by_id(*id))
    {
        findings
            .add_policy_conflict(vhost, &spec.name, || reader.policy_conflict(spec.id).unwrap_or_default());
    }
    for (target, queues) in settings.iter().flat_map(|summary| &summary.dead_letter_targets) {
        if !reader.has_target(vhost, target) {
            for spec in queues.iter().filter_map(|id| reader.spec_by_id(*id)) {
                findings.add_missing_target(vhost, &spec.name, target);
            }
        }
    }
    let targets = LazyCell::new(|| {
        settings.iter().flat_map(|summary| summary.dead_letter_targets.keys()).collect::<BTreeSet<_>>()
    });
    for entry in snapshot.directory.candidates(vhost, ids) {
        let queue = facts_of(snapshot, entry);
        if queue.is_suspect() {
            suspects.push(entry.position);
        }
        findings.check_queue(queue, || {
            !targets.is_empty()
                && reader.bindings_to(vhost, entry.name, true).iter().any(|binding| {
                    targets.contains(&DeadLetterTarget::of_binding(&binding.source, entry.name))
                })
        });
    }
}
