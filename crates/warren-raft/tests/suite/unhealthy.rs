//! Tests that other nodes take over leadership from an unhealthy node, and store the entries that it has no
//! space for.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "tests")]

use std::time::Duration;

use crate::kit::{TestCluster, wait_for};
use warren_proto::catalogue::{Command, ShardRecord};
use warren_types::{Condition, Conditions, GroupId, ShardId};

const SHARD: ShardId = ShardId(1);
const GROUP: GroupId = GroupId(1);

/// Sets whether the node is low on disk.
fn low_on_disk(world: &TestCluster, node: usize, is_low: bool) {
    let conditions =
        Conditions::default().set(Condition::LowDisk, is_low).set(Condition::RefusesEntries, is_low);
    world.node(node).peers.set_alarms(conditions.bits());
    world.node(node).raft.set_conditions(conditions);
}

#[test]
fn a_node_low_on_disk_steps_down_refuses_entries_and_catches_up_later() {
    let world = TestCluster::formed(3);
    world.publish(SHARD, 5, 1..=10, 100);
    let sick = world.leader(SHARD);
    low_on_disk(&world, sick, true);
    wait_for("it leads nothing", || (1..=3).all(|shard| !world.node(sick).leads(ShardId(shard))));
    wait_for("another one leads", || world.leader(SHARD) != sick);
    let before = world.node(sick).applied(GROUP);
    world.publish(SHARD, 5, 11..=300, 100);
    let after = world.node(sick).applied(GROUP);
    assert!(after <= before + 2, "{before}, then {after}: it has stored what others can store");
    low_on_disk(&world, sick, false);
    world.wait_converged(SHARD);
}

#[test]
fn nodes_low_on_disk_accept_entries_when_a_majority_needs_them() {
    let world = TestCluster::formed(3);
    let first = world.leader(SHARD);
    low_on_disk(&world, first, true);
    wait_for("another one leads", || world.leader(SHARD) != first);
    world.publish(SHARD, 5, 1..=100, 100);
    // If the second node refused entries too, nothing could be settled, and no disk would ever be freed.
    low_on_disk(&world, world.leader(SHARD), true);
    world.publish(SHARD, 5, 101..=200, 100);
    world.wait_converged(SHARD);
}

#[test]
fn a_lagging_replica_gets_a_snapshot_once_it_has_space() {
    let mut world = TestCluster::new(3);
    world.options.keep_log_bytes = 64 << 10;
    world.options.checkpoint_bytes = 256 << 10;
    world.store_options.log_segment_bytes = 1 << 20;
    world.store_options.log_bytes = 4 << 20;
    (0..3).for_each(|node| world.start(node));
    world.wait_ready();
    let sick = (world.leader(SHARD) + 1) % 3;
    low_on_disk(&world, sick, true);
    let leader = world.leader(SHARD);
    let purged = || {
        let status = world.node(leader).raft.groups_status();
        status.iter().find(|status| status.group == GROUP).map_or(0, |status| status.purged.0)
    };
    let (behind, mut last) = (world.node(sick).applied(GROUP) + 50, 0);
    // Grow the log beyond its limit.
    while purged() <= behind {
        world.publish(SHARD, 5, last + 1..=last + 40, 32 << 10);
        last += 40;
    }
    assert!(world.node(sick).applied(GROUP) < behind);
    low_on_disk(&world, sick, false);
    world.wait_converged(SHARD);
}

#[test]
fn a_corrupt_leader_announces_that_it_is_stopping_and_accepts_a_degraded_successor() {
    let world = TestCluster::formed(3);
    let corrupt = world.leader(SHARD);
    let other = (corrupt + 1) % 3;
    let seen = |by: usize, node: usize| world.node(by).peers.table().get(&world.ids[node]).cloned().unwrap();
    let low_disk = Conditions::default().set(Condition::LowDisk, true);
    for node in [other, (corrupt + 2) % 3] {
        world.node(node).peers.set_alarms(low_disk.bits());
        wait_for("the low disk is reported", || seen(corrupt, node).alarms == low_disk.bits());
    }
    let conditions = Conditions::default().set(Condition::Corrupt, true);
    world.node(corrupt).peers.set_alarms(conditions.bits());
    world.node(corrupt).raft.set_conditions(conditions);
    wait_for("another node leads", || world.leader(SHARD) != corrupt);
    // The claim of a stopping node names the highest group id and term 0.
    let stopping = [u32::MAX.to_le_bytes(), [0; 4], [0; 4]].concat();
    wait_for("older releases avoid it", || {
        seen(other, corrupt).gossip.windows(stopping.len()).any(|bytes| bytes == stopping)
    });
}

#[test]
fn a_record_that_fails_to_apply_halts_only_its_shard() {
    let mut world = TestCluster::formed(3);
    world.halt(SHARD);
    world.publish(ShardId(2), 3, 1..=10, 100);
    (0..3).for_each(|node| world.stop(node));
    (0..3).for_each(|node| world.start(node));
    wait_for("the shard halts again", || world.is_halted(SHARD));
    world.publish(ShardId(2), 3, 11..=20, 100);
    for node in world.running() {
        assert_eq!(*node.raft.fatal().borrow(), None);
        assert!(node.raft.replica_conditions().is_healthy());
    }
}

#[test]
fn the_leader_refuses_its_own_command_if_no_replica_could_decode_it() {
    let world = TestCluster::formed(1);
    let (node, id) = (world.node(0), world.ids[0]);
    let invalid = ShardRecord { shard: ShardId(0), replicas: vec![id], preferred: id };
    let outcome = node.block(node.raft.propose(Command::SetShardReplicas(invalid), Duration::from_secs(60)));
    assert!(outcome.unwrap().is_err_and(|error| error.reply_text().contains("failed to store")));
    node.propose(Command::CreateVhost { name: "next".to_owned() });
}
