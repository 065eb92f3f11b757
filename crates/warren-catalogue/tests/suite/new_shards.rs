//! Adding shards to a formed cluster.

use std::collections::BTreeSet;

use warren_catalogue::{Catalogue, Duty, NodeRecord, SHARD_COUNT_MAX, ShardRecord};
use warren_proto::catalogue::{Command, NodeUp};
use warren_types::{NodeId, QueueHost, ShardId};

use crate::world::{apply, declared, formed_cluster, node, node_up, queue};

const ADD_SHARDS_FORMAT: u32 = warren_types::log_format::ADDED_SHARDS;

fn start(catalogue: &mut Catalogue, node: u64, log_format: u32) {
    let Command::NodeUp(up) = node_up(node, 1, &[]) else { panic!() };
    apply(catalogue, Command::NodeUp(NodeUp { log_format, ..up }));
}

fn upgraded(nodes: u64, shards: u32) -> Catalogue {
    let mut catalogue = formed_cluster(nodes, shards);
    (1..=nodes).for_each(|node| start(&mut catalogue, node, ADD_SHARDS_FORMAT));
    catalogue
}

fn plan(catalogue: &Catalogue, total: u32) -> Command {
    catalogue.plan_shards(total, |_| true).unwrap().unwrap()
}

/// Returns the shards that would be added while the nodes in `down` are unreachable.
fn placed(catalogue: &Catalogue, total: u32, down: &[u64]) -> Vec<ShardRecord> {
    let command = catalogue.plan_shards(total, |node| !down.contains(&node.0));
    let Ok(Some(Command::AddShards(shards))) = command else { panic!("{command:?}") };
    shards
}

fn replicas(shard: &ShardRecord) -> BTreeSet<u64> {
    shard.replicas.iter().map(|node| node.0).collect()
}

#[test]
fn new_queues_go_to_new_shards_and_existing_queues_stay() {
    let mut catalogue = upgraded(3, 2);
    for name in ["a", "b"] {
        declared(&mut catalogue, queue(name));
    }
    let command = plan(&catalogue, 4);
    apply(&mut catalogue, Command::decode(&command.encode()).unwrap());
    let mut catalogue = Catalogue::decode(&catalogue.encode()).unwrap();
    for name in ["c", "d", "e"] {
        declared(&mut catalogue, queue(name));
    }
    let hosts = ["a", "b", "c", "d", "e"].map(|name| catalogue.queue("/", name).unwrap().host);
    assert_eq!(hosts, [1, 2, 3, 4, 1].map(|shard| QueueHost::Shard(ShardId(shard))));
}

#[test]
fn retries_and_concurrent_requests_add_each_shard_once() {
    let mut catalogue = upgraded(3, 2);
    let (four, six) = (plan(&catalogue, 4), plan(&catalogue, 6));
    let created = [&four, &four, &six, &four].map(|command| catalogue.apply(command).unwrap().created);
    assert_eq!(created, [true, false, true, false]);
    assert_eq!((catalogue.shard_count(), catalogue.cluster().unwrap().added_shards.len()), (6, 4));
    assert_eq!(catalogue.plan_shards(6, |_| true), Ok(None));
}

#[test]
fn a_refusal_names_its_cause() {
    let mut catalogue = upgraded(3, 4);
    let refusal = |catalogue: &Catalogue, total| catalogue.plan_shards(total, |_| true).unwrap_err().text;
    assert_eq!(refusal(&catalogue, 3), "cannot lower the shard count from 4 to 3: shards cannot be removed");
    assert_eq!(refusal(&catalogue, SHARD_COUNT_MAX + 1), "a cluster can have at most 1024 shards, not 1025");
    assert_eq!(placed(&catalogue, SHARD_COUNT_MAX, &[]).len(), 1020);
    let minority = catalogue.plan_shards(5, |node| node == NodeId(1)).unwrap_err();
    assert_eq!(minority.text, "cannot add shards: too few nodes are reachable to form a majority");

    let earlier = plan(&catalogue, 5);
    apply(&mut catalogue, Command::AddNode(node(4)));
    assert_eq!(refusal(&catalogue, 5), "cannot add shards until node n4 has started");
    start(&mut catalogue, 4, ADD_SHARDS_FORMAT - 1);
    assert_eq!(refusal(&catalogue, 5), "cannot add shards until node n4 is upgraded");
    assert_eq!(catalogue.apply(&earlier).unwrap_err().text, refusal(&catalogue, 5));
}

#[test]
fn an_invalid_command_adds_no_shard() {
    let mut catalogue = upgraded(3, 1);
    let before = catalogue.fingerprint();
    let on = |shard, node| ShardRecord { shard: ShardId(shard), replicas: vec![node], preferred: node };
    for second in [on(4, NodeId(1)), on(2, NodeId(1)), on(3, NodeId(9))] {
        assert!(catalogue.apply(&Command::AddShards(vec![on(2, NodeId(1)), second])).is_err());
        assert_eq!(catalogue.fingerprint(), before);
    }
}

#[test]
fn replicas_and_leaders_are_spread_over_nodes_and_zones() {
    let mut catalogue = upgraded(6, 6);
    for id in 1..=6 {
        apply(
            &mut catalogue,
            Command::AddNode(NodeRecord { zone: Some(format!("z{}", id % 3)), ..node(id) }),
        );
    }
    let new = placed(&catalogue, 18, &[]);
    for shard in &new {
        assert_eq!(
            replicas(shard).iter().map(|node| node % 3).collect::<BTreeSet<_>>().len(),
            3,
            "{shard:?}"
        );
    }
    for node in (1..=6).map(NodeId) {
        assert_eq!(new.iter().filter(|shard| shard.replicas.contains(&node)).count(), 6);
        assert_eq!(new.iter().filter(|shard| shard.preferred == node).count(), 2);
    }
}

#[test]
fn drained_and_unreachable_nodes_get_replicas_only_if_needed_and_never_lead() {
    let mut catalogue = upgraded(5, 5);
    apply(&mut catalogue, Command::SetDuty { node: NodeId(1), duty: Duty::Drained });
    assert!(placed(&catalogue, 9, &[2]).iter().all(|shard| replicas(shard) == BTreeSet::from([3, 4, 5])));
    apply(&mut catalogue, Command::SetDuty { node: NodeId(3), duty: Duty::Leaving });
    apply(&mut catalogue, Command::SetDuty { node: NodeId(4), duty: Duty::Leaving });
    for shard in placed(&catalogue, 9, &[2]) {
        assert_eq!((replicas(&shard), shard.preferred), (BTreeSet::from([1, 2, 5]), NodeId(5)));
    }
}

#[test]
fn the_initial_placement_of_an_added_shard_is_the_recorded_one() {
    let mut catalogue = upgraded(3, 3);
    let founders = [1, 2, 3].map(node);
    let added = ShardRecord { shard: ShardId(4), replicas: vec![NodeId(1)], preferred: NodeId(1) };
    apply(&mut catalogue, Command::AddShards(vec![added.clone()]));
    let catalogue = Catalogue::decode(&catalogue.encode()).unwrap();
    assert!(catalogue.has_initial_placement(&added, &[]));
    // The founders would have placed shard 4 like this, but nodes 2 and 3 have never had its log.
    let grown = ShardRecord { replicas: [1, 2, 3].map(NodeId).to_vec(), ..added };
    assert!(!catalogue.has_initial_placement(&grown, &founders));
}
