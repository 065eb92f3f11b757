//! Pairing two clusters, mirroring the primary's definitions, and changes of role.

use proptest::prelude::*;
use warren_catalogue::{Catalogue, LOG_FORMAT, UPGRADE_HOLD};
use warren_proto::catalogue::{Command, Form, NodeUp, ParameterRecord};
use warren_proto::standby::change::Kind;
use warren_proto::standby::{
    Announcement, Change, Identity, Item, Items, Offer, Peer, PeerUpdate, Role, Succession,
};
use warren_types::log_format::{MINIMUM_LOG_FORMAT, RELEASE_0_3, STANDBY as STANDBY_FORMAT};
use warren_types::{NodeId, QueueHost};

use crate::world::{
    apply, declared, exclusive, form, node, node_up, owner, queue, refused, transient, world,
};

fn change(catalogue: &Catalogue, kind: Kind) -> Command {
    let epoch = catalogue.pairing().map_or(0, |pairing| pairing.epoch);
    Command::decode(&Command::Standby(Box::new(Change { epoch, kind: Some(kind) })).encode()).unwrap()
}

fn run(catalogue: &mut Catalogue, kind: Kind) {
    apply(catalogue, change(catalogue, kind));
}

fn refusal(catalogue: &mut Catalogue, kind: Kind) -> String {
    refused(catalogue, change(catalogue, kind))
}

fn identified(mut catalogue: Catalogue) -> Catalogue {
    let identity = Identity { certificate: "certificate".into(), key: "private key".into() };
    run(&mut catalogue, Kind::Identify(identity));
    catalogue
}

/// Returns an empty cluster whose nodes differ from those of [`world`].
fn other_cluster(cluster_id: u64, shards: u32) -> Catalogue {
    let Command::Form(form) = form(1, shards) else { panic!() };
    let mut catalogue = Catalogue::new();
    apply(&mut catalogue, Command::Form(Form { cluster_id, nodes: vec![node(101), node(102)], ..form }));
    identified(catalogue)
}

fn peer(catalogue: &Catalogue) -> Option<Peer> {
    Some(Peer { cluster: catalogue.cluster().unwrap().id, ..Peer::default() })
}

fn offer(standby: &Catalogue) -> Kind {
    Kind::Accept(Offer { standby: peer(standby), ..Offer::default() })
}

fn announcement(from: &Catalogue, to: &Catalogue, is_acceptance: bool) -> Announcement {
    let pairing = from.pairing().unwrap();
    let (receiver, succession) = (to.cluster().unwrap().id, pairing.succession.clone());
    Announcement {
        sender: peer(from),
        receiver,
        epoch: pairing.epoch,
        succession,
        is_acceptance,
        ..Default::default()
    }
}

fn pair(shards: u32) -> (Catalogue, Catalogue) {
    let (mut primary, mut standby) = (identified(world()), other_cluster(900, shards));
    run(&mut primary, offer(&standby));
    let acceptance = announcement(&primary, &standby, true);
    run(&mut standby, Kind::Follow(acceptance));
    (primary, standby)
}

fn copy(primary: &Catalogue, standby: &mut Catalogue) {
    let payload = primary.freeze().encode_without_key();
    assert!(!payload.windows(11).any(|bytes| bytes == b"private key"));
    run(standby, Kind::Grow(primary.shard_count()));
    let (first, second) = payload.split_at(payload.len() / 2);
    for (part, number) in [(first, 1), (second, 2)] {
        let (payload, has_more) = (part.to_vec().into(), number == 1);
        let item = Item { payload, is_catalogue: true, has_more, number, ..Item::default() };
        run(standby, Kind::Apply(Items { items: vec![item] }));
        *standby = Catalogue::decode(&standby.encode()).unwrap();
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: proptest::test_runner::RngSeed::Fixed(52), ..ProptestConfig::default() })]

    #[test]
    fn a_standby_with_other_nodes_and_shards_reaches_the_same_definitions(
        before in crate::log::log(),
        after in crate::log::log(),
        shards in 1_u32..8,
    ) {
        let (mut primary, mut standby) = pair(shards);
        before.iter().for_each(|command| drop(primary.apply(command)));
        copy(&primary, &mut standby);
        for (command, number) in after.iter().zip(3..) {
            drop(primary.apply(command));
            let items = Items { items: vec![Item { payload: command.encode(), number, ..Item::default() }] };
            run(&mut standby, Kind::Apply(items.clone()));
            if number % 16 == 0 {
                apply(&mut standby, node_up(101, number, &[]));
                standby = Catalogue::decode(&standby.encode()).unwrap();
                let repeated = change(&standby, Kind::Apply(items));
                prop_assert_eq!(standby.revision(), apply(&mut standby, repeated).revision);
            }
        }
        prop_assert_eq!(standby.freeze().hash_definitions(), primary.freeze().hash_definitions());
        run(&mut standby, Kind::Promote(Succession::default()));
        prop_assert_eq!(standby.check_invariants(), Ok(()));
        let own = standby.shards().map(|shard| QueueHost::Shard(shard.shard));
        let own = own.chain(standby.nodes().flat_map(|node| QueueHost::all_on(node.id)));
        prop_assert_eq!(own.map(|host| standby.queues_of_host(host).count()).sum::<usize>(), standby.queue_count());
    }
}

