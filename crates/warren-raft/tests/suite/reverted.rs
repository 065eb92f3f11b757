//! Tests of nodes that start from a snapshot of their disk.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::path::PathBuf;
use std::time::Duration;

use warren_types::{Condition, GroupId, Position, QueueId, ShardId};

use crate::kit::{TestCluster, wait_for};

const SHARD: ShardId = ShardId(1);

fn cluster() -> TestCluster {
    let mut world = TestCluster::new(3);
    world.options.shards = 1;
    (0..3).for_each(|node| world.start(node));
    world.wait_ready();
    world.publish(SHARD, 3, 1..=10, 100);
    world.wait_converged(SHARD);
    world
}

fn has(world: &TestCluster, node: usize, condition: Condition) -> bool {
    world.node(node).raft.replica_conditions().has(condition)
}

fn messages(world: &TestCluster, node: usize) -> usize {
    let replica = world.node(node).store.replica(SHARD).unwrap();
    replica.load(QueueId(1), Position(0), 1000, 1 << 30).unwrap().0.len()
}

/// Restarts a node, and returns a snapshot of its disk from before the restart.
fn restart_with_snapshot(world: &mut TestCluster, node: usize) -> PathBuf {
    world.stop(node);
    let snapshot = world.snapshot_disk(node);
    world.start(node);
    snapshot
}

/// Waits until `witness` has stored the current run of `node`.
fn wait_witnessed(world: &TestCluster, witness: usize, node: usize) {
    let incarnation = world.node(node).peers.own_hello().incarnation;
    let entry = [world.ids[node].0.to_le_bytes(), incarnation.to_le_bytes()].concat();
    wait_for("the run is witnessed", || {
        let stored = world.node(witness).store.get_blob("soundness").unwrap().unwrap();
        stored.windows(entry.len()).any(|bytes| bytes == entry)
    });
}

fn wait_sound(world: &TestCluster) {
    wait_for("all nodes are sound", || {
        world.running().all(|node| node.raft.has_majority() && node.raft.replica_conditions().is_sound())
    });
}

