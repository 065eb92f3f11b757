//! The effects of commands: queue placement, cascading deletes, and nodes that restart or leave.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "test code")]

use crate::world::*;
use warren_catalogue::{Catalogue, ExchangeKind, ExchangeRecord, NodeRecord, PermissionRecord, UserRecord};
use warren_proto::catalogue::{BindingRecord, Command, DeclareQueue, NodeUp};
use warren_types::{AMQPValue, NodeId, QueueHost, QueueId, ShardId};

fn host(catalogue: &Catalogue, name: &str) -> Option<QueueHost> {
    catalogue.queue("/", name).map(|queue| queue.host)
}

fn names<'a>(queues: impl Iterator<Item = &'a std::sync::Arc<warren_types::QueueSpec>>) -> Vec<String> {
    queues.map(|queue| queue.name.to_string()).collect()
}

#[test]
fn a_new_cluster_has_its_nodes_shards_default_vhost_and_user() {
    let catalogue = world();
    assert_eq!(catalogue.cluster().unwrap().name, "warren");
    assert_eq!(catalogue.nodes().map(|node| node.id.0).collect::<Vec<_>>(), [1, 2, 3]);
    assert_eq!(catalogue.shards().map(|shard| shard.preferred.0).collect::<Vec<_>>(), [1, 2, 3, 1]);
    assert_eq!(catalogue.vhosts().collect::<Vec<_>>(), ["/"]);
    assert_eq!(
        catalogue.exchanges("/").map(|exchange| exchange.name.as_str()).collect::<Vec<_>>(),
        ["", "amq.direct", "amq.fanout", "amq.headers", "amq.match", "amq.rabbitmq.trace", "amq.topic"]
    );
    assert!(catalogue.exchanges("/").all(|exchange| exchange.durable && !exchange.auto_delete));
    assert!(catalogue.authenticate("guest", b"guest").is_ok());
    assert!(catalogue.vhost_access("guest", "/").is_ok());
    assert_eq!(catalogue.revision(), 1);
}

#[test]
fn forming_again_with_the_same_identity_changes_nothing() {
    let mut catalogue = world();
    let before = catalogue.encode();
    assert!(!apply(&mut catalogue, form(3, 4)).created);
    assert_eq!(catalogue.encode(), before);
}

#[test]
fn durable_queues_are_placed_on_the_least_loaded_shard() {
    let mut catalogue = formed_cluster(3, 3);
    let ids: Vec<_> = (0..6).map(|i| declared(&mut catalogue, queue(&format!("q{i}")))).collect();
    let shards = |catalogue: &Catalogue| -> Vec<usize> {
        (1..=3).map(|shard| catalogue.queues_of_host(QueueHost::Shard(ShardId(shard))).count()).collect()
    };
    assert_eq!(shards(&catalogue), [2, 2, 2]);
    assert_eq!(host(&catalogue, "q3"), Some(QueueHost::Shard(ShardId(1))));
    for id in [ids[1], ids[4]] {
        apply(&mut catalogue, Command::DeleteQueue { queue: id, deletion: None });
    }
    assert_eq!(shards(&catalogue), [2, 0, 2]);
    for name in ["a", "b", "c"] {
        declared(&mut catalogue, queue(name));
    }
    assert_eq!(shards(&catalogue), [3, 2, 2]);
}

#[test]
fn transient_and_exclusive_queues_live_on_their_home_node() {
    let mut catalogue = world();
    declared(&mut catalogue, transient("t", 2));
    declared(&mut catalogue, DeclareQueue { durable: true, ..exclusive("e", owner(3, 0, 7)) });
    assert_eq!(host(&catalogue, "t"), Some(QueueHost::Node(NodeId(2), Default::default())));
    assert_eq!(host(&catalogue, "e"), Some(QueueHost::Node(NodeId(3), Default::default())));
    let spec = catalogue.queue("/", "e").unwrap();
    assert!(!spec.durable, "a durable exclusive queue is stored as not durable");
    assert_eq!(names(catalogue.queues_of_node(NodeId(3))), ["e"]);
    // The `durable` flag does not affect equivalence, since an exclusive queue counts as not durable.
    for durable in [true, false] {
        declared(&mut catalogue, DeclareQueue { durable, ..exclusive("e", owner(3, 0, 7)) });
    }
}

