//! Tests that each replica move is safe and that rebalancing terminates, in whatever order nodes join, leave
//! and fail.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::expect_used,
    reason = "test code"
)]

use std::collections::{BTreeMap, BTreeSet};

use crate::world::*;
use proptest::prelude::*;
use warren_catalogue::{
    Catalogue, Duty, NodeView, ShardRecord, blocked_by_removal, metadata_voters, next_moves,
};
use warren_proto::catalogue::Command;
use warren_types::{NodeId, ShardId};

fn node_view(node: u64, zone: Option<&str>) -> NodeView {
    NodeView {
        node: NodeId(node),
        zone: zone.map(str::to_owned),
        duty: Duty::Full,
        alive: true,
        sound: true,
        halted: Vec::new(),
    }
}

fn shards(count: u32, replicas: &[u64]) -> Vec<ShardRecord> {
    let replicas: Vec<NodeId> = replicas.iter().map(|node| NodeId(*node)).collect();
    let preferred = replicas[0];
    (1..=count)
        .map(|shard| ShardRecord { shard: ShardId(shard), replicas: replicas.clone(), preferred })
        .collect()
}

fn has_majority(sites: &[NodeView], replicas: &[NodeId]) -> bool {
    let alive = replicas
        .iter()
        .filter(|node| sites.iter().any(|node_view| node_view.node == **node && node_view.alive))
        .count();
    alive * 2 > replicas.len()
}

fn load(shards: &[ShardRecord], node: NodeId) -> usize {
    shards.iter().filter(|shard| shard.replicas.contains(&node)).count()
}

/// Executes and checks moves until none is left. Returns the number of replicas added.
fn run_moves(sites: &[NodeView], shards: &mut [ShardRecord], replication: u32, at_once: usize) -> usize {
    let mut added = 0;
    for _ in 0..10_000 {
        let moves = next_moves(sites, shards, replication, |_| true, at_once);
        if moves.is_empty() {
            return added;
        }
        let mut replaced = 0;
        for moved in moves {
            let before = shards.iter_mut().find(|shard| shard.shard == moved.shard).unwrap();
            let (old, new): (BTreeSet<_>, BTreeSet<_>) =
                (before.replicas.iter().collect(), moved.replicas.iter().collect());
            assert_eq!(new.len(), moved.replicas.len(), "never two replicas on a node: {moved:?}");
            assert!(moved.replicas.contains(&moved.preferred), "{moved:?}");
            assert_ne!(*before, moved, "a move changes something");
            let (come, go) = (new.difference(&old).count(), old.difference(&new).count());
            assert!(come <= 1 && go <= 1, "one replica a step: {before:?} {moved:?}");
            if come + go > 0 {
                replaced += 1;
                assert!(has_majority(sites, &before.replicas) && has_majority(sites, &moved.replicas));
                for node in new.difference(&old) {
                    let place = sites.iter().find(|node_view| node_view.node == **node).unwrap();
                    let is_last_resort = place.duty == Duty::Drained && new.len() <= 2;
                    assert!(place.alive && (place.duty == Duty::Full || is_last_resort), "{place:?}");
                }
            }
            added += come;
            *before = moved;
        }
        assert!(replaced <= at_once);
    }
    panic!("the moves do not terminate: {shards:?}");
}

#[test]
fn a_halted_replica_blocks_a_removal_only_in_its_own_shard() {
    let sites =
        [node_view(1, None), node_view(2, None), NodeView { halted: vec![ShardId(2)], ..node_view(3, None) }];
    assert_eq!(blocked_by_removal(&sites, &shards(3, &[1, 2, 3]), 3, NodeId(2)), 1);
}

