//! Tests for the settings of message groups, rates, message keys and backoff: their values, their precedence,
//! their conflicts, and the logs of older releases.

use crate::world::*;
use warren_catalogue::{
    AWAITS_BACKLOG, ApplyTo, Catalogue, ParameterRecord, PolicyRecord, adapt_to_default_type, check_new_queue,
};
use warren_proto::catalogue::{Command, DeclareQueue, NodeUp};
use warren_types::groups::{GroupBy, GroupLimits, Grouping, Rate};
use warren_types::log_format::GROUPS as GROUPS_FORMAT;
use warren_types::{AMQPValue, FieldTable, QueueSettings, RetryScope, table::DecimalValue};

/// Parses `KEY=VALUE` pairs, separated by spaces. A value that is not a number or a boolean is a string.
fn fields(pairs: &str) -> FieldTable {
    let mut table = FieldTable::default();
    for (key, value) in pairs.split_whitespace().map(|pair| pair.split_once('=').unwrap()) {
        let number = value.parse().map(int).or_else(|_| value.parse().map(AMQPValue::Double)).ok();
        let typed = number.or_else(|| value.parse().map(AMQPValue::Boolean).ok());
        table.insert(key.into(), typed.unwrap_or_else(|| text(value.trim_matches('\''))));
    }
    table
}

fn start(catalogue: &mut Catalogue, node: u64, log_format: u32) {
    let Command::NodeUp(up) = node_up(node, log_format.into(), &[]) else { panic!() };
    apply(catalogue, Command::NodeUp(NodeUp { log_format, ..up }));
}

/// A cluster whose node 3 has this format, and whose other nodes are upgraded.
fn cluster(last_format: u32) -> Catalogue {
    let mut catalogue = world();
    for (node, format) in [(1, GROUPS_FORMAT), (2, GROUPS_FORMAT), (3, last_format)] {
        start(&mut catalogue, node, format);
    }
    catalogue
}

fn with_queue(last_format: u32, arguments: &str) -> Catalogue {
    let mut catalogue = cluster(last_format);
    declared(&mut catalogue, declaration(arguments));
    catalogue
}

fn declaration(arguments: &str) -> DeclareQueue {
    DeclareQueue { arguments: fields(arguments), ..queue("q") }
}

fn policy(name: &str, priority: i64, definition: &str) -> PolicyRecord {
    let (vhost, pattern, definition) = ("/".to_owned(), String::new(), fields(definition));
    PolicyRecord {
        reach: warren_catalogue::PolicyReach::Legacy,
        vhost,
        name: name.to_owned(),
        pattern,
        apply_to: ApplyTo::Queues,
        priority,
        definition,
        operator: false,
    }
}

fn operator(definition: &str) -> PolicyRecord {
    PolicyRecord { operator: true, ..policy("op", 0, definition) }
}

fn settings(catalogue: &Catalogue) -> QueueSettings {
    catalogue.queue_settings(catalogue.queue("/", "q").unwrap())
}

fn conflict(catalogue: &Catalogue) -> Option<String> {
    catalogue.policy_conflict(catalogue.queue("/", "q").unwrap())
}

fn rate(per_second: f64) -> Option<Rate> {
    Some(Rate::from_per_second(per_second).unwrap())
}

