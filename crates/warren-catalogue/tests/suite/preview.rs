//! The preview of a change, its losses, and the explanation of a queue's settings.

use std::collections::BTreeMap;

use crate::world::*;
use warren_catalogue::preview::{Action, Backlogs, Preview, Risk};
use warren_catalogue::{
    AWAITS_BACKLOG, Alteration, ApplyTo, Catalogue, LOG_FORMAT, NodeDefaults, ParameterRecord, PolicyReach,
    PolicyRecord, SettingSource, SettingValue, SkipCause, queue_settings,
};
use warren_proto::catalogue::{Command, DeclareQueue, NodeUp};
use warren_proto::operate::history::{HistorySummary, RemovalCount};
use warren_proto::session::Counts;
use warren_types::history::RemovalReason;
use warren_types::queue_arguments::{ARGUMENTS, PolicyKey};
use warren_types::{AMQPValue, DeduplicationScope, FieldTable, QueueId, QueueSettings, UnixMillis};

const DEFAULTS: NodeDefaults = NodeDefaults { quorum_consumer_timeout_ms: 1800 };
const NOW: UnixMillis = UnixMillis(1_000_000);

fn start(log_format: u32, incarnation: u64) -> Command {
    let Command::NodeUp(up) = node_up(1, incarnation, &[]) else { panic!() };
    Command::NodeUp(NodeUp { log_format, ..up })
}

fn cluster(queues: &[(&str, FieldTable)]) -> Catalogue {
    let mut catalogue = formed_cluster(1, 2);
    apply(&mut catalogue, start(LOG_FORMAT, 1));
    for (name, arguments) in queues {
        declared(&mut catalogue, DeclareQueue { arguments: arguments.clone(), ..queue(name) });
    }
    catalogue
}

fn policy(name: &str, pattern: &str, priority: i64, definition: FieldTable) -> PolicyRecord {
    PolicyRecord {
        reach: PolicyReach::RabbitMq,
        vhost: "/".to_owned(),
        name: name.to_owned(),
        operator: false,
        pattern: pattern.to_owned(),
        apply_to: ApplyTo::Queues,
        priority,
        definition,
    }
}

fn set(name: &str, pattern: &str, priority: i64, definition: FieldTable) -> Command {
    Command::SetPolicy(policy(name, pattern, priority, definition))
}

fn clear(name: &str, operator: bool) -> Command {
    Command::ClearPolicy { vhost: "/".to_owned(), name: name.to_owned(), operator }
}

fn preview(catalogue: &Catalogue, commands: &[Command]) -> Preview {
    let before = catalogue.draft_for(commands).open();
    let mut after = before.clone();
    commands.iter().for_each(|command| after.rehearse(command).unwrap());
    Preview::between(&before, &after, DEFAULTS)
}

fn of_type(kind: &str) -> FieldTable {
    table([("x-queue-type", text(kind))])
}

struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % bound
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }

    /// Draws a few settings from the table of arguments, as policy keys or as arguments.
    fn settings(&mut self, are_keys: bool) -> FieldTable {
        use warren_types::queue_arguments::Value;
        let rows: Vec<_> =
            ARGUMENTS.iter().filter(|row| !row.effect.is_empty() || row.name.contains("cache")).collect();
        let mut table = none();
        let mut chosen: Vec<_> =
            (0..self.below(4) + usize::from(are_keys)).map(|_| self.pick(&rows)).collect();
        while let Some(row) = chosen.pop() {
            let value = match row.value {
                Value::OneOf(words, _) => text(self.pick(words)),
                Value::Boolean => AMQPValue::Boolean(self.below(4) > 0),
                Value::Text => text(self.pick(&["", "x"])),
                Value::Age => text(self.pick(&["60m", "1h", "7D"])),
                Value::GroupBy => text(self.pick(&["routing-key", "header:h"])),
                Value::QueueType => continue,
                Value::Number(..) | Value::Rate => AMQPValue::Double(self.pick(&[0.5, 1.0, 2.0])),
                _ => int(self.pick(&[-1, 0, 1, 5, 5, 9])),
            };
            match (are_keys, row.policy) {
                (true, Some(key)) => table.insert(key.name.into(), value),
                (true, None) => continue,
                (false, _) => table.insert(row.name.into(), value),
            };
            let needed =
                row.requires.or((row.name == "x-delayed-retry-type").then_some("x-delayed-retry-min"));
            chosen.extend(ARGUMENTS.iter().filter(|other| Some(other.name) == needed));
        }
        table
    }

    /// Returns `None` if the catalogue has no queue, or refuses the alteration.
    fn alteration(&mut self, catalogue: &Catalogue) -> Option<Command> {
        let queues: Vec<_> = catalogue.queues("/").collect();
        let queue = *queues.get(self.below(queues.len().max(1)))?;
        let mut set = self.settings(false);
        if self.below(3) == 0 {
            set.insert("x-queue-type".into(), text(self.pick(&["classic", "quorum"])));
        }
        let names = queue.arguments.inner().keys().map(ToString::to_string);
        let unset =
            names.filter(|name| name != "x-queue-type" && !set.contains_key(name) && self.below(3) == 0);
        let alteration = Alteration { unset: unset.collect(), set, finish: self.below(4) == 0 };
        catalogue
            .plan_alteration(queue, &alteration, Some(DeduplicationScope::Window), NOW)
            .ok()
            .map(Command::AlterQueue)
    }

    fn command(&mut self, catalogue: &Catalogue, tables: &[FieldTable]) -> Command {
        let name = self.pick(&["a1", "a2", "a3", "ab", "b1", "b2", "mqtt-will-a"]);
        let policy_name = self.pick(&["p", "q", "r"]);
        let linked = || (Some("/".to_owned()), AWAITS_BACKLOG.to_owned(), name.to_owned());
        match self.below(40) {
            0..14 => Command::SetPolicy(PolicyRecord {
                operator: self.below(3) == 0,
                apply_to: self.pick(&[
                    ApplyTo::All,
                    ApplyTo::Queues,
                    ApplyTo::ClassicQueues,
                    ApplyTo::QuorumQueues,
                ]),
                reach: self.pick(&[PolicyReach::Legacy, PolicyReach::RabbitMq]),
                ..policy(
                    policy_name,
                    self.pick(&[".*", "^a", "b", "1$"]),
                    self.below(2) as i64,
                    self.settings(true),
                )
            }),
            14..18 => clear(policy_name, self.below(3) == 0),
            18..30 => Command::DeclareQueue(DeclareQueue {
                arguments: self.pick(tables),
                durable: self.below(5) > 0,
                ..queue(name)
            }),
            30..33 => {
                let queue = catalogue.queue("/", name).map_or(QueueId(0), |queue| queue.id);
                Command::DeleteQueue { queue, deletion: catalogue.deletion(queue, "ops", NOW) }
            }
            33 => {
                let (vhost, component, name) = linked();
                Command::SetParameter(ParameterRecord { vhost, component, name, value: "true".to_owned() })
            }
            34 | 35 => {
                let (vhost, component, name) = linked();
                Command::ClearParameter { vhost, component, name }
            }
            36 => start(self.pick(&[6, 9, LOG_FORMAT, LOG_FORMAT, LOG_FORMAT]), catalogue.revision() + 1),
            37 if self.below(4) == 0 => Command::DeleteVhost { name: "/".to_owned() },
            _ => Command::CreateVhost { name: "/".to_owned() },
        }
    }
}

/// What a reader of all previews knows about a queue.
#[derive(Default)]
struct Known {
    values: BTreeMap<&'static str, SettingValue>,
    policies: [Option<String>; 2],
}

impl Known {
    fn arguments(&self) -> FieldTable {
        let mut arguments = none();
        for (name, value) in &self.values {
            let argument =
                PolicyKey::named(name).map_or_else(|| format!("x-{name}"), |(row, _)| row.name.to_owned());
            arguments.insert(argument.as_str().into(), value.to_amqp());
        }
        arguments
    }
}