#[test]
fn a_removal_waits_while_it_would_leave_one_sound_copy() {
    let third = || node_view(3, None);
    for absent in
        [NodeView { alive: false, duty: Duty::Drained, ..third() }, NodeView { sound: false, ..third() }]
    {
        let (mut sites, mut shards) =
            ([node_view(1, None), node_view(2, None), absent], shards(2, &[1, 2, 3]));
        assert_eq!(blocked_by_removal(&sites, &shards, 3, NodeId(2)), 2);
        assert_eq!(blocked_by_removal(&sites, &shards, 3, NodeId(3)), 0, "the absent node is no copy");
        sites[1].duty = Duty::Leaving;
        run_moves(&sites, &mut shards, 3, 2);
        assert!(shards.iter().all(|shard| shard.replicas.len() == 3), "{shards:?}");
        (sites[2].alive, sites[2].sound) = (true, true);
        run_moves(&sites, &mut shards, 3, 2);
        assert!(shards.iter().all(|shard| shard.replicas == [NodeId(1), NodeId(3)]), "{shards:?}");
    }
}

#[test]
fn a_drained_node_takes_the_second_copy_when_no_other_node_can() {
    let with_duty = |node, duty| NodeView { duty, ..node_view(node, None) };
    let sites = [node_view(1, None), with_duty(2, Duty::Leaving), with_duty(3, Duty::Drained)];
    let mut shards = shards(1, &[1, 2]);
    run_moves(&sites, &mut shards, 3, 2);
    assert_eq!(shards[0].replicas, [NodeId(1), NodeId(3)]);
}

#[test]
fn growing_to_three_nodes_replicates_all_shards_and_balances_leaders() {
    let sites = [node_view(1, None), node_view(2, None), node_view(3, None)];
    let mut shards = shards(16, &[1]);
    assert_eq!(run_moves(&sites, &mut shards, 3, 2), 32, "no replica moves twice");
    assert!(shards.iter().all(|shard| shard.replicas.len() == 3));
    for node in 1..=3 {
        let led = shards.iter().filter(|shard| shard.preferred == NodeId(node)).count();
        assert!((5..=6).contains(&led), "{led}");
    }
}

#[test]
fn a_new_node_gets_its_share_and_nothing_else_moves() {
    let sites: Vec<NodeView> = (1..=4).map(|node| node_view(node, None)).collect();
    let mut shards = shards(16, &[1, 2, 3]);
    // 48 replicas, 12 per node.
    assert_eq!(run_moves(&sites, &mut shards, 3, 2), 12);
    assert!((1..=4).all(|node| load(&shards, NodeId(node)) == 12));
}

#[test]
fn without_a_spare_node_leaving_replicas_are_dropped_and_drained_ones_stay() {
    let mut sites = vec![node_view(1, None), node_view(2, None), node_view(3, None)];
    let mut shards = shards(4, &[1, 2, 3]);
    sites[0].duty = Duty::Drained;
    assert_eq!(run_moves(&sites, &mut shards, 3, 2), 0);
    assert!(shards.iter().all(|shard| shard.replicas.len() == 3 && shard.preferred != NodeId(1)));
    sites[0].duty = Duty::Leaving;
    run_moves(&sites, &mut shards, 3, 2);
    assert!(shards.iter().all(|shard| shard.replicas.len() == 2 && !shard.replicas.contains(&NodeId(1))));
}

#[test]
fn the_only_replica_on_a_dead_node_is_not_moved() {
    let mut sites = vec![node_view(1, None), node_view(2, None)];
    sites[0].duty = Duty::Leaving;
    sites[0].alive = false;
    let before = shards(2, &[1]);
    let mut after = before.clone();
    run_moves(&sites, &mut after, 1, 2);
    assert!(after.iter().all(|shard| shard.replicas == before[0].replicas));
}

#[test]
fn a_shard_waiting_for_a_lost_node_is_reassigned_and_blocks_no_other_move() {
    let mut sites: Vec<NodeView> = (1..=5).map(|node| node_view(node, None)).collect();
    let mut all = shards(2, &[1, 2, 3]);
    all[0].replicas = vec![NodeId(1), NodeId(2), NodeId(4)];
    sites[3].alive = false;
    sites[3].duty = Duty::Leaving;
    sites[2].duty = Duty::Leaving;
    let moves = next_moves(&sites, &all, 3, |shard| shard.shard != ShardId(1), 1);
    assert_eq!(moves[0].replicas, [NodeId(1), NodeId(2), NodeId(5)]);
}

