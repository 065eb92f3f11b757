//! Tests that deferred followers never delay a commit, and become the leader only when they have every entry.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "tests")]

use std::time::Duration;

use crate::kit::{TestCluster, wait_for};
use warren_types::{GroupId, SessionId, ShardId};

const SHARD: ShardId = ShardId(1);
const SESSION: u64 = 5;

/// Starts a three-node cluster in which a deferred follower receives nothing after the first entry, unless it
/// is needed for a majority.
fn cluster() -> TestCluster {
    let mut world = TestCluster::new(3);
    world.options.spare_copy_delay = Duration::from_secs(3600);
    (0..3).for_each(|node| world.start(node));
    world.wait_ready();
    world
}

fn last_log(world: &TestCluster, node: usize) -> u64 {
    let status = world.node(node).raft.groups_status();
    status.iter().find(|status| status.group == GroupId::from(SHARD)).map_or(0, |status| status.last_log.0)
}

/// Publishes until one follower lags, which happens only when the other responds quickly. Returns the leader,
/// the up-to-date follower, the lagging follower and the last sequence number.
fn publish_until_lagging(world: &TestCluster) -> (usize, usize, usize, u64) {
    let (mut sequence, mut found) = (0, None);
    wait_for("a follower is behind", || {
        sequence += 1;
        world.publish(SHARD, SESSION, sequence..=sequence, 100);
        std::thread::sleep(Duration::from_millis(100));
        let leader = world.leader(SHARD);
        let mut followers: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
        followers.sort_by_key(|node| last_log(world, *node));
        let is_behind = last_log(world, followers[0]) < last_log(world, leader);
        let is_whole = last_log(world, followers[1]) == last_log(world, leader);
        found = (is_behind && is_whole).then_some((leader, followers[1], followers[0], sequence));
        found.is_some()
    });
    found.unwrap()
}

#[test]
fn up_to_date_follower_wins_the_election() {
    let mut world = cluster();
    let (leader, follower, spare, last) = publish_until_lagging(&world);
    world.kill(leader);
    assert_eq!(world.leader(SHARD), follower);
    let sessions = world.node(follower).hosted.lock().now[&SHARD].opening.sessions.clone();
    assert_eq!(sessions.iter().find(|(id, _)| *id == SessionId(SESSION)).map(|(_, last)| *last), Some(last));
    wait_for("the other one has it, too", || last_log(&world, spare) == last_log(&world, follower));
}

#[test]
fn a_deferred_follower_catches_up_when_the_other_one_fails() {
    let mut world = cluster();
    let (leader, follower, spare, last) = publish_until_lagging(&world);
    world.kill(follower);
    world.publish(SHARD, SESSION, last + 1..=last + 10, 100);
    assert_eq!(world.leader(SHARD), leader);
    assert_eq!(last_log(&world, spare), last_log(&world, leader));
}
