//! Repairs of lost nodes, and the guards around them.

use super::*;

#[test]
fn five_nodes_lose_two_one_after_the_other() {
    let mut model = Model::balanced("-----", 15);
    model.node(5).is_up = false;
    assert_eq!(model.pass(DELAY_S - 5), []);
    assert_eq!(model.obstacles(), [Obstacle::Delay { node: NodeId(5), replicas: 9 }]);
    assert_eq!(model.timers.time_to_repair(NodeId(5)), Some(Duration::from_secs(5)));
    let moves = model.pass(60);
    assert_eq!(moves.iter().filter(|moved| moved.reason == Reason::Lost(NodeId(5))).count(), 9);
    model.node(4).is_up = false;
    model.pass(DELAY_S + 60);
    assert_eq!((model.loads(), model.obstacles()), (vec![15, 15, 15, 0, 0], vec![]));
}

#[test]
fn a_node_that_returns_within_the_delay_causes_no_repair() {
    let mut model = Model::balanced("-----", 15);
    for _ in 0..3 {
        model.node(5).is_up = false;
        assert_eq!(model.pass(DELAY_S - 5), []);
        model.node(5).is_up = true;
        assert_eq!(model.pass(10), []);
        model.change_leader();
    }
}

#[test]
fn a_delay_of_zero_turns_repairs_off() {
    let mut model = Model::balanced("-----", 15);
    (model.delay, model.node(5).is_up) = (Duration::ZERO, false);
    model.change_leader();
    assert_eq!(model.pass(3 * DELAY_S), []);
    assert_eq!(model.timers.time_to_repair(NodeId(5)), None);
}

#[test]
fn new_leaders_continue_the_delay_and_a_pause_does_not_count() {
    let mut model = Model::balanced("-----", 15);
    model.node(5).is_up = false;
    model.step(0);
    assert!(!model.step(DELAY_S));
    for _ in 0..7 {
        model.change_leader();
        assert_eq!(model.pass(125), []);
    }
    model.pass(120);
    assert_eq!(model.load(5), 0);
}

#[test]
fn a_returning_node_cancels_unfinished_moves_and_gets_its_share_again() {
    let mut model = Model::balanced("-----", 15);
    model.node(5).is_up = false;
    assert_eq!(model.pass(DELAY_S + 5).len(), 4);
    (model.is_copying, model.node(5).is_up) = (false, true);
    model.change_leader();
    assert_eq!(
        Vec::from_iter(model.converge().iter().map(|moved| moved.reason)),
        [Reason::Returned(NodeId(5)); 2]
    );
    assert_eq!(model.load(5), 7, "it may vanish again");
    model.is_copying = true;
    model.pass(60);
    assert_eq!((model.loads(), model.record.clone()), (vec![9; 5], PlacementRecord::default()));
}

#[test]
fn nothing_moves_while_over_a_third_of_the_nodes_are_missing() {
    let mut model = Model::balanced("-----", 15);
    (model.node(4).is_up, model.node(5).is_up) = (false, false);
    model.add(None);
    assert_eq!(model.pass(2 * DELAY_S), []);
    assert_eq!(model.obstacles(), [Obstacle::MissingNodes { missing: ids(&[4, 5]), holders: 5 }]);
    assert_eq!(metadata_voters(&model.view(0), &ids(&[1, 2, 3, 4, 5]).into_iter().collect()).len(), 5);
    model.node(4).is_up = true;
    model.pass(120);
    assert_eq!(model.load(5), 0);
}

#[test]
fn a_zone_of_several_nodes_is_not_repaired_but_a_zone_of_one_is() {
    let mut model = Model::balanced("aabbccd", 14);
    (model.node(1).is_up, model.node(2).is_up) = (false, false);
    assert_eq!(model.pass(2 * DELAY_S), []);
    assert_eq!(model.obstacles(), [Obstacle::MissingZone("a".to_owned())]);
    (model.node(1).is_up, model.node(2).is_up, model.node(7).is_up) = (true, true, false);
    model.pass(DELAY_S + 60);
    assert_eq!(model.loads(), [7, 7, 7, 7, 7, 7, 0], "each shard is still in three zones");
}

#[test]
fn shards_with_the_fewest_copies_are_repaired_first() {
    let mut model = Model::new(6, 4, &[1, 2, 3, 4, 5]);
    model.shards.iter_mut().take(3).for_each(|shard| shard.request = 5);
    (model.shards[3].record.replicas, model.shards[3].voters) =
        (ids(&[1, 2, 5]), ids(&[1, 2, 5]).into_iter().collect());
    model.node(5).is_up = false;
    assert_eq!(model.pass(DELAY_S)[0].record.shard, ShardId(4));
}

#[test]
fn without_a_spare_node_the_replicas_stay_until_one_joins() {
    let mut model = Model::balanced("---", 6);
    model.node(3).is_up = false;
    assert_eq!(model.obstacles(), []);
    assert_eq!(model.pass(2 * DELAY_S), []);
    assert_eq!(
        model.obstacles(),
        [Obstacle::Stranded { node: NodeId(3), replicas: 6, shortage: Shortage::Nodes }]
    );
    model.add(None);
    assert_eq!(model.converge().len(), 6);
    assert_eq!(model.loads(), [6, 6, 0, 6]);
}

#[test]
fn a_node_that_crashes_at_every_start_is_repaired() {
    let mut model = Model::balanced("-----", 15);
    for _ in 0..4 {
        model.node(5).is_up = true;
        model.step(2);
        model.node(5).is_up = false;
        model.pass(DELAY_S / 3);
    }
    assert_eq!(model.load(5), 0);
}

#[test]
fn a_repair_does_not_wait_for_other_moves() {
    let mut model = Model::balanced("-----", 15);
    model.add(None);
    model.is_copying = false;
    assert_eq!(model.converge().len(), 2);
    model.node(5).is_up = false;
    assert_eq!(model.pass(DELAY_S + 60)[0].reason, Reason::Lost(NodeId(5)));
    assert!(
        matches!(model.obstacles()[..], [Obstacle::Delay { node: NodeId(5), .. }]),
        "the others are waiting"
    );
}

#[test]
fn an_outage_gives_no_vote_back_to_a_lost_node_and_holds_a_clients_request() {
    let mut model = Model::new(5, 2, &[1, 2, 3, 4, 5]);
    (model.copies, model.node(5).is_up) = (5, false);
    model.pass(DELAY_S);
    (model.node(4).is_up, model.shards[0].request) = (false, 6);
    let voters = ids(&[1, 2, 3]).into_iter().collect();
    assert_eq!(metadata_voters(&model.view(0), &voters), voters);
    model.add(None);
    assert_eq!(model.converge(), []);
}
