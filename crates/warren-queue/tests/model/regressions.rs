//! Shrunk cases of defects that are fixed.

use crate::case::{
    Case, ConsumerOption::*, Fault::*, Op, Op::*, Outcome::*, Property::*, Settings, Setup::*, case,
};
use crate::compare::compare;

const GROUPS: (&str, &str) = ("x-group-by", "header:tenant");
const KEYS: (&str, &str) = ("x-message-keys", "true");
const QUORUM: (&str, &str) = ("x-queue-type", "quorum");
const DEAD_LETTERS: (&str, &str) = ("x-dead-letter-exchange", "failed");
const AT_LEAST_ONCE: (&str, &str) = ("x-dead-letter-strategy", "at-least-once");
const REJECT_PUBLISH: (&str, &str) = ("x-overflow", "reject-publish");
const HISTORY: (&str, &str) = ("x-history-ttl", "1000000");

fn check(case: Case) {
    if let Err(difference) = compare(&case) {
        panic!("operation {}:\n{}", difference.at, difference.details);
    }
}

#[test]
fn overdue_messages_enter_the_queue_in_the_order_of_their_due_times() {
    let ops =
        [Publish(1, vec![DeliverIn(4000)]), Publish(1, vec![Delay(1000)]), Wait(5000), Consume(1, vec![])];
    check(case([ShortReads], [], ops));
}

#[test]
fn a_waiting_consumer_gets_a_message_with_a_ttl_of_0_when_the_cache_is_full() {
    check(case([TinyCache], [GROUPS], [Consume(1, vec![]), Publish(1, vec![Expiration(0)])]));
}

#[test]
fn a_purge_does_not_reset_the_rate_of_a_group() {
    let publish = || Publish(0, vec![Tenant("a")]);
    check(case(
        [],
        [GROUPS, ("x-group-rate", "2")],
        [publish(), Consume(0, vec![]), Settle(0, Fail), Purge, publish()],
    ));
}

#[test]
fn a_message_expires_on_time_after_a_retry_delay() {
    check(case(
        [],
        [],
        [
            Consume(0, vec![]),
            Publish(1, vec![]),
            Publish(0, vec![Expiration(2500)]),
            Wait(500),
            Settle(1, Modify(1500)),
            KillNode(0),
            Wait(2000),
        ],
    ));
}

#[test]
fn a_message_expires_on_time_after_a_failed_move() {
    let ops =
        [Publish(0, vec![]), Publish(1, vec![Expiration(1000)]), StartMove(1), Wait(1000), AbortMove(0)];
    check(case([TinyCache, ShortReads], [], ops));
}

#[test]
fn a_regrouped_queue_drops_no_more_messages_than_its_limits_require() {
    let policy = Policy(vec![("x-max-length-bytes", "25"), GROUPS, ("x-group-max-length", "1")]);
    let ops = [Publish(0, vec![]), Publish(1, vec![Tenant("b")]), Publish(0, vec![Tenant("b")]), policy];
    check(case([ShortReads], [], ops));
}

#[test]
fn a_message_that_arrives_during_a_failed_move_expires_on_time() {
    check(case(
        [],
        [],
        [Publish(0, vec![]), StartMove(0), Publish(0, vec![Expiration(2500)]), AbortMove(0), Wait(5000)],
    ));
}

#[test]
fn a_grouped_queue_makes_progress_when_a_read_ends_before_the_next_message() {
    check(case(
        [TinyCache, ShortReads],
        [("x-group-by", "routing-key")],
        [Publish(1, vec![]), Publish(0, vec![]), Publish(1, vec![RoutingKey("a")]), Consume(0, vec![])],
    ));
}

#[test]
fn a_new_leader_keeps_a_replaced_message_that_precedes_the_newest_value_in_its_group() {
    check(case(
        [],
        [("x-message-keys", "true")],
        [
            Consume(0, vec![]),
            Publish(1, vec![Key("l", "drop")]),
            Publish(1, vec![Key("l", "replace")]),
            Policy(vec![("x-group-by", "routing-key")]),
            Restart(700_000),
        ],
    ));
}