fn learn(known: &mut BTreeMap<QueueId, Known>, preview: &Preview, seed: u64) {
    for group in &preview.changes {
        for spec in &group.queues {
            match group.change.action {
                Action::LimitHistory => continue,
                Action::Delete => {
                    assert!(known.remove(&spec.id).is_some(), "seed {seed}");
                    continue;
                }
                Action::Create => assert!(known.insert(spec.id, Known::default()).is_none(), "seed {seed}"),
                Action::Change => {}
            }
            let queue = known.get_mut(&spec.id).unwrap();
            for setting in &group.change.settings {
                assert_ne!(setting.before, setting.after, "seed {seed}");
                assert_eq!(queue.values.remove(setting.name), setting.before, "seed {seed}");
                queue.values.extend(setting.after.clone().map(|value| (setting.name, value)));
            }
            for policy in &group.change.policies {
                let before = std::mem::replace(
                    &mut queue.policies[usize::from(policy.operator)],
                    policy.after.clone(),
                );
                assert_eq!(before, policy.before, "seed {seed}");
            }
        }
    }
}

#[test]
fn the_previews_add_up_to_the_real_settings_of_every_queue() {
    let mut changed = BTreeMap::<&str, u32>::new();
    for seed in 0..300 {
        let (mut random, mut real, mut known) = (Random(seed), formed_cluster(1, 2), BTreeMap::new());
        apply(&mut real, start(random.pick(&[6, 9, LOG_FORMAT, LOG_FORMAT, LOG_FORMAT]), 1));
        // Queues share these tables, so that they form classes.
        let tables = ["classic", "classic", "quorum", "stream"].map(|kind| {
            let mut arguments = if kind == "stream" { none() } else { random.settings(false) };
            arguments.insert("x-queue-type".into(), text(kind));
            arguments
        });
        let mut alterations = Random(!seed);
        for _ in 0..20 {
            let before = real.draft().open();
            let mut after = before.clone();
            for _ in 0..=random.below(4) {
                let command = random.command(&real, &tables);
                let outcome =
                    real.check_nodes_support(&command).and_then(|()| real.apply(&command).map(drop));
                assert_eq!(after.rehearse(&command), outcome, "seed {seed}: {command:?}");
            }
            if let Some(command) = alterations.alteration(&real) {
                real.apply(&command).unwrap();
                after.rehearse(&command).unwrap();
            }
            let preview = Preview::between(&before, &after, DEFAULTS);
            learn(&mut known, &preview, seed);
            for group in preview.changes.iter().filter(|group| group.change.action == Action::Change) {
                group
                    .change
                    .settings
                    .iter()
                    .for_each(|setting| *changed.entry(setting.name).or_default() += 1);
            }
            assert!(real.queues("/").map(|spec| spec.id).eq(known.keys().copied()), "seed {seed}");
            for spec in real.queues("/") {
                let (queue, settings, policy) =
                    (&known[&spec.id], real.queue_settings(spec), real.queue_policy(spec));
                let QueueSettings { awaits_backlog, is_linked, holds_records, conversions, parks, .. } =
                    settings;
                let previewed = QueueSettings {
                    awaits_backlog,
                    is_linked,
                    holds_records,
                    conversions,
                    parks,
                    supports_early_delivery: settings.supports_early_delivery,
                    ..queue_settings(&queue.arguments())
                };
                assert_eq!(previewed, settings, "seed {seed}: {spec:?}");
                let timeout_ms = DEFAULTS.consumer_timeout_ms(&real.effective_arguments(spec));
                assert_eq!(
                    NodeDefaults::default().consumer_timeout_ms(&queue.arguments()),
                    timeout_ms,
                    "seed {seed}"
                );
                assert_eq!(
                    queue.policies.each_ref().map(Option::as_deref),
                    [policy.policy, policy.operator_policy]
                );
                let explained = real.explain_queue(spec, DEFAULTS).settings;
                let is_explained = |name: &&str| explained.iter().any(|setting| setting.name == *name);
                assert!(queue.values.keys().all(is_explained), "seed {seed}: {explained:?}");
            }
        }
    }
    assert!(changed.contains_key("queue-type"), "the seeds must convert a queue");
    let keys = ARGUMENTS.iter().filter(|row| !row.effect.is_empty()).filter_map(|row| Some(row.policy?.name));
    let missed: Vec<_> = keys.filter(|key| !changed.contains_key(key)).collect();
    assert_eq!(missed, ["alternate-exchange"], "the seeds must change every setting of a queue");
}

