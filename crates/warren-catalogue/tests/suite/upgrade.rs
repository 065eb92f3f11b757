//! The minimum log format, and the steps that a cluster takes when it enables log format 12.

use warren_catalogue::{Catalogue, ParameterRecord, UPGRADE_HOLD};
use warren_proto::catalogue::{Command, DeclareQueue, NodeUp};
use warren_types::{AMQPValue, DeduplicationScope, FieldTable};

use crate::world::*;

/// Restarts a node with a release that has this log format.
fn restart(catalogue: &mut Catalogue, node: u64, log_format: u32) {
    let Command::NodeUp(up) = node_up(node, log_format.into(), &[]) else { panic!() };
    apply(catalogue, Command::NodeUp(NodeUp { log_format, ..up }));
}

pub(crate) fn restart_all(catalogue: &mut Catalogue, log_format: u32) {
    (1..=3).for_each(|node| restart(catalogue, node, log_format));
}

pub(crate) fn world_at(log_format: u32) -> Catalogue {
    let mut catalogue = world();
    restart_all(&mut catalogue, log_format);
    catalogue
}

#[test]
fn only_a_cluster_that_relies_on_the_window_keeps_it_as_its_default() {
    let on = || ("x-message-deduplication", AMQPValue::Boolean(true));
    let cases: [(Vec<FieldTable>, _); 5] = [
        (vec![none()], None),
        (vec![table([on()])], Some(DeduplicationScope::Window)),
        (vec![table([on(), ("x-cache-size", int(5))])], None),
        (vec![table([on(), ("x-deduplication-scope", text("window"))])], None),
        (vec![table([on()]), table([on(), ("x-default-deduplication-scope", text("queue"))])], None),
    ];
    for (queues, expected) in cases {
        let mut catalogue = world_at(11);
        for (name, arguments) in ["a", "b"].into_iter().zip(queues.clone()) {
            declared(&mut catalogue, DeclareQueue { arguments, ..queue(name) });
        }
        restart(&mut catalogue, 1, 12);
        assert_eq!(catalogue.default_deduplication_scope(None), Some(DeduplicationScope::Window));
        restart_all(&mut catalogue, 12);
        assert_eq!(catalogue.default_deduplication_scope(None), expected, "{queues:?}");
    }
}

#[test]
fn a_new_cluster_with_imported_queues_has_no_default_scope() {
    let (mut catalogue, arguments) =
        (world(), table([("x-message-deduplication", AMQPValue::Boolean(true))]));
    assert_eq!(catalogue.default_deduplication_scope(None), None);
    declared(&mut catalogue, DeclareQueue { arguments, ..queue("imported") });
    restart_all(&mut catalogue, 12);
    assert_eq!(catalogue.default_deduplication_scope(None), None);
}

#[test]
fn an_old_cluster_reaches_the_minimum_format_with_its_last_node_even_under_a_hold() {
    for value in ["9", "\"current\""] {
        let mut catalogue = world_at(9);
        let (name, value) = (UPGRADE_HOLD.to_owned(), value.to_owned());
        let hold = ParameterRecord { vhost: None, component: String::new(), name, value };
        apply(&mut catalogue, Command::SetParameter(hold));
        for node in 1..=3 {
            assert_eq!(catalogue.minimum_log_format(0), 0);
            assert!(catalogue.upgrade_obstacle().unwrap().ends_with("n3"));
            assert_eq!(catalogue.log_format_to_announce(), 11);
            restart(&mut catalogue, node, 11);
        }
        assert_eq!((catalogue.minimum_log_format(0), catalogue.upgrade_obstacle()), (11, None));
        assert_eq!(catalogue.log_format_to_announce(), 11);
    }
}

#[test]
fn a_rolling_upgrade_is_refused_while_a_stopped_member_keeps_an_old_format() {
    let mut catalogue = world_at(10);
    let refusal = |catalogue: &Catalogue| {
        catalogue.rolling_upgrade_refusal(catalogue.log_format_to_announce(), |node| node.name == "n2")
    };
    (1..=2).for_each(|node| restart(&mut catalogue, node, 11));
    let reason = refusal(&catalogue).unwrap();
    assert!(
        reason.starts_with("node n2 runs an older version") && reason.contains("announced: n3;"),
        "{reason}"
    );
    restart(&mut catalogue, 2, 12);
    assert_eq!(refusal(&catalogue), None, "after a full stop, the nodes wait for the last one");
    assert_eq!(refusal(&world_at(11)), None);
}

#[test]
fn the_minimum_format_only_rises() {
    let mut catalogue = world();
    assert_eq!([0, 12].map(|stored| catalogue.minimum_log_format(stored)), [0, 12]);
    restart(&mut catalogue, 1, 12);
    assert_eq!(catalogue.minimum_log_format(0), 11, "the other founders may run the previous release");
    restart_all(&mut catalogue, 12);
    assert_eq!(catalogue.minimum_log_format(11), 12);
    assert_eq!([9, 11].map(|replayed| world_at(replayed).minimum_log_format(12)), [12, 12]);
}