#[test]
fn two_priorities_do_not_evict_each_other_during_a_takeover() {
    check(case(
        [TinyCache],
        [QUORUM],
        [
            Publish(1, vec![]),
            Publish(0, vec![Priority(1)]),
            Policy(vec![("x-max-length", "5")]),
            Publish(1, vec![]),
            Publish(0, vec![]),
            Publish(1, vec![]),
            Interrupt(RecordLost),
            Publish(0, vec![Priority(0), Expiration(0)]),
        ],
    ));
}

#[test]
fn a_group_drops_no_message_that_is_being_read_for_a_consumer() {
    check(case(
        [ShortReads],
        [
            ("x-group-by", "header:tenant"),
            ("x-group-max-length", "2"),
            ("x-delayed-retry-type", "returned"),
            ("x-delayed-retry-min", "2000"),
        ],
        [
            Publish(1, vec![]),
            Publish(1, vec![Tenant("a")]),
            Publish(0, vec![Tenant("a")]),
            Consume(1, vec![]),
            Publish(0, vec![Tenant("a")]),
            Settle(0, Requeue),
            Settle(0, Requeue),
            Wait(2000),
        ],
    ));
}

#[test]
fn an_expired_message_in_the_store_does_not_displace_a_live_one() {
    check(case(
        [],
        [("x-max-length", "1"), ("x-group-by", "routing-key")],
        [Publish(0, vec![]), Get(0), Publish(1, vec![Expiration(15000)]), Restart(700_000)],
    ));
}

#[test]
fn a_lowered_delivery_limit_applies_at_the_next_failure() {
    check(case(
        [],
        [QUORUM],
        [Publish(0, vec![]), Get(0), Settle(0, Fail), Policy(vec![("x-delivery-limit", "0")]), Get(0)],
    ));
}

#[test]
fn a_scheduled_message_gains_no_key_when_it_is_due() {
    check(case(
        [],
        [],
        [
            Publish(0, vec![Delay(1000), Key("k", "")]),
            Policy(vec![("x-message-keys", "true")]),
            Publish(0, vec![]),
            Wait(1000),
            Publish(0, vec![Key("k", "replace")]),
        ],
    ));
}

#[test]
fn a_scheduled_message_keeps_its_key_when_it_is_due() {
    check(case(
        [],
        [],
        [
            Policy(vec![KEYS]),
            Publish(0, vec![Delay(1000), Key("k", "")]),
            Policy(vec![]),
            Crash(0, 1000),
            Policy(vec![KEYS]),
            Publish(0, vec![Key("k", "replace")]),
        ],
    ));
}

#[test]
fn scheduled_messages_do_not_displace_a_due_one() {
    check(case(
        [],
        [("x-overflow", "reject-publish-dlx"), ("x-dead-letter-exchange", "failed")],
        [
            Publish(0, vec![Delay(1000)]),
            Publish(0, vec![DeliverIn(4000)]),
            Policy(vec![("x-max-length", "1")]),
            Wait(1000),
        ],
    ));
}

#[test]
fn a_message_that_an_earlier_leader_delivered_expires_when_it_is_requeued() {
    check(case(
        [ShortReads],
        [],
        [
            Publish(0, vec![]),
            Publish(0, vec![Expiration(1000)]),
            Get(0),
            Get(0),
            Crash(0, 0),
            Settle(0, Requeue),
            Wait(1000),
            Settle(0, Requeue),
        ],
    ));
}

#[test]
fn a_single_active_consumer_gets_a_message_with_a_ttl_of_0_during_a_takeover() {
    check(case(
        [],
        [("x-single-active-consumer", "true")],
        [Consume(0, vec![]), Interrupt(Takeover), Publish(0, vec![Expiration(0)])],
    ));
}

#[test]
fn a_stale_catalogue_does_not_bring_back_a_removed_ttl() {
    check(case(
        [],
        [],
        [
            Policy(vec![("x-message-ttl", "1000")]),
            Policy(vec![]),
            Publish(0, vec![]),
            Interrupt(StaleCatalogue),
            Crash(0, 0),
            Wait(1000),
        ],
    ));
}

