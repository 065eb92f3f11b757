//! Compares everything that avoids a scan of all policies or queues with a scan, for seeded patterns and names.

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};
use warren_catalogue::preview::Preview;
use warren_catalogue::{
    ApplyTo, Catalogue, ExchangeKind, LOG_FORMAT, NodeDefaults, Pattern, PolicyReach, PolicyRecord,
    Precondition, Resource,
};
use warren_proto::catalogue::{Command, NodeUp, Subject};
use warren_types::{FieldTable, QueueId};

use crate::world::*;

const NAME_PARTS: &[&str] = &["a", "a", "b", "b", "ab", ".", "-", "1", "A", "é", " ", "\n", "(", "|"];
const LITERALS: &[&str] = &["a", "a", "b", "b", "ab", r"\.", r"\-", "1", "é", " ", r"\(", r"\|"];
const SYNTAX: &[&str] = &[
    ".",
    ".",
    ".*",
    "?",
    "*",
    "+",
    "{0}",
    "{1,2}",
    "|",
    "$",
    "^",
    "(a|b)",
    "(?:ab)?",
    "((a)|b)",
    "(?i)",
    "(?m)",
    "(?x)",
    "(?#|)",
    "(?!a)",
    "(?<=a)",
    r"\Q\E",
    r"\Q(\E",
    r"\d",
    r"\w",
    r"\b",
    r"\x61",
    r"\pL",
    r"\<",
    "[ab]",
    "[^a]",
    "[(]",
    "[]a]",
    r"[\]b]",
    "[[:alpha:]]",
    "#",
];

struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % bound
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }

    fn name(&mut self) -> String {
        (0..=self.below(3)).map(|_| self.pick(NAME_PARTS)).collect()
    }

    fn pattern(&mut self) -> String {
        let start = self.pick(&["^", "^", ""]);
        let part = |random: &mut Self| {
            let parts = random.pick(&[LITERALS, LITERALS, SYNTAX]);
            random.pick(parts)
        };
        let middle: String = (0..=self.below(4)).map(|_| part(self)).collect();
        format!("{start}{middle}{}", self.pick(&["$", ""]))
    }

    fn command(&mut self) -> Command {
        let (name, operator) = (format!("p{}", self.below(30)), self.below(4) == 0);
        if self.below(6) == 0 {
            return Command::ClearPolicy { vhost: "/".to_owned(), name, operator };
        }
        let number = self.below(3) as i32 + 1;
        let mut definition = table([(self.pick(&["max-length", "expires"]), int(number))]);
        if !operator && self.below(2) == 0 {
            definition =
                table([(self.pick(&["alternate-exchange", "federation-upstream"]), text("amq.fanout"))]);
        }
        Command::SetPolicy(PolicyRecord {
            reach: self.pick(&[PolicyReach::RabbitMq, PolicyReach::Legacy]),
            operator,
            priority: self.below(3) as i64,
            definition,
            ..policy(&name, &self.pattern())
        })
    }
}

fn policy(name: &str, pattern: &str) -> PolicyRecord {
    PolicyRecord {
        reach: PolicyReach::RabbitMq,
        vhost: "/".to_owned(),
        name: name.to_owned(),
        operator: false,
        pattern: pattern.to_owned(),
        apply_to: ApplyTo::All,
        priority: 0,
        definition: table([("max-length", int(1))]),
    }
}

fn cluster() -> Catalogue {
    let mut catalogue = formed_cluster(1, 2);
    let Command::NodeUp(up) = node_up(1, 1, &[]) else { panic!() };
    apply(&mut catalogue, Command::NodeUp(NodeUp { log_format: LOG_FORMAT, ..up }));
    catalogue
}

/// All policies by kind and name, with their patterns.
#[derive(Default)]
struct Naive(BTreeMap<(bool, String), (PolicyRecord, Pattern)>);

impl Naive {
    fn apply(&mut self, command: &Command) {
        if let Command::ClearPolicy { name, operator, .. } = command {
            self.0.remove(&(*operator, name.clone()));
        }
        for record in command.policies() {
            let pattern = Pattern::for_policy(&record.pattern, record.reach == PolicyReach::Legacy).unwrap();
            self.0.insert((record.operator, record.name.clone()), (record.clone(), pattern));
        }
    }

    fn matching(&self, operator: bool, name: &str) -> Vec<&PolicyRecord> {
        let all =
            self.0.values().filter(|(record, pattern)| record.operator == operator && pattern.matches(name));
        all.map(|(record, _)| record).collect()
    }

    fn select(&self, operator: bool, name: &str) -> Option<&PolicyRecord> {
        self.matching(operator, name).into_iter().min_by_key(|record| (-record.priority, &record.name))
    }