#[test]
fn a_promotion_keeps_durable_queues_and_recreates_or_deletes_transient_ones() {
    let (mut primary, mut standby) = pair(2);
    let durable = declared(&mut primary, queue("durable"));
    declared(&mut primary, transient("transient", 1));
    declared(&mut primary, exclusive("exclusive", owner(2, 0, 1)));
    copy(&primary, &mut standby);
    assert!(
        refused(&mut standby, Command::DeleteQueue { queue: durable, deletion: None })
            .contains("is a standby")
    );
    let promote = change(&standby, Kind::Promote(Succession::default()));
    apply(&mut standby, promote.clone());
    assert!(refused(&mut standby, promote).contains("epoch 1 has ended"));
    assert_eq!(standby.queue("/", "durable"), primary.queue("/", "durable"));
    assert_eq!(
        standby.queue("/", "transient").unwrap().host,
        QueueHost::Node(NodeId(101), Default::default())
    );
    assert_eq!(standby.queue("/", "exclusive"), None);
}

#[test]
fn a_cluster_with_data_follows_only_after_it_is_fenced_and_the_operator_asks() {
    let (mut primary, mut standby) = pair(4);
    declared(&mut primary, queue("orders"));
    run(&mut standby, Kind::Promote(Succession::default()));
    let (announced, accepted) =
        (announcement(&standby, &primary, false), announcement(&standby, &primary, true));
    assert!(refusal(&mut primary, Kind::Follow(accepted.clone())).contains("cannot follow"));
    run(&mut primary, Kind::Fence(announced.clone()));
    assert!(refused(&mut primary, Command::DeclareQueue(queue("new"))).contains("fenced"));
    assert!(refusal(&mut primary, Kind::Follow(announced)).contains("cannot follow"));
    run(&mut primary, Kind::Follow(accepted));
    assert_eq!((primary.role(), primary.pairing().unwrap().epoch), (Role::Standby, 2));
}

#[test]
fn wrong_pairings_are_refused() {
    let (mut primary, _) = pair(4);
    let mut third = other_cluster(901, 1);
    assert!(refusal(&mut primary, offer(&third)).contains("already has a standby"));
    let itself = offer(&third);
    assert!(refusal(&mut third, itself).contains("its own standby"));
    declared(&mut third, queue("orders"));
    let acceptance = announcement(&primary, &third, true);
    assert!(refusal(&mut third, Kind::Follow(acceptance)).contains("has queue 'orders'"));
}

#[test]
fn a_delayed_request_does_not_restart_an_aborted_promotion() {
    let (mut primary, _) = pair(4);
    run(&mut primary, Kind::SetAttempt(1));
    declared(&mut primary, queue("while-draining"));
    run(&mut primary, Kind::Freeze(1));
    assert!(refused(&mut primary, Command::DeclareQueue(queue("frozen"))).contains("handing over"));
    run(&mut primary, Kind::SetAttempt(2));
    run(&mut primary, Kind::SetAttempt(1));
    assert_eq!(primary.role(), Role::Primary);
}

#[test]
fn the_standby_refuses_what_the_frozen_primary_has_refused() {
    let (mut primary, mut standby) = pair(4);
    copy(&primary, &mut standby);
    let log = [
        change(&primary, Kind::SetAttempt(1)),
        change(&primary, Kind::Freeze(1)),
        Command::DeclareQueue(queue("refused")),
        change(&primary, Kind::SetAttempt(2)),
        Command::DeclareQueue(queue("accepted")),
    ];
    for (command, number) in log.iter().zip(3..) {
        drop(primary.apply(command));
        let items = vec![Item { payload: command.encode(), number, ..Item::default() }];
        run(&mut standby, Kind::Apply(Items { items }));
        standby = Catalogue::decode(&standby.encode()).unwrap();
    }
    assert_eq!((standby.role(), standby.queue("/", "refused")), (Role::Standby, None));
    assert_eq!(standby.queue("/", "accepted").unwrap(), primary.queue("/", "accepted").unwrap());
}

