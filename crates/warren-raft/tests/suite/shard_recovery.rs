//! Recoveries that are interrupted, or that leave running replicas behind.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use warren_proto::catalogue::{Command, ShardRecovery};
use warren_raft::Survivor;
use warren_types::{Generation, Position, QueueId, ShardId};

use crate::kit::{TestCluster, wait_for};

const SHARD: ShardId = ShardId(1);

fn messages(world: &TestCluster, node: usize) -> usize {
    let replica = world.node(node).store.replica(SHARD).unwrap();
    replica.load(QueueId(1), Position(0), 1000, 1 << 30).unwrap().0.len()
}

#[test]
fn another_copy_takes_over_if_the_chosen_node_fails_before_it_has_restarted_the_shard() {
    let mut world = TestCluster::new(3);
    world.options.shards = 1;
    (0..3).for_each(|node| world.start(node));
    world.wait_ready();
    world.publish(SHARD, 3, 1..=10, 100);
    world.wait_converged(SHARD);
    world.kill(0);
    let first =
        ShardRecovery { shard: SHARD, generation: Generation(1), node: world.ids[0], is_finished: false };
    world.node(1).propose(Command::SetShardRecovery(first));
    wait_for("the other replicas stop", || {
        world.running().all(|node| node.raft.replica(SHARD).is_none() && !node.leads(SHARD))
    });

    // A restart does not bring a stopped replica back, nor does it lose it.
    world.kill(2);
    world.start(2);
    wait_for("it is stopped again", || world.node(2).raft.replica(SHARD).is_none());
    assert!(!world.node(2).leads(SHARD));
    let second = world.node(1).block(world.node(1).raft.plan_recovery(SHARD)).unwrap().recovery;
    assert_eq!(second.generation, Generation(2));
    let chosen = world.ids.iter().position(|id| *id == second.node).unwrap();
    world.node(1).propose(Command::SetShardRecovery(second));
    assert_eq!(world.leader(SHARD), chosen);
    world.publish(SHARD, 3, 11..=15, 100);

    // The first node passes its own recovery in the catalogue's log, and must not carry it out.
    world.start(0);
    for node in (0..3).filter(|node| *node != chosen) {
        let directory = world.salvage_path(node).join("shard-1-generation-0");
        wait_for("the replica is set aside", || directory.exists());
        assert!(Survivor::open(&directory.join("store")).unwrap().shard(SHARD).is_some());
    }
    wait_for("the shard has three replicas again", || {
        let raft = &world.node(chosen).raft;
        raft.is_settled(SHARD) && raft.catalogue().read().shard(SHARD).unwrap().replicas.len() == 3
    });
    world.kill(chosen);
    world.publish(SHARD, 3, 16..=20, 100);
    world.start(chosen);
    world.wait_converged(SHARD);
    assert_eq!([0, 1, 2].map(|node| messages(&world, node)), [20; 3]);
}
