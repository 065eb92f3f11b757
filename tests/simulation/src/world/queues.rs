//! Starts and drains the AMQP 0-9-1 and AMQP 1.0 clients, which share their queues and their history.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::World;
use super::policies::Purpose;
use crate::clients::{Amqp10Consumer, Amqp10Publisher, Consumer, Publisher};
use crate::faults::Theme;
use crate::mix::Workload;

/// How long the queues may take to drain, or at least to shrink.
const DRAIN_TIMEOUT_MS: u64 = 60_000;
/// How long clients may take to make progress, or to receive a flow, without faults.
const PROGRESS_TIMEOUT_MS: u64 = 60_000;
/// The number of messages that must be accepted, and delivered, after the last fault.
const MIN_MESSAGES: u64 = 5;
/// A fault-free period after which the history requires every settlement to be permanent.
const LONG_CALM_MS: u64 = 5000;

impl World {
    pub(super) fn start_queue_clients(&mut self) {
        let protocols: Vec<Workload> =
            [Workload::Amqp10, Workload::Amqp].into_iter().filter(|one| self.mix.has(*one)).collect();
        let publishers = match self.mix.theme {
            Theme::Repairs => 1,
            Theme::NarrowLink => 6,
            // Runs with few faults publish more, so they get fewer publishers.
            Theme::Dense | Theme::OneUnhealthy | Theme::Recovery | Theme::Careless => 1 + self.rng.index(2),
            Theme::Long
            | Theme::MembershipChurn
            | Theme::SlowNetwork
            | Theme::Maintenance
            | Theme::Partitions
            | Theme::Failovers
            | Theme::MovingLeaders => 1 + self.rng.index(4),
        };
        let take_turns = |count: usize| (0..).zip(protocols.iter().cycle().take(count.max(protocols.len())));
        for (number, protocol) in take_turns(publishers) {
            self.context.controls.publishers.fetch_add(1, Ordering::Relaxed);
            let publisher =
                Publisher { number, context: self.context.clone(), rng: self.rng.fork(), keys: 0 };
            if *protocol == Workload::Amqp10 {
                self.clients.spawn(Amqp10Publisher(publisher).run());
            } else {
                self.clients.spawn(publisher.run());
            }
        }
        let queues = Arc::clone(&self.context.queues);
        for (number, protocol) in take_turns(queues.len() + self.rng.index(3)) {
            let consumer = Consumer {
                number,
                context: self.context.clone(),
                rng: self.rng.fork(),
                queue: number as usize % queues.len(),
                last_offsets: BTreeMap::new(),
            };
            if *protocol == Workload::Amqp10 {
                self.clients.spawn(Amqp10Consumer(consumer).run());
            } else {
                self.clients.spawn(consumer.run());
            }
        }
        for (queue, settings) in queues.iter().enumerate() {
            self.schedule_alterations(queue, &settings.alterations);
            if let Some(policy) = settings.second_policy.clone() {
                self.schedule_policy(policy, Purpose::Change(queue));
            }
        }
    }

    /// Checks that the AMQP 1.0 clients make progress after the last fault, so that a run cannot pass by doing nothing.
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

    /// Waits until the queues have drained, and checks that no message is lost.
    pub(super) fn finish_queues(&mut self) {
        if !self.mix.has_shared_queues() {
            return;
        }
        self.check_flows_arrive();
        if self.drain() {
            self.history.check_outcome();
        } else {
            self.report_not_drained();
        }
    }

    /// Checks that every drain and echo is answered. Consumers send no new ones while they empty the queues.
    fn check_flows_arrive(&mut self) {
        self.until(PROGRESS_TIMEOUT_MS, |world| world.history.session_awaiting_flow().is_none());
        if let Some(session) = self.history.session_awaiting_flow() {
            self.history
                .violation(format_args!("drain: session {session} has no response to a drain or echo"));
        }
    }

    /// Waits until both the clients and the broker report every queue as empty. Gives up when the queues stop
    /// shrinking.
    fn drain(&mut self) -> bool {
        // 30 s in total, because a client may wait 20 s for a failed node's reply before it reads its stream.
        const MAX_POLLING_MS: u64 = 30_000;
        let (interval_ms, min_polls) = if self.mix.is_short() { (150, 3) } else { (500, 6) };
        let max_polls = MAX_POLLING_MS / interval_ms;
        let empty = Arc::new(AtomicU64::new(0));
        let left = Arc::new(AtomicU64::new(u64::MAX));
        let (context, mut rng) = (self.context.clone(), self.rng.fork());
        let (empty_polls, depth) = (Arc::clone(&empty), Arc::clone(&left));
        self.clients.spawn(async move {
            loop {
                tokio::time::sleep(Duration::from_millis(interval_ms)).await;
                let depths = context.depths(rng.fork()).await;
                if let Some(depths) = &depths {
                    depth.store(depths.iter().copied().map(u64::from).sum(), Ordering::Relaxed);
                }
                if depths.is_some_and(|depths| depths.iter().all(|depth| *depth == 0)) {
                    empty_polls.fetch_add(1, Ordering::Relaxed);
                } else {
                    empty_polls.store(0, Ordering::Relaxed);
                }
            }
        });
        loop {
            let before = left.load(Ordering::Relaxed);
            let drained = self.until(DRAIN_TIMEOUT_MS, |world| {
                let now = world.trace.now_ms();
                now % 100 == 0
                    && empty.load(Ordering::Relaxed) >= min_polls
                    && (world.history.outstanding().is_empty() || empty.load(Ordering::Relaxed) >= max_polls)
            });
            if drained || left.load(Ordering::Relaxed) >= before {
                return drained;
            }
        }
    }

    fn report_not_drained(&self) {
        let left: Vec<String> = self
            .history
            .outstanding()
            .iter()
            .map(|(queue, ids)| {
                format!(
                    "q{queue}: {} ({})",
                    ids.len(),
                    ids.first().map(ToString::to_string).unwrap_or_default()
                )
            })
            .collect();
        self.history.violation(format_args!(
            "stuck: queues do not become empty; confirmed and not consumed: {}",
            left.join(", ")
        ));
    }
}
