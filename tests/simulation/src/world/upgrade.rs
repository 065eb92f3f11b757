//! An operator who holds an upgrade, and finalizes it during the faults.

use std::sync::atomic::Ordering;

use warren_broker::admin::{LOG_FORMAT, ParameterRecord, UPGRADE_HOLD};
use warren_store::simulation::set_max_log_format;

use super::{FORMATION_TIMEOUT_MS, World};
use crate::machine::Machine;

/// The format of the previous release.
const HELD_FORMAT: u32 = LOG_FORMAT - 1;
/// How often the nodes' formats are inspected, and a request is repeated.
const POLL_INTERVAL_MS: u64 = 200;

/// The stage of a run's upgrade.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Upgrade {
    /// The nodes announce the previous format, as the previous release does.
    Pending,
    Held {
        until_ms: u64,
    },
    Finalizing,
    Complete,
}

impl Upgrade {
    pub(super) fn begin(has_hold: bool) -> Self {
        if !has_hold {
            return Self::Complete;
        }
        set_max_log_format(HELD_FORMAT);
        Self::Pending
    }
}

impl World {
    /// Sets the hold if the run has one. From then on, only the hold keeps the nodes from enabling the new format.
    pub(super) fn hold_upgrade(&mut self) {
        if self.upgrade != Upgrade::Pending {
            return;
        }
        let is_held = self.until(FORMATION_TIMEOUT_MS, |world| {
            if !world.trace.now_ms().is_multiple_of(POLL_INTERVAL_MS) {
                return false;
            }
            let Some(machine) = world.members().find(|machine| machine.is_up() && !has_hold(machine)) else {
                return true;
            };
            let (name, value) = (UPGRADE_HOLD.to_owned(), HELD_FORMAT.to_string());
            let hold = ParameterRecord { vhost: None, component: String::new(), name, value };
            if machine.node().is_some_and(|node| node.admin().ready().is_ok()) {
                machine.with_admin(|admin| async move { drop(admin.set_parameter(hold).await) });
            }
            false
        });
        if !is_held {
            self.history.violation(format_args!("stuck: failed to hold the upgrade"));
        }
        set_max_log_format(u32::MAX);
        self.upgrade = Upgrade::Held { until_ms: u64::MAX };
    }

    pub(super) fn schedule_finalization(&mut self) {
        if let Upgrade::Held { until_ms } = &mut self.upgrade {
            *until_ms =
                self.trace.now_ms() + self.rng.range(500, if self.mix.is_short() { 4000 } else { 12_000 });
        }
    }

    pub(super) fn poll_upgrade(&mut self, now: u64) {
        if !now.is_multiple_of(POLL_INTERVAL_MS) {
            return;
        }
        match self.upgrade {
            Upgrade::Held { until_ms } if now >= until_ms => {
                self.trace.record(format_args!("finalizing the upgrade"));
                self.upgrade = Upgrade::Finalizing;
            }
            Upgrade::Held { .. } => {
                // A standby had the new format before it was paired, and reports that while it replays its log.
                let mut first_cluster = self.members().filter(|_| self.serving.contains(&1));
                if let Some(machine) = first_cluster.find(|machine| has_new_format(machine)) {
                    self.history
                        .violation(format_args!("hold: node {} has enabled the new format", machine.host));
                }
            }
            Upgrade::Finalizing if self.is_finalized() => {
                self.trace.record(format_args!("the upgrade is complete"));
                self.context.controls.is_upgrading.store(false, Ordering::Relaxed);
                self.upgrade = Upgrade::Complete;
                self.count("Finalizations", 1);
            }
            Upgrade::Finalizing => {
                if let Some(machine) = self.random_member().filter(|machine| has_hold(machine)) {
                    machine.with_admin(|admin| async move {
                        drop(admin.clear_parameter(None, "", UPGRADE_HOLD).await);
                    });
                }
            }
            Upgrade::Pending | Upgrade::Complete => {}
        }
    }

    fn is_finalized(&self) -> bool {
        self.members().filter(|machine| !self.spare.contains(&machine.host)).all(has_new_format)
    }
}

fn has_hold(machine: &Machine) -> bool {
    machine.node().is_some_and(|node| node.admin().global_parameter(UPGRADE_HOLD).is_some())
}

fn has_new_format(machine: &Machine) -> bool {
    machine.node().is_some_and(|node| node.admin().log_formats().enabled == LOG_FORMAT)
}
