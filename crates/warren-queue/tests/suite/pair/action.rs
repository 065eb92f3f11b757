//! The randomly generated actions of a simulation run.

use proptest::prelude::*;

use super::{GRACE_MS, HOMES, QUEUES};

#[derive(Clone, Debug)]
pub(super) enum Action {
    Publish {
        home: usize,
        queue: u64,
        count: u8,
    },
    Subscribe {
        home: usize,
        queue: u64,
        prefetch: u32,
        auto_ack: bool,
    },
    /// Grants more credit to the home node's consumer of the queue that uses credit, and starts one if needed.
    Grant {
        home: usize,
        queue: u64,
        more: u64,
        drain: bool,
    },
    Unsubscribe {
        home: usize,
    },
    /// Settles or returns some of the deliveries that a home node's clients hold.
    Ack {
        home: usize,
        skip: u8,
        count: u8,
    },
    Requeue {
        home: usize,
        skip: u8,
        count: u8,
    },
    Get {
        home: usize,
        queue: u64,
    },
    Up {
        home: usize,
        frames: u8,
    },
    Down {
        home: usize,
        frames: u8,
    },
    Commit {
        records: u8,
    },
    Feed {
        records: u8,
    },
    Load,
    Cut {
        home: usize,
        notified: bool,
    },
    Connect {
        home: usize,
    },
    KillLeader {
        commit: u8,
    },
    KillHome {
        home: usize,
        notified: bool,
    },
    Wait {
        ms: u64,
    },
    /// Connects a home node, and passes all of its frames in both directions.
    Exchange {
        home: usize,
    },
}

pub(super) fn action() -> impl Strategy<Value = Action> {
    let home = || 0..HOMES;
    let queue = || 1..=QUEUES;
    prop_oneof![
        6 => (home(), queue(), 1..4_u8)
            .prop_map(|(home, queue, count)| Action::Publish { home, queue, count }),
        3 => (home(), queue(), 0..4_u32, any::<bool>()).prop_map(|(home, queue, prefetch, auto_ack)| {
            Action::Subscribe { home, queue, prefetch, auto_ack }
        }),
        4 => (home(), queue(), 0..4_u64, any::<bool>())
            .prop_map(|(home, queue, more, drain)| Action::Grant { home, queue, more, drain }),
        1 => home().prop_map(|home| Action::Unsubscribe { home }),
        4 => (home(), 0..3_u8, 1..4_u8).prop_map(|(home, skip, count)| Action::Ack { home, skip, count }),
        2 => (home(), 0..3_u8, 1..3_u8).prop_map(|(home, skip, count)| Action::Requeue { home, skip, count }),
        2 => (home(), queue()).prop_map(|(home, queue)| Action::Get { home, queue }),
        8 => (home(), 1..6_u8).prop_map(|(home, frames)| Action::Up { home, frames }),
        8 => (home(), 1..6_u8).prop_map(|(home, frames)| Action::Down { home, frames }),
        6 => (1..4_u8).prop_map(|records| Action::Commit { records }),
        6 => (1..4_u8).prop_map(|records| Action::Feed { records }),
        4 => Just(Action::Load),
        2 => (home(), any::<bool>()).prop_map(|(home, notified)| Action::Cut { home, notified }),
        3 => home().prop_map(|home| Action::Connect { home }),
        1 => (0..4_u8).prop_map(|commit| Action::KillLeader { commit }),
        1 => (home(), any::<bool>()).prop_map(|(home, notified)| Action::KillHome { home, notified }),
        2 => prop_oneof![Just(100_u64), Just(1000), Just(GRACE_MS)].prop_map(|ms| Action::Wait { ms }),
    ]
}
