//! Tests an exchange's recent history, which is a browsable stream with a length limit.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "test code")]

use std::sync::Arc;

use crate::kit::*;
use proptest::prelude::*;
use warren_proto::session::{LeaderFrame, SessionRequest, SessionResponse};
use warren_types::{Position, QueueSettings, StreamSettings};

fn harness(keeps: u64) -> Harness {
    let stream = Some(StreamSettings { max_age_ms: None, max_messages: Some(keeps) });
    let mut directory = Directory::with([1]);
    directory.settings.insert(Q, Arc::new(QueueSettings { stream, ..QueueSettings::default() }));
    let mut harness = Harness::with(config(), directory);
    harness.attach(1, 1, 1);
    harness
}

fn browse(
    harness: &mut Harness,
    key: u64,
    after: u64,
    max_messages: u32,
) -> (Vec<String>, Position, Position) {
    let response =
        harness.request(key, SessionRequest::Browse { queue: Q, after: Position(after), max_messages });
    let Some(SessionResponse::Browsed { deliveries, last }) = response else { panic!("{response:?}") };
    let newest = deliveries.last().map(|delivery| delivery.position).unwrap_or_default();
    (deliveries.iter().map(|delivery| text(&delivery.message)).collect(), newest, last)
}

/// Takes the messages of each browse response that the first session has received.
fn responses(harness: &mut Harness) -> Vec<Vec<String>> {
    let messages = |frame: &LeaderFrame| match frame {
        LeaderFrame::Reply { response: SessionResponse::Browsed { deliveries, .. }, .. } => {
            Some(deliveries.iter().map(|delivery| text(&delivery.message)).collect())
        }
        _ => None,
    };
    harness.frames(1).iter().filter_map(messages).collect()
}

/// Browses the whole history, page by page.
fn all(harness: &mut Harness, key: u64, at_once: u32) -> Vec<String> {
    let (mut found, mut after) = (Vec::new(), Position(0));
    loop {
        let (texts, newest, last) = browse(harness, key, after.0, at_once);
        if texts.is_empty() {
            return found;
        }
        found.extend(texts);
        after = newest;
        if after >= last {
            return found;
        }
    }
}

#[test]
fn the_latest_messages_are_kept_and_browsing_removes_none() {
    let mut harness = harness(3);
    assert_eq!(all(&mut harness, 1, 10), [] as [&str; 0]);
    harness.publish(1, &["a", "b", "c", "d", "e"]);
    assert_eq!(harness.store.live(Q), [Position(3), Position(4), Position(5)]);
    for _ in 0..2 {
        assert_eq!(all(&mut harness, 1, 10), ["c", "d", "e"]);
        assert_eq!(all(&mut harness, 1, 1), ["c", "d", "e"]);
    }
    assert_eq!(browse(&mut harness, 1, 4, 10), (vec!["e".to_owned()], Position(5), Position(5)));
}

#[test]
fn messages_being_removed_are_not_returned() {
    let mut harness = harness(2);
    harness.publish(1, &["a", "b"]);
    harness.hold = true;
    harness.publish(1, &["c"]);
    harness.commit(1);
    assert_eq!(harness.store.live(Q).len(), 3, "the removal is not recorded yet");
    harness.request(1, SessionRequest::Browse { queue: Q, after: Position(0), max_messages: 10 });
    harness.commit(2);
    assert_eq!(responses(&mut harness), [["b", "c"]]);
}

#[test]
fn a_browse_sees_an_earlier_publish() {
    let mut harness = harness(2);
    harness.hold = true;
    harness.publish(1, &["a"]);
    let asked = harness.request(1, SessionRequest::Browse { queue: Q, after: Position(0), max_messages: 10 });
    assert_eq!(asked, None, "answered before what the session has published is applied");
    harness.commit(1);
    harness.commit(1);
    assert_eq!(responses(&mut harness), [["a"]]);
}

#[test]
fn history_is_not_reread_on_each_eviction() {
    let mut harness = harness(4);
    for number in 0..100 {
        harness.publish(1, &[&number.to_string()]);
    }
    assert_eq!(harness.loads, 0, "it has seen all that is in it");
    harness.fail_over(0, &[1]);
    harness.attach(2, 1, 2);
    harness.set_last_publish_seq(2, 100);
    for number in 100..200 {
        harness.publish(2, &[&number.to_string()]);
    }
    assert!(harness.loads <= 2, "a new leader reads the history: {} times", harness.loads);
    assert_eq!(all(&mut harness, 2, 10), ["196", "197", "198", "199"]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    /// A browse returns exactly the retained messages, for any page size and across failovers.
    #[test]
    fn history_holds_the_latest_messages(
        keeps in 1..6_u64,
        rounds in prop::collection::vec((0..5_usize, any::<bool>(), 1..4_u32), 1..20),
    ) {
        let mut harness = harness(keeps);
        let (mut published, mut key): (Vec<String>, u64) = (Vec::new(), 1);
        for (count, fail_over, at_once) in rounds {
            let more = published.len()..published.len() + count;
            let more: Vec<String> = more.map(|n| n.to_string()).collect();
            harness.publish(key, &more.iter().map(String::as_str).collect::<Vec<_>>());
            published.extend(more);
            if fail_over {
                harness.fail_over(0, &[1]);
                key += 1;
                harness.attach(key, 1, key);
                harness.set_last_publish_seq(key, published.len() as u64);
            }
            let from = published.len().saturating_sub(usize::try_from(keeps).unwrap());
            prop_assert_eq!(all(&mut harness, key, at_once), &published[from..]);
            prop_assert!(harness.store.live(Q).len() as u64 <= keeps.max(1));
        }
    }
}

#[test]
fn a_leader_that_cannot_commit_answers_no_browse() {
    let mut harness = harness(2);
    harness.publish(1, &["a"]);
    // The second browse finds nothing to read.
    for after in [Position(0), Position(1)] {
        harness.hold = true;
        let response = harness.request(1, SessionRequest::Browse { queue: Q, after, max_messages: 10 });
        assert_eq!(response, None, "a successor may have confirmed newer messages");
        harness.commit(1);
        assert_eq!(responses(&mut harness).len(), 1);
    }
}
