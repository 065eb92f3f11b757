//! Writes checkpoints that cover all groups on the node, and purges their logs.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;
use warren_rpc::PeerStatus;
use warren_store::{Pace, Replica, StoreError};
use warren_types::{Condition, GroupId, LogIndex, NodeId};

use crate::apply::Machine;
use crate::apply::progress::Progress;
use crate::blocking;
use crate::context::Shared;
use crate::election::peer_health;
use crate::group::Group;
use crate::membership::minimum_format;
use crate::storage::background_checkpoint;
use crate::storage::log_retention::{Extent, LogRetention};
use crate::{runtime, status};

/// Interval between checks whether a checkpoint is due.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Minimum interval between checkpoints whose only purpose is to delete the old segments of streams.
const FREE_SPACE_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of bytes of log retained for a live follower. A follower that lags further behind receives
/// a snapshot.
const LAG_BYTES_MAX: u64 = 64 << 20;
/// Maximum number of entries that `keep_log_bytes` retains. Each takes memory in the log's index, however small it is.
const KEEP_ENTRIES_MAX: u64 = 4096;
/// The multiple of `keep_log_bytes` that is retained for a follower that went down recently. With the default
/// settings, this also amounts to 64 MiB.
const ABSENT_FACTOR: u64 = 16;
/// How long a follower counts as recently down. This is long enough for a restart, including one by
/// Kubernetes.
const ABSENCE_GRACE: Duration = Duration::from_secs(120);

/// Maximum bytes of message bodies that one checkpoint copies out of the log, across all groups. They
/// are held in memory up to three times. If more must be moved, another checkpoint follows immediately.
const MOVE_BYTES: usize = 16 << 20;
/// While the disk has space, moving stragglers is worth it if it releases this many times their size.
const ROUTINE_GAIN_MIN: u64 = 64;
/// Number of new runs, across all groups, at which a checkpoint is due. Writing one takes about 250 bytes of memory,
/// and a fanout adds many of them for few bytes of log.
const NEW_RUNS_MAX: u64 = 100_000;

/// Writes checkpoints whenever they are due, until the node stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut last_bytes = 0;
    let mut last = Instant::now();
    loop {
        tokio::select! {
            () = runtime::pause(POLL_INTERVAL) => {}
            () = shared.stop.cancelled() => return,
        }
        // Snapshots depend on this too, so it cannot wait for a checkpoint.
        enable_body_files(&shared);
        if let Err(error) = delete_body_files(&shared, Pace::Step).await {
            if !shared.stop.is_cancelled() {
                shared.fail(&error.to_string());
            }
            return;
        }
        let groups = shared.groups.all();
        let bytes: u64 = groups.iter().map(|group| group.log.appended_bytes()).sum();
        let is_requested = groups.iter().any(|group| group.machine.is_checkpoint_due());
        let new_runs: u64 = groups.iter().map(|group| group.machine.new_runs()).sum();
        let frees_space = groups.into_iter().any(|group| group.machine.has_unneeded_segments());
        let due = bytes.saturating_sub(last_bytes) >= shared.options.checkpoint_bytes
            || new_runs >= NEW_RUNS_MAX
            || is_requested
            || last.elapsed() >= shared.options.checkpoint_interval
            || (frees_space && last.elapsed() >= FREE_SPACE_INTERVAL);
        if !due {
            continue;
        }
        if !write_until_moved(&shared, Reason::Routine).await {
            return;
        }
        last_bytes = bytes;
        last = Instant::now();
    }
}

/// Lets the store use body files. A node that has refused to serve must leave its data readable by its former release.
pub(crate) fn enable_body_files(shared: &Shared) {
    shared.store.enable_body_files(minimum_format::is_reached(shared, &shared.catalogue.read()));
}

async fn delete_body_files(shared: &Shared, pace: Pace) -> Result<(), StoreError> {
    if !shared.store.has_unused_body_files() {
        return Ok(());
    }
    let (store, _watched) = (shared.store.clone(), shared.checkpoint_watch.begin());
    blocking(move || store.delete_unused_body_files(pace)).await.unwrap_or(Err(StoreError::ShutDown))
}