#[test]
fn an_equivalent_declaration_returns_the_same_queue_and_ids_are_never_reused() {
    let mut catalogue = world();
    let first = apply(&mut catalogue, Command::DeclareQueue(queue("q")));
    let again = apply(&mut catalogue, Command::DeclareQueue(queue("q")));
    assert!(first.created && !again.created);
    assert_eq!(first.queue, again.queue);
    assert_eq!(first.revision, again.revision);
    let last = first.queue.unwrap();
    assert_eq!(catalogue.next_queue_id(), QueueId(last.0 + 1));
    assert_eq!(
        apply(&mut catalogue, Command::DeleteQueue { queue: last, deletion: None }).deleted_queues,
        [last]
    );
    let mut restored = Catalogue::decode(&catalogue.encode()).unwrap();
    for catalogue in [&mut catalogue, &mut restored] {
        assert_eq!(declared(catalogue, queue("q")), QueueId(last.0 + 1));
    }
}

#[test]
fn equivalence_ignores_integer_widths_and_unknown_arguments() {
    let mut catalogue = world();
    let with = |entries| DeclareQueue { arguments: entries, ..queue("q") };
    declared(&mut catalogue, with(table([("x-message-ttl", int(1000)), ("x-mine", text("a"))])));
    for alike in [
        table([("x-message-ttl", AMQPValue::LongLongInt(1000))]),
        table([("x-message-ttl", AMQPValue::ShortUInt(1000)), ("x-mine", text("b"))]),
        table([("x-message-ttl", int(1000)), ("x-queue-type", text("classic"))]),
        table([("x-message-ttl", int(1000)), ("x-queue-type", text(""))]),
    ] {
        declared(&mut catalogue, with(alike));
    }
    assert!(catalogue.queue("/", "q").unwrap().arguments.contains_key("x-mine"));
}

#[test]
fn every_argument_is_accepted_on_every_queue_type() {
    for kind in ["classic", "quorum", "stream"] {
        let arguments = table([
            ("x-queue-type", text(kind)),
            ("x-message-ttl", int(0)),
            ("x-expires", int(1)),
            ("x-max-length", int(0)),
            ("x-max-length-bytes", int(0)),
            ("x-overflow", text("reject-publish-dlx")),
            ("x-dead-letter-exchange", text("")),
            ("x-dead-letter-routing-key", text("k")),
            ("x-dead-letter-strategy", text("at-least-once")),
            ("x-max-priority", int(255)),
            ("x-single-active-consumer", AMQPValue::Boolean(true)),
            ("x-delivery-limit", int(-1)),
            ("x-queue-mode", text("lazy")),
            ("x-queue-version", int(2)),
            ("x-max-age", text("7D")),
            ("x-quorum-initial-group-size", int(3)),
            ("x-queue-leader-locator", text("balanced")),
        ]);
        declared(&mut world(), DeclareQueue { arguments, ..queue("q") });
    }
}

#[test]
fn deleting_a_queue_removes_its_bindings() {
    let mut catalogue = world();
    let id = declared(&mut catalogue, queue("q"));
    declared(&mut catalogue, queue("other"));
    for binding in [
        to_queue("amq.topic", "q", "a.*"),
        to_queue("amq.direct", "q", "a"),
        to_queue("amq.direct", "other", "a"),
    ] {
        apply(&mut catalogue, Command::Bind(binding));
    }
    assert_eq!(catalogue.bindings_of_queue(id).count(), 2);
    apply(&mut catalogue, Command::DeleteQueue { queue: id, deletion: None });
    assert_eq!(catalogue.bindings("/").collect::<Vec<_>>(), [to_queue("amq.direct", "other", "a")]);
    declared(&mut catalogue, queue("q"));
    assert_eq!(routed_queues(&catalogue, "amq.direct", &["a"], &none()), ["other"]);
}

#[test]
fn bindings_that_differ_only_in_their_arguments_are_distinct() {
    let mut catalogue = world();
    declared(&mut catalogue, queue("q"));
    let plain = to_queue("amq.direct", "q", "k");
    let other = BindingRecord { arguments: table([("note", int(1))]), ..plain.clone() };
    assert!(apply(&mut catalogue, Command::Bind(plain.clone())).created);
    assert!(apply(&mut catalogue, Command::Bind(other.clone())).created);
    assert!(!apply(&mut catalogue, Command::Bind(other)).created);
    assert_eq!(routed_queues(&catalogue, "amq.direct", &["k"], &none()), ["q"]);
    apply(&mut catalogue, Command::Unbind(plain));
    assert_eq!(routed_queues(&catalogue, "amq.direct", &["k"], &none()), ["q"]);
    assert_eq!(catalogue.bindings_of_exchange("/", "amq.direct").count(), 1);
}

