//! The estimate of a replica's size follows its live data, wherever that is stored.

use warren_proto::shard::Op;
use warren_types::{QueueId, ShardId};

use super::node::{Node, SHARDS};
use crate::kit::{Q1, Q2, record, settle};

const MESSAGES: u64 = 50;
const BODY_BYTES: usize = 20_000;
const ALL_BYTES: u64 = MESSAGES * BODY_BYTES as u64;

fn publish(node: &mut Node, queues: &[QueueId]) {
    (0..MESSAGES).for_each(|_| node.publish(SHARDS[0], &[(queues, BODY_BYTES)]));
}

#[track_caller]
fn assert_near(node: &Node, expected: u64) {
    let bytes = node.store.shard_bytes(SHARDS[0]);
    assert!(bytes.abs_diff(expected) <= expected / 10, "{bytes} bytes instead of {expected}");
}

#[test]
fn a_backlog_has_the_same_size_in_the_log_in_body_files_and_in_the_message_store() {
    for uses_files in [true, false] {
        let mut node = Node::new();
        node.store.enable_body_files(uses_files);
        publish(&mut node, &[Q1]);
        assert_near(&node, ALL_BYTES);
        node.checkpoint(MESSAGES / 2);
        assert_near(&node, ALL_BYTES);
        node.checkpoint(0);
        assert_near(&node, ALL_BYTES);
        assert_near(&node.rebuilt(), ALL_BYTES);
        assert_eq!([SHARDS[1], ShardId(9)].map(|shard| node.store.shard_bytes(shard)), [0, 0]);
        node.record(SHARDS[0], &record([settle(Q1, &[(1, MESSAGES / 2)])]));
        assert_near(&node, ALL_BYTES / 2);
        node.record(SHARDS[0], &record([settle(Q1, &[(1, MESSAGES)])]));
        assert_near(&node, 0);
    }
}

#[test]
fn a_body_that_several_queues_share_counts_once() {
    let mut node = Node::new();
    publish(&mut node, &[Q1, Q2, QueueId(3)]);
    assert_near(&node, ALL_BYTES);
    node.checkpoint(0);
    assert_near(&node, ALL_BYTES);
}

#[test]
fn a_stream_has_the_same_size_in_the_log_and_in_segments() {
    let mut node = Node::new();
    node.apply(SHARDS[0], &record([Op::OpenStream { queue: Q1 }]));
    publish(&mut node, &[Q1]);
    assert_near(&node, ALL_BYTES);
    node.checkpoint(0);
    assert_near(&node, ALL_BYTES);
    node.apply(SHARDS[0], &record([Op::DropQueue { queue: Q1 }]));
    assert_near(&node, 0);
}