#[test]
fn a_stale_catalogue_does_not_bring_back_a_removed_length_limit() {
    check(case(
        [],
        [],
        [
            Policy(vec![("x-max-length", "1")]),
            Policy(vec![]),
            Publish(0, vec![]),
            Publish(0, vec![]),
            Interrupt(StaleCatalogue),
            Crash(0, 0),
        ],
    ));
}

#[test]
fn a_ttl_that_is_set_while_there_is_no_leader_spares_the_backlog() {
    check(case(
        [],
        [],
        [Publish(0, vec![]), Wait(5000), Interrupt(Takeover), Policy(vec![("x-message-ttl", "1000")])],
    ));
}

#[test]
fn a_ttl_that_is_removed_while_there_is_no_leader_stays_with_the_backlog() {
    check(case(
        [],
        [],
        [
            Policy(vec![("x-message-ttl", "1000")]),
            Publish(0, vec![]),
            Interrupt(Takeover),
            Policy(vec![]),
            Publish(0, vec![]),
            Crash(0, 1000),
        ],
    ));
}

#[test]
fn a_new_leader_keeps_a_replaced_message_that_was_requeued_before_the_newest_value_expired() {
    check(case(
        [],
        [KEYS],
        [
            Publish(0, vec![Key("k", "")]),
            Get(0),
            Publish(0, vec![Key("k", "replace"), Expiration(1000)]),
            Settle(0, Requeue),
            Wait(1000),
            Crash(0, 0),
        ],
    ));
}

#[test]
fn a_new_leader_learns_the_sizes_of_the_messages_below_the_delivered_mark() {
    check(case([], [], [Consume(0, vec![]), Publish(0, vec![]), Crash(0, 0)]));
}

#[test]
fn reject_publish_counts_unclaimed_messages() {
    check(case(
        [],
        [("x-max-length", "1"), REJECT_PUBLISH],
        [
            Consume(0, vec![Prefetch(1)]),
            Publish(0, vec![]),
            Publish(0, vec![]),
            Interrupt(Takeover),
            Publish(1, vec![]),
        ],
    ));
}

#[test]
fn a_pending_dead_letter_of_a_grouped_queue_survives_a_crash() {
    check(case(
        [],
        [QUORUM, DEAD_LETTERS, REJECT_PUBLISH, AT_LEAST_ONCE, ("x-group-by", "routing-key")],
        [DeadLetterOutage(true), Publish(0, vec![]), Get(0), Settle(0, Reject), Crash(0, 0)],
    ));
}

#[test]
fn a_crash_does_not_undo_a_rejection() {
    check(case([], [DEAD_LETTERS], [Publish(0, vec![]), Get(0), Interrupt(RecordLost), Settle(0, Reject)]));
}

#[test]
fn a_message_with_a_ttl_of_0_is_delivered_or_expires_if_its_leader_crashes_after_the_commit() {
    check(case([], [], [Consume(0, vec![]), Interrupt(RecordCommitted), Publish(0, vec![Expiration(0)])]));
}

#[test]
fn a_requeue_counts_if_the_message_was_redelivered_before_its_commit() {
    check(case(
        [],
        [],
        [
            Consume(0, vec![]),
            Publish(0, vec![]),
            Interrupt(RecordLost),
            Settle(0, Modify(0)),
            Settle(0, Requeue),
        ],
    ));
}

#[test]
fn a_resent_purge_reports_its_messages() {
    check(case([], [], [Publish(0, vec![]), Interrupt(RecordCommitted), Purge]));
}

#[test]
fn a_new_leader_expires_a_message_that_its_predecessor_did_not_see_committed() {
    check(case(
        [ShortReads],
        [],
        [Publish(0, vec![]), Interrupt(RecordCommitted), Publish(0, vec![Expiration(0)])],
    ));
}

