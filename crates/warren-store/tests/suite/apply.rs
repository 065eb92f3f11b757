//! The effects of records on a shard's state: examples for each operation, and a comparison with a
//! naive model.

#![allow(clippy::unwrap_used, reason = "tests")]

use crate::kit::{BODY, NaiveShard, Q1, Q2, any_record, enqueue, index_of, ranges, record, settle};
use proptest::prelude::*;
use warren_proto::history::HistoryStore as _;
use warren_proto::shard::{Import, ImportedResume, Op, QueueState, Record};
use warren_store::shard::{ApplyError, Change, ShardState};
use warren_types::{LogIndex, Position, QueueId, SessionId, Term};

/// An inclusive range of positions.
type Range = (u64, u64);

/// Applies the records at the indexes 1, 2, and so on.
fn state(records: &[Record]) -> ShardState {
    let mut state = ShardState::new();
    for (record, index) in records.iter().zip(1..) {
        state.apply(LogIndex(index), Term(1), record).unwrap();
    }
    state
}

fn queue(state: &ShardState, id: QueueId) -> QueueState {
    state.opening().queues.into_iter().find(|queue| queue.queue == id).unwrap()
}

/// Returns the live positions of a queue, found by raising the delivered mark above all of them.
fn live(state: &ShardState, id: QueueId) -> Vec<u64> {
    let mut state = state.clone();
    let index = LogIndex(state.applied().0 + 1);
    let mark = Op::Reserve { queue: id, up_to: Position(u64::MAX) };
    state.apply(index, Term(1), &record([mark])).unwrap();
    queue(&state, id).maybe_delivered.into_iter().flat_map(|range| range.iter()).map(|at| at.0).collect()
}

fn counts(state: &ShardState, id: QueueId) -> Vec<(u64, u32)> {
    state
        .as_changes()
        .flat_map(|change| match change {
            Change::PutRun { queue, counts, .. } if queue == id => counts,
            _ => Vec::new(),
        })
        .collect()
}

#[test]
fn each_queue_assigns_its_own_positions_in_order() {
    let mut state = ShardState::new();
    let given = state.apply(
        LogIndex(1),
        Term(1),
        &record([enqueue(1, 1, &[(&[Q1], "a"), (&[Q1, Q2], "b"), (&[], "c"), (&[Q2], "d")])]),
    );
    assert_eq!(given.unwrap(), [Position(1), Position(2), Position(1), Position(2)]);
    let given = state.apply(LogIndex(2), Term(1), &record([enqueue(1, 5, &[(&[Q1], "e")])]));
    assert_eq!(given.unwrap(), [Position(3)]);
    assert_eq!(queue(&state, Q1).next_position, Position(4));
    assert_eq!(queue(&state, Q1).live_bytes, 3);
}

#[test]
fn a_duplicate_sequence_number_is_skipped() {
    let mut state = state(&[record([enqueue(1, 1, &[(&[Q1], "a"), (&[Q1], "b")])])]);
    let repeated =
        record([enqueue(1, 2, &[(&[Q1, Q2], "b"), (&[Q1], "c")]), enqueue(2, 2, &[(&[Q1], "other")])]);
    let given = state.apply(LogIndex(2), Term(1), &repeated).unwrap();
    assert_eq!(given, [Position(0), Position(0), Position(3), Position(4)]);
    assert_eq!(live(&state, Q1), [1, 2, 3, 4]);
    assert_eq!(state.opening().sessions, [(SessionId(1), 3), (SessionId(2), 2)]);
}

#[test]
fn closing_a_session_resets_its_sequence() {
    let state = state(&[
        record([enqueue(1, 7, &[(&[Q1], "a")])]),
        record([Op::CloseSession { session: SessionId(1) }]),
        record([enqueue(1, 1, &[(&[Q1], "b")])]),
    ]);
    assert_eq!(live(&state, Q1), [1, 2]);
    assert_eq!(state.opening().sessions, [(SessionId(1), 1)]);
}

