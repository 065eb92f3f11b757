//! Setup, faults and final checks for runs with AMQP 1.0 clients. These runs are short and their faults are dense,
//! because the cost of a run grows with its simulated time.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use super::World;
use crate::clients::{Amqp10Consumer, Amqp10Publisher, Consumer, Publisher};
use crate::faults::Nemesis;

/// How long clients may take to make progress, or to receive a flow, without faults.
const PROGRESS_TIMEOUT_MS: u64 = 60_000;
/// How long a fault waits for a publish.
const MAX_FAULT_DELAY_MS: u64 = 150;
/// The number of messages that must be accepted, and delivered, after the last fault.
const MIN_MESSAGES: u64 = 5;
/// A fault-free period after which the history requires every settlement to be permanent.
const LONG_CALM_MS: u64 = 5000;

impl World {
    pub(super) fn start_amqp10_clients(&mut self) {
        let controls = &self.context.controls;
        let publishers = if controls.saturate.load(Ordering::Relaxed) { 6 } else { self.rng.of([1, 2, 2]) };
        controls.publishers.store(publishers, Ordering::Relaxed);
        for number in 0..publishers {
            let publisher =
                Publisher { number, context: self.context.clone(), rng: self.rng.fork(), keys: 0 };
            self.clients.spawn(Amqp10Publisher(publisher).run());
        }
        let queues = self.context.kinds.len();
        let amqp10_consumers = queues + self.rng.index(2);
        let amqp091_consumers = usize::from(self.rng.chance_permille(300));
        for number in 0..amqp10_consumers + amqp091_consumers {
            let consumer = Consumer {
                number: number as u32,
                context: self.context.clone(),
                rng: self.rng.fork(),
                queue: number % queues,
                last_offsets: BTreeMap::new(),
            };
            if number < amqp10_consumers {
                self.clients.spawn(Amqp10Consumer(consumer).run());
            } else {
                self.clients.spawn(consumer.run());
            }
        }
    }

    pub(super) fn inject_dense_faults(&mut self) {
        let nemesis = Nemesis::new(self.rng.fork(), self.machines.len(), self.moves, self.theme).dense();
        // The first fault must find attached links.
        self.until(PROGRESS_TIMEOUT_MS, |world| world.history.amqp10_progress().accepted > 0);
        let (first_after_ms, duration_ms) = (self.rng.range(100, 500), self.rng.range(3000, 6000));
        self.run_nemesis(nemesis, first_after_ms, duration_ms);
    }

    /// Delays a fault until shortly after the next publish. Publishers are idle most of the time, so a fault at a
    /// random time would rarely interrupt a commit or a delivery.
    pub(super) fn await_publish_in_flight(&mut self) {
        let published = |world: &Self| match (&world.streams, &world.groups) {
            (Some(run), _) => run.workload.ledger().published_count(),
            (None, Some(run)) => run.workload.ledger().published_count(),
            (None, None) => world.history.amqp10_progress().published,
        };
        let before = published(self);
        self.until(MAX_FAULT_DELAY_MS, |world| published(world) > before);
        let offset_ms = self.rng.range(1, 9);
        self.until(offset_ms, |_| false);
    }

    /// Checks that the clients make progress after the last fault, so that a run cannot pass by doing nothing.
    pub(super) fn check_amqp10_progress(&mut self) {
        let before = self.history.amqp10_progress();
        let has_progressed = self.until(PROGRESS_TIMEOUT_MS, |world| {
            let now = world.history.amqp10_progress();
            now.accepted >= before.accepted + MIN_MESSAGES
                && now.deliveries >= before.deliveries + MIN_MESSAGES
                && now.drains > before.drains
        });
        if !has_progressed {
            let now = self.history.amqp10_progress();
            self.history.violation(format_args!("stuck: {before:?} after the last fault, and {now:?} now"));
        }
        if self.rng.chance_permille(100) {
            self.until(LONG_CALM_MS, |_| false);
        }
    }

    /// Checks that every drain and echo is answered. Consumers send no new ones while they empty the queues.
    pub(super) fn check_flows_arrive(&mut self) {
        self.until(PROGRESS_TIMEOUT_MS, |world| world.history.session_awaiting_flow().is_none());
        if let Some(session) = self.history.session_awaiting_flow() {
            self.history
                .violation(format_args!("drain: session {session} has no response to a drain or echo"));
        }
    }
}
