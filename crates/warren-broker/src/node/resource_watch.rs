//! Measures this node's disk, memory and connectivity, exchanges health issues with the other nodes, and unblocks
//! publishers when alarms clear.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};
use warren_config::{AlarmScope, BrokerConfig};
use warren_raft::blocking;
use warren_rpc::{ClockVerdict, PeerState};
use warren_store::Store;
use warren_types::{Condition, Conditions, NodeId};

use super::health::{Health, Sample};
use super::identity::store_directory;
use crate::context::Broker;
use crate::limits::alarms::{DiskSpace, POLL_INTERVAL};
use crate::limits::blocking::refresh;
use crate::limits::troubles;
use crate::messages::history::pressure::{self, Verdict};
use crate::process::{Resources, memory_used};

/// The free disk space that a node needs to start, in addition to one log segment. This is far below the disk
/// alarm's limit, because the node must be running for consumers to free disk space.
const STARTUP_MIN_FREE_BYTES: u64 = 5_000_000;
/// The number of measurements between attempts to free disk space while the disk alarm is in effect.
const RECLAIM_EVERY: u32 = 25;
/// The maximum number of steps in one attempt to shrink the log, and the attempt's timeout. A step copies
/// about 1 MiB.
const SHRINK_STEPS: u32 = 256;
const SHRINK_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval between checks whether histories must yield. It is as short as the alarm's once space is scarce.
const HISTORY_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// For how long the checks reclaim disk space afterwards, because the leaders' erasures take time to arrive.
const HISTORY_RECLAIM_PERIOD: Duration = Duration::from_millis(500);
/// For how long after a disk alarm the store keeps freeing all that it can, so that the alarm does not return at once.
const SHORT_OF_SPACE_PERIOD: Duration = Duration::from_secs(30);
/// Timeout for querying the disk's free space.
const DISK_QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Measures this node's resources until it stops.
pub(crate) async fn measure(broker: Arc<Broker>, store: Store, running: CancellationToken) {
    let (mut checks, mut wait, mut health) = (0_u32, None, Health::default());
    let (mut last, mut pending_query) = (Instant::now(), None);
    let (mut reported, mut low_disk_at) = (Conditions::default(), None::<Instant>);
    let mut was_stalled = false;
    loop {
        // The first check runs immediately, so alarms are in effect by the time the node is ready.
        if let Some(wait) = wait
            && running.run_until_cancelled(warren_raft::pause(wait)).await.is_none()
        {
            break;
        }
        let is_stalled = broker.raft().checkpoint_stall().is_some();
        match (std::mem::replace(&mut was_stalled, is_stalled), is_stalled) {
            (false, true) => error!("a checkpoint has stalled; consumed messages stay on the disk"),
            (true, false) => info!("the stalled checkpoint has resumed"),
            (false, false) | (true, true) => {}
        }
        let alarms = &broker.alarms;
        let before = alarms.own();
        checks = if before.has(Condition::LowDisk) { checks.wrapping_add(1) } else { 0 };
        if checks % RECLAIM_EVERY == 1 {
            reclaim_space(&broker, &store).await;
        }
        // A faulty disk may be slow to respond. Its free space is unknown until the query completes.
        let query = pending_query.get_or_insert_with(|| {
            let store = store.clone();
            Box::pin(blocking(move || DiskSpace::of(&store)))
        });
        let disk = match tokio::time::timeout(DISK_QUERY_TIMEOUT, query).await {
            Ok(result) => {
                pending_query = None;
                result.ok().flatten()
            }
            Err(_) => None,
        };
        let memory_used = memory_used();
        if let Some(disk) = disk {
            alarms.disk_free.store(disk.free, Ordering::Relaxed);
            let limit = alarms.disk_limit();
            alarms
                .disk_headroom
                .store(if limit == 0 { u64::MAX } else { disk.headroom(limit) }, Ordering::Relaxed);
            broker.raft().set_reserved_bytes(limit);
        }
        let short = alarms.evaluate(before.into(), memory_used, disk);
        low_disk_at = if short.disk { Some(Instant::now()) } else { low_disk_at };
        store.set_short_of_space(low_disk_at.is_some_and(|at| at.elapsed() < SHORT_OF_SPACE_PERIOD));
        let hosts = broker.host_memory();
        hosts.set_short(alarms.is_memory_close(hosts.is_short(), memory_used));
        wait = Some(
            disk.filter(|_| !short.disk).map_or(POLL_INTERVAL, |disk| disk.next_poll(alarms.disk_limit())),
        );
        // Cap the elapsed time, because a pause of this process is no evidence about its disk or its peers.
        let elapsed = std::mem::replace(&mut last, Instant::now()).elapsed().min(POLL_INTERVAL * 2);
        let now = health.update(&Sample {
            elapsed,
            low_memory: short.memory,
            low_disk: short.disk,
            drops_history: alarms.has_history_on_disk.load(Ordering::Relaxed)
                && disk.is_some_and(|disk| disk.headroom(alarms.history_limits().1) < pressure::MARGIN_BYTES),
            can_catch_up: disk.is_some_and(|disk| disk.allows_catch_up(alarms.disk_limit())),
            log_delay: store.log_delay(),
            responds_late: responds_late(&broker),
            is_partitioned: is_partitioned(&broker),
            is_clock_skewed: broker.peers().clock_verdict() == ClockVerdict::Skewed,
            has_healthy_peer: has_healthy_peer(&broker),
        });
        let now = Conditions::from_bits(now.bits() | broker.raft().replica_conditions().bits())
            .set(Condition::Corrupt, store.failed().is_corrupt());
        let others_go_on = !now.is_healthy() && broker.config().alarm_scope == AlarmScope::Affected;
        let now = now.set(Condition::LocalAlarms, others_go_on);
        if now != before {
            alarms.own.store(now.bits(), Ordering::Relaxed);
            broker.raft().set_conditions(now);
            broker.peers().set_alarms(now.bits());
            refresh(&broker, &broker.alarms, &broker.admission, &broker.clients);
            log_changes(&broker, before, now, memory_used);
            broker.timeline().notify_cluster_changed();
            if now.has(Condition::Partitioned) && !before.has(Condition::Partitioned) {
                broker.disconnect_all_clients();
            }
        }
        // An alarm that is raised during startup is reported once the node knows the current bindings.
        if reported != now && broker.is_announced() {
            broker.events.publish_alarm_events(std::mem::replace(&mut reported, now), now);
        }
    }
}

