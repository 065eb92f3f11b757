//! Tests for the validation of a queue before it is proposed. The validation is not repeated when the command
//! is applied, because logs of earlier releases contain queues that are now refused, and must still produce
//! the same state.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "test code")]

use crate::world::*;
use warren_catalogue::{adapt_to_default_type, check_consumer_arguments, check_new_queue};
use warren_proto::catalogue::{Command, DeclareQueue};
use warren_types::{AMQPValue, FieldTable};

fn error_text(declare: &DeclareQueue) -> String {
    check_new_queue(declare, &declare.arguments).unwrap_err().text.to_string()
}

#[test]
fn declarations_that_are_now_invalid_still_apply_from_old_logs() {
    let stream = ("x-queue-type", text("stream"));
    let ttl = ("x-message-ttl", int(1));
    let wrong = [
        (
            DeclareQueue { durable: false, ..queue("a") },
            table([stream.clone()]),
            "invalid property 'non-durable'",
        ),
        (queue("b"), table([stream, ttl]), "of queue type rabbit_stream_queue"),
        (queue("c"), table([("x-cache-size", int(0))]), "invalid arg 'x-cache-size'"),
        (queue("d"), table([("x-message-deduplication", text("yes"))]), "{unacceptable_type,longstr}"),
        (queue("e"), table([("x-delivery-limit", int(3))]), "of queue type rabbit_classic_queue"),
        (
            queue("f"),
            table([("x-queue-type", text("quorum")), ("x-max-priority", int(3))]),
            "invalid arg 'x-max-priority' for queue 'f' in vhost '/' of queue type rabbit_quorum_queue",
        ),
        (
            DeclareQueue { auto_delete: true, ..queue("g") },
            table([("x-queue-type", text("quorum"))]),
            "invalid property 'auto-delete'",
        ),
        (
            queue("h"),
            table([("x-queue-type", text("stream")), ("x-quorum-initial-group-size", int(3))]),
            "invalid arg 'x-quorum-initial-group-size' for queue 'h' in vhost '/' of queue type \
             rabbit_stream_queue",
        ),
        (queue("i"), table([("x-queue-type", text("stream")), ("x-max-age", text("0s"))]), "invalid_max_age"),
    ];
    let mut catalogue = world();
    for (declare, arguments, reason) in wrong {
        let declare = DeclareQueue { arguments, ..declare };
        assert!(error_text(&declare).contains(reason), "{}", error_text(&declare));
        declared(&mut catalogue, declare);
    }
}

#[test]
fn accepts_a_plain_queue_of_each_type() {
    let check = |declare: DeclareQueue| check_new_queue(&declare, &declare.arguments).unwrap();
    check(queue("q"));
    let arguments = table([("x-queue-type", text("stream")), ("x-max-age", text("1h"))]);
    check(DeclareQueue { arguments, ..queue("s") });
    let arguments =
        table([("x-queue-type", text("quorum")), ("x-delivery-limit", int(-1)), ("x-unknown", int(1))]);
    check(DeclareQueue { arguments, ..queue("r") });
    let arguments = table([("x-message-deduplication", AMQPValue::Boolean(true)), ("x-cache-size", int(5))]);
    check(DeclareQueue { arguments, ..queue("d") });
    let transient = DeclareQueue { durable: false, auto_delete: true, ..queue("t") };
    check(transient);
}

#[test]
fn a_declaration_without_a_type_gets_one_that_supports_its_arguments() {
    let (lazy, priorities) = (("x-queue-mode", text("lazy")), ("x-max-priority", int(9)));
    let (limit, ttl, age) =
        (("x-delivery-limit", int(3)), ("x-message-ttl", int(5)), ("x-max-age", text("1h")));
    let classic = ("x-queue-type", text("classic"));
    let quorum = ("x-queue-type", text("quorum"));
    let listed = |entries: Vec<(&str, AMQPValue)>| {
        entries.into_iter().fold(FieldTable::default(), |mut table, (key, value)| {
            table.insert(key.into(), value);
            table
        })
    };
    for (default, declared, expected) in [
        ("quorum", vec![], vec![]),
        ("quorum", vec![ttl.clone()], vec![ttl.clone()]),
        ("quorum", vec![lazy.clone(), ttl.clone()], vec![ttl.clone()]),
        (
            "quorum",
            vec![lazy.clone(), priorities.clone()],
            vec![lazy.clone(), priorities.clone(), classic.clone()],
        ),
        ("quorum", vec![limit.clone(), priorities.clone()], vec![limit.clone()]),
        ("quorum", vec![quorum.clone(), priorities.clone()], vec![quorum, priorities.clone()]),
        ("stream", vec![age.clone(), lazy.clone()], vec![age.clone()]),
        ("stream", vec![ttl.clone()], vec![ttl.clone(), classic.clone()]),
        ("stream", vec![ttl.clone(), age.clone()], vec![ttl, age]),
        ("classic", vec![lazy.clone()], vec![lazy.clone()]),
        ("", vec![lazy.clone()], vec![lazy.clone()]),
    ] {
        let mut declare = DeclareQueue { arguments: listed(declared), ..queue("q") };
        adapt_to_default_type(default, &mut declare);
        assert_eq!(declare.arguments, listed(expected), "{default}");
    }
    // Transient and server-named queues are classic anyway.
    let mut passing = DeclareQueue { durable: false, arguments: table([lazy.clone()]), ..queue("q") };
    adapt_to_default_type("quorum", &mut passing);
    assert_eq!(passing.arguments, table([lazy]));
    let mut unnamed = queue("");
    adapt_to_default_type("quorum", &mut unnamed);
    assert_eq!(unnamed.arguments, table([classic]));
}

