//! Tests three-node clusters over loopback while nodes start, stop, crash and restart.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "tests")]

use std::collections::BTreeSet;
use std::time::Duration;

use crate::kit::{TIMEOUT, TestCluster, last_seq, record, wait_for};
use warren_proto::catalogue::Command;
use warren_proto::shard::Op;
use warren_types::{GroupId, QueueId, ShardId};

const SHARD: ShardId = ShardId(1);

fn vhost(name: &str) -> Command {
    Command::CreateVhost { name: name.to_owned() }
}

#[test]
fn cluster_forms_in_any_startup_order() {
    for order in [[0, 1, 2], [2, 0, 1]] {
        let mut world = TestCluster::new(3);
        for node in order {
            world.start(node);
            // Wait long enough that the nodes would form a cluster without the last one if they were going
            // to.
            std::thread::sleep(Duration::from_millis(600));
        }
        world.wait_ready();
        let clusters: BTreeSet<u64> =
            world.running().map(|node| node.raft.catalogue().read().cluster().unwrap().id).collect();
        assert_eq!(clusters.len(), 1);
        assert_eq!(world.node(0).raft.catalogue().read().nodes().count(), 3);
    }
}

#[test]
fn bootstrap_waits_for_all_expected_nodes() {
    let mut world = TestCluster::new(3);
    world.start(0);
    world.start(1);
    std::thread::sleep(Duration::from_secs(3));
    for node in world.running() {
        assert!(node.raft.catalogue().read().cluster().is_none());
        assert!(!node.raft.has_majority());
    }
    world.start(2);
    world.wait_ready();
}

#[test]
fn single_node_cluster_recovers_after_restart() {
    let mut world = TestCluster::formed(1);
    world.node(0).propose(vhost("kept"));
    world.publish(SHARD, 5, 1..=50, 100);
    let loaded = |world: &TestCluster| {
        let replica = world.node(0).store.replica(SHARD).unwrap();
        replica.load(warren_types::QueueId(1), warren_types::Position(0), 1000, 1 << 30).unwrap().0
    };
    let before = loaded(&world);
    assert_eq!(before.len(), 50);
    for crash in [true, false] {
        if crash {
            world.kill(0)
        } else {
            world.stop(0)
        }
        world.start(0);
        world.wait_ready();
        assert!(world.node(0).raft.catalogue().read().has_vhost("kept"));
        assert_eq!(loaded(&world), before);
        let opening = world.node(0).hosted.lock().now[&SHARD].opening.clone();
        assert_eq!(opening.sessions.iter().map(|(_, seq)| *seq).collect::<Vec<_>>(), [50]);
    }
}

#[test]
fn commands_are_visible_locally_and_after_a_linearizable_read() {
    let world = TestCluster::formed(3);
    for (turn, name) in ["a", "b", "c"].into_iter().enumerate() {
        let node = world.node(turn);
        node.propose(vhost(name));
        assert!(node.raft.catalogue().read().has_vhost(name));
        for other in world.running() {
            other.block(other.raft.linearize(TIMEOUT)).unwrap();
            assert!(other.raft.catalogue().read().has_vhost(name));
        }
    }
}

#[test]
fn leaders_are_spread_over_the_nodes() {
    let world = TestCluster::formed(3);
    wait_for("each node leads one", || (0..3).all(|node| world.node(node).hosted.lock().now.len() == 1));
}

#[test]
fn records_are_applied_in_order_on_all_replicas() {
    let world = TestCluster::formed(3);
    let leader = world.node(world.leader(SHARD));
    let (proposer, applied) = {
        let hosted = leader.hosted.lock();
        let host = &hosted.now[&SHARD];
        (host.proposer.clone(), host.applied.clone())
    };
    for seq in 1..=500 {
        proposer.propose(&record(9, seq, 200)).unwrap();
    }
    wait_for("all are applied", || applied.lock().len() == 500);
    let sequences: Vec<u64> = applied.lock().iter().map(|record| last_seq(record, 9)).collect();
    assert_eq!(sequences, (1..=500).collect::<Vec<_>>());
    let indexes: Vec<u64> = applied.lock().iter().map(|record| record.index.0).collect();
    assert!(indexes.windows(2).all(|pair| pair[1] == pair[0] + 1));
    world.wait_converged(SHARD);
}

#[test]
fn failover_keeps_all_records_and_old_leader_catches_up() {
    let mut world = TestCluster::formed(3);
    world.publish(SHARD, 7, 1..=100, 500);
    let killed = world.leader(SHARD);
    let victim = world.nodes[killed].take().unwrap();
    let ending = std::thread::spawn(move || victim.kill());
    let successor = world.leader(SHARD);
    ending.join().unwrap();
    let opening = world.node(successor).hosted.lock().now[&SHARD].opening.clone();
    assert_eq!(opening.sessions.iter().map(|(_, seq)| *seq).collect::<Vec<_>>(), [100]);
    world.publish(SHARD, 7, 101..=200, 500);
    world.start(killed);
    world.wait_converged(SHARD);
}