#[test]
fn settle_is_permanent_and_idempotent() {
    let five = enqueue(1, 1, &[(&[Q1], "a"), (&[Q1], "b"), (&[Q1], "c"), (&[Q1], "d"), (&[Q1], "e")]);
    let cases: &[(&[Range], &[u64])] = &[
        (&[(1, 1)], &[2, 3, 4, 5]),
        (&[(2, 3), (5, 5)], &[1, 4]),
        (&[(2, 3), (2, 3), (3, 4)], &[1, 5]),
        (&[(0, 0), (6, 900)], &[1, 2, 3, 4, 5]),
        (&[(0, u64::MAX)], &[]),
        (&[(4, 2)], &[1, 2, 3, 4, 5]),
    ];
    for (settled, expected) in cases {
        let once = state(&[record([five.clone()]), record([settle(Q1, settled)])]);
        assert_eq!(live(&once, Q1), *expected, "settled {settled:?}");
        assert_eq!(queue(&once, Q1).live, expected.len() as u64, "settled {settled:?}");
        assert_eq!(queue(&once, Q1).live_bytes, expected.len() as u64, "settled {settled:?}");
        assert_eq!(queue(&once, Q1).next_position, Position(6));
        let twice = state(&[record([five.clone()]), record([settle(Q1, settled), settle(Q1, settled)])]);
        assert_eq!(once.fingerprint(), twice.fingerprint(), "settled {settled:?}");
    }
}

#[test]
fn settling_all_messages_frees_all_runs() {
    let state = state(&[
        record([enqueue(1, 1, &[(&[Q1], "a"), (&[Q1], "b"), (&[Q1], "c")])]),
        record([Op::Return { queue: Q1, ranges: ranges(&[(1, 3)]) }, settle(Q1, &[(2, 2)])]),
        record([settle(Q1, &[(1, 1), (3, 3)])]),
    ]);
    assert_eq!(state.runs(), 0);
    assert_eq!(counts(&state, Q1), []);
    assert_eq!(queue(&state, Q1).live_bytes, 0);
}

#[test]
fn an_entry_can_settle_its_own_messages() {
    let state = state(&[record([
        enqueue(1, 1, &[(&[Q1], "a"), (&[Q1], "b")]),
        settle(Q1, &[(1, 1)]),
        enqueue(1, 3, &[(&[Q1], "c")]),
    ])]);
    assert_eq!(live(&state, Q1), [2, 3]);
}

#[test]
fn requeue_increments_delivery_count_of_live_messages_only() {
    let state = state(&[
        record([enqueue(1, 1, &[(&[Q1], "a"), (&[Q1], "b"), (&[Q1], "c")])]),
        record([settle(Q1, &[(2, 2)]), Op::Return { queue: Q1, ranges: ranges(&[(1, 90), (3, 3)]) }]),
        record([Op::Return { queue: Q2, ranges: ranges(&[(1, 1)]) }]),
    ]);
    assert_eq!(counts(&state, Q1), [(1, 1), (3, 2)]);
    assert_eq!(state.opening().queues.len(), 1);
}

#[test]
fn delivered_mark_is_monotonic_and_covers_live_messages() {
    let reserve = |up_to| Op::Reserve { queue: Q1, up_to: Position(up_to) };
    let state = state(&[
        record([reserve(3), enqueue(1, 1, &[(&[Q1], "a"), (&[Q1], "b"), (&[Q1], "c"), (&[Q1], "d")])]),
        record([reserve(1), settle(Q1, &[(2, 2)])]),
    ]);
    assert_eq!(queue(&state, Q1).mark, Position(3));
    assert_eq!(queue(&state, Q1).maybe_delivered, ranges(&[(1, 1), (3, 3)]));
}

#[test]
fn a_purge_spares_kept_and_newer_messages() {
    let five = enqueue(1, 1, &[(&[Q1], "a"), (&[Q1], "b"), (&[Q1], "c"), (&[Q1], "d"), (&[Q1], "e")]);
    let purge = |up_to, keep| Op::Purge { queue: Q1, up_to: Position(up_to), keep: ranges(keep) };
    let cases: &[(Op, &[u64])] = &[
        (purge(4, &[]), &[5]),
        (purge(4, &[(2, 3)]), &[2, 3, 5]),
        (purge(9, &[(4, 4), (1, 1)]), &[1, 4]),
        (purge(0, &[]), &[1, 2, 3, 4, 5]),
        (purge(u64::MAX, &[]), &[]),
    ];
    for (purge, expected) in cases {
        let state = state(&[record([five.clone()]), record([purge.clone()])]);
        assert_eq!(live(&state, Q1), *expected, "{purge:?}");
    }
}