#[test]
fn the_deletion_of_auto_delete_exchanges_cascades() {
    let mut catalogue = world();
    let auto = |name| ExchangeRecord { auto_delete: true, ..exchange(name, ExchangeKind::Fanout) };
    for name in ["a", "b", "unused"] {
        apply(&mut catalogue, declare(auto(name)));
    }
    apply(&mut catalogue, declare(exchange("stays", ExchangeKind::Fanout)));
    let id = declared(&mut catalogue, queue("q"));
    for binding in [to_queue("b", "q", ""), to_exchange("a", "b", ""), to_exchange("stays", "a", "")] {
        apply(&mut catalogue, Command::Bind(binding));
    }
    apply(&mut catalogue, Command::DeleteQueue { queue: id, deletion: None });
    let left: Vec<_> = catalogue
        .exchanges("/")
        .map(|exchange| exchange.name.as_str())
        .filter(|name| !name.is_empty() && !name.starts_with("amq."))
        .collect();
    assert_eq!(left, ["stays", "unused"]);
    assert_eq!(catalogue.bindings("/").count(), 0);
}

#[test]
fn a_self_bound_auto_delete_exchange_is_deleted_with_its_last_binding() {
    let mut catalogue = world();
    let auto = ExchangeRecord { auto_delete: true, ..exchange("x", ExchangeKind::Fanout) };
    apply(&mut catalogue, declare(auto));
    apply(&mut catalogue, Command::Bind(to_exchange("x", "x", "")));
    apply(&mut catalogue, Command::Unbind(to_exchange("x", "x", "")));
    assert!(catalogue.exchange("/", "x").is_none());
}

#[test]
fn deleting_an_exchange_removes_its_bindings_in_both_directions() {
    let mut catalogue = world();
    apply(&mut catalogue, declare(exchange("x", ExchangeKind::Fanout)));
    let id = declared(&mut catalogue, queue("q"));
    for binding in [to_queue("x", "q", ""), to_exchange("amq.fanout", "x", ""), to_exchange("x", "x", "")] {
        apply(&mut catalogue, Command::Bind(binding));
    }
    apply(
        &mut catalogue,
        Command::DeleteExchange { vhost: "/".to_owned(), name: "x".to_owned(), if_unused: false },
    );
    assert_eq!(catalogue.bindings("/").count(), 0);
    assert_eq!(catalogue.bindings_of_queue(id).count(), 0);
    assert_eq!(catalogue.bindings_of_exchange("/", "amq.fanout").count(), 0);
}

#[test]
fn revisions_increase_only_with_a_relevant_change() {
    let mut catalogue = world();
    apply(&mut catalogue, Command::CreateVhost { name: "v".to_owned() });
    let (revision, here) = (catalogue.revision(), catalogue.topology_revision("v"));
    apply(&mut catalogue, Command::CreateVhost { name: "v".to_owned() });
    assert_eq!(catalogue.revision(), revision);
    let applied = apply(&mut catalogue, Command::DeclareQueue(queue("q")));
    assert_eq!((applied.revision, catalogue.topology_revision("/")), (revision + 1, revision + 1));
    assert_eq!(catalogue.topology_revision("v"), here);
    apply(&mut catalogue, Command::DeleteVhost { name: "v".to_owned() });
    assert_eq!(catalogue.topology_revision("v"), 0);
    apply(&mut catalogue, Command::CreateVhost { name: "v".to_owned() });
    assert!(catalogue.topology_revision("v") > here);
}

#[test]
fn deleting_a_vhost_deletes_everything_in_it() {
    let mut catalogue = world();
    apply(&mut catalogue, Command::CreateVhost { name: "v".to_owned() });
    let there = |name: &str| DeclareQueue { vhost: "v".to_owned(), ..queue(name) };
    let gone = [declared(&mut catalogue, there("a")), declared(&mut catalogue, there("b"))];
    let permissions = PermissionRecord {
        user: "guest".to_owned(),
        vhost: "v".to_owned(),
        configure: String::new(),
        write: String::new(),
        read: String::new(),
    };
    apply(&mut catalogue, Command::SetPermissions(permissions));
    let applied = apply(&mut catalogue, Command::DeleteVhost { name: "v".to_owned() });
    assert_eq!(applied.deleted_queues, gone);
    assert!(catalogue.queue_by_id(gone[0]).is_none());
    assert_eq!(catalogue.queue_count(), 0);
    assert_eq!(catalogue.permissions().count(), 1);
}

