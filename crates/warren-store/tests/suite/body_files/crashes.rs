//! Compares a store with its model while it crashes at every step of a checkpoint.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};
use warren_proto::history::HistoryOp;
use warren_proto::shard::Op;
use warren_types::QueueId;

use super::is_written;
use super::node::{Node, SHARDS};
use crate::kit::{Q1, Q2, any_record, ranges, record, settle};

struct Run {
    node: Node,
    rng: TestRunner,
    /// The situations that have occurred.
    seen: BTreeSet<&'static str>,
}

impl Run {
    fn pick<S: Strategy>(&mut self, from: S) -> S::Value {
        from.new_tree(&mut self.rng).unwrap().current()
    }

    fn traffic(&mut self, publishes_percent: u32) {
        let shard = SHARDS[self.pick(0..SHARDS.len())];
        if self.pick(0..8) == 0 {
            let record = self.pick(any_record());
            self.node.record(shard, &record);
        } else if self.pick(0..100_u32) < publishes_percent {
            let routes = prop::sample::select(vec![&[Q1][..], &[Q1], &[Q2], &[Q2], &[Q1, Q2]]);
            let messages =
                self.pick(prop::collection::vec((routes, prop_oneof![0..9_usize, 0..6000_usize]), 1..24));
            self.node.publish(shard, &messages);
        } else {
            let (queue, step) = self.pick((1..3_u64, 2..9_u64));
            let next = self.node.model[&shard].queues.get(&queue).map_or(1, |queue| queue.next);
            let gaps = (self.pick(0..step)..next).step_by(step as usize).map(|at| (at + 1, at + step - 1));
            self.node.record(shard, &record([settle(QueueId(queue), &Vec::from_iter(gaps))]));
        }
    }

    fn checkpoint(&mut self) {
        let path = self.node.dir.path().to_owned();
        let (before, is_compacting) = (self.node.files(), self.node.is_compacting());
        let (keep, budget) = self.pick((0..4_u64, prop::sample::select(vec![1, 1 << 30, 1 << 30])));
        let parts = self.node.parts(keep, budget);
        let new =
            Vec::from_iter(self.node.files().into_iter().filter(|(name, _)| !before.contains_key(name)));
        self.traffic(50);
        self.node.check();
        if is_compacting {
            self.node.rebuilt().check();
        }
        let crash = self.pick(0..8);
        if crash == 0 {
            // The power fails before the new files are synced.
            let image = self.node.image();
            for (name, size) in new.iter().filter(|(name, _)| is_written(name)) {
                let file = std::fs::File::options().write(true).open(image.path().join(name)).unwrap();
                file.set_len(self.pick(0..*size)).unwrap();
                self.seen.insert("torn file");
            }
            drop(parts);
            self.restart(image);
            assert!(new.iter().all(|(name, _)| !self.node.files().contains_key(name)));
            return;
        }
        let contents =
            Vec::from_iter(before.keys().map(|name| (name, std::fs::read(path.join(name)).unwrap())));
        self.node.store.checkpoint(parts).unwrap();
        self.seen.extend(is_compacting.then_some("compaction"));
        self.seen.extend(new.iter().any(|(name, _)| !is_written(name)).then_some("kept segment"));
        if crash != 1 {
            self.node.purge();
        }
        if crash <= 2 {
            // The power fails before the deletions are durable.
            let image = self.node.image();
            for (name, bytes) in contents.iter().filter(|(name, _)| !path.join(name).exists()) {
                std::fs::write(image.path().join(name), bytes).unwrap();
                self.seen.insert("lost deletion");
            }
            self.restart(image);
        }
    }

    fn restart(&mut self, image: tempfile::TempDir) {
        self.node = Node::recover(image, self.node.model.clone());
    }
}

#[test]
fn no_crash_loses_a_message_or_leaks_a_file() {
    let mut seen = BTreeSet::new();
    let seeds = std::env::var("STORE_SEEDS").map_or(3, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        println!("seed {seed}");
        let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &u64::to_le_bytes(seed).repeat(4));
        let mut run = Run { node: Node::new(), rng: TestRunner::new_with_rng(Default::default(), rng), seen };
        for round in 0..30 {
            let is_enabled = run.pick(0..8) > 0;
            run.node.store.enable_body_files(is_enabled);
            let (records, publishes_percent) = if round % 6 < 3 { (12, 100) } else { (3, 10) };
            (0..records).for_each(|_| run.traffic(publishes_percent));
            run.checkpoint();
            if run.pick(0..12) == 0 {
                run.node = run.node.rebuilt();
                run.seen.insert("snapshot");
            }
            run.node.check();
            run.node.scrub().unwrap();
        }
        run.node.on_all(&Op::DropQueue { queue: QueueId(3) });
        for lane in [Q1, Q2, QueueId(3)] {
            run.node.on_all(&settle(lane, &[(1, u64::MAX)]));
            run.node.on_all(&Op::History(HistoryOp::Erase { lane, ranges: ranges(&[(1, u64::MAX)]) }));
        }
        run.node.checkpoint(0);
        assert_eq!((run.node.files().len(), run.node.stored()), (0, 0));
        seen = run.seen;
    }
    assert_eq!(
        Vec::from_iter(seen),
        ["compaction", "kept segment", "lost deletion", "snapshot", "torn file"]
    );
}