#[test]
fn every_argument_and_policy_key_maps_to_its_setting() {
    let keys = "group-by=header:tenant group-concurrency=3 group-rate=0.5 group-max-length=7 \
                group-on-failure=hold delivery-rate=100 message-keys=true delayed-retry-min=10 \
                delayed-retry-multiplier=1.5 delayed-retry-jitter=0.25";
    let arguments: String = keys.split_whitespace().map(|pair| format!("x-{pair} ")).collect();
    let declare = declaration(&arguments);
    check_new_queue(&declare, &declare.arguments).unwrap();
    let found = settings(&with_queue(GROUPS_FORMAT, &arguments));
    let limits = GroupLimits { concurrency: 3, rate: rate(0.5), max_length: Some(7) };
    let grouping = Grouping { by: GroupBy::Header("tenant".into()), limits, holds_on_failure: true };
    assert_eq!(found.grouping.as_deref(), Some(&grouping));
    assert_eq!((found.delivery_rate, found.has_message_keys), (rate(100.0), true));
    let retry = found.delayed_retry.unwrap();
    assert_eq!((retry.scope, retry.min_ms, retry.max_ms), (RetryScope::All, 10, 86_400_000));
    assert_eq!((retry.multiplier_permille, retry.jitter_permille), (Some(1500), 250));

    let mut catalogue = with_queue(GROUPS_FORMAT, "");
    apply(&mut catalogue, Command::SetPolicy(policy("p", 0, keys)));
    assert_eq!((settings(&catalogue), conflict(&catalogue)), (found, None));
}

#[test]
fn a_fraction_has_the_same_value_in_every_type() {
    let declare = |value| DeclareQueue { arguments: table([("x-delivery-rate", value)]), ..queue("q") };
    let decimal = AMQPValue::DecimalValue(DecimalValue { scale: 1, value: 1001 });
    let values = [AMQPValue::Float(100.1), AMQPValue::Double(100.1), decimal, text("100.1")];
    for first in &values {
        let mut catalogue = cluster(GROUPS_FORMAT);
        declared(&mut catalogue, declare(first.clone()));
        assert_eq!(settings(&catalogue).delivery_rate, rate(100.1), "{first:?}");
        values
            .iter()
            .for_each(|again| drop(apply(&mut catalogue, Command::DeclareQueue(declare(again.clone())))));
        for other in [declare(int(100)), declare(text("fast")), queue("q")] {
            let error = refused(&mut catalogue, Command::DeclareQueue(other));
            assert!(error.contains("inequivalent arg 'x-delivery-rate'"), "{error}");
        }
    }
}

#[test]
fn the_stricter_limit_wins() {
    let limits = |concurrency, rate| GroupLimits { concurrency, rate, max_length: None };
    for (argument, user, cap, expected) in [
        ("", "", "", limits(1, None)),
        ("", "group-concurrency=5", "", limits(5, None)),
        ("x-group-concurrency=0", "group-concurrency=5", "", limits(5, None)),
        ("x-group-concurrency=2", "group-concurrency=0", "group-concurrency=0", limits(2, None)),
        ("x-group-concurrency=9", "group-concurrency=5", "group-concurrency=7", limits(5, None)),
        ("x-group-concurrency=0", "", "group-concurrency=7", limits(7, None)),
        ("", "group-concurrency=0", "group-concurrency=7", limits(7, None)),
        ("", "", "group-concurrency=7", limits(1, None)),
        ("x-group-rate='2.5'", "group-rate=10", "", limits(1, rate(2.5))),
        ("x-group-rate=3", "group-rate=0.5", "group-rate=2", limits(1, rate(0.5))),
        ("x-group-rate=3", "group-rate=4", "group-rate=2.5", limits(1, rate(2.5))),
    ] {
        let mut catalogue = with_queue(GROUPS_FORMAT, &format!("x-group-by=routing-key {argument}"));
        apply(&mut catalogue, Command::SetPolicy(policy("p", 0, &format!("group-by=header:h {user}"))));
        apply(&mut catalogue, Command::SetPolicy(operator(&format!("max-length=9 {cap}"))));
        let grouping = settings(&catalogue).grouping.unwrap();
        assert_eq!(
            (grouping.by, grouping.limits),
            (GroupBy::RoutingKey, expected),
            "{argument}, {user}, {cap}"
        );
    }
}