#[test]
fn a_recreated_user_has_no_permissions() {
    let mut catalogue = world();
    apply(&mut catalogue, Command::DeleteUser { name: "guest".to_owned() });
    assert!(catalogue.authenticate("guest", b"guest").is_err());
    let user = UserRecord {
        name: "guest".to_owned(),
        password_hash: String::new(),
        tags: Vec::new(),
        old_password: None,
    };
    assert!(apply(&mut catalogue, Command::PutUser(user.clone())).created);
    assert!(!apply(&mut catalogue, Command::PutUser(user.clone())).created);
    assert!(catalogue.vhost_access("guest", "/").is_err());
    let tagged = UserRecord { tags: vec!["management".to_owned()], ..user };
    apply(&mut catalogue, Command::PutUser(tagged));
    assert_eq!(catalogue.user("guest").unwrap().tags, ["management"]);
}

#[test]
fn exclusive_queues_are_deleted_when_their_connection_closes() {
    let mut catalogue = world();
    let mine = declared(&mut catalogue, exclusive("mine", owner(1, 5, 1)));
    declared(&mut catalogue, exclusive("other", owner(1, 5, 2)));
    let applied = apply(&mut catalogue, Command::ReleaseOwner { owner: owner(1, 5, 1) });
    assert_eq!(applied.deleted_queues, [mine]);
    assert_eq!(names(catalogue.queues("/")), ["other"]);
}

/// Returns a cluster of three nodes with the incarnations 10, 20 and 30. The first node has one queue of each
/// kind.
fn running_cluster() -> Catalogue {
    let mut catalogue = world();
    for (node, incarnation) in [(1, 10), (2, 20), (3, 30)] {
        apply(&mut catalogue, node_up(node, incarnation, &[]));
    }
    declared(&mut catalogue, queue("durable"));
    declared(&mut catalogue, transient("transient", 1));
    declared(&mut catalogue, exclusive("exclusive", owner(1, 10, 1)));
    declared(&mut catalogue, DeclareQueue { home: NodeId(1), ..exclusive("guest", owner(2, 20, 1)) });
    declared(&mut catalogue, transient("elsewhere", 2));
    catalogue
}

#[test]
fn a_restart_deletes_exclusive_queues_but_keeps_transient_ones_if_other_nodes_survived() {
    let mut catalogue = running_cluster();
    apply(&mut catalogue, node_up(1, 11, &[(2, 20)]));
    assert_eq!(names(catalogue.queues("/")), ["durable", "transient", "guest", "elsewhere"]);
    assert_eq!(catalogue.node(NodeId(1)).unwrap().incarnation, 11);
}

#[test]
fn a_restart_without_surviving_nodes_deletes_all_transient_queues() {
    for alive in [&[][..], &[(2, 19)], &[(1, 11)], &[(9, 20)]] {
        let mut catalogue = running_cluster();
        let applied = apply(&mut catalogue, node_up(1, 11, alive));
        assert_eq!(names(catalogue.queues("/")), ["durable", "elsewhere"], "{alive:?}");
        assert_eq!(applied.deleted_queues.len(), 3);
    }
}

#[test]
fn an_exclusive_queue_of_the_new_incarnation_survives_node_up() {
    let mut catalogue = running_cluster();
    declared(&mut catalogue, exclusive("early", owner(1, 11, 1)));
    apply(&mut catalogue, node_up(1, 11, &[(2, 20)]));
    assert_eq!(names(catalogue.queues("/")), ["durable", "transient", "guest", "elsewhere", "early"]);
}

#[test]
fn a_duplicate_node_up_deletes_nothing() {
    let mut catalogue = running_cluster();
    let before = catalogue.encode();
    apply(&mut catalogue, node_up(1, 10, &[]));
    assert_eq!(catalogue.encode(), before);
    let moved = NodeUp {
        node: NodeId(1),
        incarnation: 10,
        address: "elsewhere:1".to_owned(),
        name: "n1".to_owned(),
        http_address: Some("elsewhere:2".to_owned()),
        alive: Vec::new(),
        log_format: 1,
    };
    apply(&mut catalogue, Command::NodeUp(moved));
    assert_eq!(catalogue.node(NodeId(1)).unwrap().address, "elsewhere:1");
    assert_eq!(catalogue.queue_count(), 5);
}

