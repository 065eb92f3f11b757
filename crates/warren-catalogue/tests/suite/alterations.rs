//! Altering a queue: what is refused, which declarations the queue accepts afterwards, and what is stored.

use warren_catalogue::{
    Alteration, ApplyTo, Backlog, Catalogue, ExchangeKind, LOG_FORMAT, OLD_DECLARATIONS_MAX, PolicyReach,
    PolicyRecord, VhostMetadata, check_backlog, depends_on_backlog,
};
use warren_proto::catalogue::{AlterQueue, Command, DeclarationUse, DeclareQueue, NodeUp};
use warren_types::{AMQPValue, DeduplicationScope, FieldTable, QueueId, UnixMillis};

use crate::world::*;

fn cluster(log_format: u32) -> Catalogue {
    let mut catalogue = world();
    for node in 1..=3 {
        let Command::NodeUp(up) = node_up(node, 1, &[]) else { panic!() };
        apply(&mut catalogue, Command::NodeUp(NodeUp { log_format, ..up }));
    }
    catalogue
}

fn with_default_type(name: &str) -> Catalogue {
    let mut catalogue = cluster(LOG_FORMAT);
    let metadata = VhostMetadata { default_queue_type: name.to_owned(), ..VhostMetadata::default() };
    apply(&mut catalogue, Command::SetVhostMetadata { vhost: "/".to_owned(), metadata });
    catalogue
}

fn jobs(arguments: FieldTable) -> DeclareQueue {
    DeclareQueue { arguments, ..queue("jobs") }
}

fn with_queue(declare: DeclareQueue) -> (Catalogue, QueueId) {
    let mut catalogue = cluster(LOG_FORMAT);
    let id = declared(&mut catalogue, declare);
    (catalogue, id)
}

fn kind(name: &str) -> (&'static str, AMQPValue) {
    ("x-queue-type", text(name))
}

fn ttl(ms: i32) -> (&'static str, AMQPValue) {
    ("x-message-ttl", int(ms))
}

fn set<const N: usize>(entries: [(&str, AMQPValue); N]) -> Alteration {
    Alteration { set: table(entries), ..Alteration::default() }
}

fn unset(name: &str) -> Alteration {
    Alteration { unset: vec![name.to_owned()], ..Alteration::default() }
}

fn finish() -> Alteration {
    Alteration { finish: true, ..Alteration::default() }
}

fn plan(catalogue: &Catalogue, id: QueueId, alteration: &Alteration) -> Result<AlterQueue, String> {
    let spec = catalogue.queue_by_id(id).unwrap();
    catalogue
        .plan_alteration(spec, alteration, Some(DeduplicationScope::Queue), UnixMillis(5))
        .map_err(|error| error.text)
}

/// Applies the alteration as a replica would, and continues from a snapshot.
fn alter(catalogue: &mut Catalogue, id: QueueId, alteration: &Alteration) -> Command {
    let command = Command::AlterQueue(plan(catalogue, id, alteration).unwrap());
    assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(&command));
    apply(catalogue, command.clone());
    catalogue.check_invariants().unwrap();
    *catalogue = Catalogue::decode(&catalogue.encode()).unwrap();
    command
}

fn accepts(catalogue: &mut Catalogue, arguments: FieldTable) -> bool {
    let before = catalogue.encode();
    let is_accepted = catalogue.apply(&Command::DeclareQueue(jobs(arguments))).is_ok();
    assert_eq!(catalogue.encode(), before, "a declaration has changed the queue");
    is_accepted
}

#[test]
fn every_earlier_declaration_is_accepted_until_the_alteration_is_finished() {
    let (mut catalogue, id) = with_queue(jobs(table([ttl(1)])));
    apply(&mut catalogue, Command::Bind(to_queue("amq.fanout", "jobs", "")));
    alter(&mut catalogue, id, &set([ttl(2)]));
    alter(&mut catalogue, id, &set([kind("quorum")]));
    let settings = catalogue.queue_settings(catalogue.queue("/", "jobs").unwrap());
    assert_eq!((settings.message_ttl_ms, settings.is_quorum, settings.conversions), (Some(2), true, 1));
    assert_eq!(routed_queues(&catalogue, "amq.fanout", &[""], &none()), ["jobs"]);
    let all =
        [table([ttl(1)]), table([ttl(2)]), table([ttl(2), kind("quorum")]), table([ttl(1), kind("quorum")])];
    assert_eq!(all.clone().map(|arguments| accepts(&mut catalogue, arguments)), [true, true, true, false]);
    refused(&mut catalogue, Command::DeclareQueue(DeclareQueue { durable: false, ..jobs(table([ttl(1)])) }));
    assert!(catalogue.serves_classic_clients(catalogue.queue("/", "jobs").unwrap()));
    alter(&mut catalogue, id, &finish());
    assert_eq!(all.map(|arguments| accepts(&mut catalogue, arguments)), [false, false, true, false]);
    assert!(!catalogue.serves_classic_clients(catalogue.queue("/", "jobs").unwrap()));
}