#[test]
fn a_policy_that_a_queue_loses_is_reported_with_the_reason() {
    let mut catalogue = cluster(&[("jobs", none())]);
    let backoff = [("delayed-retry-min", int(10)), ("delayed-retry-multiplier", int(2))];
    apply(&mut catalogue, set("m", "^jobs$", 0, table(backoff.clone())));
    let [min, multiplier] = backoff;
    let ttl = || table([("message-ttl", int(1))]);
    for (command, reason, successor) in [
        (
            set("m", "^jobs$", 0, table([min, multiplier, ("delivery-limit", int(5))])),
            "classic queues do not support delivery-limit",
            None,
        ),
        (set("a", ".*", 0, ttl()), "'a' has the same priority and comes first by name", Some("a")),
        (set("z", ".*", 1, ttl()), "'z' has a higher priority", Some("z")),
        (set("m", "^other$", 0, ttl()), "its pattern does not match", None),
        (clear("m", false), "it is deleted", None),
    ] {
        let preview = preview(&catalogue, &[command]);
        let policy = &preview.changes[0].change.policies[0];
        assert_eq!((policy.reason.as_deref(), policy.after.as_deref()), (Some(reason), successor));
        assert!(preview.unapplied.is_empty(), "{reason}");
    }
}

#[test]
fn a_new_policy_that_skips_a_queue_is_reported_unless_that_is_usual() {
    let mut catalogue = cluster(&[("jobs", none()), ("mail", of_type("quorum"))]);
    apply(&mut catalogue, set("m", "^jobs$", 1, table([("expires", int(9))])));
    let (ttl, limit) = (("message-ttl", int(1)), ("delivery-limit", int(1)));
    for (command, expected) in [
        (set("z", ".*", 0, table([ttl.clone()])), None),
        (set("z", "^jobs$", 0, table([ttl.clone()])), Some(SkipCause::Priority)),
        (set("z", ".*", 1, table([ttl])), Some(SkipCause::Tie)),
        (set("z", ".*", 2, table([limit.clone()])), None),
        (set("z", "^jobs$", 2, table([limit.clone()])), Some(SkipCause::QueueType)),
        (set("z", ".*", 2, table([limit, ("history-ttl", int(1))])), Some(SkipCause::Conflict)),
    ] {
        let unapplied = preview(&catalogue, std::slice::from_ref(&command)).unapplied;
        assert_eq!(unapplied.first().map(|one| one.policy.cause), expected, "{command:?}");
    }
}

/// Returns the losses of a change if every queue has ten messages of 100 bytes that arrived a minute ago, and a history
/// of the same size, of which three entries are older than the new TTL.
fn losses(catalogue: &Catalogue, command: Command, is_known: bool) -> Vec<Option<u64>> {
    let preview = preview(catalogue, &[command]);
    let counts = |host| {
        let counts = catalogue.queues_of_host(host).map(|queue| {
            let mut counts = Counts { queue: queue.id, ready: 10, ready_bytes: 1000, ..Counts::default() };
            counts.detail.oldest_ready_at = NOW.0 - 60_000;
            counts
        });
        (host, counts.collect())
    };
    let expired = RemovalCount { time: UnixMillis(0), reason: RemovalReason::Acked, messages: 3 };
    let history =
        HistorySummary { messages: 10, bytes: 1000, removals: vec![expired], ..HistorySummary::default() };
    let histories =
        preview.histories_at_risk().filter(|_| is_known).map(|(queue, _)| (queue.id, history.clone()));
    let hosts =
        std::collections::BTreeSet::from_iter(preview.queues_at_risk().into_iter().map(|(host, _)| host));
    let counts = hosts.into_iter().filter(|_| is_known).map(counts).collect();
    let backlogs = Backlogs { now: NOW, counts, histories: histories.collect() };
    preview.losses(&backlogs).iter().map(|loss| loss.count).collect()
}

