//! Draws arguments and policies from the table of arguments.

use std::collections::BTreeSet;

use warren_types::queue_arguments::{ARGUMENTS, Argument, Origin, QueueKind, Value};
use warren_types::{AMQPValue, FieldTable, QueueSettings};

use crate::case::{Op, Settings};
use crate::generate::{Random, generate};
use crate::stream::{self, Step};

/// Returns the values to try for a row. They are small, so that a short case reaches every limit.
fn values(row: &Argument) -> &'static [&'static str] {
    match (row.name, row.value) {
        ("x-expires", _) => &["8000", "30000"],
        ("x-message-ttl", _) => &["0", "1000", "3000", "12000"],
        ("x-dead-letter-exchange" | "x-dead-letter-routing-key", _) => &["failed"],
        ("x-max-length", _) => &["0", "1", "3", "5"],
        ("x-max-length-bytes", _) => &["25", "60"],
        ("x-max-age", _) => &["10s", "42s"],
        ("x-max-priority", _) => &["1", "5"],
        ("x-delivery-limit", _) => &["-1", "0", "1", "2"],
        ("x-single-active-consumer" | "x-message-deduplication" | "x-message-keys", _) => &["true"],
        ("x-deduplication-header", _) => &["id"],
        ("x-cache-size" | "x-group-max-length", _) => &["1", "2"],
        ("x-cache-ttl" | "x-delayed-retry-max", _) => &["2000", "5000"],
        ("x-group-by", _) => &["routing-key", "header:tenant"],
        ("x-group-concurrency", _) => &["0", "1", "2"],
        ("x-group-rate" | "x-delivery-rate", _) => &["2", "0.5", "0.05"],
        ("x-delayed-retry-min", _) => &["1000", "2000"],
        ("x-delayed-retry-multiplier", _) => &["2"],
        ("x-history-ttl", _) => &["0", "3000", "30000", "1000000"],
        ("x-history-max-bytes", _) => &["25", "80"],
        ("x-parked-ttl", _) => &["0", "3000", "30000"],
        ("x-parked-max-bytes", _) => &["25", "80"],
        ("x-delayed-retry-jitter", _) => &["0.5"],
        (
            "x-overflow"
            | "x-dead-letter-strategy"
            | "x-deduplication-scope"
            | "x-default-deduplication-scope"
            | "x-group-on-failure"
            | "x-delayed-retry-type",
            Value::OneOf(values, _),
        ) => values,
        // `arguments` chooses the type first, because it determines the other rows.
        ("x-queue-type", _) => &[],
        // Home nodes enforce the timeout, and the leader sees a requeue.
        ("x-consumer-timeout", _) => &[],
        _ if row.sets_replicas() => &[],
        // This applies to exchanges.
        ("alternate-exchange", _) => &[],
        _ if row.is_ignored() || (row.origin == Origin::PolicyOnly && row.effect.is_empty()) => &[],
        (name, _) => {
            panic!("the model does not know {name}: add its rule to reference/, and its values here")
        }
    }
}

fn rows(kind: QueueKind) -> impl Iterator<Item = &'static Argument> + Clone {
    ARGUMENTS.iter().filter(move |row| !values(row).is_empty() && row.kinds.contains(&kind))
}

fn has(settings: &Settings, name: &str) -> bool {
    settings.iter().any(|(other, _)| *other == name)
}

fn conflict(a: &Argument, b: &Argument) -> bool {
    a.conflicts_with == Some(b.name) || b.conflicts_with == Some(a.name)
}

/// Draws rows that are allowed together, and with the queue's `arguments` if this is a policy.
fn draw(random: &mut Random, kind: QueueKind, arguments: Option<&Settings>) -> Settings {
    let mut drawn = Settings::new();
    let percent = random.pick(&[8, 20, 45]);
    for row in rows(kind).filter(|row| arguments.is_none() || row.policy.is_some()) {
        let is_set = |name| has(&drawn, name) || arguments.is_some_and(|arguments| has(arguments, name));
        let is_option =
            row.requires.is_some() || row.name.starts_with("x-delayed-retry") || row.name == "x-history-ttl";
        if random.chance(if is_option { 45 } else { percent })
            && !ARGUMENTS.iter().any(|other| conflict(row, other) && is_set(other.name))
        {
            drawn.push((row.name, random.pick(values(row))));
        }
    }
    // A policy may rely on the queue's arguments, except that its backoff needs a minimum of its own.
    let inherited = arguments.into_iter().flatten().filter(|(name, _)| *name != "x-delayed-retry-min");
    let all: Settings = drawn.iter().chain(inherited).copied().collect();
    drawn.retain(|(name, _)| Argument::named(name).unwrap().requires.is_none_or(|other| has(&all, other)));
    drawn
}

pub fn arguments(random: &mut Random, kind: QueueKind) -> Settings {
    [vec![("x-queue-type", kind.as_str())], draw(random, kind, None)].concat()
}

pub fn policy(random: &mut Random, kind: QueueKind, arguments: &Settings) -> Settings {
    draw(random, kind, Some(arguments))
}

