//! Moves for nodes that join, are drained or leave, and for other numbers of copies.

use warren_catalogue::Catalogue;
use warren_proto::catalogue::Command;

use super::*;
use crate::world::{apply, formed_cluster, node};

fn blocked(model: &mut Model, node: u64) -> usize {
    blocked_by_removal(&model.view(0), NodeId(node))
}

#[test]
fn a_halted_replica_blocks_a_removal_only_in_its_own_shard() {
    let mut model = Model::new(3, 3, &[1, 2, 3]);
    model.node(3).halted = vec![ShardId(2)];
    assert_eq!(blocked(&mut model, 2), 1);
}

#[test]
fn a_removal_waits_while_it_would_leave_one_sound_copy() {
    for is_down in [true, false] {
        let mut model = Model::new(3, 2, &[1, 2, 3]);
        (model.node(3).is_up, model.node(3).is_sound) = (!is_down, is_down);
        assert_eq!((blocked(&mut model, 2), blocked(&mut model, 3)), (2, 0), "the third node is no copy");
        model.node(2).duty = Duty::Leaving;
        assert_eq!(model.converge(), []);
        (model.node(3).is_up, model.node(3).is_sound) = (true, true);
        model.converge();
        assert_eq!(model.loads(), [2, 0, 2]);
    }
}

#[test]
fn a_drained_node_takes_the_second_copy_when_no_other_node_can() {
    let mut model = Model::new(3, 1, &[1, 2]);
    (model.node(2).duty, model.node(3).duty) = (Duty::Leaving, Duty::Drained);
    model.converge();
    assert_eq!(model.loads(), [1, 0, 1]);
}

#[test]
fn a_shard_grows_from_one_replica_to_three_in_one_step_and_leaders_are_balanced() {
    let mut model = Model::new(3, 16, &[1]);
    assert_eq!(model.converge().len(), 16);
    assert_eq!(model.sizes(), [3; 16]);
    for node in 1..=3 {
        let led = model.shards.iter().filter(|shard| shard.record.preferred == NodeId(node)).count();
        assert!((5..=6).contains(&led), "{led}");
    }
}

#[test]
fn a_shard_that_is_moving_to_its_second_replica_gets_the_third_at_once() {
    let mut model = Model::new(2, 4, &[1]);
    model.is_copying = false;
    model.converge();
    assert_eq!(model.sizes(), [2, 2, 1, 1], "two moves at a time");
    model.add(None);
    model.converge();
    assert_eq!(model.sizes(), [3, 3, 1, 1]);
    // Right after a restart, no leader has reported the state of its shard yet.
    let mut view = Model::new(3, 4, &[1, 2]).view(0);
    view.shards.iter_mut().for_each(|shard| shard.is_settled = false);
    assert!(next_moves(&view, 2).iter().all(|moved| moved.reason == Reason::Leader));
}

#[test]
fn a_new_node_gets_its_share_and_nothing_else_moves() {
    let mut model = Model::new(4, 16, &[1, 2, 3]);
    assert_eq!(model.converge().len(), 12);
    assert_eq!(model.loads(), [12; 4]);
}

#[test]
fn without_a_spare_node_leaving_replicas_are_dropped_and_drained_ones_stay() {
    let mut model = Model::new(3, 4, &[1, 2, 3]);
    model.node(1).duty = Duty::Drained;
    assert_eq!(model.converge(), []);
    assert!(model.shards.iter().all(|shard| shard.record.preferred != NodeId(1)));
    model.node(1).duty = Duty::Leaving;
    model.converge();
    assert_eq!(model.loads(), [0, 4, 4]);
}

#[test]
fn the_only_replica_on_a_dead_node_is_not_moved() {
    let mut model = Model::new(2, 2, &[1]);
    (model.node(1).duty, model.node(1).is_up) = (Duty::Leaving, false);
    assert_eq!(model.pass(2 * DELAY_S), []);
}

#[test]
fn a_move_to_a_failed_node_is_cancelled_and_blocks_no_other() {
    let mut model = Model::new(5, 3, &[1, 2, 3]);
    (model.concurrency, model.is_copying, model.node(3).duty) = (1, false, Duty::Drained);
    assert_eq!(model.converge()[0].record.replicas, ids(&[1, 2, 4]));
    (model.node(4).is_up, model.is_copying) = (false, true);
    model.pass(25);
    assert_eq!(model.loads()[2..], [0, 1, 2]);
    assert_eq!(model.pass(15)[0].reason, Reason::Failed(NodeId(4)));
    assert_eq!(model.loads()[2..], [0, 0, 3]);
}

#[test]
fn a_move_that_has_lost_its_majority_is_reset_to_the_voters() {
    let mut model = Model::new(2, 1, &[1]);
    model.is_copying = false;
    model.converge();
    (model.node(2).is_up, model.node(2).duty) = (false, Duty::Leaving);
    model.converge();
    assert_eq!(model.loads(), [1, 0]);
}

#[test]
fn replicas_in_one_zone_are_spread_when_a_zone_is_added() {
    let mut model = Model::balanced("aaa", 6);
    "bc".chars().for_each(|zone| model.add(Some(zone)));
    model.converge();
    assert_eq!(model.loads(), [2, 2, 2, 6, 6]);
}

#[test]
fn the_number_of_copies_rises_and_falls_as_forecast_without_other_moves() {
    let mut model = Model::balanced("aabbc", 10);
    for (copies, reason) in [(5, Reason::TooFew), (3, Reason::TooMany)] {
        model.copies = copies;
        let mut view = model.view(0);
        let changes = forecast(&mut view);
        assert_eq!(changes.iter().map(|change| change.added.len() + change.removed.len()).sum::<usize>(), 20);
        let moves = model.converge();
        assert!(moves.len() == 20 && moves.iter().all(|moved| moved.reason == reason), "{moves:?}");
        assert_eq!(model.sizes(), [usize::try_from(copies).unwrap(); 10]);
    }
    assert_eq!(model.loads(), [5, 5, 5, 5, 10]);
}