#[test]
fn an_invalid_value_is_reported_before_an_unsupported_argument() {
    let quorum = ("x-queue-type", text("quorum"));
    for (arguments, reason) in [
        (
            table([quorum.clone(), ("x-max-priority", int(-1)), ("x-message-ttl", int(-1))]),
            "{value_negative,-1}",
        ),
        (table([quorum.clone(), ("x-max-priority", int(-1))]), "of queue type rabbit_quorum_queue"),
        (table([quorum, ("x-quorum-initial-group-size", int(0))]), "{value_zero,0}"),
        (
            table([("x-queue-type", text("nonsense")), ("x-max-length", int(-1))]),
            "\"unsupported queue type 'nonsense'\"",
        ),
    ] {
        let refused = error_text(&DeclareQueue { arguments, ..queue("q") });
        assert!(refused.ends_with(reason), "{refused}");
    }
}

#[test]
fn redeclare_compares_type_specific_arguments_in_order() {
    let mut catalogue = world();
    let stored = table([("x-max-length", int(5)), ("x-other", int(1))]);
    declared(&mut catalogue, DeclareQueue { arguments: stored, ..queue("q") });
    let again = table([("x-max-length", int(5)), ("x-delivery-limit", int(3)), ("x-other", int(2))]);
    declared(&mut catalogue, DeclareQueue { arguments: again, ..queue("q") });
    let quorum = table([("x-queue-type", text("quorum"))]);
    declared(&mut catalogue, DeclareQueue { arguments: quorum, ..queue("qq") });
    let exchange = ("x-dead-letter-exchange", text(""));
    let ttl = ("x-message-ttl", int(5));
    for (name, kind, first) in [("q", "classic", "x-message-ttl"), ("qq", "quorum", "x-dead-letter-exchange")]
    {
        let arguments = table([("x-queue-type", text(kind)), exchange.clone(), ttl.clone()]);
        let refused =
            refused(&mut catalogue, Command::DeclareQueue(DeclareQueue { arguments, ..queue(name) }));
        assert!(refused.contains(&format!("'{first}'")), "{name}: {refused}");
    }
}

#[test]
fn consumer_arguments_must_suit_the_queue_type() {
    let mut catalogue = world();
    let plain = declared(&mut catalogue, queue("q"));
    let stream = table([("x-queue-type", text("stream"))]);
    let stream = declared(&mut catalogue, DeclareQueue { arguments: stream, ..queue("s") });
    let check = |id, key: &str, value| {
        let checked = check_consumer_arguments(catalogue.queue_by_id(id).unwrap(), &table([(key, value)]));
        checked.map_err(|error| error.text.to_string())
    };
    assert_eq!(check(plain, "x-priority", int(-3)), Ok(()));
    assert_eq!(check(plain, "anything", text("else")), Ok(()));
    assert_eq!(check(stream, "x-stream-offset", text("first")), Ok(()));
    assert_eq!(
        check(plain, "x-priority", text("high")),
        Err("invalid arg 'x-priority' for queue 'q' in vhost '/': \"expected integer, got longstr\""
            .to_owned())
    );
    assert_eq!(
        check(plain, "x-stream-offset", int(0)),
        Err("invalid arg 'x-stream-offset' for queue 'q' in vhost '/' of queue type rabbit_classic_queue"
            .to_owned())
    );
    assert_eq!(
        check(stream, "x-priority", int(1)),
        Err("invalid arg 'x-priority' for queue 's' in vhost '/' of queue type rabbit_stream_queue"
            .to_owned())
    );
}
