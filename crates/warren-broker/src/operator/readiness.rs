//! The readiness check, which reports whether this node should receive clients and whether a rolling restart
//! may proceed to the next node.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use warren_raft::GroupStatus;
use warren_types::{Condition, GroupId};

use super::admin::ShardInfo;
use super::cluster;
use crate::context::Broker;
use crate::standby::state::StandbyState;

/// How long a leaderless shard keeps a node from being ready. A shard that is leaderless for longer has lost
/// its quorum, and taking nodes out of service would not restore it.
const LEADERLESS_MAX: Duration = Duration::from_secs(30);

/// The state of the readiness check.
#[derive(Default)]
pub(super) struct Readiness {
    /// Whether the node is stopping.
    stopping: AtomicBool,
    /// Whether this node has been ready since it started.
    was_ready: AtomicBool,
    /// The number of groups when this node first became ready.
    groups_when_ready: AtomicUsize,
    /// The start of the current period in which every check has found a leaderless group.
    leaderless: Mutex<Option<Instant>>,
    /// The groups whose local replica was lagging at the last contact with their leader.
    behind: Mutex<BTreeSet<GroupId>>,
}

impl Readiness {
    /// Marks the node as stopping, so that readiness checks fail from now on.
    pub(super) fn end(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    /// Checks whether this node should receive clients, and returns the reason if not. `lacks_members` is
    /// true if the orchestrator is not running all members.
    pub(super) fn check(
        &self,
        broker: &Broker,
        standby: &StandbyState,
        lacks_members: bool,
    ) -> Result<(), String> {
        if self.stopping.load(Ordering::Relaxed) {
            return Err(String::from("this node is stopping"));
        }
        if broker.catalogue().read().cluster().is_none() {
            return Err(String::from(warren_api::CLUSTER_NOT_FORMED));
        }
        if !broker.is_announced() {
            let catalogue = broker.catalogue().read();
            let obstacle = catalogue.upgrade_obstacle().filter(|_| broker.is_start_recorded(&catalogue));
            return Err(
                obstacle.unwrap_or_else(|| "the cluster has not yet recorded this node's start".into())
            );
        }
        if standby.is_checking.load(Ordering::Acquire) {
            return Err(String::from("this node is asking the other cluster which one is the primary"));
        }
        // A rolling restart must not proceed and stop the only other replica of a group.
        if broker.catalogue().read().predecessor(broker.node()).is_some() {
            return Err(String::from("this node has lost its data and is still being rebuilt"));
        }
        if !broker.raft().replica_conditions().of_running_replicas().is_sound() {
            return Err(String::from(
                "this node's replicas are reverted or have diverged; run `warren doctor`",
            ));
        }
        // A node that has just reconnected refuses clients until its next health check.
        if !broker.raft().has_majority() || broker.alarms.own().has(Condition::Partitioned) {
            *self.leaderless.lock() = None;
            return Err(String::from("this node is not in contact with a majority of the cluster"));
        }
        self.check_groups(broker, lacks_members)
    }

    /// Checks that this node's replicas are up to date and that every group has a leader. Otherwise,
    /// restarting the next node as soon as this one is ready could stall confirms. Once the node has been
    /// ready, the last known leader is enough, so that losing a leader does not take every node out of
    /// service.
    fn check_groups(&self, broker: &Broker, lacks_members: bool) -> Result<(), String> {
        let (shards, groups) = (cluster::shards(broker), broker.raft().groups_status());
        let (me, was_ready) = (broker.node(), self.was_ready.load(Ordering::Relaxed));
        // A replica that is still a learner, or is moving away, does not count.
        let is_caught_up = |shard: &ShardInfo| {
            let group = shard.shard.map_or(GroupId::METADATA, GroupId::from);
            let replica = groups.iter().find(|replica| replica.group == group);
            let counts =
                |replica: &&GroupStatus| replica.members.contains(&me) && shard.members.contains(&me);
            replica.filter(counts).map_or(Some(true), GroupStatus::is_caught_up)
        };
        let behind = {
            let mut behind = self.behind.lock();
            for shard in &shards {
                let group = shard.shard.map_or(GroupId::METADATA, GroupId::from);
                match is_caught_up(shard) {
                    Some(true) => drop(behind.remove(&group)),
                    Some(false) => drop(behind.insert(group)),
                    // Without contact with the leader, keep the group's previous state.
                    None => {}
                }
            }
            behind.len()
        };
        if behind > 0 && !was_ready {
            *self.leaderless.lock() = None;
            return Err(format!("{behind} replicas of this node are not up to date yet"));
        }
        let is_led = |shard: &ShardInfo| {
            let is_heard = |leader| broker.is_reachable(leader) && is_caught_up(shard).is_some();
            shard.leader.is_some_and(|leader| was_ready || is_heard(leader))
                || shard.halted.contains(&me)
                || (shard.leader.is_none() && !shard.halted.is_empty())
        };
        // A shard that was added later starts without a leader, which must not take every node out of service.
        let counted = if was_ready { self.groups_when_ready.load(Ordering::Relaxed) } else { shards.len() };
        let leaderless = shards.iter().take(counted).filter(|shard| !is_led(shard)).count();
        let since = {
            let mut since = self.leaderless.lock();
            *since = (leaderless > 0).then(|| since.unwrap_or_else(Instant::now));
            *since
        };
        // A cluster that was started with too few nodes must not look healthy.
        let is_incomplete = lacks_members && !was_ready;
        if since.is_some_and(|since| is_incomplete || since.elapsed() < LEADERLESS_MAX) {
            return Err(format!("{leaderless} groups have no leader yet"));
        }
        self.groups_when_ready.fetch_max(counted, Ordering::Relaxed);
        self.was_ready.store(true, Ordering::Relaxed);
        Ok(())
    }
}
