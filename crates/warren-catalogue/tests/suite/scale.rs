//! The properties that keep a catalogue with many queues small, and its checkpoints off the lock.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use warren_catalogue::Catalogue;
use warren_proto::catalogue::{Command, DeclareQueue};
use warren_types::{AMQPValue, QueueId, QueueSpec};

use crate::world::*;

/// Enough queues for several pages and hash tables in every index.
const QUEUES: u64 = 3000;

/// A catalogue whose queues alternate between three sets of arguments, and have one binding each.
fn populated() -> Catalogue {
    let mut catalogue = world();
    for i in 0..QUEUES {
        let name = format!("q{i}");
        let arguments = table([("x-max-length", int((i % 3) as i32))]);
        declared(&mut catalogue, DeclareQueue { arguments, ..queue(&name) });
        apply(&mut catalogue, Command::Bind(to_queue("amq.direct", &name, &name)));
    }
    catalogue
}

#[test]
fn a_queue_record_fits_into_a_128_byte_allocation() {
    let reference_counts = 2 * size_of::<usize>();
    assert!(size_of::<QueueSpec>() + reference_counts <= 128, "{} bytes", size_of::<QueueSpec>());
}

#[test]
fn queues_share_equal_arguments_and_the_vhost_name_also_after_a_restart() {
    let catalogue = populated();
    for catalogue in [&catalogue, &Catalogue::decode(&catalogue.encode()).unwrap()] {
        let tables: BTreeSet<_> = catalogue.queues("/").map(|spec| Arc::as_ptr(&spec.arguments)).collect();
        let vhosts: BTreeSet<_> = catalogue.queues("/").map(|spec| spec.vhost.as_ptr()).collect();
        assert_eq!((tables.len(), vhosts.len()), (3, 1));
    }
}

#[test]
fn arguments_that_differ_only_in_their_type_are_not_shared() {
    let mut catalogue = world();
    for (name, value) in [("a", int(1)), ("b", AMQPValue::LongLongInt(1))] {
        let arguments = table([("x-max-length", value)]);
        declared(&mut catalogue, DeclareQueue { arguments: arguments.clone(), ..queue(name) });
        assert_eq!(*catalogue.queue("/", name).unwrap().arguments, arguments);
    }
}

#[test]
fn freezing_does_not_touch_individual_queues() {
    let catalogue = populated();
    let references = || catalogue.queues("/").map(Arc::strong_count).sum::<usize>();
    let before = references();
    let _frozen = catalogue.freeze();
    assert_eq!(references(), before);
}

#[test]
fn a_frozen_catalogue_is_unaffected_by_later_commands() {
    let mut catalogue = populated();
    let (frozen, before) = (catalogue.freeze(), catalogue.encode());
    for id in (1..=QUEUES).filter(|id| !id.is_multiple_of(10)) {
        apply(&mut catalogue, Command::DeleteQueue { queue: QueueId(id), deletion: None });
    }
    declared(&mut catalogue, queue("new"));
    apply(&mut catalogue, Command::Bind(to_queue("amq.direct", "q9", "other")));
    assert_eq!(catalogue.check_invariants(), Ok(()));
    assert_eq!((catalogue.queue_count(), catalogue.bindings("/").count()), (301, 301));
    assert!(frozen.encode() == before);
}

#[test]
fn the_pieces_of_a_catalogue_form_its_encoding() {
    let mut catalogue = populated();
    apply(&mut catalogue, Command::CreateVhost { name: "empty".to_owned() });
    let mut pieces = BTreeMap::new();
    let write = |number, piece: &[u8]| pieces.insert(number, piece.to_vec()).map_or(Ok(()), |_| Err(number));
    assert_eq!(catalogue.freeze().encode_in_pieces(write), Ok(()));
    assert!(pieces.keys().copied().eq(0..pieces.len() as u32));
    let whole = catalogue.encode();
    assert!(pieces.values().all(|piece| piece.len() < whole.len() / 2));
    assert!(pieces.into_values().flatten().eq(whole));
}

#[test]
fn a_restored_catalogue_finds_every_queue_and_binding() {
    let catalogue = Catalogue::decode(&populated().encode()).unwrap();
    assert_eq!(catalogue.check_invariants(), Ok(()));
    for i in 0..QUEUES {
        let name = format!("q{i}");
        assert_eq!(routed_queues(&catalogue, "amq.direct", &[&name], &none()), [name.as_str()]);
        let bindings: Vec<_> = catalogue.bindings_of_queue(catalogue.queue("/", &name).unwrap().id).collect();
        assert_eq!(bindings, [to_queue("amq.direct", &name, &name)]);
    }
}
