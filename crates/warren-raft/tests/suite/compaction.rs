//! Tests of full compactions.

#![allow(clippy::unwrap_used, reason = "tests")]

use std::path::Path;
use std::time::Duration;

use warren_proto::shard::{Op, Record};
use warren_raft::CompactionProgress;
use warren_types::{QueueId, ShardId};

use crate::kit::{TestCluster, wait_for};

const SHARD: ShardId = ShardId(1);
/// A body consists of its sequence number.
const SEQUENCE: u8 = 1;
const BODY_BYTES: usize = 300;

fn has_body(path: &Path) -> bool {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| has_body(&entry.path())),
        Err(_) => {
            let content = std::fs::read(path).unwrap_or_default();
            content.split(|byte| *byte != SEQUENCE).any(|run| run.len() >= BODY_BYTES)
        }
    }
}

#[test]
fn a_dropped_queue_leaves_every_file_at_the_next_routine_compaction() {
    let mut world = TestCluster::new(3);
    world.options.full_compaction_interval = Duration::from_secs(3);
    world.store_options.log_segment_bytes = 256 << 10;
    (0..3).for_each(|node| world.start(node));
    world.wait_ready();
    world.publish(SHARD, 5, SEQUENCE.into()..=SEQUENCE.into(), BODY_BYTES);
    wait_for("every node has the body", || (0..3).all(|node| has_body(&world.path(node))));

    let drop_queue = Record { ops: vec![Op::DropQueue { queue: QueueId(1) }], ..Record::default() };
    wait_for("no node has the body", || {
        if let Some(host) = world.node(world.leader(SHARD)).hosted.lock().now.get(&SHARD) {
            let _deposed = host.proposer.propose(&drop_queue);
        }
        std::thread::sleep(Duration::from_millis(500));
        !(0..3).any(|node| has_body(&world.path(node)))
    });
}

#[test]
fn a_compaction_right_after_the_start_puts_bodies_into_body_files() {
    let world = TestCluster::formed(3);
    let node = world.node(0);
    wait_for("body files may be used", || node.raft.has_minimum_format(&node.raft.catalogue().read()));
    world.publish(SHARD, 5, 1..=100, 10_000);
    // As in a store that has just been opened.
    node.store.enable_body_files(false);
    wait_for("the compaction is done", || node.raft.compact(1) == CompactionProgress::Done);
    let files = std::fs::read_dir(world.path(0).join("bodies"));
    assert!(files.is_ok_and(|mut files| files.next().is_some()), "the bodies are in the message store");
}