    fn check(&self, catalogue: &Catalogue, context: &str) {
        let selected =
            |name: &str| [false, true].map(|operator| self.select(operator, name).map(|one| &*one.name));
        for spec in catalogue.queues("/") {
            let found = catalogue.queue_policy(spec);
            assert_eq!(
                [found.policy, found.operator_policy],
                selected(&spec.name),
                "{context}: {:?}",
                spec.name
            );
            let matching = self.matching(false, &spec.name).iter().map(|one| one.name.clone()).collect();
            assert_eq!(
                catalogue.matching_policies("/", Resource::Queue(&spec.name)),
                Some(matching),
                "{context}"
            );
        }
        for name in catalogue.exchanges("/").map(|one| &one.name).filter(|name| name.starts_with(['a', 'b']))
        {
            assert_eq!(catalogue.exchange_policy("/", name).policy, selected(name)[0], "{context}: {name:?}");
            if !name.starts_with("amq.") {
                let has_alternate = self
                    .select(false, name)
                    .is_some_and(|one| one.definition.contains_key("alternate-exchange"));
                assert_eq!(
                    routed_queues(catalogue, name, &[""], &none()).len(),
                    usize::from(has_alternate),
                    "{context}"
                );
            }
        }
        let records = || self.0.values().map(|(record, _)| record);
        let has_expiry = records().any(|record| record.definition.contains_key("expires"));
        assert_eq!(catalogue.has_expiry_policy("/"), has_expiry, "{context}");
        let hash = |record: &PolicyRecord| Sha256::digest(Command::SetPolicy(record.clone()).encode());
        let digests = records().map(|record| u64::from_be_bytes(hash(record)[..8].try_into().unwrap()));
        let (subject, digest) = (Subject::Policies("/".to_owned()), digests.fold(0, u64::wrapping_add));
        assert_eq!(catalogue.same_definition(subject.clone()), Precondition::Definition { subject, digest });
    }
}

fn preview(before: Catalogue, commands: &[Command]) -> Option<Preview> {
    let mut after = before.clone();
    commands.iter().try_for_each(|command| after.rehearse(command)).ok()?;
    Some(Preview::between(&before, &after, NodeDefaults::default()))
}

fn settings(catalogue: &Catalogue) -> BTreeMap<QueueId, FieldTable> {
    catalogue.queues("/").map(|spec| (spec.id, catalogue.effective_arguments(spec))).collect()
}

#[test]
fn indexed_matching_previews_and_affected_queues_agree_with_a_scan() {
    let mut changes = 0;
    for seed in 0..40 {
        let (mut random, mut catalogue, mut naive) = (Random(seed), cluster(), Naive::default());
        declared(&mut catalogue, queue("sink"));
        apply(&mut catalogue, Command::Bind(to_queue("amq.fanout", "sink", "")));
        for step in 0..50 {
            drop(catalogue.apply(&Command::DeclareQueue(queue(&random.name()))));
            drop(catalogue.apply(&declare(exchange(&random.name(), ExchangeKind::Direct))));
            if let Some(spec) = catalogue.queue("/", &random.name()) {
                let command = Command::DeleteQueue { queue: spec.id, deletion: None };
                apply(&mut catalogue, command);
            }
            let commands: Vec<Command> = (0..=random.below(2)).map(|_| random.command()).collect();
            let context = format!("seed {seed}, step {step}, {commands:?}");
            let full = preview(catalogue.draft().open(), &commands);
            let reduced = preview(catalogue.draft_for(&commands).open(), &commands);
            assert_eq!(format!("{reduced:?}"), format!("{full:?}"), "{context}");

            let (revision, before, mut announced) =
                (catalogue.settings_revision(), settings(&catalogue), Vec::new());
            for command in &commands {
                announced.extend(catalogue.queues_under_changed_policies(command).iter().map(|spec| spec.id));
                if catalogue.apply(command).is_ok() {
                    naive.apply(command);
                }
            }
            let recorded = catalogue.settings_changed_since(revision).unwrap();
            for (id, _) in settings(&catalogue).iter().filter(|(id, now)| before[*id] != **now) {
                assert!(recorded.contains(id) && announced.contains(id), "{context}");
                changes += 1;
            }
            naive.check(&catalogue, &context);
        }
        assert_eq!(catalogue.check_invariants(), Ok(()));
        naive.check(&Catalogue::decode(&catalogue.encode()).unwrap(), &format!("seed {seed}, restored"));
    }
    assert!(changes > 500, "only {changes} queues have changed");
}

#[test]
fn a_policy_for_one_queue_involves_no_other_queue_exchange_or_policy() {
    let mut catalogue = cluster();
    for number in 0..300 {
        let name = format!("q{number}");
        declared(&mut catalogue, queue(&name));
        apply(&mut catalogue, declare(exchange(&name, ExchangeKind::Direct)));
        apply(&mut catalogue, Command::SetPolicy(policy(&name, &format!("^{name}$"))));
    }
    for (pattern, name) in [("^q1$", "q1"), ("^q299", "q299"), ("^q.98$", "q198")] {
        let command = Command::SetPolicy(PolicyRecord { priority: 1, ..policy(name, pattern) });
        let draft = catalogue.draft_for(std::slice::from_ref(&command)).open();
        let sizes =
            [draft.queues("/").count(), draft.exchanges("/").count(), draft.policies("/", false).count()];
        // The dot also admits `q98` and `q298`.
        let count = if pattern.contains('.') { 3 } else { 1 };
        assert_eq!(sizes, [count; 3], "{pattern}");
        let revision = catalogue.settings_revision();
        apply(&mut catalogue, command);
        assert_eq!(catalogue.settings_changed_since(revision).unwrap().len(), count, "{pattern}");
    }
}
