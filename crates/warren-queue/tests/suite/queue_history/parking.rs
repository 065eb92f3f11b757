//! Parked messages: their eviction, their return, and what outlasts their queue.

use std::sync::Arc;

use warren_proto::operate::history::ParkMessages;
use warren_proto::session::{Counts, SessionResponse};
use warren_queue::{DeadLetterFailure, ParkedSample};
use warren_types::history::{Erasure, Pressure};
use warren_types::parking::{ParkCause, ParkedAmount};

use super::*;

const OTHER: QueueId = QueueId(2);
/// The space that a parked message with a body of one byte takes.
const SIZE: u64 = 129;

fn parking() -> QueueSettings {
    QueueSettings { parks: true, ..QueueSettings::default() }
}

/// Every message of such a queue becomes a dead letter at once.
fn dead_lettering() -> QueueSettings {
    QueueSettings { message_ttl_ms: Some(0), dead_letter_exchange: Some("x".into()), ..parking() }
}

/// Parks messages on arrival, a millisecond after the last ones.
fn park(harness: &mut Harness, queue: QueueId, cause: ParkCause, texts: &[&str]) {
    harness.wait(1);
    let batch = ParkMessages { queue, cause, messages: texts.iter().map(|text| message(text)).collect() };
    harness.leader.park(harness.now, &harness.directory, batch, 0, &mut Vec::new()).unwrap();
    harness.flush();
    harness.wait(0);
}

fn fail_dead_letters(harness: &mut Harness, failure: DeadLetterFailure) {
    while let Some(letter) = harness.dead_letters.pop_front() {
        harness.input(Input::DeadLetterFailed { queue: letter.queue, position: letter.position, failure });
    }
}

fn evict(harness: &mut Harness, keep_bytes: u64) {
    harness.leader.evict_parked(&harness.store, None, keep_bytes, Pressure::Disk);
    harness.flush();
}

fn causes(harness: &Harness) -> Vec<(String, Option<ParkCause>)> {
    entries(harness, Q).into_iter().map(|(body, cause)| (body, cause.parked)).collect()
}

fn listed(harness: &mut Harness, queue: QueueId) -> Counts {
    let Some(SessionResponse::List(list)) = harness.request(1, SessionRequest::List) else {
        return Counts::default();
    };
    list.into_iter().find(|counts| counts.queue == queue).unwrap()
}

fn expire_queue(harness: &mut Harness) {
    harness.directory.queues.remove(&Q);
    harness.directory.expired.insert(Q);
    harness.directory.revision += 1;
}

#[test]
fn a_dead_letter_is_parked_with_the_cause_of_its_failure() {
    let at_least_once = QueueSettings { retries_dead_letters: true, ..dead_lettering() };
    let cases = [
        (dead_lettering(), DeadLetterFailure::Unroutable, Some(ParkCause::Unroutable)),
        (dead_lettering(), DeadLetterFailure::Refused, Some(ParkCause::Refused)),
        (dead_lettering(), DeadLetterFailure::Cycle, Some(ParkCause::Cycle)),
        (at_least_once, DeadLetterFailure::Cycle, Some(ParkCause::AtLeastOnce)),
        (QueueSettings { parks: false, ..dead_lettering() }, DeadLetterFailure::Refused, None),
    ];
    for (settings, failure, cause) in cases {
        let mut harness = harness_with(settings);
        harness.publish(1, &["a"]);
        fail_dead_letters(&mut harness, failure);
        wait_and_settle(&mut harness, YEAR_MS);
        assert_eq!(causes(&harness), Vec::from_iter(cause.map(|cause| ("a".to_owned(), Some(cause)))));
        assert_eq!(harness.parked, Vec::from_iter(cause.map(|cause| (Q, cause, 1))));
        assert_eq!((harness.counts(), harness.store.live(Q)), ((0, 0), vec![]));
    }
}

#[test]
fn no_limit_of_a_history_applies_to_parked_messages() {
    let mut harness = harness_with(QueueSettings { parks: true, ..with_history() });
    park(&mut harness, Q, ParkCause::ShovelFiltered, &["parked"]);
    for _ in 0..3000 {
        harness.publish(1, &["purged"]);
        purge(&mut harness, Q);
    }
    assert!(harness.store.index(Q).unwrap().section(None).count() > 1);
    harness.wait(0);
    harness.leader.shrink_histories(harness.now, None, 0, Pressure::Disk);
    wait_and_settle(&mut harness, 0);
    assert_eq!(bodies(&harness, Q), ["parked"]);
    assert_eq!(harness.store.index(Q).unwrap().pages().count(), 1, "the other pages must be freed");
}