#[test]
fn a_new_leader_counts_the_failures_in_a_queue_with_dead_letters() {
    check(case(
        [],
        [DEAD_LETTERS],
        [Publish(0, vec![]), Consume(0, vec![]), Settle(0, Fail), Handover(0), Settle(0, Fail)],
    ));
}

#[test]
fn a_stale_catalogue_does_not_skip_the_limit_of_an_unused_queue() {
    check(case(
        [],
        [REJECT_PUBLISH],
        [Policy(vec![("x-max-length", "0")]), Interrupt(StaleCatalogue), Publish(0, vec![])],
    ));
}

#[test]
fn a_delivered_message_expires_on_time_after_a_purge_and_a_restart() {
    check(case(
        [ShortReads],
        [],
        [Publish(0, vec![]), Consume(1, vec![]), Publish(0, vec![Expiration(1000)]), Purge, Restart(5000)],
    ));
}

#[test]
fn a_replaced_message_is_not_dead_lettered_while_its_groups_load() {
    check(case(
        [ShortReads],
        [KEYS, GROUPS, DEAD_LETTERS, ("x-max-length", "0")],
        [
            Consume(1, vec![]),
            Publish(0, vec![Key("k", "drop")]),
            Publish(1, vec![Tenant("a"), Key("k", "replace")]),
            Restart(700_000),
        ],
    ));
}

#[test]
fn a_group_whose_first_message_is_being_moved_keeps_its_length_limit() {
    check(case(
        [],
        [GROUPS, REJECT_PUBLISH, ("x-group-max-length", "1")],
        [
            Publish(0, vec![Tenant("a")]),
            StartMove(0),
            Publish(0, vec![Tenant("a")]),
            Consume(0, vec![]),
            Publish(0, vec![Tenant("a")]),
        ],
    ));
}

#[test]
fn a_message_keeps_its_deduplication_key_after_a_failed_move() {
    check(case(
        [],
        [("x-message-deduplication", "true"), ("x-deduplication-scope", "queue")],
        [
            Publish(0, vec![Id("j")]),
            StartMove(0),
            Publish(0, vec![Id("j"), Expiration(1000)]),
            AbortMove(0),
            Wait(1000),
            Publish(0, vec![Id("j")]),
        ],
    ));
}

#[test]
fn a_new_leader_does_not_count_a_retry_as_ready() {
    check(case(
        [],
        [],
        [
            Consume(0, vec![]),
            Publish(0, vec![]),
            Cancel(0),
            Settle(0, Modify(1500)),
            Policy(vec![]),
            Interrupt(StaleCatalogue),
            Declare,
        ],
    ));
}

#[test]
fn a_dead_letter_has_its_earlier_failures_if_it_dies_before_they_are_read() {
    let policy = Policy(vec![DEAD_LETTERS, ("x-delivery-limit", "0")]);
    let (consume, publish) = (Consume(1, vec![]), Publish(0, vec![]));
    let ops = [consume, publish, Settle(0, Fail), policy, Interrupt(StaleCatalogue), Settle(0, Fail)];
    check(case([], [QUORUM], ops));
}

#[test]
fn a_dead_letter_that_was_retried_survives_two_leader_changes() {
    check(case(
        [],
        [QUORUM, ("x-message-ttl", "0")],
        [
            Policy(vec![DEAD_LETTERS, AT_LEAST_ONCE, REJECT_PUBLISH]),
            DeadLetterOutage(true),
            Consume(0, vec![]),
            Publish(0, vec![]),
            Settle(3, Modify(1500)),
            Release(0),
            Interrupt(Takeover),
            Consume(0, vec![]),
            Interrupt(Takeover),
            Policy(vec![DEAD_LETTERS]),
        ],
    ));
}

#[test]
fn a_new_leader_keeps_the_group_rate_while_a_hold_outlasts_its_policy() {
    check(case(
        [],
        [],
        [
            Policy(vec![
                ("x-message-ttl", "3000"),
                ("x-group-by", "routing-key"),
                ("x-group-on-failure", "hold"),
            ]),
            Publish(0, vec![RoutingKey("a")]),
            Wait(2000),
            Crash(1, 1000),
            Policy(vec![GROUPS, ("x-group-rate", "2")]),
            Consume(0, vec![]),
            Publish(0, vec![]),
            Publish(0, vec![]),
            Crash(1, 0),
        ],
    ));
}

