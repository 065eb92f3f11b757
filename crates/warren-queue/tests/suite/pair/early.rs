//! Runs in which leaders often fail between a delivery and its commit.

use std::panic::{AssertUnwindSafe, catch_unwind};

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use warren_queue::TakeoverBug;
use warren_types::QueueId;

use super::action::{Action, action};
use super::{HOMES, World, run};

fn actions() -> impl Strategy<Value = Vec<Action>> {
    let home = || 0..HOMES;
    let weighted = prop_oneof![
        10 => action(),
        5 => (home(), 1..4_u8).prop_map(|(home, count)| Action::Publish { home, queue: 1, count }),
        12 => home().prop_map(|home| Action::Exchange { home }),
        3 => (home(), 0..2_u8, 1..4_u8).prop_map(|(home, skip, count)| Action::Ack { home, skip, count }),
        3 => (1..4_u8).prop_map(|records| Action::Commit { records }),
        3 => (1..4_u8).prop_map(|records| Action::Feed { records }),
        3 => Just(Action::Load),
        2 => (0..2_u8).prop_map(|commit| Action::KillLeader { commit }),
    ];
    prop::collection::vec(weighted, 0..150)
}

/// Returns a cluster in which two consumers wait for the first queue.
fn start(bug: Option<TakeoverBug>, cache_bytes: u64) -> World {
    let mut world = World::new();
    (world.config.takeover_bug, world.config.cache_bytes) = (bug, cache_bytes);
    world.kill_leader(0);
    world.subscribe(1, QueueId(1), 2, false);
    world.subscribe(2, QueueId(1), 0, true);
    for _ in 0..3 {
        (0..HOMES).for_each(|home| world.act(Action::Exchange { home }));
        world.commit(1000);
        world.feed(1000);
    }
    world
}

/// Returns the same runs every time, each with the size of its cache. The small one keeps backlogs out of memory.
fn runs() -> impl Iterator<Item = (Vec<Action>, u64)> {
    let mut runner = TestRunner::deterministic();
    let strategy = actions();
    std::iter::repeat_with(move || strategy.new_tree(&mut runner).unwrap().current())
        .zip([40, 1 << 20].into_iter().cycle())
}

#[test]
fn a_failed_leader_causes_no_duplicate_of_an_early_delivery() {
    let count = std::env::var("EARLY_RUNS").map_or(1000, |count| count.parse().unwrap());
    let (mut early, mut moved) = (0, 0);
    for (number, (actions, cache_bytes)) in runs().take(count).enumerate() {
        let world = catch_unwind(AssertUnwindSafe(|| run(start(None, cache_bytes), actions.clone())));
        let world = world.unwrap_or_else(|_| panic!("run {number} failed: {actions:?}"));
        (early, moved) = (early + world.early, moved + world.moved);
    }
    assert!(early > count && moved > count / 4, "{early} early deliveries, of which {moved} moved");
}

#[test]
fn each_omitted_step_of_a_takeover_is_detected() {
    let bugs = [
        (TakeoverBug::ReusePositions, "was reused"),
        (TakeoverBug::ForgetResends, "without the flag"),
        (TakeoverBug::IgnoreEarlyClaims, "after its acknowledgement"),
    ];
    for (bug, symptom) in bugs {
        let failure = |(actions, cache_bytes)| {
            catch_unwind(AssertUnwindSafe(|| run(start(Some(bug), cache_bytes), actions)))
                .err()?
                .downcast::<String>()
                .ok()
        };
        assert!(runs().take(100).filter_map(failure).any(|text| text.contains(symptom)), "{bug:?}");
    }
}