#[test]
fn a_dropped_queue_is_forgotten() {
    let state = state(&[
        record([enqueue(1, 1, &[(&[Q1, Q2], "a")]), Op::MarkUsed { queue: Q2 }]),
        record([Op::DropQueue { queue: Q1 }]),
    ]);
    let queues = state.opening().queues;
    assert_eq!(queues.len(), 1);
    assert!(queues[0].used);
    assert_eq!(live(&state, Q2), [1]);
}

#[test]
fn an_entry_is_applied_once() {
    let mut state = ShardState::new();
    // A new log may start with a blank entry at index 0.
    state.set_applied(LogIndex(0), Term(0)).unwrap();
    state.apply(LogIndex(5), Term(2), &record([enqueue(1, 1, &[(&[Q1], "a")])])).unwrap();
    let before = state.fingerprint();
    for index in [0, 4, 5] {
        assert_eq!(
            state.apply(LogIndex(index), Term(2), &record([enqueue(1, 2, &[(&[Q1], "b")])])),
            Err(ApplyError::OutOfOrder { found: LogIndex(index), applied: LogIndex(5) }),
        );
    }
    assert_eq!(state.fingerprint(), before);
    assert_eq!((state.applied(), state.applied_term()), (LogIndex(5), Term(2)));
}

#[test]
fn a_backlog_costs_memory_per_entry_not_per_message() {
    let mut state = ShardState::new();
    let messages: Vec<(&[QueueId], &str)> = vec![(&[Q1], "body"); 100];
    for index in 1..=2000 {
        let record = record([enqueue(1, index * 100, &messages)]);
        state.apply(LogIndex(index), Term(1), &record).unwrap();
    }
    assert_eq!(queue(&state, Q1).live, 200_000);
    assert!(state.memory() < 2000 * 44, "{} bytes", state.memory());
}

#[test]
fn a_checkpoint_contains_only_changes() {
    let mut state = ShardState::new();
    for index in 1..=100 {
        let record = record([enqueue(1, index * 2, &[(&[Q1], "a"), (&[Q1], "b")])]);
        state.apply(LogIndex(index), Term(1), &record).unwrap();
    }
    assert_eq!(state.take_changes().len(), 102, "the queue, its runs, the session");
    assert_eq!(state.take_changes(), []);
    let settled = record([settle(Q1, &[(1, 21), (24, 24)])]);
    state.apply(LogIndex(101), Term(1), &settled).unwrap();
    let changes = state.take_changes();
    let removed = Change::DeleteRuns { queue: Q1, first: 1, last: 20, runs: 10 };
    assert_eq!(changes.len(), 4, "{changes:?}");
    assert!(changes.contains(&removed), "{changes:?}");
}

#[test]
fn a_checkpoint_compacts_empty_queues_without_changing_the_state() {
    let mut state = ShardState::new();
    let enqueued = record([enqueue(1, 1, &[(&[Q1, Q2], "a")]), settle(Q1, &[(1, 1)])]);
    state.apply(LogIndex(1), Term(1), &enqueued).unwrap();
    let before = state.clone();
    state.take_changes();
    assert!(state.memory() + 100 < before.memory(), "{} and {} bytes", state.memory(), before.memory());
    assert_eq!((state.fingerprint(), state.opening()), (before.fingerprint(), before.opening()));
    assert!(state.as_changes().eq(before.as_changes()));

    let mut dropped = state.clone();
    dropped.apply(LogIndex(2), Term(1), &record([Op::DropQueue { queue: Q1 }])).unwrap();
    assert_eq!(dropped.take_changes(), [Change::DropQueue { queue: Q1 }]);
    let given = state.apply(LogIndex(2), Term(1), &record([enqueue(1, 2, &[(&[Q1], "b")])]));
    assert_eq!(given.unwrap(), [Position(2)]);
}