#[test]
fn a_node_that_is_behind_the_purged_log_gets_a_snapshot() {
    let mut world = TestCluster::new(3);
    world.options.checkpoint_bytes = 64 << 10;
    // Checkpoint often, so that a purge that fails on a busy machine is retried.
    world.options.checkpoint_interval = Duration::from_secs(1);
    world.options.keep_log_bytes = 256 << 10;
    world.store_options.log_segment_bytes = 256 << 10;
    world.store_options.log_bytes = 512 << 10;
    (0..3).for_each(|node| world.start(node));
    world.wait_ready();
    world.publish(SHARD, 7, 1..=10, 1000);
    let lagging = (world.leader(SHARD) + 1) % 3;
    world.kill(lagging);
    // A write batch is never split across log files, so write many small batches to fill many files.
    for first in (11..=391).step_by(10) {
        world.publish(SHARD, 7, first..=first + 9, 10_000);
    }
    let first_kept = |world: &TestCluster| {
        let leader = world.node(world.leader(SHARD));
        leader.store.log(GroupId::from(SHARD)).unwrap().first_last().unwrap().0.0
    };
    wait_for("the log is purged", || first_kept(&world) > 50);
    world.start(lagging);
    world.wait_converged(SHARD);
    // The node can serve the messages of the snapshot, since the bodies are in it.
    let replica = world.node(lagging).store.replica(SHARD).unwrap();
    let (messages, _) =
        replica.load(warren_types::QueueId(1), warren_types::Position(0), 1000, 1 << 30).unwrap();
    assert_eq!(messages.len(), 400);
    drop(replica);
    // The node can restart without its former log.
    world.kill(lagging);
    world.start(lagging);
    world.wait_converged(SHARD);
}

#[test]
fn a_catalogue_in_pieces_survives_a_crash_and_a_shutdown() {
    let mut world = TestCluster::new(1);
    world.options.large_catalogue_bytes = 0;
    world.options.checkpoint_interval = Duration::from_millis(200);
    world.store_options.log_segment_bytes = 256 << 10;
    world.store_options.log_bytes = 512 << 10;
    world.start(0);
    world.wait_ready();
    let names: Vec<String> = (0..20).map(|number| format!("vhost-{number}")).collect();
    for name in &names {
        world.node(0).propose(vhost(name));
    }
    let first_kept =
        || world.node(0).store.log(GroupId::METADATA).unwrap().first_last().map(|(first, _)| first.0);
    // Messages keep filling the log, because nothing more is purged once it is within its limit.
    let mut last = 0;
    wait_for("the log is purged", || {
        world.publish(SHARD, 7, last + 1..=last + 10, 10_000);
        last += 10;
        first_kept().is_none_or(|first| first > 10)
    });
    assert!(world.node(0).store.has_blob_in_pieces());
    let restart = |world: &mut TestCluster| {
        world.start(0);
        world.wait_ready();
        let catalogue = world.node(0).raft.catalogue().read();
        assert!(names.iter().all(|name| catalogue.has_vhost(name)));
    };
    world.kill(0);
    world.options.checkpoint_interval = Duration::from_secs(3600);
    restart(&mut world);
    world.stop(0);
    restart(&mut world);
}

#[test]
fn a_wide_fanout_is_checkpointed_before_its_runs_need_much_memory() {
    let mut world = TestCluster::new(1);
    world.options.checkpoint_interval = Duration::from_secs(3600);
    world.start(0);
    world.wait_ready();
    let node = world.node(world.leader(SHARD));
    let proposer = node.hosted.lock().now[&SHARD].proposer.clone();
    for seq in 1..=100 {
        let mut fanout = record(3, seq, 10);
        let Op::Enqueue(enqueue) = &mut fanout.ops[0] else { panic!("not an enqueue") };
        enqueue.messages[0].queues = (1..=1000).map(QueueId).collect();
        assert!(proposer.propose(&fanout).is_ok());
    }
    let replica = node.store.replica(SHARD).unwrap();
    wait_for("a checkpoint has the runs", || replica.durable_applied().0 > 100);
    assert_eq!(replica.new_runs(), 0);
}

#[test]
fn a_stopping_node_transfers_its_leaderships_first() {
    let mut world = TestCluster::formed(3);
    let leaving = world.leader(SHARD);
    let node = world.node(leaving);
    node.block(node.raft.transfer_all_leadership());
    wait_for("it leads nothing", || node.hosted.lock().now.is_empty());
    world.stop(leaving);
    world.publish(SHARD, 3, 1..=10, 10);
    world.node((leaving + 1) % 3).propose(vhost("later"));
}

