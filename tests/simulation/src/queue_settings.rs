//! Draws the arguments, policies and alterations of the shared queues from the table of arguments.

use warren_broker::admin::{Alteration, PolicyInfo};
use warren_types::queue_arguments::{ARGUMENTS, Argument, QueueKind};
use warren_types::{AMQPValue, FieldTable};

use crate::amqp::Value::{self, Double, Number, Text, True};
use crate::kinds::{DEAD_LETTER_QUEUE, Kind, Traits};
use crate::rng::Rng;

/// Values by argument name.
type Settings = Vec<(&'static str, Value)>;

/// A queue that the AMQP 0-9-1 and AMQP 1.0 clients share.
#[derive(Debug)]
pub(crate) struct QueueSettings {
    pub(crate) name: String,
    pub(crate) kind: Kind,
    pub(crate) arguments: Settings,
    /// The policy that is set before the clients start.
    pub(crate) first_policy: Option<PolicyInfo>,
    /// The policy that displaces the first one while the clients run.
    pub(crate) second_policy: Option<PolicyInfo>,
    /// The alterations that an operator makes while the clients run, in order.
    pub(crate) alterations: Vec<Alteration>,
}

impl QueueSettings {
    /// Draws `count` queues. If any of them dead-letters, the dead-letter queue is appended.
    pub(crate) fn random_queues(rng: &mut Rng, count: usize) -> Vec<Self> {
        let mut queues: Vec<Self> =
            (0..count).map(|number| Self::random(format!("q{number}"), rng)).collect();
        if queues.iter().any(|queue| queue.kind.dead_letters()) {
            queues.push(Self::without_policies(DEAD_LETTER_QUEUE.to_owned(), Kind::DeadLetters, Vec::new()));
        }
        queues
    }

    /// Returns a classic queue without further arguments.
    pub(crate) fn plain(name: String) -> Self {
        Self::without_policies(name, Kind::Queue(Traits::default()), vec![("x-queue-type", Text("classic"))])
    }

    fn without_policies(name: String, kind: Kind, arguments: Settings) -> Self {
        Self { name, kind, arguments, first_policy: None, second_policy: None, alterations: Vec::new() }
    }

    fn random(name: String, rng: &mut Rng) -> Self {
        let queue_type = match rng.range(0, 7) {
            0 => return Self::without_policies(name, Kind::Stream, vec![("x-queue-type", Text("stream"))]),
            1..4 => QueueKind::Classic,
            _ => QueueKind::Quorum,
        };
        let dead_letters = rng.chance_permille(450);
        let mut arguments = draw(rng, queue_type, dead_letters, None);
        arguments.push(("x-queue-type", Text(queue_type.as_str())));
        if dead_letters {
            arguments.push(("x-dead-letter-exchange", Text("")));
            arguments.push(("x-dead-letter-routing-key", Text(DEAD_LETTER_QUEUE)));
        } else if queue_type == QueueKind::Quorum {
            // The default limit would park a message that is returned too often.
            arguments.push(("x-delivery-limit", Number(1_000_000)));
        }
        let deduplicates = has(&arguments, "x-message-deduplication");
        if deduplicates {
            // The cache must outlast a publisher that pauses while the others send thousands of messages.
            arguments.push(("x-cache-size", Number(100_000)));
        }
        let policies = [400, 700].map(|permille| {
            Some(draw(rng, queue_type, dead_letters, Some(&arguments)))
                .filter(|settings| !settings.is_empty() && rng.chance_permille(permille))
        });
        let altered = draw_alterations(rng, queue_type, dead_letters, &arguments, &policies);
        let all = || policies.iter().flatten().chain(&altered).flatten().chain(&arguments);
        let kind = Kind::Queue(Traits {
            has_priorities: all()
                .any(|(name, value)| *name == "x-max-priority" || matches!(value, Text("quorum"))),
            has_single_active_consumer: has(&arguments, "x-single-active-consumer"),
            deduplicates,
            dead_letters,
            dead_letters_refusals: all().any(|(_, value)| matches!(value, Text("reject-publish-dlx"))),
        });
        let [first, second] = policies;
        let first_policy = first.map(|settings| policy(&name, queue_type, 0, &settings));
        let second_policy = second.map(|settings| policy(&name, queue_type, 1, &settings));
        let alterations = altered.iter().map(alteration_to).collect();
        Self { name, kind, arguments, first_policy, second_policy, alterations }
    }
}

/// Draws the arguments after each of up to three alterations. A queue with `x-max-priority` keeps its type.
fn draw_alterations(
    rng: &mut Rng,
    mut queue_type: QueueKind,
    dead_letters: bool,
    arguments: &Settings,
    policies: &[Option<Settings>],
) -> Vec<Settings> {
    // The history cannot tell which messages a change of deduplication has applied to.
    let is_fixed = |name: &str| {
        Argument::named(name).is_none_or(|row| row.policy.is_none() && name != "x-queue-type")
            || matches!(
                name,
                "x-message-deduplication"
                    | "x-cache-size"
                    | "x-dead-letter-exchange"
                    | "x-dead-letter-routing-key"
            )
    };
    let fixed: Settings = arguments.iter().copied().filter(|(name, _)| is_fixed(name)).collect();
    let others: Settings = policies.iter().flatten().flatten().chain(&fixed).copied().collect();
    let count = rng.of([0, 0, 1, 3]);
    let draw_one = |_| {
        if !has(&fixed, "x-max-priority") && rng.chance_permille(600) {
            queue_type =
                if queue_type == QueueKind::Classic { QueueKind::Quorum } else { QueueKind::Classic };
        }
        let mut new = draw(rng, queue_type, dead_letters, Some(&others));
        new.extend(fixed.iter().copied().chain([("x-queue-type", Text(queue_type.as_str()))]));
        if queue_type == QueueKind::Quorum {
            new.retain(|(_, value)| !matches!(value, Text("reject-publish-dlx")));
            new.extend((!dead_letters).then_some(("x-delivery-limit", Number(1_000_000))));
        }
        new
    };
    (0..count).map(draw_one).collect()
}

/// Returns the alteration that gives a queue these arguments, whichever it has.
fn alteration_to(arguments: &Settings) -> Alteration {
    let alterable =
        ARGUMENTS.iter().filter(|row| row.policy.is_some() && Argument::named(row.name).is_some());
    let unset = alterable.filter(|row| !has(arguments, row.name)).map(|row| row.name.to_owned()).collect();
    Alteration { set: table(arguments, |name| name), unset, finish: false }
}

fn table<'a>(settings: &[(&'a str, Value)], key: impl Fn(&'a str) -> &'a str) -> FieldTable {
    let mut table = FieldTable::default();
    for (name, value) in settings {
        let value = match *value {
            True => AMQPValue::Boolean(true),
            Number(number) => AMQPValue::LongLongInt(number.cast_signed()),
            Double(number) => AMQPValue::Double(number),
            Text(text) => AMQPValue::LongString(text.into()),
            Value::Key(number) => AMQPValue::LongString(format!("k{number}").into()),
        };
        table.insert(key(name).into(), value);
    }
    table
}