#[test]
fn entries_of_one_millisecond_have_one_order() {
    let mut harness = harness_with(QueueSettings { history: Some(LIMITS), ..dead_lettering() });
    harness.publish(1, &["a", "b", "c", "d", "e"]);
    for (index, letter) in std::mem::take(&mut harness.dead_letters).into_iter().enumerate() {
        let (queue, position) = (Q, letter.position);
        harness.input(match index % 2 {
            0 => Input::DeadLetterFailed { queue, position, failure: DeadLetterFailure::Refused },
            _ => Input::DeadLettered { queue, position },
        });
    }
    assert_eq!(bodies(&harness, Q), ["a", "b", "c", "d", "e"]);
    let view = HistoryView::new(&harness.store, Q);
    let numbers = Vec::from_iter(view.select(&HistoryFilter::default(), 0).map(|entries| entries.number));
    assert_eq!(numbers, Vec::from_iter(numbers[0]..numbers[0] + 5));
}

#[test]
fn eviction_takes_the_oldest_of_all_queues_and_spares_the_protected() {
    let mut harness = harness_with(parking());
    harness.directory.declare(OTHER, false);
    harness.directory.settings.insert(OTHER, Arc::new(parking()));
    for cause in ParkCause::protected() {
        park(&mut harness, Q, cause, &["p"]);
    }
    park(&mut harness, OTHER, ParkCause::Cycle, &["1"]);
    park(&mut harness, Q, ParkCause::Refused, &["2", "3"]);
    park(&mut harness, OTHER, ParkCause::Unroutable, &["4"]);
    park(&mut harness, Q, ParkCause::ShovelFiltered, &["5"]);
    evict(&mut harness, 3 * SIZE);
    assert_eq!(bodies(&harness, Q), ["p", "p", "p", "3", "5"]);
    assert_eq!(bodies(&harness, OTHER), ["4"]);
    evict(&mut harness, 0);
    harness.wait(0);
    assert_eq!(bodies(&harness, Q), ["p", "p", "p"]);
    assert_eq!([Q, OTHER].map(|queue| listed(&mut harness, queue).detail.evicted), [3, 2]);
}

#[test]
fn an_eviction_that_is_requested_again_before_its_commit_counts_once() {
    let mut harness = harness_with(parking());
    park(&mut harness, Q, ParkCause::ShovelFiltered, &["1", "2", "3"]);
    harness.hold = true;
    evict(&mut harness, SIZE);
    evict(&mut harness, SIZE);
    harness.commit(usize::MAX);
    assert_eq!(bodies(&harness, Q), ["3"]);
    assert_eq!(harness.erasures, [(Q, Erasure::Evicted(Pressure::Disk), 2)]);
}

#[test]
fn only_protected_messages_count_as_the_used_part_of_max_bytes() {
    let mut harness = harness_with(parking());
    park(&mut harness, Q, ParkCause::ShovelReturned, &["1234"]);
    park(&mut harness, Q, ParkCause::ShovelFiltered, &["1", "2"]);
    let usage = harness.leader.usage_by_vhost(&harness.directory)["/"].clone();
    assert_eq!((usage.bytes, usage.history_bytes, usage.evictable[&Q].bytes), (4, 0, 2 * SIZE));
}

#[test]
fn a_new_leader_counts_parked_messages_before_its_first_tick() {
    let mut harness = harness_with(parking());
    park(&mut harness, Q, ParkCause::ShovelReturned, &["1234"]);
    park(&mut harness, Q, ParkCause::ShovelFiltered, &["1", "2"]);
    let before = harness.leader.usage_by_vhost(&harness.directory).clone();
    harness.fail_over(0, &[]);
    assert_eq!(*harness.leader.usage_by_vhost(&harness.directory), before);
}

#[test]
fn only_a_sample_of_the_parked_messages_changes_the_estimate_of_their_headers() {
    let mut harness = harness_with(parking());
    let evictable =
        |harness: &mut Harness| harness.leader.usage_by_vhost(&harness.directory)["/"].evictable[&Q];
    let large = with_header("a", "large", AMQPValue::LongString("x".repeat(50_000).into()));
    harness.publish_messages(1, vec![large]);
    park(&mut harness, Q, ParkCause::ShovelFiltered, &["1", "2"]);
    assert_eq!((evictable(&mut harness).bytes, harness.leader.queues_to_sample()), (2 * SIZE, vec![Q]));

    let newest = evictable(&mut harness).newest;
    harness.leader.record_sample(Q, ParkedSample { messages: 2, newest, mean_other_bytes: 1000 });
    assert_eq!((evictable(&mut harness).bytes, harness.leader.queues_to_sample()), (2002, vec![]));

    park(&mut harness, Q, ParkCause::ShovelFiltered, &["3", "4"]);
    assert_eq!((evictable(&mut harness).bytes, harness.leader.queues_to_sample()), (2004, vec![Q]));

    evict(&mut harness, 2 * SIZE);
    harness.wait(0);
    assert_eq!((bodies(&harness, Q).len(), harness.leader.queues_to_sample()), (2, vec![Q]));
}