#[test]
fn concurrent_moves_are_limited_and_a_moving_shard_is_left_alone() {
    let sites: Vec<NodeView> = (1..=3).map(|node| node_view(node, None)).collect();
    let all = shards(8, &[1]);
    let grown = |settled: &dyn Fn(&ShardRecord) -> bool| -> Vec<u32> {
        let moves = next_moves(&sites, &all, 3, settled, 2);
        moves.iter().filter(|moved| moved.replicas.len() > 1).map(|moved| moved.shard.0).collect()
    };
    assert_eq!(grown(&|_| true), [1, 2]);
    assert_eq!(grown(&|shard| shard.shard != ShardId(1)), [2]);
    assert_eq!(grown(&|shard| shard.shard.0 > 2), [0_u32; 0]);
}

#[test]
fn replicas_in_one_zone_are_spread_when_a_zone_is_added() {
    let sites = [
        node_view(1, Some("a")),
        node_view(2, Some("a")),
        node_view(3, Some("a")),
        node_view(4, Some("b")),
        node_view(5, Some("c")),
    ];
    let mut all = shards(6, &[1, 2, 3]);
    run_moves(&sites, &mut all, 3, 2);
    for shard in &all {
        assert!(shard.replicas.contains(&NodeId(4)) && shard.replicas.contains(&NodeId(5)), "{shard:?}");
    }
}

#[test]
fn metadata_voters_are_odd_at_most_five_and_stable() {
    let voters = |sites: &[NodeView], current: &[u64]| -> Vec<u64> {
        let current = current.iter().map(|node| NodeId(*node)).collect();
        metadata_voters(sites, &current, 3).iter().map(|node| node.0).collect()
    };
    let mut sites: Vec<NodeView> = (1..=7).map(|node| node_view(node, None)).collect();
    assert_eq!(voters(&sites[..1], &[1]), [1]);
    assert_eq!(voters(&sites[..2], &[1]), [1, 2]);
    assert_eq!(voters(&sites[..4], &[2, 3, 4]), [2, 3, 4]);
    assert_eq!(voters(&sites, &[3, 4, 5, 6, 7]), [3, 4, 5, 6, 7]);
    sites[4].duty = Duty::Leaving;
    assert_eq!(voters(&sites, &[3, 4, 5, 6, 7]), [1, 3, 4, 6, 7]);
    sites[5].alive = false;
    assert_eq!(voters(&sites, &[1, 3, 4, 6, 7]), [1, 2, 3, 4, 7]);
    // With one voter, a disk failure loses the metadata. With two voters, both must be up.
    let mut three: Vec<NodeView> = (1..=3).map(|node| node_view(node, None)).collect();
    three[0].duty = Duty::Drained;
    assert_eq!(voters(&three, &[1, 2, 3]), [1, 2, 3]);
    assert_eq!(voters(&three, &[2, 3]), [1, 2, 3]);
    three[1].duty = Duty::Drained;
    assert_eq!(voters(&three, &[1, 2, 3]), [1, 2, 3]);
    assert_eq!(voters(&three, &[3]), [1, 2, 3]);
    assert_eq!(voters(&three[1..], &[2, 3]), [2, 3], "one voter would hold the only copy");
    let unreplicated = metadata_voters(&three[1..], &[NodeId(2), NodeId(3)].into(), 1);
    assert_eq!(unreplicated, [NodeId(3)].into(), "the drained node holds no shard, and may be stopped");
    three[1].duty = Duty::Leaving;
    assert_eq!(voters(&three, &[1, 2, 3]), [1, 3], "a removal during maintenance");
    for node_view in &mut sites {
        node_view.duty = Duty::Leaving;
    }
    assert_eq!(voters(&sites, &[3, 4]), [3, 4], "the set of voters is never empty");
}