/// Drops old history entries while this node's disk or memory is close to its limit, until the node stops.
pub(crate) async fn limit_histories(broker: Arc<Broker>, store: Store, running: CancellationToken) {
    let (mut wait, mut shrunk_at) = (HISTORY_CHECK_INTERVAL, None::<Instant>);
    while running.run_until_cancelled(warren_raft::pause(wait)).await.is_some() {
        let (memory_limit, limit) = broker.alarms.history_limits();
        pressure::relieve_memory(&broker.sessions, memory_used(), memory_limit).await;
        if shrunk_at.is_some() {
            shrunk_at.take_if(|at| at.elapsed() >= HISTORY_RECLAIM_PERIOD);
            reclaim_space(&broker, &store).await;
        }
        let measured = store.clone();
        let Ok(Some(disk)) = blocking(move || DiskSpace::of(&measured)).await else { continue };
        let verdict = pressure::relieve_disk(&broker.sessions, disk.headroom(limit)).await;
        if verdict == Verdict::Shrinking {
            shrunk_at = Some(Instant::now());
        }
        let has_history = verdict != Verdict::Unconcerned || shrunk_at.is_some();
        broker.alarms.has_history_on_disk.store(has_history, Ordering::Relaxed);
        wait = if has_history { disk.next_poll(limit) } else { HISTORY_CHECK_INTERVAL };
    }
}

/// Returns whether most peers report this node as slow to respond, and report some other node less often. If
/// all nodes are slow, the cause is the network or a shared machine.
fn responds_late(broker: &Broker) -> bool {
    let (me, table) = (broker.node(), broker.peers().table());
    let reports = |node: NodeId| {
        let of_peers = table.iter().filter(|(peer, _)| **peer != node);
        let own = node != me && table.get(&node).is_some_and(|peer| peer.is_late);
        of_peers.filter(|(_, peer)| peer.reports_late.contains(&node)).count() + usize::from(own)
    };
    let own = reports(me);
    own * 2 > table.len() && table.keys().any(|peer| reports(*peer) < own)
}

/// Returns whether this node has no quorum while the other nodes probably do. That is the case if they report
/// a quorum, or if enough nodes are unreachable to form one. Nodes that refuse connections do not count,
/// because they may have crashed, and closing the clients would delete their exclusive queues.
fn is_partitioned(broker: &Broker) -> bool {
    if broker.raft().has_majority() || !broker.is_announced() {
        return false;
    }
    let table = broker.peers().table();
    let silent = table.values().filter(|peer| matches!(peer.state, PeerState::Suspect { .. })).count();
    silent * 2 > table.len() + 1 || broker.raft().is_led_elsewhere()
}

/// Whether any connected peer is healthy.
fn has_healthy_peer(broker: &Broker) -> bool {
    let table = broker.peers().table();
    table.values().any(|peer| peer.is_connected() && Conditions::from_bits(peer.alarms).is_healthy())
}

