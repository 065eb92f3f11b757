//! Watches the role and the epoch of every node.

use warren_broker::admin::Role;

use super::{Region, StandbyRun};
use crate::network::Host;

impl StandbyRun {
    pub(super) fn poll_roles(&mut self) {
        for host in 1..=self.world.machines.len() {
            let Some(node) = self.world.machines.get(host - 1).and_then(|machine| machine.node()) else {
                continue;
            };
            let (role, epoch) = node.admin().standby_role();
            let known = self.roles.get(&host).copied();
            // A node that restarts reports earlier roles while it replays its log. That does not permit it to serve.
            let is_replay = known.is_some_and(|(known_role, known_epoch)| {
                epoch < known_epoch
                    || (epoch == known_epoch
                        && matches!(role, Role::Primary | Role::Yielding)
                        && matches!(known_role, Role::Standby | Role::Fenced))
            });
            if known != Some((role, epoch)) && !is_replay {
                self.record_role(host, role, epoch);
            }
        }
        self.workload.ledger().check_accepted_clients();
    }

    /// Reports a promotion to the other workloads as a fault of every node, because it ends every connection.
    pub(super) fn record_promotion_as_fault(&self) {
        if self.is_promoting || !self.all_have_role(self.primary, Role::Primary) {
            for host in 1..=self.world.machines.len() {
                self.world.history.record_fault(&[host]);
                self.world.streams.iter().for_each(|run| run.workload.ledger().record_failure(host));
            }
        }
    }

    fn record_role(&mut self, host: Host, role: Role, epoch: u64) {
        self.world.trace.record(format_args!("node {host}: {} in epoch {epoch}", role.as_str()));
        self.roles.insert(host, (role, epoch));
        self.workload.ledger().set_refusing(host, role != Role::Primary);
        // East is the primary in the odd epochs, because each promotion raises the epoch by one.
        let is_in_east = self.primary.hosts().contains(&host) == (self.primary.first == 1);
        let is_wrong_primary = role == Role::Primary && epoch > 0 && is_in_east == epoch.is_multiple_of(2);
        if is_wrong_primary || epoch > self.epoch + u64::from(self.is_promoting) {
            self.world.history.violation(format_args!(
                "epoch: node {host} is {} in epoch {epoch}, after {} promotions",
                role.as_str(),
                self.epoch - 1
            ));
        }
    }

    /// Whether any node of the region has reported this role and epoch.
    pub(super) fn has_role(&self, region: Region, role: Role, epoch: u64) -> bool {
        region.hosts().any(|host| self.roles.get(&host) == Some(&(role, epoch)))
    }

    pub(super) fn all_have_role(&self, region: Region, role: Role) -> bool {
        region.hosts().all(|host| self.roles.get(&host).is_some_and(|(known, _)| *known == role))
    }
}