#[test]
fn a_new_leader_applies_an_overridden_group_limit_before_that_of_the_queue() {
    check(case(
        [ShortReads],
        [],
        [
            Publish(0, vec![]),
            Publish(1, vec![RoutingKey("a"), Large]),
            Policy(vec![("x-group-by", "routing-key")]),
            Consume(1, vec![]),
            Publish(0, vec![RoutingKey("a"), Delay(2500)]),
            LimitGroup("a", Some(2), Some(1)),
            Settle(1, Fail),
            Publish(0, vec![]),
            Policy(vec![("x-max-length-bytes", "60"), ("x-group-by", "routing-key")]),
            Publish(0, vec![]),
            Restart(5000),
        ],
    ));
}

#[test]
fn a_replacement_counts_the_space_of_all_messages_that_it_removes() {
    check(case(
        [],
        [("x-max-length-bytes", "60"), REJECT_PUBLISH, KEYS],
        [
            Publish(0, vec![Key("l", "")]),
            Publish(1, vec![DeliverIn(600_000), Key("l", "")]),
            Publish(0, vec![]),
            Publish(0, vec![Large, Delay(2500)]),
            StartMove(3),
            Publish(1, vec![Large, Key("l", "replace")]),
        ],
    ));
}

#[test]
fn a_new_leader_ignores_priorities_while_a_held_group_outlasts_its_policy() {
    let holds = vec![("x-message-ttl", "0"), ("x-group-by", "routing-key"), ("x-group-on-failure", "hold")];
    let ops = [
        Consume(0, vec![]),
        Publish(1, vec![]),
        Policy(holds),
        Publish(1, vec![RoutingKey("a")]),
        Cancel(1),
        Wait(1000),
        Policy(vec![]),
        Interrupt(StaleCatalogue),
        Publish(1, vec![Priority(0)]),
        Wait(1000),
        ResumeGroup("a"),
        Publish(0, vec![]),
        Get(1),
    ];
    check(case([], [QUORUM, ("x-delivery-rate", "0.5")], ops));
}

#[test]
fn a_resent_return_counts_as_one_delivery_in_the_history() {
    for outcome in [Fail, Requeue] {
        let ops = [
            Publish(0, vec![]),
            Consume(1, vec![]),
            Interrupt(RecordCommitted),
            Settle(0, outcome),
            Wait(5000),
            Settle(0, Ack),
        ];
        check(case([], [QUORUM, HISTORY, ("x-delayed-retry-min", "2000")], ops));
    }
}

#[test]
fn a_replay_does_not_drop_the_head_of_a_group() {
    let ops = [Publish(0, vec![]), Publish(0, vec![]), Purge, Replay(0)];
    check(case([], [HISTORY, GROUPS, ("x-group-max-length", "1")], ops));
}

#[test]
fn a_replay_does_not_count_on_one_consumer_for_two_groups() {
    for keys in [["a", "b", "b"], ["a", "a", "b"], ["b", "a", "a"]] {
        let publishes = keys.map(|key| Publish(0, vec![Tenant(key)]));
        let limit = Policy(vec![("x-group-max-length", "1")]);
        let ops = [&publishes[..], &[Purge, limit, Consume(0, vec![Prefetch(1)]), Replay(0)]].concat();
        check(case([], [HISTORY, GROUPS], ops));
    }
}

#[test]
fn a_replayed_message_is_not_a_duplicate_when_it_is_due() {
    let arguments = [HISTORY, ("x-message-deduplication", "true"), ("x-deduplication-scope", "queue")];
    let ops = [
        Publish(0, vec![Id("i"), DeliverIn(1000)]),
        PurgeScheduled,
        Replay(0),
        Publish(0, vec![Id("i")]),
        Wait(1000),
    ];
    check(case([], arguments, ops));
}