#[test]
fn only_a_limit_that_the_backlog_exceeds_is_a_loss() {
    let reject = ("overflow", text("reject-publish"));
    let length = |max| ("max-length", int(max));
    let history = |ttl| ("history-ttl", int(ttl));
    let by_group = |max| table([("group-by", text("routing-key")), ("group-max-length", int(max))]);
    for (kind, old, new, expected) in [
        ("classic", none(), table([length(4)]), vec![Some(6)]),
        ("classic", none(), table([length(10)]), vec![]),
        ("classic", none(), table([length(4), reject.clone()]), vec![]),
        ("classic", table([length(4), reject]), table([length(4)]), vec![Some(6)]),
        ("classic", none(), table([("max-length-bytes", int(250))]), vec![Some(8)]),
        ("classic", none(), table([("message-ttl", int(1))]), vec![]),
        ("classic", none(), table([("expires", int(1))]), vec![Some(10)]),
        ("classic", none(), by_group(4), vec![None]),
        ("classic", none(), by_group(10), vec![]),
        ("stream", none(), table([("max-length-bytes", int(500))]), vec![Some(5)]),
        ("stream", none(), table([("max-age", text("30s"))]), vec![None]),
        ("stream", none(), table([("max-age", text("2m"))]), vec![]),
        ("classic", table([history(9)]), table([history(5)]), vec![Some(3)]),
        ("classic", table([history(9)]), table([history(10)]), vec![]),
        ("classic", table([history(9)]), table([history(9), ("history-max-bytes", int(100))]), vec![Some(9)]),
        ("classic", table([history(9)]), table([length(10)]), vec![]),
    ] {
        let mut catalogue = cluster(&[("q", of_type(kind))]);
        if old != none() {
            apply(&mut catalogue, set("p", "q", 0, old));
        }
        assert_eq!(losses(&catalogue, set("p", "q", 0, new.clone()), true), expected, "{new:?}");
    }
}

#[test]
fn missing_counts_are_a_possible_loss() {
    let mut catalogue = cluster(&[("q", none())]);
    assert_eq!(losses(&catalogue, set("p", "q", 0, table([("max-length", int(99))])), false), [None]);
    let history = |ttl| set("p", "q", 0, table([("history-ttl", int(ttl))]));
    assert_eq!(losses(&catalogue, history(9), false), [], "a queue that was not recording");
    apply(&mut catalogue, history(9));
    assert_eq!(losses(&catalogue, history(5), false), [None]);
}

#[test]
fn a_deleted_queue_loses_history_to_a_smaller_limit_but_not_with_its_policy() {
    let mut catalogue = cluster(&[("q", none())]);
    let history = |ttl| set("p", "q", 0, table([("history-ttl", int(ttl))]));
    apply(&mut catalogue, history(9));
    assert!(preview(&catalogue, &[clear("p", false)]).changes[0].change.stops_recording());
    let queue = catalogue.queue("/", "q").unwrap().id;
    let delete = Command::DeleteQueue { queue, deletion: catalogue.deletion(queue, "ops", NOW) };
    let risks = &preview(&catalogue, std::slice::from_ref(&delete)).changes[0].change.risks;
    assert_eq!(*risks, [Risk::Deletion { is_restorable: true }]);
    apply(&mut catalogue, delete);
    assert_eq!(losses(&catalogue, history(5), true), [Some(3)]);
    assert_eq!(losses(&catalogue, clear("p", false), true), []);
    assert_eq!(losses(&catalogue, Command::DeleteVhost { name: "/".to_owned() }, true), [Some(10)]);
}

#[test]
fn a_hundred_thousand_queues_that_change_alike_form_one_group() {
    let mut catalogue = cluster(&[]);
    for number in 0..100_000 {
        // Some queues have their own arguments, and so their own class.
        let own = table([("x-dead-letter-exchange", text(&format!("x{number}")))]);
        let arguments = if number % 20 == 0 { own } else { none() };
        declared(&mut catalogue, DeclareQueue { arguments, ..queue(&format!("q{number}")) });
    }
    let preview = preview(&catalogue, &[set("all", "^q", 0, table([("message-ttl", int(5))]))]);
    assert_eq!(preview.changes.iter().map(|group| group.queues.len()).collect::<Vec<_>>(), [100_000]);
}