/// Whether a checkpoint moved all message bodies that blocked the purge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MoveOutcome {
    All,
    Part,
}

/// The reason for a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    /// A periodic checkpoint, which keeps restarts fast and the logs bounded.
    Routine,
    /// The disk is nearly full: logs are purged even if a follower then needs a snapshot.
    LowDisk,
    /// The group is about to receive a snapshot, which leaves out the bodies that have left its log.
    Snapshot(GroupId),
    /// A full compaction needs all logs purged. If it is forced, followers and standbys may then need snapshots.
    Compaction { is_forced: bool },
    /// The node is stopping.
    Shutdown,
}

/// Writes one checkpoint that covers every group that has changed, and purges the groups' logs. A large
/// catalogue may be left out; see [`defer`].
///
/// # Errors
/// Returns [`StoreError`] if the store fails. The node must then stop.
pub(crate) async fn write_checkpoint(
    shared: &Arc<Shared>,
    reason: Reason,
) -> Result<MoveOutcome, StoreError> {
    // Until the node may serve, its former release must be able to take over the data. No host writes to the logs yet.
    if matches!(reason, Reason::Routine | Reason::Shutdown)
        && !minimum_format::is_reached(shared, &shared.catalogue.read())
    {
        return Ok(MoveOutcome::All);
    }
    let watched = shared.checkpoint_watch.begin();
    // The lock serializes checkpoints.
    let mut retention = shared.checkpoint_lock.lock().await;
    watched.advance();
    // A compaction or a full disk can need a checkpoint before the first poll.
    enable_body_files(shared);
    let started = Instant::now();
    let mut room_bytes = if reason == Reason::LowDisk { Some(room_to_move(shared).await) } else { None };
    let (surplus, cold) = (shared.store.log_surplus(), shared.store.cold_log());
    let targets: Vec<(Arc<Group>, LogIndex, bool)> = shared
        .groups
        .all()
        .into_iter()
        .map(|group| {
            let [surplus, cold] =
                [&surplus, &cold].map(|by_group| by_group.get(&group.id).copied().unwrap_or_default());
            let applied = group.machine.progress().index();
            let (surplus, cold) = match reason {
                Reason::Snapshot(id) if id == group.id && !group.is_leader() => (applied, cold),
                Reason::Compaction { is_forced: true } => (applied, cold),
                Reason::Compaction { is_forced: false } => (surplus, applied),
                Reason::Routine | Reason::LowDisk | Reason::Snapshot(_) => (surplus, cold),
                Reason::Shutdown => (surplus, LogIndex(0)),
            };
            let target = purge_target(shared, &group, cold, reason, room_bytes.as_mut()).max(surplus);
            // The changes of a deferred group stay in the log.
            let durable = group.machine.durable().index();
            let is_deferred = defer(shared, &group.machine, reason, surplus > durable);
            (group, if is_deferred { target.min(durable) } else { target }, is_deferred)
        })
        .collect();
    let made = blocking(move || {
        let mut parts = Vec::new();
        let mut budget = MOVE_BYTES;
        let mut moved = MoveOutcome::All;
        let mut done: Vec<(Arc<Group>, Progress, LogIndex)> = Vec::new();
        for (group, target, is_deferred) in targets {
            let part = match &group.machine {
                _ if is_deferred => None,
                machine => machine.checkpoint_part(target, &mut budget)?,
            };
            match part {
                Some((part, progress)) => {
                    let is_short = part.purge_up_to() < target.min(progress.index());
                    if part.has_more() || (is_short && !part.is_out_of_space()) {
                        moved = MoveOutcome::Part;
                    }
                    let purge = target.min(part.purge_up_to()).min(progress.index());
                    parts.push(part);
                    done.push((group, progress, purge));
                }
                // The group is already checkpointed, but its log was retained for a follower and can be
                // purged now.
                None if target > group.log.purged_index() => {
                    let progress = group.machine.durable();
                    done.push((group, progress, target));
                }
                None => {}
            }
        }
        Ok((parts, done, moved))
    });
    let (parts, done, moved) = made.await.unwrap_or(Err(StoreError::ShutDown))?;
    watched.advance();
    // Entries are applied once a majority has them, possibly before this node's own write. The state must not
    // reach the disk before the bodies that it refers to.
    let (sender, written) = oneshot::channel();
    shared.store.when_written(Box::new(move |outcome| drop(sender.send(outcome))));
    written.await.unwrap_or(Err(StoreError::ShutDown))?;
    watched.advance();
    let store = shared.store.clone();
    blocking(move || store.checkpoint(parts)).await.unwrap_or(Err(StoreError::ShutDown))?;
    watched.advance();
    if matches!(reason, Reason::LowDisk | Reason::Snapshot(_)) {
        delete_body_files(shared, Pace::AtOnce).await?;
    }
    if done.is_empty() {
        return Ok(moved);
    }
    tracing::debug!(groups = done.len(), took = ?started.elapsed(), "checkpoint");
    for (group, progress, _) in &done {
        group.machine.set_durable(progress.clone());
    }
    if reason == Reason::LowDisk {
        retention.abandon_all();
    } else {
        retention.retain_led_groups(|id| shared.groups.get(id).is_some_and(|group| group.is_leader()));
    }
    let mut purges = Vec::new();
    for (group, _, target) in &done {
        let up_to = if reason == Reason::LowDisk {
            *target
        } else {
            retain_for_snapshots(shared, &mut retention, group, *target)
        };
        if up_to > group.log.purged_index() {
            purges.push(group.purge(up_to));
        }
    }
    futures_util::future::join_all(purges).await;
    Ok(moved)
}

