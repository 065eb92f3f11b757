//! One copy of each original message.

use warren_proto::operate::history::{CountDuplicates, SelectionId};
use warren_types::history::MessageOrigin;

use super::*;

const SOURCE: QueueId = QueueId(7);

fn origin(position: u64) -> MessageOrigin {
    MessageOrigin { queue: SOURCE, position: Position(position) }
}

fn filter(id: u64) -> SelectionId {
    SelectionId { id, is_operation: false }
}

/// Replays entries, each with its position and that of its original. Returns the appended, skipped and duplicate ones.
fn replay(harness: &mut Harness, selection: SelectionId, entries: &[(u64, u64)]) -> (u64, u64, u64) {
    let copy = |&(at, original): &(u64, u64)| ReplayedMessage {
        origin: Some(origin(original)),
        ..entry(at, message(&original.to_string()))
    };
    let messages = entries.iter().map(copy).collect();
    let batch =
        AppendReplayed { queue: Q, source: SOURCE, ttl_ms: HOUR_MS, messages, selection: Some(selection) };
    let Appended { appended, skipped, duplicates, .. } = append_batch(harness, batch, 1).unwrap();
    harness.flush();
    (appended, skipped, duplicates)
}

fn change_leader(harness: &mut Harness) {
    harness.fail_over(0, &[]);
    harness.attach(1, 2, 1);
    harness.wait(0);
}

#[test]
fn a_replay_makes_one_copy_although_it_is_consumed_and_the_leader_changes() {
    let mut harness = harness_with(QueueSettings::default());
    assert_eq!(replay(&mut harness, filter(1), &[(1, 1), (2, 2), (3, 1)]), (2, 0, 1));
    purge(&mut harness, Q);
    change_leader(&mut harness);
    assert_eq!(replay(&mut harness, filter(1), &[(4, 2), (5, 5)]), (1, 0, 1));
    assert_eq!(replay(&mut harness, filter(2), &[(1, 1), (3, 1), (4, 2)]), (0, 3, 0));
}

#[test]
fn a_later_replay_skips_an_original_only_while_its_copy_is_queued() {
    let mut harness = harness_with(QueueSettings::default());
    harness.publish(1, &["published"]);
    assert_eq!(replay(&mut harness, filter(1), &[(1, 1), (2, 2), (3, 3)]), (3, 0, 0));
    harness.subscribe(1, 10, 4);
    harness.settle(1, &[range(3, 3)]);
    change_leader(&mut harness);
    assert_eq!(replay(&mut harness, filter(2), &[(11, 1), (12, 2), (13, 3)]), (1, 0, 2));
    assert_eq!(replay(&mut harness, filter(3), &[(21, 1), (22, 2), (23, 3)]), (0, 0, 3));
    purge(&mut harness, Q);
    assert_eq!(replay(&mut harness, filter(2), &[(11, 1), (12, 2), (13, 3)]), (2, 1, 0));
}

#[test]
fn a_copy_that_is_not_committed_yet_counts_as_queued() {
    let mut harness = harness_with(QueueSettings::default());
    harness.hold = true;
    assert_eq!(replay(&mut harness, filter(1), &[(1, 1)]), (1, 0, 0));
    assert_eq!(replay(&mut harness, filter(2), &[(2, 1)]), (0, 0, 1));
}

#[test]
fn an_undo_returns_all_its_messages_even_if_they_share_an_original() {
    let (mut harness, undo) =
        (harness_with(QueueSettings::default()), SelectionId { id: 2, is_operation: true });
    assert_eq!(replay(&mut harness, filter(1), &[(1, 1)]), (1, 0, 0));
    assert_eq!(replay(&mut harness, undo, &[(2, 1), (3, 3), (4, 3)]), (2, 0, 1));
}

#[test]
fn a_dry_run_finds_the_duplicates_across_its_batches() {
    let mut harness = harness_with(QueueSettings::default());
    replay(&mut harness, filter(1), &[(1, 1)]);
    let mut count = |run, originals: &[u64]| {
        let origins = originals.iter().copied().map(origin).collect();
        let batch = CountDuplicates { queue: Q, selection: filter(2), run, origins };
        harness.leader.count_duplicates(harness.now, &batch, &|_, _| true).unwrap().duplicates
    };
    assert_eq!([count(1, &[1, 2, 2]), count(1, &[2, 3]), count(2, &[2, 3])], [2, 1, 0]);
}
