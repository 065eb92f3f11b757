//! Tests for `x-recent-history` exchanges: routing, and the creation and deletion of history queues.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "test code")]

use crate::world::*;
use warren_catalogue::routing::{RouteInput, RouteSet};
use warren_catalogue::{Catalogue, ExchangeKind, ExchangeRecord, queue_settings};
use warren_proto::catalogue::{ApplyTo, Command, PolicyRecord};
use warren_types::{AMQPValue, FieldTable, QueueId, QueueSettings, StreamSettings};

fn history_exchange(arguments: FieldTable) -> ExchangeRecord {
    ExchangeRecord { arguments, ..exchange("news", ExchangeKind::RecentHistory) }
}

/// Returns a catalogue with one `x-recent-history` exchange, and the id of its history queue.
fn with_history(arguments: FieldTable) -> (Catalogue, QueueId) {
    let mut catalogue = world();
    apply(&mut catalogue, declare(history_exchange(arguments)));
    let history = catalogue.history("/", "news").unwrap().id;
    (catalogue, history)
}

fn routed_histories(catalogue: &Catalogue, exchange: &str, headers: &FieldTable) -> Vec<QueueId> {
    let mut set = RouteSet::default();
    let headers = || Some(headers.clone());
    catalogue.route("/", exchange, RouteInput::new(&["k"], &headers), &mut set).unwrap();
    assert!(set.is_message_dependent(), "whether it is kept depends on the message");
    set.histories().map(|(_, queue)| queue).collect()
}

#[test]
fn routes_like_fanout_and_honours_the_no_store_header() {
    let (mut catalogue, history) = with_history(none());
    assert_eq!(
        routed_queues(&catalogue, "news", &["k"], &none()),
        [] as [&str; 0],
        "the history is not a visible queue"
    );
    assert_eq!(routed_histories(&catalogue, "news", &none()), [history]);
    declared(&mut catalogue, queue("q"));
    apply(&mut catalogue, Command::Bind(to_queue("news", "q", "another")));
    assert_eq!(routed_queues(&catalogue, "news", &["k"], &none()), ["q"]);
    let no_store = |value| table([("x-recent-history-no-store", value)]);
    assert_eq!(routed_histories(&catalogue, "news", &no_store(AMQPValue::Boolean(true))), [] as [QueueId; 0]);
    // STOMP headers are always text.
    assert_eq!(routed_histories(&catalogue, "news", &no_store(text("true"))), [] as [QueueId; 0]);
    for other in [AMQPValue::Boolean(false), text("false"), int(1)] {
        assert_eq!(routed_histories(&catalogue, "news", &no_store(other)), [history]);
    }
}

#[test]
fn messages_routed_through_another_exchange_are_kept_too() {
    let (mut catalogue, history) = with_history(none());
    apply(&mut catalogue, declare(exchange("all", ExchangeKind::Fanout)));
    apply(&mut catalogue, Command::Bind(to_exchange("all", "news", "")));
    assert_eq!(routed_histories(&catalogue, "all", &none()), [history]);
}

#[test]
fn the_length_must_be_a_positive_signed_integer() {
    let length = |value| table([("x-recent-history-length", value)]);
    let refusals = [
        (int(0), "0"),
        (int(-3), "-3"),
        (text("5"), "<<\"5\">>"),
        (AMQPValue::Boolean(true), "true"),
        (AMQPValue::LongUInt(5), "5"),
    ];
    for (value, shown) in refusals {
        let expected =
            format!("406 Invalid argument {shown}, 'x-recent-history-length' must be a positive integer");
        assert_eq!(refused(&mut world(), declare(history_exchange(length(value)))), expected);
    }
    for value in [int(7), AMQPValue::ShortShortInt(7), AMQPValue::ShortInt(7), AMQPValue::LongLongInt(7)] {
        assert_eq!(history_length(length(value)), 7);
    }
    assert_eq!(history_length(none()), 20);
}

fn settings_of(catalogue: &Catalogue, queue: QueueId) -> QueueSettings {
    queue_settings(&catalogue.effective_arguments(catalogue.queue_by_id(queue).unwrap()))
}

fn history_length(arguments: FieldTable) -> u64 {
    let (catalogue, history) = with_history(arguments);
    let settings = settings_of(&catalogue, history);
    let Some(StreamSettings { max_age_ms: None, max_messages: Some(count) }) = settings.stream else {
        panic!("{settings:?}");
    };
    count
}

#[test]
fn the_history_is_always_deleted_with_the_exchange() {
    let (mut deleted, history) = with_history(none());
    let delete = Command::DeleteExchange { vhost: "/".to_owned(), name: "news".to_owned(), if_unused: false };
    assert_eq!(apply(&mut deleted, delete).deleted_queues, [history]);

    let unused = |end: fn(&mut Catalogue) -> Vec<QueueId>| {
        let mut catalogue = world();
        apply(&mut catalogue, declare(ExchangeRecord { auto_delete: true, ..history_exchange(none()) }));
        let history = catalogue.history("/", "news").unwrap().id;
        declared(&mut catalogue, exclusive("q", owner(1, 1, 1)));
        apply(&mut catalogue, Command::Bind(to_queue("news", "q", "")));
        assert!(end(&mut catalogue).contains(&history));
        assert_eq!(catalogue.queue_by_id(history), None);
        catalogue.check_invariants().unwrap();
    };
    unused(|catalogue| apply(catalogue, Command::Unbind(to_queue("news", "q", ""))).deleted_queues);
    unused(|catalogue| apply(catalogue, Command::ReleaseOwner { owner: owner(1, 1, 1) }).deleted_queues);
    unused(|catalogue| apply(catalogue, Command::DeleteVhost { name: "/".to_owned() }).deleted_queues);
}

#[test]
fn the_history_is_hidden_from_limits_lookups_and_policies() {
    let (mut catalogue, history) = with_history(none());
    let spec = catalogue.queue_by_id(history).unwrap().clone();
    assert_eq!(catalogue.queue("/", &spec.name), None);
    assert_eq!(routed_queues(&catalogue, "", &[&spec.name], &none()), [] as [&str; 0]);
    let settings = settings_of(&catalogue, history);
    apply(
        &mut catalogue,
        Command::SetPolicy(PolicyRecord {
            reach: warren_catalogue::PolicyReach::Legacy,
            vhost: "/".to_owned(),
            name: "all".to_owned(),
            operator: false,
            pattern: ".*".to_owned(),
            apply_to: ApplyTo::All,
            priority: 1,
            definition: table([("expires", int(1)), ("max-length-bytes", int(1))]),
        }),
    );
    assert_eq!(settings_of(&catalogue, history), settings);
}

#[test]
fn a_snapshot_keeps_exchange_and_history_together() {
    let (catalogue, history) = with_history(table([("x-recent-history-length", int(7))]));
    let restored = Catalogue::decode(&catalogue.encode()).unwrap();
    restored.check_invariants().unwrap();
    assert_eq!(restored.fingerprint(), catalogue.fingerprint());
    assert_eq!(routed_histories(&restored, "news", &none()), [history]);
}

#[test]
fn redeclaring_creates_no_second_history() {
    let (mut catalogue, history) = with_history(none());
    apply(&mut catalogue, declare(history_exchange(none())));
    assert_eq!(catalogue.history("/", "news").unwrap().id, history);
    assert_eq!(catalogue.queue_count(), 1);
}