#[test]
fn a_newer_format_waits_for_the_standby() {
    let (mut primary, _) = pair(4);
    let Command::NodeUp(up) = node_up(1, 1, &[]) else { panic!() };
    apply(&mut primary, Command::NodeUp(NodeUp { log_format: STANDBY_FORMAT + 1, ..up }));
    assert_eq!(primary.usable_log_format(), STANDBY_FORMAT);
    run(&mut primary, Kind::Update(PeerUpdate { log_format: STANDBY_FORMAT + 1, ..PeerUpdate::default() }));
    assert_eq!(primary.usable_log_format(), STANDBY_FORMAT + 1);
}

#[test]
fn a_restored_backup_is_unpaired() {
    let (primary, standby) = pair(4);
    let restored = primary.into_single_node(&node(9), 77).unwrap();
    assert!(restored.pairing().is_some_and(|pairing| pairing.peer.is_none() && pairing.identity.is_none()));
    assert!(standby.into_single_node(&node(9), 77).is_err());
}

#[test]
fn a_held_cluster_changes_nothing_until_it_is_released_or_follows() {
    let held = || {
        let Command::Form(form) = form(1, 4) else { panic!() };
        let command = Command::Form(Form { cluster_id: 900, is_held: true, ..form });
        let mut catalogue = Catalogue::new();
        apply(&mut catalogue, Command::decode(&command.encode()).unwrap());
        identified(Catalogue::decode(&catalogue.encode()).unwrap())
    };
    let (mut primary, mut released, mut standby) = (identified(world()), held(), held());
    assert!(refused(&mut released, Command::DeclareQueue(queue("new"))).contains("held"));
    assert!(refusal(&mut released, offer(&primary)).contains("held"));
    for _ in 0..2 {
        run(&mut released, Kind::Release(true));
        assert_eq!(released.role(), Role::Primary);
    }

    run(&mut primary, offer(&standby));
    let acceptance = announcement(&primary, &standby, true);
    run(&mut standby, Kind::Follow(acceptance));
    assert!(refusal(&mut standby, Kind::Release(true)).contains("standby"));
}

#[test]
fn no_feature_pauses_until_a_new_standby_reports_an_older_format() {
    let mut primary = identified(world());
    for node in 1..=3 {
        let Command::NodeUp(up) = node_up(node, 1, &[]) else { panic!() };
        apply(&mut primary, Command::NodeUp(NodeUp { log_format: LOG_FORMAT, ..up }));
    }
    let standby = other_cluster(900, 4);
    run(&mut primary, offer(&standby));
    assert_eq!(primary.usable_log_format(), LOG_FORMAT);
    run(&mut primary, Kind::Update(PeerUpdate { log_format: STANDBY_FORMAT, ..PeerUpdate::default() }));
    run(&mut primary, offer(&standby));
    assert_eq!(primary.usable_log_format(), STANDBY_FORMAT);
}

#[test]
fn a_copied_hold_ends_when_the_primary_has_enabled_a_newer_format() {
    let (mut primary, mut standby) = pair(4);
    let (name, value) = (UPGRADE_HOLD.to_owned(), STANDBY_FORMAT.to_string());
    let hold = ParameterRecord { vhost: None, component: String::new(), name, value };
    apply(&mut primary, Command::SetParameter(hold));
    copy(&primary, &mut standby);
    assert_eq!(standby.log_format_to_announce(), MINIMUM_LOG_FORMAT);
    run(&mut standby, Kind::Update(PeerUpdate { log_format: LOG_FORMAT, ..PeerUpdate::default() }));
    assert_eq!(standby.log_format_to_announce(), LOG_FORMAT);
}

#[test]
fn a_history_continues_while_a_new_standby_has_not_reported_its_format() {
    let mut primary = identified(world());
    for node in 1..=3 {
        let Command::NodeUp(up) = node_up(node, 1, &[]) else { panic!() };
        apply(&mut primary, Command::NodeUp(NodeUp { log_format: RELEASE_0_3, ..up }));
    }
    let mut declare = queue("q");
    declare.arguments.insert("x-history-ttl".into(), warren_types::AMQPValue::LongLongInt(7));
    let id = declared(&mut primary, declare);
    run(&mut primary, offer(&other_cluster(900, 4)));
    assert!(primary.history_limits(id).is_some());
    assert_eq!(primary.usable_log_format(), RELEASE_0_3);
}

#[test]
fn a_new_standby_accepts_the_release_of_its_primary() {
    let (mut primary, mut standby) = pair(4);
    for (catalogue, nodes, log_format) in [(&mut primary, 1..=3, 11), (&mut standby, 101..=102, 12)] {
        for node in nodes {
            let Command::NodeUp(up) = node_up(node, 1, &[]) else { panic!() };
            apply(catalogue, Command::NodeUp(NodeUp { log_format, ..up }));
        }
    }
    copy(&primary, &mut standby);
    assert_eq!((standby.enabled_log_format(), standby.minimum_log_format(12)), (11, 11));
}
