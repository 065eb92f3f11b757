//! A node resends a committed return after another node's client has returned the same message.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test code")]

use warren_proto::session::HomeFrame;
use warren_types::link::Modification;
use warren_types::request::Settlement;
use warren_types::{QueueSettings, SubscriptionId, UnixMillis};

use crate::groups::with_headers;
use crate::kit::*;

/// Returns the first message as failed, and sets the annotation `x-a`.
fn modify(harness: &mut Harness, key: u64, seq: u64, value: u8) {
    let modification = Modification {
        outcome: Settlement::Requeue { failed: true },
        annotations: [&b"\xc1\x09\x02\xa3\x03x-a\xa1\x01"[..], &[value]].concat().into(),
        not_before: UnixMillis(0),
    };
    harness.frame(key, HomeFrame::Modify { seq, queue: Q, ranges: vec![range(1, 1)], modification });
}

#[test]
fn a_resent_return_changes_neither_the_count_nor_newer_annotations() {
    for (changes_leader, hold_reads) in [(false, false), (true, false), (true, true)] {
        let mut harness = Harness::new();
        harness.configure(QueueSettings { is_quorum: true, ..QueueSettings::default() });
        harness.attach(1, 1, 1);
        harness.attach(2, 2, 1);
        harness.subscribe(1, 1, 1);
        harness.publish_messages(1, vec![with_headers("a", &[])]);
        harness.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(1) });
        harness.subscribe(2, 2, 1);
        modify(&mut harness, 1, 1, b'1');
        modify(&mut harness, 2, 1, b'2');
        let before = harness.take_deliveries(2, 2).pop().unwrap();
        assert_eq!(before.delivery_count, 2);

        harness.hold_reads = hold_reads;
        if changes_leader {
            harness.fail_over(0, &[1, 2]);
            harness.attach_with(2, 2, 2, vec![consumer(2, 1)], vec![held(Some(2), &[range(1, 1)])]);
        }
        harness.attach(3, 1, 2);
        modify(&mut harness, 3, 1, b'1');
        assert_eq!(harness.pending_reads.is_empty(), !hold_reads);
        harness.hold_reads = false;
        while let Some(read) = harness.pending_reads.pop_front() {
            harness.input(read);
        }
        let ranges = vec![range(1, 1)];
        harness.frame(2, HomeFrame::Return { seq: 2, queue: Q, ranges, failed: true, delivered: true });
        let after = harness.take_deliveries(2, 2).pop().unwrap();
        assert_eq!(
            (after.delivery_count, after.message),
            (3, before.message),
            "{changes_leader} {hold_reads}"
        );
    }
}