#[test]
fn partial_partition_moves_leaders_to_the_fully_connected_node() {
    let world = TestCluster::formed(3);
    let led = |node: usize| world.node(node).hosted.lock().now.len();
    wait_for("each node leads one", || (0..3).all(|node| led(node) == 1));
    world.partition(0, 1);
    wait_for("the third leads all", || led(2) == 3);
    let catalogue = |node: &crate::kit::TestNode| {
        let groups = node.raft.groups_status().into_iter();
        groups
            .filter(|status| status.group == GroupId::METADATA)
            .all(|status| status.leader == Some(world.ids[2]))
    };
    wait_for("the metadata group, too", || world.running().all(catalogue));
    // Wait longer than the delay after which leadership is transferred back to healthy nodes.
    std::thread::sleep(Duration::from_secs(13));
    assert_eq!(led(2), 3);
    world.heal();
    wait_for("each node leads one again", || (0..3).all(|node| led(node) == 1));
}

#[test]
fn shards_close_on_quorum_loss_and_reopen_on_recovery() {
    let mut world = TestCluster::formed(3);
    world.publish(SHARD, 3, 1..=10, 10);
    let left = world.leader(SHARD);
    let others: Vec<usize> = (0..3).filter(|node| *node != left).collect();
    others.iter().for_each(|node| world.kill(*node));
    let node = world.node(left);
    wait_for("the lone leader hosts nothing", || node.hosted.lock().now.is_empty());
    wait_for("it says so", || !node.raft.has_majority());
    let refused = node.block(node.raft.propose(vhost("never"), Duration::from_millis(500)));
    assert!(refused.is_err());
    world.start(others[0]);
    world.publish(SHARD, 3, 11..=20, 10);
    world.start(others[1]);
    world.wait_converged(SHARD);
    wait_for("all are in contact", || world.running().all(|node| node.raft.has_majority()));
}

#[test]
fn wiped_node_rejoins_with_a_new_id_without_split_brain() {
    let mut world = TestCluster::formed(3);
    let cluster = world.node(0).raft.catalogue().read().cluster().unwrap().id;
    world.wipe(2);
    world.start(2);
    wait_for("it is taken in", || {
        let catalogue = world.node(2).raft.catalogue().read();
        catalogue.cluster().map(|found| found.id) == Some(cluster) && catalogue.node(world.ids[2]).is_some()
    });
    world.node(2).propose(vhost("from the newcomer"));
    wait_for("it has a vote", || {
        let status = world.node(0).raft.groups_status();
        status[0].members.contains(&world.ids[2])
    });
}

#[test]
fn shards_gain_replicas_when_a_single_node_cluster_grows() {
    let mut world = TestCluster::new(3);
    world.options.expect = 1;
    let seeds = std::mem::take(&mut world.options.seeds);
    world.start(0);
    wait_for("it has formed", || world.node(0).raft.catalogue().read().cluster().is_some());
    world.publish(SHARD, 3, 1..=10, 10);
    world.options.seeds = vec![seeds[0].clone()];
    world.start(1);
    world.start(2);
    wait_for("every shard has three replicas that vote", || {
        let shards: Vec<_> =
            world.node(0).raft.catalogue().read().shards().map(|shard| shard.replicas.len()).collect();
        shards == [3, 3, 3]
            && world.running().all(|node| {
                let status = node.raft.groups_status();
                status.len() == 4 && status.iter().all(|group| group.members.len() == 3)
            })
    });
    world.publish(SHARD, 3, 11..=20, 10);
    world.wait_converged(SHARD);
}

#[test]
fn confirmed_records_survive_rolling_crashes() {
    let mut world = TestCluster::formed(3);
    for round in 0..4_u64 {
        world.publish(SHARD, 3, round * 50 + 1..=round * 50 + 50, 300);
        let node = world.leader(SHARD);
        world.kill(node);
        world.publish(SHARD, 3, round * 50 + 1..=round * 50 + 50, 300);
        world.start(node);
    }
    world.wait_converged(SHARD);
    let leader = world.node(world.leader(SHARD));
    let replica = leader.store.replica(SHARD).unwrap();
    let (messages, end) =
        replica.load(warren_types::QueueId(1), warren_types::Position(0), 1000, 1 << 30).unwrap();
    assert!(end);
    assert_eq!(messages.len(), 200, "each once");
}

#[test]
fn wiped_member_with_the_same_id_cannot_vote() {
    let mut world = TestCluster::formed(3);
    world.publish(SHARD, 3, 1..=20, 100);
    world.wipe_store(2);
    world.start(2);
    world.publish(SHARD, 3, 21..=40, 100);
    // Wait long enough that elections would take place if the node's vote counted.
    std::thread::sleep(Duration::from_secs(2));
    let node = world.node(2);
    assert!(node.raft.catalogue().read().cluster().is_none());
    assert!(node.raft.groups_status().iter().all(|group| group.term.0 == 0 && group.last_log.0 == 0));
    assert!(world.running().all(|node| node.raft.fatal().borrow().is_none()));
    // The node does not count toward a majority either.
    let other = (0..2).find(|node| *node != world.leader(SHARD)).unwrap();
    world.kill(other);
    let left = world.node(1 - other);
    wait_for("nothing is hosted", || left.hosted.lock().now.is_empty());
}