/// Draws the arguments after an alteration. They do not conflict with the settings `in_policies`.
pub fn alteration(
    random: &mut Random,
    kind: QueueKind,
    current: &Settings,
    in_policies: &Settings,
) -> Settings {
    // A conversion often changes nothing else.
    let drawn = match kind != kind_of(current) && random.chance(50) {
        true => current.iter().copied().filter(|(name, _)| row_of(name).kinds.contains(&kind)).collect(),
        false => draw(random, kind, None),
    };
    let mut new = vec![("x-queue-type", kind.as_str())];
    new.extend(drawn.into_iter().filter(|(name, _)| *name != "x-queue-type"));
    let mut new = altered(current, &new);
    let fixed = new.iter().filter(|(name, _)| row_of(name).policy.is_none());
    let others: Settings = fixed.chain(in_policies).copied().collect();
    new.retain(|(name, _)| {
        let is_kept = row_of(name).policy.is_none() && has(current, name);
        is_kept || !others.iter().any(|(other, _)| conflict(row_of(name), row_of(other)))
    });
    let all = new.clone();
    new.retain(|(name, _)| row_of(name).requires.is_none_or(|other| has(&all, other)));
    new
}

/// Returns the arguments after an alteration. Of those that no policy can set, only a conversion changes any.
pub fn altered(current: &Settings, new: &Settings) -> Settings {
    let is_conversion = kind_of(current) != kind_of(new);
    let may_change = |name| {
        row_of(name).policy.is_some() || (is_conversion && matches!(name, "x-queue-type" | "x-max-priority"))
    };
    let kept = current.iter().filter(|(name, _)| !may_change(name));
    kept.chain(new.iter().filter(|(name, _)| may_change(name))).copied().collect()
}

pub fn kind_of(arguments: &Settings) -> QueueKind {
    QueueKind::of(&table(arguments, |row| row.name))
}

fn row_of(name: &str) -> &'static Argument {
    Argument::named(name).unwrap()
}

/// Returns the settings that the catalogue derives.
pub fn effective(arguments: &Settings, policy: &Settings) -> QueueSettings {
    let policy = table(policy, |row| row.policy.as_ref().unwrap().name);
    warren_catalogue::settings_under_policy(&table(arguments, |row| row.name), &policy)
}

fn table(settings: &Settings, key: fn(&Argument) -> &'static str) -> FieldTable {
    let mut table = FieldTable::default();
    for (name, text) in settings {
        let value = (text.parse().map(AMQPValue::LongLongInt).ok())
            .or_else(|| text.parse().map(AMQPValue::Double).ok())
            .or_else(|| text.parse().map(AMQPValue::Boolean).ok())
            .unwrap_or_else(|| AMQPValue::LongString((*text).into()));
        table.insert(key(Argument::named(name).unwrap()).into(), value);
    }
    table
}

/// Returns the arguments and the policies of a seed's queue and stream.
fn drawn_for(seed: u64) -> [(Settings, Vec<Settings>); 2] {
    let (queue, stream) = (generate(seed), stream::generate(seed));
    let of_queue =
        queue.ops.into_iter().filter_map(|op| if let Op::Policy(policy) = op { Some(policy) } else { None });
    let of_stream = stream
        .steps
        .into_iter()
        .filter_map(|step| if let Step::Policy(policy) = step { Some(policy) } else { None });
    [(queue.arguments, of_queue.collect()), (stream.arguments, of_stream.collect())]
}

#[test]
fn every_allowed_pair_of_settings_occurs_in_the_default_seeds() {
    let (mut in_arguments, mut in_policy, mut across) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    let mut policy_values = BTreeSet::new();
    for (arguments, policies) in crate::DEFAULT_SEEDS.flat_map(drawn_for) {
        warren_catalogue::validate_queue_arguments("/", "q", &table(&arguments, |row| row.name)).unwrap();
        let kind = arguments[0].1;
        for a in &arguments {
            in_arguments.extend(arguments.iter().map(|b| (kind, *a, b.0)));
        }
        for policy in &policies {
            for a in policy {
                policy_values.insert((kind, *a));
                in_policy.extend(policy.iter().map(|b| (kind, a.0, b.0)));
                across.extend(arguments.iter().map(|b| (kind, a.0, b.0)));
            }
        }
    }
    let required = |row: &'static Argument| row.requires.and_then(Argument::named).unwrap_or(row);
    for kind in QueueKind::ALL {
        assert!(rows(kind).count() >= 2, "{} has no pair", kind.as_str());
        for (a, b) in rows(kind).flat_map(|a| rows(kind).map(move |b| (a, b))) {
            let (kind, is_allowed) = (kind.as_str(), !conflict(required(a), required(b)));
            for setting in values(a).iter().map(|value| (a.name, *value)) {
                let pair = (kind, setting, b.name);
                assert_eq!(in_arguments.contains(&pair), is_allowed, "two arguments: {pair:?}");
                assert_eq!(
                    policy_values.contains(&(kind, setting)),
                    a.policy.is_some(),
                    "{kind} policy: {setting:?}"
                );
            }
            let (pair, is_allowed) = ((kind, a.name, b.name), is_allowed && a.policy.is_some());
            assert_eq!(across.contains(&pair), is_allowed, "a policy key and an argument: {pair:?}");
            assert_eq!(
                in_policy.contains(&pair),
                is_allowed && b.policy.is_some(),
                "two policy keys: {pair:?}"
            );
        }
    }
}