#[test]
fn leaders_reload_their_settings_only_if_the_arguments_change() {
    let (mut catalogue, id) = with_queue(jobs(none()));
    for (alteration, reloads) in [(set([ttl(1)]), true), (finish(), false)] {
        let command = Command::AlterQueue(plan(&catalogue, id, &alteration).unwrap());
        let revision = apply(&mut catalogue, command).revision;
        assert_eq!(catalogue.settings_revision() == revision, reloads);
    }
}

#[test]
fn an_old_declaration_without_a_type_keeps_the_default_type_of_its_vhost() {
    let mut catalogue = with_default_type("quorum");
    let id = declared(&mut catalogue, jobs(table([ttl(1)])));
    alter(&mut catalogue, id, &set([kind("classic"), ttl(2)]));
    assert!(accepts(&mut catalogue, table([ttl(1)])) && accepts(&mut catalogue, table([ttl(2)])));
}

#[test]
fn a_conversion_retires_a_declaration_that_relies_on_the_default_type_classic() {
    let mut catalogue = with_default_type("classic");
    let id = declared(&mut catalogue, jobs(none()));
    alter(&mut catalogue, id, &set([kind("quorum")]));
    let old = catalogue.match_declaration(catalogue.queue_by_id(id).unwrap(), &jobs(none()));
    assert!(old.unwrap().is_some());
    alter(&mut catalogue, id, &finish());
    assert!(!accepts(&mut catalogue, none()) && accepts(&mut catalogue, table([kind("quorum")])));

    let mut catalogue = with_default_type("classic");
    let id = declared(&mut catalogue, jobs(table([kind("quorum")])));
    alter(&mut catalogue, id, &Alteration { finish: true, ..set([ttl(1)]) });
    assert!(accepts(&mut catalogue, table([ttl(1)])), "the queue was never converted");
}

#[test]
fn a_stream_accepts_its_old_age_in_another_unit() {
    let aged = |age| table([kind("stream"), ("x-max-age", text(age))]);
    let (mut catalogue, id) = with_queue(jobs(aged("1h")));
    alter(&mut catalogue, id, &set([("x-max-age", text("2h"))]));
    assert!(accepts(&mut catalogue, aged("3600s")) && !accepts(&mut catalogue, aged("3h")));
}

#[test]
fn repeated_late_and_concurrent_commands_do_no_harm() {
    let (mut catalogue, id) = with_queue(jobs(none()));
    let concurrent = Command::AlterQueue(plan(&catalogue, id, &set([ttl(3)])).unwrap());
    let first = alter(&mut catalogue, id, &set([ttl(1)]));
    assert!(refused(&mut catalogue, concurrent).contains("another alteration has changed it"));
    let before = catalogue.encode();
    alter(&mut catalogue, id, &set([("x-message-ttl", AMQPValue::LongLongInt(1)), kind("classic")]));
    alter(&mut catalogue, id, &unset("x-max-length"));
    assert_eq!(catalogue.encode(), before);
    alter(&mut catalogue, id, &finish());
    apply(&mut catalogue, first);
    assert_eq!(catalogue.old_declarations(id), []);
}

#[test]
fn old_declarations_are_distinct_and_limited() {
    let (mut catalogue, id) = with_queue(jobs(table([ttl(0)])));
    for ms in [1, 0, 1, 0].into_iter().chain(1..=OLD_DECLARATIONS_MAX as i32) {
        alter(&mut catalogue, id, &set([ttl(ms)]));
    }
    assert_eq!(catalogue.old_declarations(id).len(), OLD_DECLARATIONS_MAX);
    assert!(plan(&catalogue, id, &set([ttl(1000)])).unwrap_err().contains("--finish"));
    alter(&mut catalogue, id, &set([ttl(0)]));
    alter(&mut catalogue, id, &Alteration { finish: true, ..set([ttl(1000)]) });
    assert_eq!(catalogue.old_declarations(id), []);
}