/// Recomputes the blocked publishers whenever a peer's health or a leader changes, until this node stops.
pub(crate) async fn watch_peer_health(broker: Arc<Broker>, running: CancellationToken) {
    let (mut peers, mut leaders) = (broker.peers().liveness(), broker.leaders());
    loop {
        tokio::select! {
            () = running.cancelled() => break,
            changed = peers.changed() => if changed.is_err() { break },
            changed = leaders.changed() => if changed.is_err() { break },
        }
        peers.mark_unchanged();
        leaders.mark_unchanged();
        refresh(&broker, &broker.alarms, &broker.admission, &broker.clients);
    }
}

/// Frees disk space where possible. The logs are purged first, because data that is flushed while still in the log
/// would be on disk twice.
async fn reclaim_space(broker: &Broker, store: &Store) {
    broker.raft().checkpoint().await;
    // Use a timeout so that a slow disk does not hold up the measurements.
    let _unfinished = tokio::time::timeout(SHRINK_TIMEOUT, shrink_log(store)).await;
    let store = store.clone();
    match blocking(move || store.reclaim_space()).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => debug!(%error, "failed to free disk space"),
        Err(error) => debug!(%error, "failed to free disk space"),
    }
}

/// Removes purged log segments, which an idle node would otherwise keep.
async fn shrink_log(store: &Store) {
    for _ in 0..SHRINK_STEPS {
        let checked = store.clone();
        if !blocking(move || checked.can_shrink_log()).await.unwrap_or(false) {
            return;
        }
        let (sender, done) = tokio::sync::oneshot::channel();
        store.shrink_log(Box::new(move |result| drop(sender.send(result))));
        if !matches!(done.await, Ok(Ok(()))) {
            return;
        }
    }
}

/// Returns the free disk space that the node needs to start, in bytes, or 0 if the disk limit is disabled.
fn bytes_needed_to_start(config: &BrokerConfig) -> u64 {
    if config.disk_free_limit_bytes == 0 {
        return 0;
    }
    let store = store_directory(&config.data_dir);
    let log = Store::startup_bytes(&store, &warren_store::StoreOptions::default());
    log.saturating_add(STARTUP_MIN_FREE_BYTES.min(config.disk_free_limit_bytes))
}

/// Waits until the disk has enough free space for the node to start.
pub async fn wait_for_disk_space(config: &BrokerConfig) {
    let wanted = bytes_needed_to_start(config);
    let mut logged = false;
    loop {
        // The data directory may not exist yet.
        let place = config.data_dir.ancestors().find(|place| place.exists()).unwrap_or(Path::new("/"));
        let free = rustix::fs::statvfs(place).map(|found| found.f_bavail.saturating_mul(found.f_frsize));
        match free {
            Ok(free) if free < wanted => {
                if !std::mem::replace(&mut logged, true) {
                    warn!(free, wanted, "disk is full; waiting for free space before starting");
                }
            }
            Ok(_) | Err(_) => return,
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Logs the health issues that have started or cleared.
fn log_changes(broker: &Broker, before: Conditions, now: Conditions, memory_used: u64) {
    let Resources { memory_limit, disk_free, disk_limit } = broker.alarms.resources();
    for condition in Conditions::ISSUES {
        match (before.has(condition), now.has(condition)) {
            (false, true) => {
                let text = troubles::text(broker, &broker.alarms, broker.node(), condition);
                let holder =
                    (condition == Condition::LowMemory).then(|| broker.largest_memory_holder()).flatten();
                let largest_holder = holder.as_ref().map(|holder| tracing::field::debug(holder.to_string()));
                warn!(memory_used, memory_limit, disk_free, disk_limit, largest_holder, "{text}");
            }
            (true, false) => info!(disk_free, memory_used, "{}", troubles::cleared_text(condition)),
            (false, false) | (true, true) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;

    #[test]
    fn a_node_needs_space_for_one_log_segment_unless_it_has_a_spare() {
        let directory = tempfile::tempdir().unwrap();
        let wanted = |limit| {
            let data_dir = directory.path().to_owned();
            bytes_needed_to_start(&BrokerConfig {
                data_dir,
                disk_free_limit_bytes: limit,
                ..BrokerConfig::default()
            })
        };
        let file = warren_store::StoreOptions::default().log_segment_bytes;
        assert_eq!([50 * MB, MB, 0].map(wanted), [file + STARTUP_MIN_FREE_BYTES, file + MB, 0]);
        let log = store_directory(directory.path()).join("log");
        std::fs::create_dir_all(&log).unwrap();
        let spare = std::fs::File::create(log.join("0000000000000001.spare")).unwrap();
        spare.set_len(file).unwrap();
        assert_eq!(wanted(50 * MB), STARTUP_MIN_FREE_BYTES);
    }
}