#[test]
fn no_copy_is_dropped_before_all_requests_have_been_read() {
    let mut view = Model::new(5, 1, &[1, 2, 3, 4, 5]).view(0);
    assert_eq!(next_moves(&view, 2)[0].reason, Reason::TooMany);
    view.may_shrink = false;
    assert_eq!(next_moves(&view, 2), []);
}

#[test]
fn a_shard_keeps_requested_copies_until_no_queue_has_needed_them_for_the_delay() {
    let mut model = Model::balanced("-----", 5);
    for _ in 0..3 {
        model.shards[0].request = 5;
        model.converge();
        model.shards[0].request = 0;
        assert_eq!(model.pass(DELAY_S - 10), []);
        model.change_leader();
    }
    model.shards[0].request = 4;
    model.pass(DELAY_S / 2);
    model.shards[0].request = 0;
    assert_eq!(model.pass(DELAY_S / 2 + 30).len(), 1, "a queue has just needed four");
    model.pass(DELAY_S);
    assert_eq!((model.sizes(), model.record.clone()), (vec![3; 5], PlacementRecord::default()));
}

#[test]
fn a_request_beyond_the_nodes_is_reported_but_a_small_cluster_is_not() {
    let mut model = Model::balanced("--", 2);
    assert_eq!(model.obstacles(), []);
    model.shards[1].request = 4;
    let unmet = Obstacle::TooFew { shard: ShardId(2), replicas: 2, wanted: 4, shortage: Shortage::Nodes };
    assert_eq!(model.obstacles(), [unmet]);
}

#[test]
fn an_operator_chooses_the_node_that_gains_or_loses_a_replica() {
    let mut view = Model::new(5, 1, &[1, 2, 3]).view(0);
    (view.shards[0].copies, view.shards[0].added) = (4, [NodeId(5)].into());
    assert_eq!(next_moves(&view, 2)[0].record.replicas, ids(&[1, 2, 3, 5]));
    (view.shards[0].copies, view.shards[0].removed) = (2, [NodeId(3)].into());
    assert_eq!(next_moves(&view, 2)[0].record.replicas, ids(&[1, 2]));
}

#[test]
fn metadata_voters_are_odd_at_most_five_and_stable() {
    // Each letter is a node: active, drained, leaving, unreachable, failed or (x) lost.
    let with_copies = |copies, nodes: &str, current: &[u64]| -> Vec<u64> {
        let mut view = Model::new(nodes.len(), 0, &[1]).view(0);
        for (node, state) in view.nodes.iter_mut().zip(nodes.chars()) {
            node.duty = [('d', Duty::Drained), ('l', Duty::Leaving)]
                .iter()
                .find(|one| one.0 == state)
                .map_or(Duty::Full, |one| one.1);
            let presences = [('u', Presence::Unreachable), ('f', Presence::Failed), ('x', Presence::Lost)];
            node.presence =
                presences.iter().find(|one| one.0 == state).map_or(Presence::Running, |one| one.1);
        }
        view.copies = copies;
        metadata_voters(&view, &ids(current).into_iter().collect()).iter().map(|node| node.0).collect()
    };
    let voters = |nodes, current: &[u64]| with_copies(3, nodes, current);
    assert_eq!(voters("a", &[1]), [1]);
    assert_eq!(voters("aa", &[1]), [1, 2]);
    assert_eq!(voters("aaaa", &[2, 3, 4]), [2, 3, 4]);
    assert_eq!(voters("aaaaaua", &[3, 4, 5, 6, 7]), [3, 4, 5, 6, 7]);
    assert_eq!(voters("aaaalaa", &[3, 4, 5, 6, 7]), [1, 3, 4, 6, 7]);
    assert_eq!(voters("aaaalfa", &[1, 3, 4, 6, 7]), [1, 2, 3, 4, 7]);
    assert_eq!(voters("faaaa", &[1, 2, 3, 4, 5]), [1, 2, 3, 4, 5]);
    assert_eq!(voters("xuaaa", &[1, 2, 3, 4, 5]), [3, 4, 5]);
    assert_eq!(voters("xxaaa", &[2, 3, 4]), [3, 4, 5]);
    // With one voter, a disk failure loses the metadata. With two voters, both must be up.
    for (nodes, current) in [("daa", &[1, 2, 3][..]), ("daa", &[2, 3]), ("dda", &[3]), ("xaa", &[1, 2, 3])] {
        assert_eq!(voters(nodes, current), [1, 2, 3], "{nodes}");
    }
    assert_eq!(voters("da", &[1, 2]), [1, 2], "one voter would hold the only copy");
    assert_eq!(with_copies(1, "da", &[1, 2]), [2], "the drained node holds no shard, and may be stopped");
    assert_eq!(voters("dla", &[1, 2, 3]), [1, 3], "a removal during maintenance");
    assert_eq!(voters("llll", &[3, 4]), [3, 4], "the set of voters is never empty");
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

#[test]
fn a_shard_that_shrinks_drops_a_dead_replica_before_a_drained_one() {
    let mut model = Model::new(5, 1, &[1, 2, 3, 4, 5]);
    (model.node(3).is_up, model.node(4).duty, model.node(5).duty) = (false, Duty::Drained, Duty::Drained);
    model.converge();
    assert_eq!((model.load(3), model.sizes()), (0, vec![3]));
}
