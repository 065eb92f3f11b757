//! The record of a shard's recovery.

use warren_catalogue::{Catalogue, ShardRecord};
use warren_proto::catalogue::{Command, ShardRecovery};
use warren_types::{Generation, NodeId, ShardId};

use crate::world::{apply, formed_cluster, node};

const SHARD: ShardId = ShardId(1);

fn recovery(generation: u64, node: u64, is_finished: bool) -> Command {
    let (generation, node) = (Generation(generation), NodeId(node));
    Command::SetShardRecovery(ShardRecovery { shard: SHARD, generation, node, is_finished })
}

fn placed_on(nodes: &[u64]) -> ShardRecord {
    ShardRecord {
        shard: SHARD,
        replicas: nodes.iter().copied().map(NodeId).collect(),
        preferred: NodeId(nodes[0]),
    }
}

#[test]
fn a_shard_stays_on_the_chosen_node_until_that_has_finished_and_a_repeated_command_changes_nothing() {
    let mut catalogue = formed_cluster(3, 2);
    apply(&mut catalogue, recovery(1, 2, false));
    assert_eq!(catalogue.shard(SHARD), Some(&placed_on(&[2])));
    let grow = Command::SetShardReplicas(placed_on(&[2, 1, 3]));
    assert!(catalogue.apply(&grow).is_err());
    apply(&mut catalogue, recovery(1, 2, true));
    apply(&mut catalogue, grow);
    let before = catalogue.encode();
    apply(&mut catalogue, recovery(1, 2, false));
    apply(&mut catalogue, recovery(1, 2, true));
    assert_eq!(catalogue.encode(), before);
    let decoded = Catalogue::decode(&before).unwrap();
    assert_eq!([1, 2].map(|shard| decoded.shard_generation(ShardId(shard)).0), [1, 0]);
}

#[test]
fn only_a_later_generation_replaces_a_recovery() {
    let mut catalogue = formed_cluster(3, 1);
    assert!(catalogue.apply(&recovery(1, 9, false)).is_err(), "an unknown node");
    apply(&mut catalogue, recovery(1, 2, false));
    assert!(catalogue.apply(&recovery(1, 3, false)).is_err());
    apply(&mut catalogue, recovery(2, 3, false));
    for late in [recovery(1, 2, false), recovery(1, 2, true), recovery(3, 3, true)] {
        assert!(catalogue.apply(&late).is_err(), "{late:?}");
    }
    assert_eq!(catalogue.shard(SHARD), Some(&placed_on(&[3])));
    let restored = catalogue.into_single_node(&node(9), 8).unwrap();
    assert_eq!(restored.shard_recovery(SHARD), None);
}

#[test]
fn the_last_finished_generation_outlasts_pending_recoveries() {
    let mut catalogue = formed_cluster(3, 1);
    for (generation, is_finished, finished) in
        [(1, false, 0), (1, true, 1), (2, false, 1), (3, false, 1), (3, true, 3)]
    {
        apply(&mut catalogue, recovery(generation, 2, is_finished));
        let decoded = Catalogue::decode(&catalogue.encode()).unwrap();
        let found = (decoded.shard_generation(SHARD).0, decoded.finished_shard_generation(SHARD).0);
        assert_eq!(found, (generation, finished));
    }
}