/// Returns the values whose effect the history can check. A setting that removes messages needs a dead letter exchange,
/// because every confirmed message must reach a consumer.
fn values(name: &str, dead_letters: bool) -> &'static [Value] {
    match name {
        "x-message-ttl" if dead_letters => &[Number(0), Number(400), Number(3000), Number(20_000)],
        "x-max-length" | "x-group-max-length" if dead_letters => &[Number(3), Number(30)],
        "x-max-length-bytes" if dead_letters => &[Number(3000), Number(70_000)],
        "x-delivery-limit" if dead_letters => &[Number(0), Number(2)],
        "x-dead-letter-strategy" if dead_letters => &[Text("at-most-once"), Text("at-least-once")],
        "x-overflow" if dead_letters => {
            &[Text("drop-head"), Text("reject-publish"), Text("reject-publish-dlx")]
        }
        // These timers run, but never expire within a run.
        "x-expires" | "x-consumer-timeout" => &[Number(3_600_000)],
        "x-max-priority" => &[Number(1), Number(2)],
        "x-single-active-consumer" | "x-message-deduplication" | "x-message-keys" => &[True],
        "x-group-by" => &[Text("header:x-publisher")],
        "x-group-concurrency" => &[Number(0), Number(1), Number(5)],
        "x-group-rate" | "x-delivery-rate" => &[Number(200), Number(1000)],
        "x-delayed-retry-type" => &[Text("all"), Text("failed"), Text("returned"), Text("disabled")],
        "x-delayed-retry-min" => &[Number(30), Number(200)],
        "x-delayed-retry-max" => &[Number(300), Number(1000)],
        "x-delayed-retry-multiplier" => &[Double(1.2)],
        "x-delayed-retry-jitter" => &[Double(0.5)],
        _ => &[],
    }
}

/// Draws rows that are allowed together, and with the queue's `arguments` if this is a policy.
fn draw(rng: &mut Rng, queue_type: QueueKind, dead_letters: bool, arguments: Option<&Settings>) -> Settings {
    let mut drawn = Settings::new();
    let permille = rng.of([80, 200, 400]);
    // The history cannot tell which messages a deduplication policy has applied to.
    let is_allowed = |row: &Argument| {
        arguments.is_none() || (row.policy.is_some() && row.name != "x-message-deduplication")
    };
    for row in ARGUMENTS.iter().filter(|row| row.kinds.contains(&queue_type) && is_allowed(row)) {
        let choices = values(row.name, dead_letters);
        let is_set = |name| has(&drawn, name) || arguments.is_some_and(|arguments| has(arguments, name));
        let has_conflict = ARGUMENTS.iter().any(|other| {
            (row.conflicts_with == Some(other.name) || other.conflicts_with == Some(row.name))
                && is_set(other.name)
        });
        if rng.chance_permille(if required(row.name).is_some() { 500 } else { permille }) && !has_conflict {
            drawn.extend(choices.get(rng.index(choices.len())).map(|value| (row.name, *value)));
        }
    }
    let all = drawn.clone();
    drawn.retain(|(name, _)| required(name).is_none_or(|other| has(&all, other)));
    drawn
}

/// Returns the argument without which this one is refused or has no effect.
fn required(name: &str) -> Option<&'static str> {
    match name {
        "x-delayed-retry-type" | "x-delayed-retry-max" => Some("x-delayed-retry-min"),
        _ => Argument::named(name)?.requires,
    }
}

fn has(settings: &Settings, name: &str) -> bool {
    settings.iter().any(|(other, _)| *other == name)
}

/// Builds a policy for one queue from settings that have the names of arguments.
pub(crate) fn policy(
    queue: &str,
    queue_type: QueueKind,
    priority: i64,
    settings: &[(&str, Value)],
) -> PolicyInfo {
    let definition =
        table(settings, |name| Argument::named(name).and_then(|row| row.policy).map_or(name, |key| key.name));
    PolicyInfo {
        has_legacy_reach: false,
        vhost: "/".to_owned(),
        name: format!("{queue}-{priority}"),
        operator: false,
        pattern: format!("^{queue}$"),
        apply_to: format!("{}_queues", queue_type.as_str()),
        priority,
        definition,
    }
}