/// Writes checkpoints until one has moved all bodies that block the purge. Returns false if the node is stopping,
/// which it does after an error.
pub(crate) async fn write_until_moved(shared: &Arc<Shared>, reason: Reason) -> bool {
    while !shared.stop.is_cancelled() {
        match write_checkpoint(shared, reason).await {
            Ok(MoveOutcome::Part) => {}
            Ok(MoveOutcome::All) => return true,
            Err(_) if shared.stop.is_cancelled() => break,
            Err(error) => {
                shared.fail(&format!("failed to write a checkpoint: {error}"));
                break;
            }
        }
    }
    false
}

/// Returns how many bytes of bodies a checkpoint may copy on a nearly full disk, where a failed write would stop the
/// node. Streams have the first claim on the free space. The rest has a margin, because the weights of messages omit
/// their properties.
async fn room_to_move(shared: &Shared) -> u64 {
    let store = shared.store.clone();
    let room =
        blocking(move || store.free_bytes().map(|free| free.saturating_sub(store.logged_stream_bytes())));
    room.await.ok().and_then(Result::ok).unwrap_or(0).saturating_sub(MOVE_BYTES as u64) / 2
}

/// Returns whether a checkpoint leaves out a group. If a routine checkpoint leaves out a large catalogue that is worth
/// writing, this starts a background checkpoint.
fn defer(shared: &Arc<Shared>, machine: &Machine, reason: Reason, must_shrink_log: bool) -> bool {
    let Machine::Catalogue(machine) = machine else { return false };
    let schedule = machine.schedule();
    let can_wait = !must_shrink_log && schedule.can_defer();
    match reason {
        Reason::LowDisk | Reason::Compaction { .. } => false,
        Reason::Snapshot(_) => true,
        Reason::Shutdown => can_wait && !machine.is_checkpointing(),
        Reason::Routine if schedule.size_bytes() < shared.options.large_catalogue_bytes => can_wait,
        Reason::Routine => {
            if must_shrink_log || !schedule.has_few_changes() {
                background_checkpoint::start(shared, machine);
            }
            true
        }
    }
}

/// Returns the index of the last entry that no follower, standby or queue needs in the log. The bodies up to `cold`
/// are moved out of it.
fn purge_target(
    shared: &Shared,
    group: &Group,
    cold: LogIndex,
    reason: Reason,
    room_bytes: Option<&mut u64>,
) -> LogIndex {
    // One old message, or a queue's stored state, would keep all of the log behind it on the disk.
    let purgeable = match (group.machine.replica(), room_bytes) {
        (Some(replica), Some(room_bytes)) => replica.releasable_past_stragglers(room_bytes),
        (Some(replica), None) => past_small_stragglers(group, replica, shared.options.checkpoint_bytes),
        (None, _) => group.machine.purgeable_index(),
    };
    let unneeded = unneeded_by_followers(shared, group, cold, reason).min(purgeable.max(cold));
    if reason == Reason::LowDisk {
        unneeded
    } else {
        unneeded.min(shared.standby.unneeded(&shared.catalogue.read(), group.id))
    }
}