#[test]
fn a_reverted_follower_catches_up_with_the_leader_that_counted_its_entries() {
    let mut world = cluster();
    let leader = world.leader(SHARD);
    let (reverted, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let snapshot = restart_with_snapshot(&mut world, reverted);
    world.publish(SHARD, 3, 11..=20, 100);
    world.wait_converged(SHARD);
    world.kill(reverted);
    world.revert_disk(reverted, snapshot);
    world.start(reverted);
    world.wait_converged(SHARD);
    wait_sound(&world);
    world.kill(other);
    world.publish(SHARD, 3, 21..=30, 100);
    wait_for("it has every message", || messages(&world, reverted) == 30);
}

#[test]
fn a_reverted_node_elects_no_leader_that_lacks_confirmed_messages() {
    let mut world = cluster();
    let snapshot = restart_with_snapshot(&mut world, 2);
    wait_witnessed(&world, 1, 2);
    world.stop(1);
    world.publish(SHARD, 3, 11..=20, 100);
    world.kill(0);
    world.kill(2);
    world.revert_disk(2, snapshot);
    world.start(1);
    world.start(2);
    wait_for("the revert is detected", || has(&world, 2, Condition::Reverted));
    // A restart does not clear the issue.
    world.stop(2);
    world.start(2);
    assert!(has(&world, 2, Condition::Reverted));
    // The outdated nodes get time for several elections.
    std::thread::sleep(Duration::from_secs(5));
    assert!(world.running().all(|node| node.hosted.lock().elected == 0));
    world.start(0);
    wait_sound(&world);
    wait_for("every node has every message", || (0..3).all(|node| messages(&world, node) == 20));
}

#[test]
fn a_cluster_whose_disks_are_from_different_times_continues_with_the_newest() {
    let mut world = cluster();
    let snapshots = [1, 2].map(|node| (node, restart_with_snapshot(&mut world, node)));
    (1..3).for_each(|node| wait_witnessed(&world, 0, node));
    world.publish(SHARD, 3, 11..=20, 100);
    world.wait_converged(SHARD);
    (0..3).for_each(|node| world.kill(node));
    snapshots.into_iter().for_each(|(node, snapshot)| world.revert_disk(node, snapshot));
    world.start(0);
    world.start(1);
    wait_for("the revert is detected", || has(&world, 1, Condition::Reverted));
    world.start(2);
    wait_sound(&world);
    wait_for("every node has every message", || (0..3).all(|node| messages(&world, node) == 20));
}

#[test]
fn a_replica_keeps_committed_entries_that_a_majority_has_lost() {
    let mut world = cluster();
    // Node 1 is down from before the snapshot, so it cannot notice the revert.
    world.stop(1);
    let snapshot = restart_with_snapshot(&mut world, 2);
    world.publish(SHARD, 3, 11..=40, 100);
    world.wait_converged(SHARD);
    let term = |world: &TestCluster, node: usize| {
        let groups = world.node(node).raft.groups_status();
        groups.iter().find(|status| status.group == GroupId::from(SHARD)).unwrap().term
    };
    let lost_term = term(&world, 0);
    world.stop(0);
    world.kill(2);
    world.revert_disk(2, snapshot);
    world.start(1);
    world.start(2);
    while term(&world, world.leader(SHARD)) <= lost_term {
        let leader = world.node(world.leader(SHARD));
        leader.block(leader.raft.transfer_all_leadership());
    }
    world.publish(SHARD, 4, 1..=1, 100);
    world.start(0);
    // If node 0 wins an election first, the other nodes are the ones that keep their entries.
    wait_for("the divergence is detected", || (0..3).any(|node| has(&world, node, Condition::Diverged)));
    assert_eq!(messages(&world, 0), 40);
}

#[test]
fn a_crashed_node_is_not_mistaken_for_a_reverted_one() {
    let mut world = cluster();
    // With a node down, a false positive would leave the shard without a majority.
    world.kill(1);
    for round in 1..=2 {
        world.kill(2);
        world.start(2);
        world.publish(SHARD, 3, round * 10 + 1..=round * 10 + 10, 100);
        wait_witnessed(&world, 0, 2);
        assert!(!has(&world, 2, Condition::Reverted));
    }
}

#[test]
fn a_reverted_node_recovers_after_the_cluster_has_grown() {
    let mut world = TestCluster::new(5);
    (world.options.shards, world.options.expect) = (1, 3);
    world.options.seeds.truncate(3);
    (0..3).for_each(|node| world.start(node));
    world.wait_ready();
    let snapshot = restart_with_snapshot(&mut world, 2);
    (0..2).for_each(|witness| wait_witnessed(&world, witness, 2));
    (3..5).for_each(|node| world.start(node));
    wait_for("five nodes vote", || {
        world.running().all(|node| world.ids.iter().all(|id| node.raft.votes_in_metadata(*id)))
    });
    world.kill(2);
    world.revert_disk(2, snapshot);
    world.start(2);
    wait_for("it has caught up", || world.node(2).raft.catalogue().read().nodes().count() == 5);
    wait_sound(&world);
}

#[test]
fn a_halted_shard_does_not_keep_a_reverted_node_out_of_the_other_shards() {
    let mut world = TestCluster::formed(3);
    let snapshot = restart_with_snapshot(&mut world, 2);
    (0..2).for_each(|witness| wait_witnessed(&world, witness, 2));
    world.kill(2);
    world.halt(ShardId(2));
    world.publish(SHARD, 3, 1..=10, 100);
    world.revert_disk(2, snapshot);
    world.start(2);
    wait_for("the revert is detected", || has(&world, 2, Condition::Reverted));
    world.publish(SHARD, 3, 11..=20, 100);
    wait_for("it has every message", || messages(&world, 2) == 20);
}

#[test]
fn a_node_that_has_passed_a_mark_without_sending_it_was_reverted_with_its_memory() {
    let world = cluster();
    let standby = world.node(2).raft.standby();
    let sent = standby.disk_marks();
    world.publish(SHARD, 3, 11..=20, 100);
    world.wait_converged(SHARD);
    let mut forgotten = sent.clone();
    forgotten.iter_mut().for_each(|mark| mark.batches += 1);
    assert!(standby.has_lost_mark(&forgotten));
    assert!(world.running().all(|node| !node.raft.standby().has_lost_mark(&sent)));
}
