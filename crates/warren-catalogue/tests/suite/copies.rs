//! Queues' requests for copies, and the shards that new queues go to.

#![allow(clippy::unwrap_used, reason = "test code")]

use std::collections::BTreeSet;

use warren_catalogue::planner::RequestScan;
use warren_catalogue::{ApplyTo, Catalogue, ExchangeKind, PolicyReach, PolicyRecord, ShardHealth};
use warren_proto::catalogue::{Command, DeclareQueue, PlacementRecord, QueueCopies};
use warren_types::{NodeId, QueueHost, QueueId, ShardId};

use crate::upgrade::{restart_all, world_at};
use crate::world::*;

/// Applies a command as it comes from the log, and restarts from a snapshot.
fn commit(catalogue: &mut Catalogue, command: &Command) {
    apply(catalogue, Command::decode(&command.encode()).unwrap());
    *catalogue = Catalogue::decode(&catalogue.encode()).unwrap();
    catalogue.check_invariants().unwrap();
}

fn quorum(name: &str, size: i32) -> DeclareQueue {
    let arguments = table([("x-queue-type", text("quorum")), ("x-quorum-initial-group-size", int(size))]);
    DeclareQueue { arguments, ..queue(name) }
}

fn policy(pattern: &str, size: i32) -> Command {
    Command::SetPolicy(PolicyRecord {
        vhost: "/".to_owned(),
        name: "size".to_owned(),
        pattern: pattern.to_owned(),
        apply_to: ApplyTo::Queues,
        priority: 0,
        definition: table([("target-group-size", int(size))]),
        operator: false,
        reach: PolicyReach::RabbitMq,
    })
}

/// Returns the granted and the waiting number.
fn request(catalogue: &Catalogue, queue: QueueId) -> (u32, u32) {
    let request = catalogue.copy_request(catalogue.queue_by_id(queue).unwrap());
    (request.granted, request.waiting)
}

/// Declares a queue as a node does that sees these shards without a majority, and returns its shard.
fn place(catalogue: &mut Catalogue, mut declare: DeclareQueue, dead: &[u32]) -> QueueHost {
    declare.avoid = catalogue.shards_to_avoid(&declare, |shard| {
        if dead.contains(&shard.shard.0) { ShardHealth::Unavailable } else { ShardHealth::Serving }
    });
    let id = declared(catalogue, declare);
    catalogue.queue_by_id(id).unwrap().host
}

fn cluster(nodes: u64, shards: u32) -> Catalogue {
    let mut catalogue = formed_cluster(nodes, shards);
    restart_all(&mut catalogue, 12);
    catalogue
}

#[test]
fn a_queue_asks_by_its_arguments_its_policy_or_an_operator() {
    let mut catalogue = world_at(12);
    let stream = table([("x-queue-type", text("stream")), ("x-initial-cluster-size", int(1000))]);
    let [q, s, c] = [quorum("q", 5), DeclareQueue { arguments: stream, ..queue("s") }, queue("c")]
        .map(|declare| declared(&mut catalogue, declare));
    assert_eq!([q, s, c].map(|id| request(&catalogue, id).0), [5, 9, 0]);
    let set = |queue, copies| {
        Command::SetQueueCopies(QueueCopies { queue, copies, added: vec![NodeId(2)], removed: vec![] })
    };
    commit(&mut catalogue, &set(q, 4));
    assert_eq!(request(&catalogue, q), (4, 0));
    commit(&mut catalogue, &policy(".*", 7));
    assert_eq!([q, c].map(|id| request(&catalogue, id).0), [7, 0]);
    commit(&mut catalogue, &Command::DeleteQueue { queue: q, deletion: None });
    assert!(refused(&mut catalogue, set(q, 4)).starts_with("404"));
    assert_eq!(
        refused(&mut catalogue, Command::SetCopies { copies: 10 }),
        "406 the number of replicas must be 1 to 9, not 10"
    );
    commit(&mut catalogue, &Command::SetCopies { copies: 5 });
    assert_eq!((catalogue.copies(), catalogue.shard_copies(ShardId(1))), (5, 5));
}