#[test]
fn the_history_names_the_exchange_of_a_dead_letter_after_its_policy_is_removed() {
    let ops = [
        Policy(vec![DEAD_LETTERS, AT_LEAST_ONCE]),
        DeadLetterOutage(true),
        Publish(0, vec![]),
        Get(0),
        Settle(0, Reject),
        Policy(vec![]),
    ];
    check(case([], [QUORUM, HISTORY, REJECT_PUBLISH], ops));
}

#[test]
fn a_new_leader_reads_all_receipts_without_waiting_for_ticks() {
    let ops = [Publish(0, vec![]), Replay(0), Replay(0), Interrupt(RecordCommitted), Replay(0)];
    check(case([ShortReads], [HISTORY, ("x-message-ttl", "0")], ops));
}

/// Returns the operations after which the group `b` is held, has a message and has outlasted its policy.
fn hold_that_outlasts(next_policy: Settings) -> Vec<Op> {
    vec![
        Policy(vec![GROUPS, ("x-group-on-failure", "hold")]),
        Publish(0, vec![Tenant("b")]),
        Publish(0, vec![Tenant("b")]),
        Get(0),
        Settle(0, Reject),
        LimitGroup("b", None, Some(1)),
        Policy(next_policy),
    ]
}

#[test]
fn a_new_leader_refuses_a_publish_to_a_full_group_that_outlasts_its_policy() {
    let ops = vec![Interrupt(StaleCatalogue), Publish(0, vec![Tenant("b")])];
    check(case([], [], [hold_that_outlasts(vec![REJECT_PUBLISH]), ops].concat()));
}

#[test]
fn a_new_leader_dead_letters_a_due_message_of_a_full_group_that_outlasts_its_policy() {
    let policy = vec![DEAD_LETTERS, ("x-overflow", "reject-publish-dlx")];
    let ops = vec![Publish(0, vec![Tenant("b"), DeliverIn(4000)]), Restart(5000)];
    check(case([ShortReads], [], [hold_that_outlasts(policy), ops].concat()));
}

#[test]
fn a_new_leader_ignores_the_priority_of_a_due_message_while_a_held_group_outlasts_its_policy() {
    let ops = [
        Publish(1, vec![Tenant("b")]),
        Publish(1, vec![Tenant("b")]),
        Policy(vec![GROUPS, ("x-group-max-length", "1"), ("x-group-on-failure", "hold")]),
        Policy(vec![("x-message-ttl", "1000")]),
        Publish(0, vec![Priority(1), DeliverIn(4000)]),
        Restart(5000),
        Publish(1, vec![Large]),
    ];
    check(case([ShortReads], [QUORUM, ("x-max-length-bytes", "25")], ops));
}

#[test]
fn a_full_group_refuses_the_replacement_of_a_message_that_waits_for_a_retry() {
    let ops = [
        Publish(0, vec![Tenant("a"), Key("k", "")]),
        Get(0),
        Publish(0, vec![Tenant("a")]),
        Settle(0, Modify(1500)),
        Publish(0, vec![Tenant("a"), Key("k", "replace")]),
    ];
    check(case([], [GROUPS, KEYS, REJECT_PUBLISH, ("x-group-max-length", "1")], ops));
}

#[test]
fn a_due_message_with_a_ttl_of_0_is_delivered_after_an_expired_retry_of_its_group() {
    let ops = [
        Policy(vec![("x-group-by", "routing-key"), ("x-group-on-failure", "hold")]),
        Publish(0, vec![Tenant("a"), DeliverIn(4000)]),
        Publish(1, vec![RoutingKey("a"), Redrive]),
        PauseGroup("a"),
        Publish(0, vec![Tenant("a"), Delay(1000)]),
        Consume(1, vec![]),
        Crash(1, 1000),
        Settle(0, Requeue),
        Policy(vec![GROUPS]),
        Crash(0, 5000),
    ];
    let arguments =
        [("x-message-ttl", "0"), ("x-delayed-retry-jitter", "0.5"), ("x-delayed-retry-min", "2000")];
    check(case([], arguments, ops));
}