#[test]
fn a_use_is_recorded_for_its_declaration_and_never_goes_back() {
    let (mut catalogue, id) = with_queue(jobs(none()));
    alter(&mut catalogue, id, &set([ttl(1)]));
    alter(&mut catalogue, id, &set([ttl(2)]));
    let old = catalogue.match_declaration(catalogue.queue("/", "jobs").unwrap(), &jobs(table([ttl(1)])));
    let replaced_at = old.unwrap().unwrap().replaced_at;
    let uses = [(id, 20), (id, 10), (QueueId(77), 30)];
    let uses = uses.map(|(queue, time)| DeclarationUse { queue, replaced_at, time: UnixMillis(time) });
    apply(&mut catalogue, Command::decode(&Command::RecordDeclarationUses(uses.into()).encode()).unwrap());
    let restored = Catalogue::decode(&catalogue.encode()).unwrap();
    let times = Vec::from_iter(restored.old_declarations(id).iter().map(|old| old.last_used_at));
    assert_eq!(times, [None, Some(UnixMillis(20))]);
}

#[test]
fn unsafe_alterations_are_refused_with_the_reason() {
    let quorum = || set([kind("quorum")]);
    let cases = [
        (transient("jobs", 1), quorum(), "durability cannot be altered"),
        (DeclareQueue { auto_delete: true, ..jobs(none()) }, quorum(), "cannot be auto-delete"),
        (exclusive("jobs", owner(1, 1, 1)), set([ttl(1)]), "exclusive to a connection"),
        (jobs(none()), set([kind("stream")]), "to or from a stream"),
        (jobs(table([kind("stream")])), quorum(), "to or from a stream"),
        (jobs(none()), set([kind("quorom")]), "must be classic or quorum"),
        (jobs(none()), set([("x-max-priority", int(5))]), "x-max-priority is fixed"),
        (jobs(table([("x-max-priority", int(5))])), unset("x-max-priority"), "x-max-priority is fixed"),
        (
            jobs(none()),
            set([kind("quorum"), ("x-single-active-consumer", AMQPValue::Boolean(true))]),
            "is fixed",
        ),
        (jobs(table([kind("quorum")])), unset("x-queue-type"), "x-queue-type is fixed"),
        (jobs(none()), set([("message-ttl", int(1))]), "the argument is x-message-ttl"),
        (jobs(none()), unset("x-max-lenght"), "'x-max-lenght' is not a queue argument"),
        (jobs(none()), Alteration { set: table([ttl(1)]), ..unset("x-message-ttl") }, "both set and unset"),
        (jobs(none()), set([ttl(-1)]), "value_negative"),
        (jobs(none()), set([("x-delivery-limit", int(1))]), "rabbit_classic_queue"),
        (jobs(none()), set([("x-group-rate", int(1))]), "requires x-group-by"),
        (jobs(table([kind("quorum"), ("x-delivery-limit", int(1))])), set([kind("classic")]), "unset it too"),
        (jobs(table([("x-overflow", text("reject-publish-dlx"))])), quorum(), "as drop-head"),
        (queue("mqtt-subscription-aqos1"), set([("x-expires", int(1))]), "MQTT session"),
    ];
    for (declare, alteration, reason) in cases {
        let (catalogue, id) = with_queue(declare);
        let error = plan(&catalogue, id, &alteration).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
    let (mut catalogue, id) = with_queue(jobs(none()));
    apply(&mut catalogue, declare(exchange("local", ExchangeKind::LocalRandom)));
    apply(&mut catalogue, Command::Bind(to_queue("local", "jobs", "")));
    assert!(plan(&catalogue, id, &quorum()).unwrap_err().contains("x-local-random exchange 'local'"));
}

#[test]
fn a_conversion_is_refused_if_a_policy_would_make_the_queue_drop_its_oldest_messages() {
    let (mut catalogue, id) = with_queue(jobs(none()));
    let policy = PolicyRecord {
        reach: PolicyReach::Legacy,
        vhost: "/".to_owned(),
        name: "limit".to_owned(),
        operator: false,
        pattern: "jobs".to_owned(),
        apply_to: ApplyTo::Queues,
        priority: 0,
        definition: table([("max-length", int(1)), ("overflow", text("reject-publish-dlx"))]),
    };
    apply(&mut catalogue, Command::SetPolicy(policy));
    assert!(plan(&catalogue, id, &set([kind("quorum")])).unwrap_err().contains("a policy sets overflow"));
}

#[test]
fn a_conversion_is_refused_if_it_would_change_the_priorities_of_a_backlog() {
    let check = |arguments, to, messages, priorities| {
        let (catalogue, id) = with_queue(jobs(arguments));
        let command = plan(&catalogue, id, &set([kind(to)])).unwrap();
        assert_eq!(command.to, table([kind(to)]));
        let spec = catalogue.queue_by_id(id).unwrap();
        !depends_on_backlog(&command)
            || check_backlog(spec, &command, Backlog { messages, priorities }).is_ok()
    };
    let prioritized = || table([("x-max-priority", int(5)), ("x-queue-mode", text("lazy"))]);
    assert!(check(prioritized(), "quorum", 0, 0) && !check(prioritized(), "quorum", 1, 1));
    assert!(check(none(), "quorum", 9, 1));
    assert!(
        check(table([kind("quorum")]), "classic", 9, 1) && !check(table([kind("quorum")]), "classic", 9, 2)
    );
}

#[test]
fn enabling_deduplication_stores_the_default_scope() {
    let (mut catalogue, id) = with_queue(jobs(none()));
    alter(&mut catalogue, id, &set([("x-message-deduplication", AMQPValue::Boolean(true))]));
    let settings = catalogue.queue_settings(catalogue.queue_by_id(id).unwrap());
    assert_eq!(settings.deduplication.unwrap().scope, DeduplicationScope::Queue);
}

#[test]
fn old_declarations_last_as_long_as_their_queue_can_be_restored() {
    let history = || set([("x-history-ttl", int(1000))]);
    for (alteration, is_vhost_deleted) in [(set([ttl(1)]), false), (history(), false), (history(), true)] {
        let (mut catalogue, id) = with_queue(jobs(none()));
        alter(&mut catalogue, id, &alteration);
        let deletion = catalogue.deletion(id, "ops", UnixMillis(5));
        let is_kept = deletion.is_some();
        apply(&mut catalogue, Command::DeleteQueue { queue: id, deletion });
        assert_eq!(catalogue.old_declarations(id).len(), usize::from(is_kept));
        let forget = Command::ForgetQueues(vec![id]);
        apply(
            &mut catalogue,
            if is_vhost_deleted { Command::DeleteVhost { name: "/".to_owned() } } else { forget },
        );
        assert_eq!(catalogue.altered_queues().count(), 0);
    }
}

#[test]
fn relaxed_checks_compare_only_some_arguments_of_a_classic_declaration() {
    let (catalogue, id) = with_queue(jobs(table([kind("quorum"), ttl(1), ("x-delivery-limit", int(3))])));
    let check = |arguments| {
        let outcome = catalogue.check_relaxed(catalogue.queue_by_id(id).unwrap(), &jobs(arguments));
        outcome.map(|result| result.map(drop).map_err(|error| error.text))
    };
    assert_eq!(check(table([ttl(1), ("x-max-priority", int(5))])), Some(Ok(())));
    assert_eq!(check(table([ttl(1), kind("classic")])), Some(Ok(())));
    assert!(check(table([ttl(2)])).unwrap().unwrap_err().starts_with("inequivalent arg 'x-message-ttl'"));
    assert_eq!(check(table([ttl(1), kind("quorum")])), None);
}

#[test]
fn relaxed_checks_apply_to_old_declarations_until_they_are_retired() {
    let (mut catalogue, id) = with_queue(jobs(table([kind("quorum"), ttl(1)])));
    let matches_old = |catalogue: &Catalogue, ms| {
        let outcome = catalogue.check_relaxed(catalogue.queue_by_id(id).unwrap(), &jobs(table([ttl(ms)])));
        outcome.unwrap().ok().map(|old| old.is_some())
    };
    alter(&mut catalogue, id, &set([ttl(2)]));
    assert_eq!([1, 2, 3].map(|ms| matches_old(&catalogue, ms)), [Some(true), Some(false), None]);
    alter(&mut catalogue, id, &finish());
    assert_eq!([1, 2].map(|ms| matches_old(&catalogue, ms)), [None, Some(false)]);
}

#[test]
fn relaxed_checks_treat_an_auto_delete_declaration_as_classic_whatever_the_default_type() {
    let mut catalogue = with_default_type("quorum");
    let id = declared(&mut catalogue, jobs(none()));
    let declare = DeclareQueue { auto_delete: true, ..jobs(none()) };
    assert!(matches!(catalogue.check_relaxed(catalogue.queue_by_id(id).unwrap(), &declare), Some(Ok(None))));
}