#[test]
fn requests_from_before_the_upgrade_wait_for_approval() {
    let mut catalogue = world_at(11);
    let [old, matched] =
        [quorum("old", 5), quorum("matched", 3)].map(|declare| declared(&mut catalogue, declare));
    apply(&mut catalogue, policy("^matched", 7));
    restart_all(&mut catalogue, 12);
    let [new, matched_too] =
        [quorum("new", 5), quorum("matched-too", 3)].map(|declare| declared(&mut catalogue, declare));
    commit(&mut catalogue, &policy("^matched", 7));
    let all = |catalogue: &Catalogue| [old, matched, new, matched_too].map(|id| request(catalogue, id));
    assert_eq!(all(&catalogue), [(0, 5), (0, 7), (5, 0), (3, 7)]);
    commit(&mut catalogue, &policy("^matched", 6));
    assert_eq!(all(&catalogue), [(0, 5), (6, 3), (5, 0), (6, 0)]);
    commit(&mut catalogue, &Command::ApproveOlderRequests);
    assert_eq!(all(&catalogue), [(5, 0), (6, 0), (5, 0), (6, 0)]);
}

#[test]
fn a_scan_reads_old_queues_again_only_after_a_change_of_settings() {
    let (mut catalogue, mut scan) = (cluster(3, 1), RequestScan::default());
    let first = declared(&mut catalogue, quorum("first", 3));
    (0..3000).for_each(|number| _ = declared(&mut catalogue, queue(&number.to_string())));
    let mut read = |catalogue: &Catalogue| {
        let steps = (1..10).find(|_| scan.step(catalogue, 3)).unwrap();
        (steps, scan.demands(catalogue).remove(&ShardId(1)).and_then(|demand| demand.granted))
    };
    assert_eq!(read(&catalogue), (2, None));
    let last = declared(&mut catalogue, quorum("last", 5));
    assert_eq!(read(&catalogue), (1, Some((5, last))));
    apply(&mut catalogue, policy("^first", 4));
    assert_eq!(read(&catalogue), (2, Some((5, last))));
    apply(&mut catalogue, Command::DeleteQueue { queue: last, deletion: None });
    assert_eq!(read(&catalogue), (1, Some((4, first))));
}

#[test]
fn queues_that_ask_for_more_copies_share_a_shard_until_it_is_crowded() {
    let mut catalogue = cluster(5, 4);
    let mut shards = |names: std::ops::Range<u32>, size| -> BTreeSet<QueueHost> {
        names.map(|name| place(&mut catalogue, quorum(&name.to_string(), size), &[])).collect()
    };
    assert_eq!(shards(0..60, 5).len(), 1);
    assert_eq!(shards(60..66, 3).len(), 3, "the cluster's number is no request");
    assert_eq!(shards(66..400, 5).len(), 4);
}

#[test]
fn a_new_queue_avoids_full_shards_but_prefers_them_to_dead_ones() {
    let mut catalogue = cluster(4, 4);
    let spared = catalogue.shards().find(|shard| !shard.replicas.contains(&NodeId(1))).unwrap().shard;
    let record = PlacementRecord { full_nodes: vec![NodeId(1)], ..PlacementRecord::default() };
    commit(&mut catalogue, &Command::RecordPlacement(record));
    for name in ["a", "b", "c"] {
        assert_eq!(place(&mut catalogue, queue(name), &[]), QueueHost::Shard(spared));
    }
    let alive = spared.0 % 4 + 1;
    let dead = Vec::from_iter((1..=4).filter(|shard| *shard != alive));
    for declare in [queue("d"), queue("e"), quorum("f", 4)] {
        assert_eq!(place(&mut catalogue, declare, &dead), QueueHost::Shard(ShardId(alive)));
    }
    let record = PlacementRecord {
        unavailable: dead.into_iter().map(ShardId).collect(),
        ..PlacementRecord::default()
    };
    commit(&mut catalogue, &Command::RecordPlacement(record));
    apply(&mut catalogue, declare(exchange("recent", ExchangeKind::RecentHistory)));
    assert_eq!(catalogue.history("/", "recent").unwrap().host, QueueHost::Shard(ShardId(alive)));
}