#[test]
fn parked_messages_outlast_the_expiry_of_their_queue() {
    for is_notified in [true, false] {
        let mut harness = harness_with(parking());
        park(&mut harness, Q, ParkCause::ShovelReturned, &["parked"]);
        harness.publish(1, &["ready"]);
        expire_queue(&mut harness);
        if is_notified {
            harness.input(Input::QueueDeleted(Q));
            wait_and_settle(&mut harness, 0);
        }
        harness.fail_over(0, &[]);
        harness.attach(1, 2, 1);
        wait_and_settle(&mut harness, YEAR_MS);
        assert_eq!(bodies(&harness, Q), ["parked"]);
        let parked = listed(&mut harness, Q).detail.parked;
        assert_eq!(parked.of(ParkCause::ShovelReturned), ParkedAmount { messages: 1, bytes: 6 });

        let view = HistoryView::new(&harness.store, Q);
        let all = view.select(&HistoryFilter::default(), 0).map(|entries| entries.range).collect();
        harness.leader.erase_history(Q, &all, 1);
        wait_and_settle(&mut harness, 0);
        assert_eq!((lanes(&harness), harness.store.index(Q).is_none()), (vec![], true));
    }
}

#[test]
fn the_expiry_of_a_queue_parks_its_dead_letters_unless_they_arrive() {
    let mut harness = harness_with(QueueSettings { keeps_dead_letters: true, ..dead_lettering() });
    harness.publish(1, &["arrives", "pending"]);
    expire_queue(&mut harness);
    harness.input(Input::QueueDeleted(Q));
    harness.input(Input::DeadLettered { queue: Q, position: Position(1) });
    wait_and_settle(&mut harness, 0);
    assert_eq!(causes(&harness), [("pending".to_owned(), Some(ParkCause::AtLeastOnce))]);
}

#[test]
fn a_new_leader_parks_the_retained_dead_letters_of_a_queue_that_has_expired() {
    let mut harness = harness_with(QueueSettings { keeps_dead_letters: true, ..dead_lettering() });
    harness.publish(1, &["retained"]);
    wait_and_settle(&mut harness, 0);
    expire_queue(&mut harness);
    harness.hold_reads = true;
    harness.fail_over(0, &[]);
    wait_and_settle(&mut harness, 0);
    assert_eq!(causes(&harness), [("retained".to_owned(), Some(ParkCause::AtLeastOnce))]);
}

#[test]
fn a_requested_deletion_removes_parked_messages() {
    let mut harness = harness_with(parking());
    park(&mut harness, Q, ParkCause::ShovelReturned, &["parked"]);
    harness.fail_over(0, &[]);
    delete(&mut harness);
    wait_and_settle(&mut harness, 0);
    assert_eq!((lanes(&harness), bodies(&harness, Q)), (vec![], vec![]));
}

#[test]
fn a_returned_message_stays_as_an_ordinary_entry_only_in_a_history() {
    for history in [None, Some(LIMITS)] {
        let mut harness = harness_with(QueueSettings { history, ..parking() });
        park(&mut harness, Q, ParkCause::ShovelReturned, &["returned"]);
        park(&mut harness, Q, ParkCause::ShovelReturned, &["parked"]);
        let view = HistoryView::new(&harness.store, Q);
        let first = view.select(&HistoryFilter::default(), 0).next().unwrap();
        harness.leader.unpark(&harness.directory, Q, vec![(first.cause.clone(), first.range)], 7);
        harness.flush();
        assert_eq!(harness.removed.last(), Some(&7));
        let parked = ("parked".to_owned(), Some(ParkCause::ShovelReturned));
        let ordinary = history.map(|_| ("returned".to_owned(), None));
        assert_eq!(causes(&harness), Vec::from_iter([parked.clone()].into_iter().chain(ordinary)));
        wait_and_settle(&mut harness, HOUR_MS);
        assert_eq!(causes(&harness), [parked]);
    }
}

#[test]
fn a_queue_that_does_not_park_refuses_messages() {
    let mut harness = harness_with(QueueSettings::default());
    let batch = ParkMessages { queue: Q, cause: ParkCause::ShovelReturned, messages: vec![message("a")] };
    let result = harness.leader.park(harness.now, &harness.directory, batch, 0, &mut Vec::new());
    assert_eq!(result, Err(ControlError::Unsupported));
}
