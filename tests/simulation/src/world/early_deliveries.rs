//! Runs in which a shard's leaders fail between deliveries and their commit. The clients use the two nodes without a
//! replica, so they must see no duplicate.

use std::collections::BTreeMap;

use bytes::Bytes;
use warren_store::simulation::{DeliveryEvent, record_deliveries, take_deliveries};
use warren_types::{Position, QueueId};

use super::World;
use crate::faults::Fault;
use crate::machine::{Crash, Machine};
use crate::network::Host;

const ROUNDS: usize = 4;
/// How long the shard may take to have a leader and three running replicas.
const RECOVERY_TIMEOUT_MS: u64 = 30_000;
/// How long a leader without followers may take to deliver a message.
const ISOLATED_DELIVERY_TIMEOUT_MS: u64 = 300;

/// The body that was delivered under each position.
pub(super) type Bodies = BTreeMap<(QueueId, Position), Bytes>;

impl World {
    pub(super) fn fail_leaders(&mut self) {
        let replicas = self.replica_hosts();
        *self.context.controls.favourites.lock() =
            self.serving.clone().filter(|host| !replicas.contains(host)).collect();
        self.history.expect_final_acks();
        record_deliveries();
        self.start_clients();
        for _ in 0..ROUNDS {
            let calm_ms = self.rng.range(200, 1000);
            self.until(calm_ms, |_| false);
            let Some(leader) = self.await_leader(&replicas, None) else { return };
            self.fail_leader(leader, &replicas);
            if self.rng.chance_permille(400)
                && let Some(successor) = self.await_leader(&[], Some(leader))
            {
                // The successor fails during its takeover, or just after it.
                let delay_ms = self.rng.range(0, 120);
                self.until(delay_ms, |_| false);
                self.crash(successor, 300);
                self.count("SecondFailovers", 1);
            }
        }
        self.await_leader(&replicas, None);
    }

    /// Cuts a leader off from its followers, so that it delivers messages that no other replica gets, and then ends it.
    fn fail_leader(&mut self, leader: Host, replicas: &[Host]) {
        let links =
            Vec::from_iter(replicas.iter().filter(|other| **other != leader).map(|other| (leader, *other)));
        let cut_ms = self.rng.of([0, 10, 100, 400]);
        self.await_early_delivery(2000);
        self.record_and_inject(Fault::Cut { links, duration_ms: ISOLATED_DELIVERY_TIMEOUT_MS + cut_ms + 1 });
        self.await_early_delivery(ISOLATED_DELIVERY_TIMEOUT_MS);
        self.until(cut_ms, |_| false);
        if self.rng.chance_permille(200) {
            let duration_ms = self.rng.range(2000, 5000);
            self.record_and_inject(Fault::Pause { host: leader, suspended: false, duration_ms });
        } else {
            self.crash(leader, 1500);
        }
    }

    fn await_early_delivery(&mut self, timeout_ms: u64) {
        self.check_deliveries();
        self.until(timeout_ms, Self::check_deliveries);
    }

    fn crash(&mut self, host: Host, restart_after_ms: u64) {
        let crash = if self.rng.chance_permille(333) { Crash::Power } else { Crash::Process };
        self.record_and_inject(Fault::Crash { hosts: vec![host], crash, restart_after_ms });
    }

    /// Waits until the machines in `needed` run, and a machine other than `former` leads the shard.
    fn await_leader(&mut self, needed: &[Host], former: Option<Host>) -> Option<Host> {
        let mut leader = None;
        self.until(RECOVERY_TIMEOUT_MS, |world| {
            let is_running = |machine: &&Machine| {
                machine.node().is_some() && !world.paused_until.contains_key(&machine.host)
            };
            let leads = |machine: &&Machine| {
                let groups = machine.node().map(|node| node.admin().shards()).unwrap_or_default();
                groups.iter().any(|group| {
                    group.shard.is_some() && group.leader.is_some() && group.leader == machine.id()
                })
            };
            let running = Vec::from_iter(world.machines.iter().filter(is_running));
            let is_complete = needed.iter().all(|host| running.iter().any(|machine| machine.host == *host));
            let mut others = running.into_iter().filter(|machine| Some(machine.host) != former);
            leader = others.find(leads).map(|machine| machine.host).filter(|_| is_complete);
            leader.is_some()
        });
        if leader.is_none() {
            self.history.violation(format_args!("failover: the shard has no leader"));
        }
        leader
    }

    pub(super) fn replica_hosts(&self) -> Vec<Host> {
        let groups = self.machines.iter().filter_map(Machine::node).flat_map(|node| node.admin().shards());
        let members =
            Vec::from_iter(groups.filter(|group| group.shard.is_some()).flat_map(|group| group.members));
        let has_replica = |machine: &&Machine| machine.id().is_some_and(|id| members.contains(&id));
        self.machines.iter().filter(has_replica).map(|machine| machine.host).collect()
    }

    /// Checks that no two messages were delivered under the same position, because an ack could settle either. Returns
    /// true if there was an early delivery since the last call.
    pub(super) fn check_deliveries(&mut self) -> bool {
        let mut has_early = false;
        for event in take_deliveries() {
            match event {
                DeliveryEvent::Moved => self.count("MovedClaims", 1),
                DeliveryEvent::Early => {
                    self.count("EarlyDeliveries", 1);
                    has_early = true;
                }
                DeliveryEvent::Received { queue, position, body } => {
                    let earlier = self.delivered_bodies.insert((queue, position), body.clone());
                    if earlier.is_some_and(|earlier| earlier != body) {
                        self.history.violation(format_args!("reused position: {position} of queue {queue}"));
                    }
                }
            }
        }
        has_early
    }
}
