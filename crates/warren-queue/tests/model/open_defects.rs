//! The known differences between the leader and the model. Remove an entry when you fix its defect.
//!
//! A random case that differs is excused only if its shrunk form has all the ingredients of one of these defects.

use crate::case::{Case, ConsumerOption::*, Fault::*, Op::*, Outcome::*, Property::*, Setup::*, case};
use crate::compare::{compare, is_fatal};

const LEADER_CHANGE: &str = "Crash|Restart|Handover|Interrupt";
const TTL: &str = "x-message-ttl|Expiration";
const QUORUM: (&str, &str) = ("x-queue-type", "quorum");
const DEAD_LETTERS: (&str, &str) = ("x-dead-letter-exchange", "failed");
const REJECT_PUBLISH: (&str, &str) = ("x-overflow", "reject-publish");

struct Defect {
    name: &'static str,
    /// The printed case and the name of the part that differs must contain one alternative of each ingredient.
    ingredients: &'static [&'static str],
    example: fn() -> Case,
}

const DEFECTS: &[Defect] = &[
    Defect {
        name: "a new leader drops a replaced message that was requeued before the newest value expired or was regrouped",
        ingredients: &[
            LEADER_CHANGE,
            "x-message-keys",
            "x-group-by|x-message-ttl|Expiration",
            "replace",
            "Consume|Get|StartMove",
            "messages|order|dead letters|deaths",
        ],
        example: || {
            case(
                [],
                [("x-message-keys", "true")],
                [
                    Publish(0, vec![Key("k", "")]),
                    Get(0),
                    Publish(0, vec![Key("k", "replace"), Expiration(1000)]),
                    Settle(0, Requeue),
                    Wait(1000),
                    Crash(0, 0),
                ],
            )
        },
    },
    Defect {
        name: "a new leader estimates the sizes of the messages below the delivered mark",
        ingredients: &[LEADER_CHANGE, "Consume|Get|x-group-by", "bytes"],
        example: || case([], [], [Consume(0, vec![]), Publish(0, vec![]), Crash(0, 0)]),
    },
    Defect {
        name: "reject-publish miscounts until the claims are in and the groups are loaded",
        ingredients: &[
            LEADER_CHANGE,
            "Interrupt|DeliverIn|Delay(",
            "reject-publish",
            "Consume|Get|x-group-by",
            "responses|x-dead-letter-exchange",
        ],
        example: || {
            case(
                [],
                [("x-max-length", "1"), REJECT_PUBLISH],
                [
                    Consume(0, vec![Prefetch(1)]),
                    Publish(0, vec![]),
                    Publish(0, vec![]),
                    Interrupt(Takeover),
                    Publish(1, vec![]),
                ],
            )
        },
    },
    Defect {
        name: "a crash makes a pending dead letter ready again, unless it is an ungrouped at-least-once rejection",
        ingredients: &[
            "Crash|Restart|Interrupt",
            "x-dead-letter-exchange",
            "DeadLetterOutage|Interrupt(Record",
        ],
        example: || {
            case(
                [],
                [
                    QUORUM,
                    DEAD_LETTERS,
                    REJECT_PUBLISH,
                    ("x-dead-letter-strategy", "at-least-once"),
                    ("x-group-by", "routing-key"),
                ],
                [DeadLetterOutage(true), Publish(0, vec![]), Get(0), Settle(0, Reject), Crash(0, 0)],
            )
        },
    },
    Defect {
        name: "a message with a TTL of 0 misses its consumer during a takeover, or behind one that is being read",
        ingredients: &[
            "Crash|Restart|Handover|Interrupt|SlowReads",
            r#"ttl", "0"|Expiration(0)"#,
            "Consume",
            "order",
        ],
        example: || {
            case([], [], [Consume(0, vec![]), Interrupt(RecordCommitted), Publish(0, vec![Expiration(0)])])
        },
    },
    Defect {
        name: "a crash loses the counts and annotations of a requeue that was redelivered before its commit",
        ingredients: &[
            "Interrupt(RecordLost), Settle",
            "Consume",
            "Fail|Requeue|Modify",
            "failures|acquired|deliveries|dead letters|x-delivery-limit",
        ],
        example: || {
            case(
                [],
                [],
                [
                    Consume(0, vec![]),
                    Publish(0, vec![]),
                    Interrupt(RecordLost),
                    Settle(0, Modify(0)),
                    Settle(0, Requeue),
                ],
            )
        },
    },
    Defect {
        name: "a purge that is resent after a crash reports no messages",
        ingredients: &["Interrupt(RecordCommitted), Purge]", "responses"],
        example: || case([], [], [Publish(0, vec![]), Interrupt(RecordCommitted), Purge]),
    },
    Defect {
        name: "a new leader does not know the expiry time of every message behind the head",
        ingredients: &[TTL, LEADER_CHANGE, "Settle|KillNode|Restart|ShortReads|RecordCommitted", "messages"],
        example: || {
            case(
                [ShortReads],
                [],
                [Publish(0, vec![]), Interrupt(RecordCommitted), Publish(0, vec![Expiration(0)])],
            )
        },
    },
    Defect {
        name: "a new leader miscounts failures from a time without a delivery limit, retries or dead letters",
        ingredients: &[LEADER_CHANGE, "Fail", "failures|Policy", "failures|x-delayed-retry-min|dead letters"],
        example: || {
            case(
                [],
                [],
                [Publish(0, vec![]), Consume(0, vec![]), Settle(0, Fail), Handover(0), Settle(0, Fail)],
            )
        },
    },
];

/// Returns the name of the defect that explains a shrunk case.
pub fn explain(case: &Case, part: &str) -> Option<&'static str> {
    let text = format!("{case} {part}");
    let has = |ingredient: &&str| ingredient.split('|').any(|alternative| text.contains(alternative));
    DEFECTS
        .iter()
        .find(|defect| {
            (!is_fatal(part) || defect.ingredients.contains(&part)) && defect.ingredients.iter().all(has)
        })
        .map(|defect| defect.name)
}

#[test]
fn every_listed_defect_is_still_open() {
    let is_open = |defect: &&Defect| {
        let case = (defect.example)();
        compare(&case, false)
            .and(compare(&case, true))
            .is_err_and(|difference| explain(&case, difference.part) == Some(defect.name))
    };
    let fixed: Vec<_> = DEFECTS.iter().filter(|defect| !is_open(defect)).map(|defect| defect.name).collect();
    assert!(fixed.is_empty(), "move these examples to regressions.rs: {fixed:?}");
}