/// The index up to which no queue needs the log, after moving the oldest bodies if they keep `released_min` bytes of
/// it and are tiny in comparison.
fn past_small_stragglers(group: &Group, replica: &Replica, released_min: u64) -> LogIndex {
    let before = replica.releasable_up_to();
    let is_worth_it = |up_to: &LogIndex| group.log.bytes_between(before, *up_to) >= released_min;
    if !is_worth_it(&group.log.last_index()) {
        return before;
    }
    Some(replica.releasable_past_oldest(released_min / ROUTINE_GAIN_MIN))
        .filter(is_worth_it)
        .unwrap_or(before)
}

/// The index up to which no follower needs the log.
fn unneeded_by_followers(shared: &Shared, group: &Group, cold: LogIndex, reason: Reason) -> LogIndex {
    let keep = shared.options.keep_log_bytes;
    let (before_bytes, table) = (group.log.index_before_last(keep), shared.peers.table());
    // A follower may have become the leader by the time an absent node returns.
    let awaits_peer = table.values().any(|peer| !peer.is_connected() && peer.since.elapsed() < ABSENCE_GRACE);
    let target = if awaits_peer {
        before_bytes.unwrap_or_default()
    } else {
        before_kept(before_bytes, group.log.last_index()).max(cold)
    };
    let needed = status::of(group).replicas.into_iter().filter_map(|replica| {
        let peer = table.get(&replica.node)?;
        let limit = if peer.is_connected() {
            LAG_BYTES_MAX
        } else if reason != Reason::LowDisk && peer.since.elapsed() < ABSENCE_GRACE {
            keep.saturating_mul(ABSENT_FACTOR).min(LAG_BYTES_MAX)
        } else {
            return None;
        };
        Some(replica.matched.max(group.log.index_before_last(limit).unwrap_or(LogIndex(0))))
    });
    needed.min().map_or(target, |needed| needed.min(target))
}

/// The last index before the entries that every replica retains, given the last one before `keep_log_bytes`.
fn before_kept(before_bytes: Option<LogIndex>, last: LogIndex) -> LogIndex {
    before_bytes.unwrap_or_default().max(LogIndex(last.0.saturating_sub(KEEP_ENTRIES_MAX)))
}

/// Lowers `target` so that followers that receive a snapshot can continue from the log.
fn retain_for_snapshots(
    shared: &Shared,
    retention: &mut LogRetention,
    group: &Group,
    target: LogIndex,
) -> LogIndex {
    let table = shared.peers.table();
    let mut followers: Vec<(NodeId, LogIndex)> =
        status::of(group).replicas.into_iter().map(|replica| (replica.node, replica.matched)).collect();
    followers.retain(|(node, _)| {
        // A follower that is briefly silent resumes where it was.
        let is_waited_for =
            |since: std::time::Instant| retention.has(group.id, *node) && since.elapsed() < ABSENCE_GRACE;
        // A follower that is low on disk will need a later snapshot anyway.
        let has_space = |peer: &PeerStatus| !peer_health::of(peer).has(Condition::RefusesEntries);
        let counts =
            |peer: &&PeerStatus| has_space(peer) && (peer.is_connected() || is_waited_for(peer.since));
        table.get(node).filter(counts).is_some()
    });
    let log = Extent {
        purged: group.log.purged_index(),
        last: group.log.last_index(),
        appended: group.log.appended_bytes(),
    };
    retention.retain_for_snapshots(group.id, log, target, &followers, Instant::now())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_retains_a_bounded_number_of_small_entries() {
        for (before_bytes, last, expected) in [
            (None, 100, 0),
            (None, 50_000, 45_904),
            (Some(10), 50_000, 45_904),
            (Some(49_990), 50_000, 49_990),
        ] {
            assert_eq!(before_kept(before_bytes.map(LogIndex), LogIndex(last)), LogIndex(expected));
        }
    }
}