#[test]
fn a_checkpoint_deletes_only_queues_that_an_earlier_one_has_written() {
    let mut state = ShardState::new();
    state.apply(LogIndex(1), Term(1), &record([Op::MarkUsed { queue: Q1 }])).unwrap();
    state.take_changes();
    let resume = ImportedResume { emptied: [Q1].into(), ..ImportedResume::default() };
    for first in [Op::MarkUsed { queue: Q1 }, Op::Import(Import::Resume(Box::new(resume)))] {
        let mut state = state.clone();
        let ops = [
            first,
            enqueue(1, 1, &[(&[Q1, Q2], "a")]),
            Op::DropQueue { queue: Q1 },
            Op::DropQueue { queue: Q2 },
        ];
        state.apply(LogIndex(2), Term(1), &record(ops)).unwrap();
        let mut changes = state.take_changes();
        changes.retain(|change| matches!(change, Change::DropQueue { .. }));
        assert_eq!(changes, [Change::DropQueue { queue: Q1 }]);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn shard_state_matches_reference_model(records in proptest::collection::vec(any_record(), 1..40)) {
        let mut state = ShardState::new();
        let mut naive = NaiveShard::default();
        for (record, index) in records.iter().zip(1..) {
            let given = state.apply(LogIndex(index), Term(1), record).unwrap();
            prop_assert_eq!(given, naive.apply(record));
            prop_assert_eq!(state.opening(), naive.opening(index));
            for (id, queue) in &naive.queues {
                let counted = queue.messages.iter().filter(|(_, count, _)| *count > 0);
                let expected: Vec<(u64, u32)> = counted.map(|(at, count, _)| (*at, *count)).collect();
                prop_assert_eq!(counts(&state, QueueId(*id)), expected);
                let positions: Vec<u64> = queue.messages.iter().map(|(position, ..)| *position).collect();
                prop_assert_eq!(live(&state, QueueId(*id)), positions);
                let history = Vec::from_iter(queue.history.iter().map(|(at, cause, _)| (*at, cause.clone())));
                prop_assert_eq!(state.usage(QueueId(*id)).bytes, (history.len() * BODY) as u64);
                prop_assert_eq!(index_of(&state, QueueId(*id)), history);
            }
        }
    }

    #[test]
    fn settle_ahead_frees_only_settled_messages_and_converges(
        records in proptest::collection::vec(any_record(), 1..40),
        lag in 0..40_usize,
    ) {
        let applied = records.len().saturating_sub(lag);
        let (mut leader, mut follower) = (state(&records), state(&records[..applied]));
        prop_assert_eq!(leader.settle_ahead(&follower.live_set()), 0, "an older set is ignored");
        let before = follower.clone();
        follower.settle_ahead(&leader.live_set());
        for queue in before.opening().queues.iter().map(|queue| queue.queue) {
            let exists = leader.opening().queues.iter().any(|known| known.queue == queue);
            let mut still_live = if exists { live(&leader, queue) } else { Vec::new() };
            still_live.extend(index_of(&leader, queue).into_iter().map(|(position, _)| position));
            let mut expected = live(&before, queue);
            expected.retain(|position| still_live.contains(position));
            prop_assert_eq!(live(&follower, queue), expected);
        }
        for (record, index) in records.iter().zip(1..).skip(applied) {
            follower.apply(LogIndex(index), Term(1), record).unwrap();
        }
        prop_assert_eq!(follower.fingerprint(), leader.fingerprint());
        for queue in (1..4).map(QueueId) {
            prop_assert_eq!(index_of(&follower, queue), index_of(&leader, queue));
        }
    }

    #[test]
    fn fingerprints_match_only_for_equal_records(
        records in proptest::collection::vec(any_record(), 1..20),
    ) {
        let (one, two) = (state(&records), state(&records));
        prop_assert_eq!(one.fingerprint(), two.fingerprint());
        let mut more = one.clone();
        let index = LogIndex(one.applied().0 + 1);
        more.apply(index, Term(1), &record([enqueue(9, 1, &[(&[Q1], "x")])])).unwrap();
        let mut blank = one.clone();
        blank.set_applied(index, Term(1)).unwrap();
        prop_assert_ne!(more.fingerprint(), blank.fingerprint());
    }
}
