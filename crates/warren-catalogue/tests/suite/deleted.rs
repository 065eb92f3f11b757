//! Which queues keep a history, and what the catalogue keeps of them after their deletion.

use crate::world::*;
use warren_catalogue::{ApplyTo, Catalogue, LOG_FORMAT, PolicyReach, PolicyRecord};
use warren_proto::catalogue::{Command, DeclareQueue, Deletion, NodeUp};
use warren_types::history::{DEFAULT_MAX_BYTES, HistoryLimits};
use warren_types::{QueueId, UnixMillis};

fn cluster(log_format: u32) -> Catalogue {
    let mut catalogue = world();
    for node in 1..=3 {
        let Command::NodeUp(up) = node_up(node, 1, &[]) else { panic!() };
        apply(&mut catalogue, Command::NodeUp(NodeUp { log_format, ..up }));
    }
    catalogue
}

fn history_policy() -> Command {
    Command::SetPolicy(PolicyRecord {
        reach: PolicyReach::Legacy,
        vhost: "/".to_owned(),
        name: "history".to_owned(),
        pattern: String::new(),
        apply_to: ApplyTo::Queues,
        priority: 0,
        definition: table([("history-ttl", int(1000))]),
        operator: true,
    })
}

fn with_history() -> Catalogue {
    let mut catalogue = cluster(LOG_FORMAT);
    apply(&mut catalogue, history_policy());
    catalogue
}

fn delete(catalogue: &mut Catalogue, queue: QueueId) {
    let command = Command::DeleteQueue { queue, deletion: catalogue.deletion(queue, "ops", UnixMillis(5)) };
    assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(&command));
    apply(catalogue, command);
}

#[test]
fn only_the_durable_queues_of_clients_keep_a_history() {
    let mut catalogue = with_history();
    let with = |name, arguments| DeclareQueue { arguments, ..queue(name) };
    let limits = HistoryLimits { ttl_ms: 1000, max_bytes: DEFAULT_MAX_BYTES };
    for (declare, expected) in [
        (queue("plain"), Some(limits)),
        (with("shorter", table([("x-history-ttl", int(7))])), Some(HistoryLimits { ttl_ms: 7, ..limits })),
        (
            with("smaller", table([("x-history-max-bytes", int(9))])),
            Some(HistoryLimits { max_bytes: 9, ..limits }),
        ),
        (with("private", table([("x-history-ttl", int(0))])), None),
        (with("stream", table([("x-queue-type", text("stream"))])), None),
        (transient("transient", 1), None),
        (queue("mqtt-retained-1"), None),
    ] {
        let id = declared(&mut catalogue, declare.clone());
        assert_eq!(catalogue.history_limits(id), expected, "{}", declare.name);
        delete(&mut catalogue, id);
        assert_eq!(catalogue.deleted_queue(id).is_some(), expected.is_some(), "{}", declare.name);
    }
}

#[test]
fn a_transient_queue_reports_that_its_argument_is_ignored() {
    let mut catalogue = cluster(LOG_FORMAT);
    declared(
        &mut catalogue,
        DeclareQueue { arguments: table([("x-history-ttl", int(7))]), ..transient("q", 1) },
    );
    let conflict = catalogue.policy_conflict(catalogue.queue("/", "q").unwrap()).unwrap();
    assert!(conflict.contains("only durable queues"), "{conflict}");
}

#[test]
fn a_deleted_queue_keeps_its_bindings_through_a_snapshot_until_it_is_forgotten() {
    let mut catalogue = with_history();
    let id = declared(&mut catalogue, queue("q"));
    apply(&mut catalogue, Command::Bind(to_queue("amq.topic", "q", "a.#")));
    delete(&mut catalogue, id);
    // A proposer may repeat the command.
    delete(&mut catalogue, id);
    let mut restored = Catalogue::decode(&catalogue.encode()).unwrap();
    let deleted = restored.deleted_queue(id).unwrap();
    assert_eq!(Some(deleted), catalogue.deleted_queue(id));
    assert_eq!(
        (&deleted.bindings[..], restored.restorable_until(deleted)),
        (&[to_queue("amq.topic", "q", "a.#")][..], UnixMillis(1005))
    );
    assert!(restored.queue("/", "q").is_none() && restored.history_limits(id).is_some());
    apply(&mut restored, Command::ForgetQueues(vec![id]));
    assert_eq!((restored.deleted_queues().count(), restored.history_limits(id)), (0, None));
}

#[test]
fn a_deleted_queue_does_not_outlast_its_virtual_host() {
    let mut catalogue = with_history();
    let id = declared(&mut catalogue, queue("q"));
    delete(&mut catalogue, id);
    apply(&mut catalogue, Command::DeleteVhost { name: "/".to_owned() });
    assert_eq!(catalogue.deleted_queues().count(), 0);
}

#[test]
fn history_needs_log_format_10() {
    assert!(refused(&mut cluster(9), history_policy()).contains("history-ttl cannot be used until"));
}

#[test]
fn at_the_limit_the_earliest_deletions_of_the_busiest_virtual_host_are_dropped() {
    let mut catalogue = with_history();
    apply(&mut catalogue, Command::CreateVhost { name: "other".to_owned() });
    let arguments = table([("x-history-ttl", int(7))]);
    let other = declared(&mut catalogue, DeclareQueue { vhost: "other".into(), arguments, ..queue("q") });
    let long_lived = declared(&mut catalogue, queue("orders"));
    delete(&mut catalogue, other);
    for number in 0..100_001 {
        let queue = if number == 99_990 { long_lived } else { declared(&mut catalogue, queue("q")) };
        let deletion = catalogue.deletion(queue, "ops", UnixMillis(10 + number));
        catalogue.apply(&Command::DeleteQueue { queue, deletion }).unwrap();
    }
    assert_eq!(catalogue.deleted_queues().count(), 99_002);
    assert!([other, long_lived].iter().all(|id| catalogue.deleted_queue(*id).is_some()));
}

#[test]
fn the_default_delivery_limit_waits_for_parking() {
    let quorum = || ("x-queue-type", text("quorum"));
    for (log_format, parks) in [(11, false), (LOG_FORMAT, true)] {
        let mut catalogue = cluster(log_format);
        for (name, arguments, limit) in [
            ("default", table([quorum()]), parks.then_some(20)),
            ("explicit", table([quorum(), ("x-delivery-limit", int(3))]), Some(3)),
            ("dead-letters", table([quorum(), ("x-dead-letter-exchange", text("x"))]), Some(20)),
        ] {
            let id = declared(&mut catalogue, DeclareQueue { arguments, ..queue(name) });
            let settings = catalogue.queue_settings(catalogue.queue_by_id(id).unwrap());
            assert_eq!((settings.parks, settings.delivery_limit), (parks, limit), "{name} in {log_format}");
        }
    }
}

#[test]
fn a_queue_that_stays_for_its_parked_messages_gets_no_history_from_a_later_policy() {
    let mut catalogue = cluster(LOG_FORMAT);
    let queue = declared(&mut catalogue, queue("jobs"));
    let deletion = Deletion { user: String::new(), time: UnixMillis(5), limits: None, keeps_parked: true };
    let command = Command::DeleteQueue { queue, deletion: Some(deletion) };
    assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(&command));
    apply(&mut catalogue, command);
    apply(&mut catalogue, history_policy());
    assert!(catalogue.may_have_history(queue) && catalogue.parked_limits(queue).is_some());
    assert_eq!(catalogue.restorable_until(catalogue.deleted_queue(queue).unwrap()), UnixMillis(0));
}