#[test]
fn a_removed_node_cannot_rejoin_and_the_last_full_node_cannot_be_drained() {
    let mut catalogue = formed_cluster(2, 2);
    let duty = |node: u64, duty| Command::SetDuty { node: NodeId(node), duty };
    apply(&mut catalogue, duty(1, Duty::Leaving));
    assert!(catalogue.apply(&duty(2, Duty::Drained)).unwrap_err().to_string().contains("the last one"));
    assert!(catalogue.apply(&Command::RemoveNode { node: NodeId(1) }).is_err(), "it holds replicas");
    for shard in 1..=2 {
        let record = ShardRecord { shard: ShardId(shard), replicas: vec![NodeId(2)], preferred: NodeId(2) };
        apply(&mut catalogue, Command::SetShardReplicas(record));
    }
    apply(&mut catalogue, Command::RemoveNode { node: NodeId(1) });
    assert!(catalogue.is_removed(NodeId(1)));
    let mut catalogue = Catalogue::decode(&catalogue.encode()).unwrap();
    assert!(catalogue.apply(&Command::AddNode(node(1))).unwrap_err().to_string().contains("was removed"));
    assert!(catalogue.apply(&Command::RemoveNode { node: NodeId(2) }).is_err(), "the only one");
    apply(&mut catalogue, Command::AddNode(node(3)));
    apply(&mut catalogue, duty(3, Duty::Drained));
    assert_eq!(catalogue.node(NodeId(3)).unwrap().duty, Duty::Drained);
    assert_eq!(Catalogue::decode(&catalogue.encode()).unwrap().encode(), catalogue.encode());
}

#[derive(Clone, Debug)]
enum Step {
    Add(Option<u8>),
    Kill(usize),
    Revive(usize),
    Duty(usize, Duty),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        proptest::option::of(0..3_u8).prop_map(Step::Add),
        (0..8_usize).prop_map(Step::Kill),
        (0..8_usize).prop_map(Step::Revive),
        (0..8_usize, proptest::sample::select(Duty::ALL.to_vec()))
            .prop_map(|(node, duty)| Step::Duty(node, duty)),
    ]
}

proptest! {
    #[test]
    fn moves_are_always_safe_and_terminate(
        first in 1..5_u64, count in 1..20_u32, replication in 1..5_u32, at_once in 1..4_usize,
        steps in proptest::collection::vec(step(), 1..12),
    ) {
        let mut sites: Vec<NodeView> = (1..=first).map(|node| node_view(node, None)).collect();
        let mut shards = shards(count, &[1]);
        run_moves(&sites, &mut shards, replication, at_once);
        for step in steps {
            match step {
                Step::Add(zone) if sites.len() < 8 => {
                    let zone = zone.map(|zone| zone.to_string());
                    sites.push(node_view(sites.len() as u64 + 1, zone.as_deref()));
                }
                Step::Add(_) => {}
                Step::Kill(node) => if let Some(node_view) = sites.get_mut(node) { node_view.alive = false },
                Step::Revive(node) => if let Some(node_view) = sites.get_mut(node) { node_view.alive = true },
                Step::Duty(node, duty) => {
                    let others = |(i, node_view): &(usize, &NodeView)| *i != node && node_view.duty == Duty::Full;
                    let others = sites.iter().enumerate().filter(others);
                    if (duty == Duty::Full || others.count() > 0) && let Some(node_view) = sites.get_mut(node) {
                        node_view.duty = duty;
                    }
                }
            }
            run_moves(&sites, &mut shards, replication, at_once);
        }
        // Once all nodes are alive, leaving nodes have no replicas, and the load is even where zones allow
        // it.
        for node_view in &mut sites {
            node_view.alive = true;
            node_view.zone = None;
        }
        run_moves(&sites, &mut shards, replication, at_once);
        let full: Vec<&NodeView> = sites.iter().filter(|node_view| node_view.duty == Duty::Full).collect();
        let loads: BTreeMap<NodeId, usize> =
            sites.iter().map(|node_view| (node_view.node, load(&shards, node_view.node))).collect();
        for node_view in sites.iter().filter(|node_view| node_view.duty == Duty::Leaving) {
            prop_assert_eq!(loads[&node_view.node], 0);
        }
        let want = (replication as usize).min(full.len());
        prop_assert!(shards.iter().all(|shard| shard.replicas.len() >= want));
        let most = full.iter().map(|node_view| loads[&node_view.node]).max().unwrap();
        let least = full.iter().map(|node_view| loads[&node_view.node]).min().unwrap();
        prop_assert!(most - least <= 1, "{:?}", loads);
    }
}
