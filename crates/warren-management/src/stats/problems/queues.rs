//! Finds the queues that have a problem. Idle queues are read again only after their settings have changed.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use warren_api::problems::{DeadLetterTarget, Findings, QueueFacts, is_majority_lost, kinds};
use warren_broker::admin::{Admin, CatalogueReader, CountsTimeout, Role};
use warren_types::{NodeId, QueueHost, QueueId};

use crate::stats::cache::QueueCache;
use crate::stats::census::Snapshot;

pub(super) async fn collect(admin: Arc<dyn Admin>, cache: Arc<QueueCache>, max_age: Duration) -> Findings {
    // The queues of a cluster that refuses clients do not run. The primary reports their problems.
    if admin.standby_role().0 != Role::Primary {
        return Findings::default();
    }
    // These steps fail only while the node is stopping.
    let Ok(mut snapshot) = cache.snapshot(admin.as_ref(), max_age).await else { return Findings::default() };
    let (reader, leaderless) = (admin.reader(), leaderless_hosts(admin.as_ref()));
    // A busy leader can miss the UI's short timeout, and its queues must not look healthy for that reason.
    if leaderless.is_empty() && snapshot.unresponsive.iter().any(|host| matches!(host, QueueHost::Shard(_))) {
        snapshot = cache.take_snapshot(admin.as_ref(), CountsTimeout::Long).await.unwrap_or(snapshot);
    }
    spawn_blocking(move || scan(&snapshot, reader.as_ref(), &leaderless)).await.unwrap_or_default()
}

fn leaderless_hosts(admin: &dyn Admin) -> BTreeSet<QueueHost> {
    let (nodes, mut shards) = (admin.nodes(), admin.shards());
    let is_running = |id: NodeId| nodes.iter().any(|node| node.running && node.id == id);
    shards.retain(|shard| {
        let running = shard.members.iter().filter(|id| is_running(**id)).count();
        is_majority_lost(running, shard.members.len()) || !shard.leader.is_some_and(is_running)
    });
    shards.iter().filter_map(|shard| shard.shard).map(QueueHost::Shard).collect()
}

fn scan(snapshot: &Snapshot, reader: &dyn CatalogueReader, leaderless: &BTreeSet<QueueHost>) -> Findings {
    let mut findings = Findings::default();
    let ids = snapshot.ids_where(|stats| stats.is_paused || stats.has_held_groups || stats.ready > 0);
    for (vhost, _) in snapshot.directory.vhosts() {
        scan_vhost(snapshot, reader, vhost, &ids, &mut findings);
        if !leaderless.is_empty() {
            for entry in
                snapshot.directory.queues(vhost).filter(|entry| leaderless.contains(&entry.class.host))
            {
                findings.add_queue(kinds::UNAVAILABLE_QUEUES, vhost, entry.name);
            }
        }
    }
    findings
}

fn scan_vhost(
    snapshot: &Snapshot,
    reader: &dyn CatalogueReader,
    vhost: &str,
    ids: &[QueueId],
    findings: &mut Findings,
) {
    let settings = snapshot.directory.settings(vhost, reader);
    for spec in settings.iter().flat_map(|summary| &summary.conflicts).filter_map(|id| reader.spec_by_id(*id))
    {
        findings
            .add_policy_conflict(vhost, &spec.name, || reader.policy_conflict(spec.id).unwrap_or_default());
    }
    let targets = LazyCell::new(|| {
        settings.iter().flat_map(|summary| &summary.dead_letter_targets).collect::<BTreeSet<_>>()
    });
    for entry in snapshot.directory.candidates(vhost, ids) {
        let stats = snapshot.stats(entry.id, entry.class.host);
        let queue = QueueFacts {
            vhost,
            name: entry.name,
            retains_messages: !entry.has_backlog(),
            is_paused: stats.is_paused,
            has_held_groups: stats.has_held_groups,
            has_consumers: stats.consumers > 0,
            is_growing: stats.is_growing(),
            ready: stats.ready,
        };
        findings.check_queue(queue, || {
            !targets.is_empty()
                && reader.bindings_to(vhost, entry.name, true).iter().any(|binding| {
                    targets.contains(&DeadLetterTarget::of_binding(&binding.source, entry.name))
                })
        });
    }
}