#[test]
fn transient_queues_of_a_lost_node_move_and_keep_their_bindings() {
    let mut catalogue = running_cluster();
    apply(&mut catalogue, Command::Bind(to_queue("amq.fanout", "transient", "")));
    let before = catalogue.topology_revision("/");
    let id = catalogue.queue("/", "transient").unwrap().id;
    let applied = apply(&mut catalogue, Command::MoveTransient { from: NodeId(1), to: NodeId(3) });
    assert_eq!(applied.deleted_queues.len(), 1, "the exclusive queue of the lost node's connection");
    assert!(catalogue.queue("/", "exclusive").is_none());
    assert_eq!(catalogue.queue("/", "transient").unwrap().id, id);
    assert_eq!(names(catalogue.queues_of_node(NodeId(3))), ["transient", "guest"]);
    assert_eq!(catalogue.queues_of_node(NodeId(1)).count(), 0);
    assert_eq!(routed_queues(&catalogue, "amq.fanout", &[""], &none()), ["transient"]);
    assert!(catalogue.topology_revision("/") > before);
}

#[test]
fn removing_a_node_deletes_its_transient_queues() {
    let mut catalogue = running_cluster();
    let fourth = NodeRecord { zone: Some("z".to_owned()), ..node(4) };
    assert!(apply(&mut catalogue, Command::AddNode(fourth.clone())).created);
    assert!(!apply(&mut catalogue, Command::AddNode(fourth)).created);
    apply(&mut catalogue, node_up(4, 40, &[]));
    apply(&mut catalogue, Command::AddNode(NodeRecord { name: "four".to_owned(), ..node(4) }));
    let renamed = catalogue.node(NodeId(4)).unwrap();
    assert_eq!((renamed.name.as_str(), renamed.incarnation), ("four", 40));
    declared(&mut catalogue, transient("t4", 4));
    let applied = apply(&mut catalogue, Command::RemoveNode { node: NodeId(4) });
    assert_eq!(applied.deleted_queues.len(), 1);
    assert!(catalogue.node(NodeId(4)).is_none());
}

#[test]
fn a_shards_replicas_can_be_set() {
    let mut catalogue = world();
    let record = warren_catalogue::ShardRecord {
        shard: ShardId(2),
        replicas: vec![NodeId(3), NodeId(1)],
        preferred: NodeId(1),
    };
    apply(&mut catalogue, Command::SetShardReplicas(record.clone()));
    assert_eq!(catalogue.shard(ShardId(2)), Some(&record));
    let revision = catalogue.revision();
    apply(&mut catalogue, Command::SetShardReplicas(record));
    assert_eq!(catalogue.revision(), revision);
}

#[test]
fn a_deduplication_policy_is_refused_until_every_node_accepts_it() {
    use warren_proto::catalogue::{ApplyTo, PolicyRecord};

    let mut catalogue = running_cluster();
    let mut definition = warren_types::FieldTable::default();
    definition.insert("deduplication-scope".into(), warren_types::AMQPValue::LongString("queue".into()));
    let set = Command::SetPolicy(PolicyRecord {
        reach: warren_catalogue::PolicyReach::Legacy,
        vhost: "/".to_owned(),
        name: "p".to_owned(),
        pattern: String::new(),
        apply_to: ApplyTo::Queues,
        priority: 0,
        definition,
        operator: false,
    });
    let started = catalogue.nodes().filter(|node| node.incarnation > 0);
    let nodes: Vec<(u64, u64)> = started.map(|node| (node.id.0, node.incarnation)).collect();
    assert!(nodes.len() > 1);
    for (node, incarnation) in nodes {
        assert!(catalogue.apply(&set).unwrap_err().text.contains("is upgraded"));
        let Command::NodeUp(up) = node_up(node, incarnation, &[]) else { panic!() };
        let log_format = warren_types::log_format::DEDUPLICATION_POLICIES;
        apply(&mut catalogue, Command::NodeUp(NodeUp { log_format, ..up }));
    }
    apply(&mut catalogue, set);
}