#[test]
fn a_policy_change_copies_only_the_queues_that_it_can_affect() {
    let mut catalogue = cluster(&[("q", none())]);
    let ttl = |ms| table([("message-ttl", int(ms))]);
    apply(&mut catalogue, Command::CreateVhost { name: "other".to_owned() });
    apply(&mut catalogue, set("p", "q", 0, ttl(1)));
    let elsewhere =
        Command::SetPolicy(PolicyRecord { vhost: "other".to_owned(), ..policy("p", "q", 0, ttl(2)) });
    for (commands, copied, changes) in [
        (vec![], 0, 0),
        (vec![elsewhere.clone()], 0, 0),
        (vec![set("p", "q", 0, ttl(1))], 0, 0),
        (vec![elsewhere, set("p", "q", 0, ttl(2))], 1, 1),
        (vec![clear("p", false)], 1, 1),
        (vec![Command::DeclareQueue(queue("new"))], 1, 1),
    ] {
        assert_eq!(catalogue.draft_for(&commands).open().queues("/").count(), copied, "{commands:?}");
        assert_eq!(preview(&catalogue, &commands).changes.len(), changes, "{commands:?}");
    }
}

#[test]
fn an_explanation_names_the_source_of_each_value_and_why_others_have_no_effect() {
    let arguments = [
        ("x-queue-type", text("quorum")),
        ("x-max-length", int(7)),
        ("x-message-ttl", int(1)),
        ("x-history-ttl", int(0)),
        ("x-overflow", text("reject-publish-dlx")),
        ("x-typo", int(1)),
    ];
    let mut catalogue = cluster(&[("q", table(arguments))]);
    let keys = [
        ("max-length", int(5)),
        ("message-ttl", int(2)),
        ("history-ttl", int(3)),
        ("delayed-retry-min", int(4)),
    ];
    apply(&mut catalogue, set("p", "q", 1, table(keys)));
    apply(&mut catalogue, set("low", "q", 0, table([("expires", int(1))])));
    apply(&mut catalogue, set("mirror", "q", 9, table([("ha-mode", text("all"))])));
    apply(&mut catalogue, set("other", "x", 9, table([("expires", int(1))])));
    let cap = PolicyRecord { operator: true, ..policy("cap", "q", 0, table([("max-length", int(3))])) };
    apply(&mut catalogue, Command::SetPolicy(cap));
    let explanation = catalogue.explain_queue(catalogue.queue("/", "q").unwrap(), DEFAULTS);
    let settings = explanation.settings.iter().map(|setting| {
        let value = warren_catalogue::erlang_term(&setting.in_effect.value);
        (setting.name, value, setting.in_effect.source.clone(), setting.overridden.len())
    });
    let row = |name, value: &str, source, overridden| (name, value.to_owned(), source, overridden);
    assert_eq!(
        settings.collect::<Vec<_>>(),
        [
            row("consumer-timeout", "1800", SettingSource::Default, 0),
            row("delivery-limit", "20", SettingSource::Default, 0),
            row("history-ttl", "0", SettingSource::Argument, 1),
            row("max-length", "3", SettingSource::OperatorPolicy("cap".to_owned()), 2),
            row("message-ttl", "1", SettingSource::Argument, 1),
            row("overflow", "<<\"drop-head\">>", SettingSource::Default, 0),
            row("queue-type", "<<\"quorum\">>", SettingSource::Argument, 0),
        ]
    );
    assert_eq!(
        explanation.ignored.iter().map(|one| (&*one.name, &*one.reason)).collect::<Vec<_>>(),
        [
            ("overflow", "quorum queues do not support reject-publish-dlx"),
            (
                "delayed-retry-min",
                "delayed retries need a delayed-retry-type other than disabled, and delays above 0"
            ),
            ("x-typo", "it is not a known queue argument"),
        ]
    );
    assert_eq!(
        explanation.skipped.iter().map(|one| (&*one.name, &*one.reason)).collect::<Vec<_>>(),
        [("low", "'p' has a higher priority"), ("mirror", "quorum queues do not support ha-mode")]
    );
}

#[test]
fn a_key_without_an_argument_is_not_blamed_on_the_queue_type() {
    let mut catalogue = cluster(&[("q", none())]);
    apply(
        &mut catalogue,
        set("p", "q", 0, table([("alternate-exchange", text("x")), ("ha-mode", text("all"))])),
    );
    let ignored = catalogue.explain_queue(catalogue.queue("/", "q").unwrap(), DEFAULTS).ignored;
    assert_eq!(
        ignored.iter().map(|one| (&*one.name, &*one.reason)).collect::<Vec<_>>(),
        [
            ("alternate-exchange", "it applies only to exchanges"),
            ("ha-mode", "it is accepted only for compatibility with RabbitMQ"),
        ]
    );
}
