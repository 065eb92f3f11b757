//! Runs in which no node fails, but the network is equally bad for all nodes.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use warren_types::ShardId;

use super::World;
use crate::faults::{Fault, Theme};
use crate::machine::Machine;
use crate::network::retransmission_timeout_ms;

/// How long the network is degraded.
const DEGRADED_MS: u64 = 20_000;
/// How long the leaders may take to move to their preferred nodes before the network is degraded.
const BALANCE_TIMEOUT_MS: u64 = 60_000;
/// How long leaders are still watched after the network has recovered. It exceeds the 12 s for which nodes
/// remember congestion.
const RECOVERY_MS: u64 = 15_000;

impl World {
    /// Starts the clients, degrades the network for a while, and checks that no leader changes.
    pub(super) fn degrade_network(&mut self) {
        // Wait until the leaders are balanced, or the balancer would legitimately move them during the test.
        if !self.until(BALANCE_TIMEOUT_MS, |world| world.trace.now_ms() % 250 == 0 && world.is_balanced()) {
            self.history.violation(format_args!("stuck: leaders do not reach their preferred nodes"));
        }
        let is_narrow = self.mix.theme == Theme::NarrowLink;
        self.history.expect_final_acks();
        self.context.controls.saturate.store(is_narrow, Ordering::Relaxed);
        self.start_clients();
        let warm_up_ms = self.rng.range(500, 2000);
        self.until(warm_up_ms, |_| false);

        let terms = self.terms();
        self.faults += 1;
        // Clients alone may saturate only the link of the busiest leader. That node is indistinguishable from
        // one with a bad link, and may be asked to step down. Cross traffic makes all nodes equally slow.
        let is_equally_slow = !is_narrow || self.rng.chance_permille(500);
        let queue_ms = is_narrow.then(|| self.rng.of([100, 400, 400]));
        match queue_ms {
            Some(queue_ms) => self.narrow_links(queue_ms, is_equally_slow),
            None => self.delay_links(),
        }
        // A new leader has to wait for claims that queue behind bulk data.
        let transfers = if is_equally_slow { 0 } else { 2 };
        for _ in 0..transfers {
            self.until(DEGRADED_MS / (transfers + 1), |_| false);
            let fault = Fault::TransferLeadership { host: 1 + self.rng.index(self.machines.len()) };
            self.record_and_inject(fault);
        }
        self.until(DEGRADED_MS / (transfers + 1), |_| false);
        if is_narrow && self.net.saturated_ms() == 0 {
            self.history.violation(format_args!("no fault: the load did not saturate any link"));
        }
        self.context.controls.saturate.store(false, Ordering::Relaxed);
        self.net.heal();
        if let Some(queue_ms) = queue_ms.filter(|_| is_equally_slow) {
            self.stall_connections(queue_ms);
        }
        self.until(RECOVERY_MS, |_| false);
        if is_equally_slow && self.terms() != terms {
            self.history
                .violation(format_args!("needless election: terms {terms:?} became {:?}", self.terms()));
        }
    }

    /// Adds 100 ms of delay and 50 ms of jitter, once per link or once at each end of it.
    fn delay_links(&mut self) {
        let times = self.rng.of([1, 2]);
        self.trace.record(format_args!("every link takes {} ms, give or take half", 100 * times));
        for from in 1..=self.machines.len() {
            for to in 1..=self.machines.len() {
                self.net.slow(from, to, 50 * times..=150 * times);
            }
        }
    }

    fn narrow_links(&mut self, queue_ms: u64, has_cross_traffic: bool) {
        self.trace.record(format_args!(
            "every node sends 1 Mbit/s, behind a queue of {queue_ms} ms; cross traffic: {has_cross_traffic}"
        ));
        self.net.limit_bandwidth(1_000_000, queue_ms, has_cross_traffic);
    }

    /// Stalls one node's connections to one peer or to all, while the others are fast again. They have lost a
    /// packet and its retransmission just before the congestion ended, and TCP doubles its timeout.
    fn stall_connections(&mut self, queue_ms: u64) {
        let nodes = self.machines.len();
        let (first, peers) = (self.rng.index(nodes), self.rng.of([1, nodes - 1]));
        let stall_ms = 3 * retransmission_timeout_ms(queue_ms);
        let host = 1 + first;
        self.trace
            .record(format_args!("the connections of n{host} to {peers} peers stall for {stall_ms} ms"));
        for peer in (1..=peers).map(|offset| 1 + (first + offset) % nodes) {
            self.net.cut(host, peer);
            self.net.cut(peer, host);
        }
        self.count(if peers == 1 { "StalledLinks" } else { "StalledNodes" }, 1);
        self.until(stall_ms, |_| false);
        self.net.heal();
    }

    fn is_balanced(&self) -> bool {
        self.machines.iter().all(|machine| {
            machine.node().is_some_and(|node| {
                node.admin().shards().iter().all(|group| {
                    group.settled
                        && group.leader.is_some()
                        && (group.shard.is_none() || group.leader == group.preferred)
                })
            })
        })
    }

    /// Returns the highest term of each Raft group. The key `None` is the metadata group.
    fn terms(&self) -> BTreeMap<Option<ShardId>, u64> {
        let mut terms = BTreeMap::new();
        for group in self.machines.iter().filter_map(Machine::node).flat_map(|node| node.admin().shards()) {
            let term = terms.entry(group.shard).or_default();
            *term = group.term.max(*term);
        }
        terms
    }
}
