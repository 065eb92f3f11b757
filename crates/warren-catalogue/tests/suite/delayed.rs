//! Exchanges of type `x-delayed-message`: how they route, and the argument that they need.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "test code")]

use crate::upgrade::{restart_all, world_at};
use crate::world::*;
use warren_catalogue::routing::{RouteInput, RouteSet};
use warren_catalogue::{Catalogue, ExchangeKind, ExchangeRecord};
use warren_proto::catalogue::Command;
use warren_types::FieldTable;

fn delayed(arguments: FieldTable) -> ExchangeRecord {
    ExchangeRecord { arguments, ..exchange("later", ExchangeKind::DelayedMessage) }
}

#[test]
fn a_delayed_exchange_routes_like_its_delayed_type() {
    for (inner, key) in [("direct", "a.b"), ("topic", "a.*"), ("fanout", "anything")] {
        let mut catalogue = world();
        apply(&mut catalogue, declare(delayed(table([("x-delayed-type", text(inner))]))));
        declared(&mut catalogue, queue("q"));
        apply(&mut catalogue, Command::Bind(to_queue("later", "q", key)));
        assert_eq!(routed_queues(&catalogue, "later", &["a.b"], &none()), ["q"], "{inner}");
    }
}

#[test]
fn downstream_queues_are_delayed_unless_another_route_exists() {
    let mut catalogue = world();
    apply(&mut catalogue, declare(delayed(table([("x-delayed-type", text("fanout"))]))));
    let arguments = table([("alternate-exchange", text("later"))]);
    apply(&mut catalogue, declare(ExchangeRecord { arguments, ..exchange("first", ExchangeKind::Direct) }));
    let both = declared(&mut catalogue, queue("both"));
    let behind = declared(&mut catalogue, queue("behind"));
    for binding in [
        to_queue("later", "both", ""),
        to_queue("later", "behind", ""),
        to_queue("first", "both", "k"),
        to_exchange("first", "later", "k"),
    ] {
        apply(&mut catalogue, Command::Bind(binding));
    }
    let later = |exchange, key| {
        let mut set = RouteSet::default();
        catalogue.route("/", exchange, RouteInput::new(&[key], &|| None), &mut set).unwrap();
        assert_eq!(set.len(), 2);
        [both, behind].map(|queue| set.is_delayed(queue))
    };
    assert_eq!(later("later", "k"), [true, true]);
    assert_eq!(later("first", "k"), [false, true]);
    assert_eq!(later("first", "other"), [true, true], "through the alternate exchange");
}

#[test]
fn the_delayed_type_is_required_and_must_be_another_type() {
    let arguments = [
        none(),
        table([("x-delayed-type", int(1))]),
        table([("x-delayed-type", text("nonsense"))]),
        table([("x-delayed-type", text("x-delayed-message"))]),
    ];
    for arguments in arguments {
        let refusal = refused(&mut world(), declare(delayed(arguments)));
        assert!(refusal.contains("'x-delayed-type' must be an existing exchange type"), "{refusal}");
    }
}

fn holding_queues(catalogue: &Catalogue, exchange: &str, key: &str) -> usize {
    let mut set = RouteSet::default();
    catalogue.route("/", exchange, RouteInput::new(&[key], &|| None), &mut set).unwrap();
    set.holding_queues().len()
}

#[test]
fn a_message_is_held_only_if_it_reaches_no_queue_behind_the_exchange() {
    let mut catalogue = world_at(12);
    apply(&mut catalogue, declare(delayed(table([("x-delayed-type", text("direct"))]))));
    declared(&mut catalogue, queue("q"));
    for binding in [
        to_queue("later", "q", "bound"),
        to_exchange("later", "amq.direct", "dead end"),
        to_exchange("later", "amq.topic", "shared"),
        to_exchange("amq.fanout", "later", ""),
        to_exchange("amq.fanout", "amq.topic", ""),
        to_queue("amq.topic", "q", "#"),
    ] {
        apply(&mut catalogue, Command::Bind(binding));
    }
    for exchange in ["later", "amq.fanout"] {
        let held =
            ["bound", "shared", "dead end", "unbound"].map(|key| holding_queues(&catalogue, exchange, key));
        assert_eq!(held, [0, 0, 1, 1], "{exchange}");
    }
}

#[test]
fn a_holding_queue_starts_with_the_log_format_and_ends_with_its_exchange() {
    let mut catalogue = world_at(11);
    apply(&mut catalogue, declare(delayed(table([("x-delayed-type", text("direct"))]))));
    assert_eq!(holding_queues(&catalogue, "later", "k"), 0);
    restart_all(&mut catalogue, 12);
    let mut catalogue = Catalogue::decode(&catalogue.encode()).unwrap();
    assert_eq!(holding_queues(&catalogue, "later", "k"), 1);
    assert!(routed_queues(&catalogue, "", &["amq.rabbitmq.delayed.later"], &none()).is_empty());
    let delete =
        Command::DeleteExchange { vhost: "/".to_owned(), name: "later".to_owned(), if_unused: false };
    assert_eq!(apply(&mut catalogue, delete).deleted_queues.len(), 1);
}

#[test]
fn the_deletion_of_a_holding_queue_takes_its_exchange_unless_that_is_bound() {
    let mut catalogue = world_at(12);
    apply(&mut catalogue, declare(delayed(table([("x-delayed-type", text("direct"))]))));
    declared(&mut catalogue, queue("q"));
    let holding = |catalogue: &Catalogue| catalogue.holding_queue("/", "later").unwrap().id;
    let first = holding(&catalogue);
    apply(&mut catalogue, Command::Bind(to_queue("later", "q", "k")));
    apply(&mut catalogue, Command::DeleteQueue { queue: first, deletion: None });
    let second = holding(&catalogue);
    assert_ne!(first, second);
    apply(&mut catalogue, Command::Unbind(to_queue("later", "q", "k")));
    apply(&mut catalogue, Command::DeleteQueue { queue: second, deletion: None });
    assert!(catalogue.exchange("/", "later").is_none());
}