#[test]
fn a_conflicting_policy_gives_way_to_the_next_one() {
    for (arguments, definition, cause) in [
        ("x-max-priority=5", "group-by=routing-key", "group-by cannot be combined with x-max-priority"),
        ("", "group-rate=1", "group-rate requires group-by, which neither the policy nor the queue sets"),
        (
            "x-message-deduplication=true",
            "message-keys=true",
            "message-keys cannot be combined with x-message-deduplication",
        ),
        (
            "x-message-keys=true",
            "x-message-deduplication=true",
            "message-keys cannot be combined with x-message-deduplication",
        ),
        ("x-queue-type=stream", "delivery-rate=1", "stream queues do not support delivery-rate"),
        ("", "group-by=routing-key delivery-limit=3", "classic queues do not support delivery-limit"),
    ] {
        let mut catalogue = with_queue(GROUPS_FORMAT, arguments);
        apply(&mut catalogue, Command::SetPolicy(policy("low", 0, "max-length-bytes=5")));
        let before = settings(&catalogue);
        apply(
            &mut catalogue,
            Command::SetPolicy(policy("p", 1, &format!("max-length-bytes=1 {definition}"))),
        );
        assert_eq!(settings(&catalogue), before, "{definition}");
        assert_eq!(conflict(&catalogue), Some(format!("Policy 'p' is not applied: {cause}.")));
        apply(&mut catalogue, Command::SetPolicy(policy("high", 2, "max-length-bytes=6")));
        assert_eq!(conflict(&catalogue), None, "{definition}");
    }
}

#[test]
fn an_operator_policy_with_group_limits_still_limits_other_queues() {
    let mut catalogue = with_queue(GROUPS_FORMAT, "");
    apply(&mut catalogue, Command::SetPolicy(operator("group-rate=1 max-length=9")));
    assert_eq!(settings(&catalogue), QueueSettings { max_length: Some(9), ..QueueSettings::default() });
    assert_eq!(conflict(&catalogue), None);
}

#[test]
fn a_retry_policy_reaches_classic_queues_only_if_it_is_meant_for_them() {
    let retry = "delayed-retry-type=all delayed-retry-min=5";
    for (apply_to, more, applies) in [
        (ApplyTo::Queues, "", false),
        (ApplyTo::All, "", false),
        (ApplyTo::ClassicQueues, "", true),
        (ApplyTo::Queues, "delayed-retry-jitter=0", true),
        (ApplyTo::Queues, "group-by=routing-key", true),
    ] {
        let mut catalogue = with_queue(GROUPS_FORMAT, "");
        apply(&mut catalogue, Command::SetPolicy(policy("low", 0, "max-length=9")));
        let record = PolicyRecord { apply_to, ..policy("p", 1, &format!("{retry} {more}")) };
        apply(&mut catalogue, Command::SetPolicy(record));
        let found = settings(&catalogue);
        let seen =
            (found.delayed_retry.is_some(), found.max_length.is_none(), conflict(&catalogue).is_some());
        assert_eq!(seen, (applies, applies, false), "{apply_to:?} {more}");
    }
}

#[test]
fn an_old_log_replays_with_the_policy_keys_of_its_format() {
    let mut catalogue = cluster(GROUPS_FORMAT - 1);
    let set = Command::SetPolicy(policy("p", 0, "delivery-rate=1"));
    assert!(refused(&mut catalogue, set.clone()).contains("until node n3 is upgraded"));
    start(&mut catalogue, 3, GROUPS_FORMAT);
    apply(&mut catalogue, set);
}

#[test]
fn a_policy_that_older_releases_refuse_has_a_version_that_stops_them() {
    let keys = "group-by group-concurrency group-rate group-max-length group-on-failure delivery-rate \
                message-keys delayed-retry-multiplier delayed-retry-jitter max-length delayed-retry-min";
    let catalogue = cluster(GROUPS_FORMAT - 1);
    for key in keys.split_whitespace() {
        let command = Command::SetPolicy(policy("p", 0, &format!("{key}=1")));
        let version = if catalogue.check_nodes_support(&command).is_err() { 7 } else { 1 };
        assert_eq!(command.encode()[..2], [0x08, version], "{key}");
        assert_eq!(Command::decode(&command.encode()), Ok(command));
    }
}

