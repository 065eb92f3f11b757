//! The limits on disk space.

use super::*;

const PERCENT: u64 = DISK_BYTES / 100;

fn with_bytes(mut model: Model, percent: u64) -> Model {
    model.shards.iter_mut().for_each(|shard| shard.bytes = percent * PERCENT);
    model
}

#[test]
fn a_repair_stops_below_80_percent_and_counts_planned_moves() {
    let mut model = with_bytes(Model::new(3, 8, &[1, 2, 3]), 5);
    (model.node(3).is_up, model.concurrency) = (false, 8);
    model.add(None);
    model.node(4).ballast = 60 * PERCENT;
    model.pass(2 * DELAY_S);
    assert_eq!(model.loads(), [8, 8, 5, 3]);
    assert_eq!(
        model.obstacles(),
        [Obstacle::Stranded { node: NodeId(3), replicas: 5, shortage: Shortage::Space }]
    );
}

#[test]
fn a_node_gives_replicas_away_only_above_85_percent_and_takes_none_back() {
    let mut model = with_bytes(Model::balanced("----", 8), 4);
    model.node(1).ballast = 61 * PERCENT;
    assert_eq!((model.converge(), model.record.full_nodes.clone()), (vec![], vec![]));
    model.shards.iter_mut().find(|shard| shard.voters.contains(&NodeId(1))).unwrap().bytes = 6 * PERCENT;
    model.is_copying = false;
    let moves = model.converge();
    assert_eq!((moves.len(), moves[0].reason), (1, Reason::Space(NodeId(1))));
    assert_eq!(model.record.full_nodes, [NodeId(1)]);
    model.is_copying = true;
    assert_eq!(model.pass(60), []);
    assert_eq!((model.disk(NodeId(1)).used, model.record.full_nodes.clone()), (81 * PERCENT, vec![]));
}

#[test]
fn space_that_is_being_freed_causes_no_further_move() {
    let mut model = with_bytes(Model::balanced("----", 8), 4);
    model.node(1).ballast = 64 * PERCENT;
    let mut view = model.view(0);
    assert_eq!(next_moves(&view, 2).len(), 1);
    view.nodes[0].disk = Disk::Measured(DiskUsage { deleted: 4 * PERCENT, ..model.disk(NodeId(1)) });
    assert_eq!(next_moves(&view, 2), []);
}

#[test]
fn nodes_on_one_full_disk_form_a_balanced_cluster_but_add_no_copies() {
    let mut model = Model::new(4, 8, &[1]);
    model.machines.iter_mut().for_each(|machine| machine.ballast = 90 * PERCENT);
    model.converge();
    assert_eq!(model.loads(), [6; 4]);
    model.shards[0].request = 4;
    assert_eq!(model.converge(), []);
    assert_eq!(
        model.obstacles(),
        [Obstacle::TooFew { shard: ShardId(1), replicas: 3, wanted: 4, shortage: Shortage::Space }]
    );
}

#[test]
fn a_removal_prefers_nodes_with_room_and_waits_if_a_replica_fits_nowhere() {
    let mut model = with_bytes(Model::new(5, 4, &[1, 2, 3]), 10);
    (model.node(3).duty, model.node(4).ballast, model.node(5).ballast) =
        (Duty::Leaving, 85 * PERCENT, 75 * PERCENT);
    model.converge();
    assert_eq!(model.loads(), [4, 4, 1, 1, 2]);
    assert_eq!(
        model.obstacles(),
        [Obstacle::Stranded { node: NodeId(3), replicas: 1, shortage: Shortage::Space }]
    );
}

#[test]
fn a_high_alarm_threshold_lowers_both_limits_and_an_alarm_cancels_a_move() {
    let mut model = with_bytes(Model::balanced("----", 8), 4);
    (model.node(1).ballast, model.node(1).reserved) = (44 * PERCENT, 30 * PERCENT);
    model.is_copying = false;
    let moves = model.converge();
    assert_eq!((moves.len(), moves[0].reason), (1, Reason::Space(NodeId(1))));
    let target = moves[0].record.replicas[2];
    model.node(usize::try_from(target.0).unwrap()).reserved = DISK_BYTES;
    assert_eq!(model.converge()[0].reason, Reason::Failed(target));
}

#[test]
fn a_shard_keeps_its_zones_unless_it_frees_space() {
    let mut model = Model::balanced("aabc", 4);
    model.node(4).ballast = 90 * PERCENT;
    assert_eq!(model.converge(), []);
    model.shards[2].bytes = 2 * PERCENT;
    assert_eq!(Vec::from_iter(model.converge().iter().map(|moved| moved.record.shard)), [ShardId(3)]);
}

#[test]
fn balance_never_fills_a_disk_up_to_a_fuller_one() {
    let mut model = with_bytes(Model::new(4, 2, &[1, 2, 3]), 4);
    for (node, percent) in [(1, 73), (2, 73), (3, 88), (4, 88)] {
        model.node(node).ballast = percent * PERCENT;
    }
    assert_eq!(model.converge(), []);
}

#[test]
fn a_removal_waits_for_the_alarm_of_its_only_target_until_there_is_another() {
    let mut model = Model::new(4, 1, &[1, 2, 3]);
    (model.node(4).reserved, model.is_copying) = (2 * DISK_BYTES, false);
    assert_eq!(blocked_by_removal(&model.view(0), NodeId(3)), 0);
    model.node(3).duty = Duty::Leaving;
    assert_eq!((model.converge().len(), model.load(4)), (1, 1));
    model.add(None);
    model.converge();
    assert_eq!(model.loads(), [1, 1, 0, 0, 1]);
}
