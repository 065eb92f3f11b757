//! Tests that only a failed node loses its transient queues.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::time::Duration;

use warren_proto::catalogue::{Command, DeclareQueue};
use warren_rpc::PeerStatus;
use warren_types::{FieldTable, GroupId, NodeId, QueueHost};

use crate::kit::{TestCluster, wait_for};

fn declare(name: String, home: NodeId, auto_delete: bool) -> Command {
    Command::DeclareQueue(DeclareQueue {
        vhost: "/".to_owned(),
        name,
        durable: false,
        exclusive: None,
        auto_delete,
        arguments: FieldTable::default(),
        home,
        slot: Default::default(),
        avoid: Vec::new(),
        user: String::new(),
    })
}

#[test]
fn a_metadata_leader_that_returns_from_a_partition_leaves_the_queues_of_healthy_nodes_alone() {
    let world = TestCluster::formed(3);
    wait_for("every start is recorded", || {
        world.node(0).raft.catalogue().read().nodes().all(|node| node.incarnation > 0)
    });
    for (node, id) in world.ids.iter().enumerate() {
        world.node(0).propose(declare(format!("transient{node}"), *id, false));
        world.node(0).propose(declare(format!("auto-delete{node}"), *id, true));
    }
    let leader = world.node(0).raft.leader_of(GroupId::METADATA).unwrap();
    let isolated = world.ids.iter().position(|id| *id == leader).unwrap();
    let healthy = [(isolated + 1) % 3, (isolated + 2) % 3];
    let hosts = |node: usize| {
        let catalogue = world.node(healthy[0]).raft.catalogue().read();
        let host = |kind| catalogue.queue("/", &format!("{kind}{node}")).map(|queue| queue.host);
        [host("transient"), host("auto-delete")]
    };
    let at_home = |node: usize| Some(QueueHost::Node(world.ids[node], Default::default()));

    healthy.iter().for_each(|node| world.reject(isolated, *node));
    let peers = || world.node(isolated).peers.table();
    wait_for("the isolated leader has been refused for longer than the grace period", || {
        let is_overdue =
            |peer: &PeerStatus| peer.is_refusing() && peer.since.elapsed() > Duration::from_millis(10_500);
        peers().values().all(is_overdue)
    });
    assert!(!world.node(isolated).raft.has_catalogue_lease(), "refusals must not replace the lease");
    wait_for("the majority has taken the isolated node's queues", || {
        let [transient, auto_delete] = hosts(isolated);
        transient != at_home(isolated) && auto_delete.is_none()
    });

    world.heal();
    wait_for("the isolated node has reconnected", || peers().values().all(PeerStatus::is_connected));
    // A command that the former leader was still retrying would reach the new leader before these.
    for number in 0..10 {
        world.node(isolated).propose(Command::CreateVhost { name: format!("marker{number}") });
    }
    world.node(healthy[0]).propose(Command::CreateVhost { name: "last".to_owned() });
    for node in healthy {
        assert_eq!(hosts(node), [at_home(node); 2], "the queues of node {node}");
    }
}

#[test]
fn nodes_that_refuse_each_other_connect_through_a_third() {
    let world = TestCluster::formed(3);
    world.reject(0, 1);
    wait_for("the connection is relayed", || {
        let peer = world.node(0).peers.table()[&world.ids[1]].clone();
        peer.is_connected() && peer.relay == Some(world.ids[2])
    });
}