#[test]
fn arguments_from_an_older_release_take_effect_with_the_last_upgrade() {
    let arguments = "x-group-by=routing-key x-delayed-retry-type=all x-delayed-retry-min=5";
    let mut catalogue = with_queue(GROUPS_FORMAT - 1, arguments);
    start(&mut catalogue, 3, GROUPS_FORMAT);
    assert!(settings(&catalogue).grouping.is_some() && settings(&catalogue).delayed_retry.is_some());
    assert_eq!(conflict(&catalogue), None);
}

#[test]
fn unusable_arguments_from_an_older_release_are_ignored() {
    for (rest, unusable, cause) in [
        ("", "x-group-by=7", "expected routing-key, header:NAME or property:NAME"),
        ("x-group-by=routing-key", "x-group-rate=NaN", "expected a number of deliveries per second"),
        ("x-max-priority=5", "x-group-by=routing-key", "it cannot be combined with x-max-priority"),
        ("x-message-deduplication=true", "x-message-keys=true", "it cannot be combined with x-message-dedup"),
        ("x-queue-type=stream", "x-delivery-rate=5", "streams do not support it"),
    ] {
        let arguments = format!("{rest} {unusable}");
        let mut catalogue = with_queue(GROUPS_FORMAT, &arguments);
        assert_eq!(settings(&catalogue), settings(&with_queue(GROUPS_FORMAT, rest)), "{arguments}");
        assert!(conflict(&catalogue).unwrap().contains(&format!("is ignored: {cause}")), "{arguments}");
        declared(&mut catalogue, declaration(&arguments));
    }
    let mut catalogue = with_queue(GROUPS_FORMAT, "x-group-by=7");
    declared(&mut catalogue, queue("q"));
    apply(&mut catalogue, Command::SetPolicy(policy("p", 0, "group-by=routing-key")));
    assert_eq!(settings(&catalogue).grouping.unwrap().by, GroupBy::RoutingKey);
}

#[test]
fn a_migration_suspends_only_the_groups() {
    let mut catalogue = with_queue(GROUPS_FORMAT, "");
    apply(&mut catalogue, Command::SetPolicy(policy("p", 0, "group-by=routing-key max-length=9")));
    let (vhost, component, name) = (Some("/".to_owned()), AWAITS_BACKLOG.to_owned(), "q".to_owned());
    let link = ParameterRecord {
        vhost: vhost.clone(),
        component: component.clone(),
        name: name.clone(),
        value: "false".to_owned(),
    };
    apply(&mut catalogue, Command::SetParameter(link));
    let linked = QueueSettings { max_length: Some(9), is_linked: true, ..QueueSettings::default() };
    assert_eq!(settings(&catalogue), linked);
    assert!(conflict(&catalogue).unwrap().contains("migration"));

    apply(&mut catalogue, Command::ClearParameter { vhost, component, name });
    assert!(settings(&catalogue).grouping.is_some() && conflict(&catalogue).is_none());
}

#[test]
fn the_default_queue_type_weakens_neither_retries_nor_priorities() {
    for (default, declared, expected) in [
        ("quorum", "x-max-priority=5 x-delayed-retry-min=5", "x-delayed-retry-min=5"),
        ("stream", "x-group-by=routing-key", "x-group-by=routing-key x-queue-type=classic"),
        (
            "quorum",
            "x-max-priority=5 x-delivery-limit=3 x-group-by=routing-key",
            "x-max-priority=5 x-delivery-limit=3 x-group-by=routing-key",
        ),
    ] {
        let mut declare = declaration(declared);
        adapt_to_default_type(default, &mut declare);
        assert_eq!(declare.arguments, fields(expected), "{default}: {declared}");
    }
}
