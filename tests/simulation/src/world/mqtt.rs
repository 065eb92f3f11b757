//! Setup and final checks for the MQTT and STOMP clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::{FORMATION_TIMEOUT_MS, World};
use crate::protocols;

/// How long clients may take to finish after the last fault. Publishing the wills of a lost node's clients
/// takes up to 30 s.
const FINISH_TIMEOUT_MS: u64 = 60_000;
/// How long the audit queue is read after its last expected message, in case a duplicate follows.
const AUDIT_MS: u64 = 300;

impl World {
    /// Creates the sessions, the queues and the intruder's user.
    pub(super) fn set_up_mqtt(&mut self) {
        let Some(workload) = self.mqtt.clone() else { return };
        workload.start_consumers(&self.clients, &mut self.rng);
        let is_subscribed = self.until(FORMATION_TIMEOUT_MS, |_| workload.ledger().is_subscribed());
        let has_user = Arc::new(AtomicBool::new(false));
        if let Some(machine) = self.machines.first() {
            let has_user = Arc::clone(&has_user);
            machine.with_admin(|admin| async move {
                has_user.store(protocols::create_user(admin).await.is_ok(), Ordering::Relaxed);
            });
        }
        if !is_subscribed || !self.until(FORMATION_TIMEOUT_MS, |_| has_user.load(Ordering::Relaxed)) {
            self.history.violation(format_args!("stuck: failed to create the sessions or the user"));
        }
    }

    /// Waits until every client has received all expected messages, and then reads the audit queue.
    pub(super) fn finish_mqtt(&mut self) {
        let Some(workload) = self.mqtt.clone().filter(|_| self.history.violations().is_empty()) else {
            return;
        };
        let is_complete = |world: &mut Self| {
            world.trace.now_ms().is_multiple_of(50) && workload.ledger().pending().is_none()
        };
        if self.until(FINISH_TIMEOUT_MS, is_complete) {
            workload.start_audit(&self.clients, &mut self.rng);
            if self.until(FINISH_TIMEOUT_MS, |world| is_complete(world) && workload.ledger().is_auditing()) {
                self.until(AUDIT_MS, |_| false);
                return workload.ledger().check_order();
            }
        }
        // The dashboard has no state right after it has reconnected.
        self.until(FINISH_TIMEOUT_MS / 10, |_| workload.ledger().has_dashboard_status());
        let pending =
            workload.ledger().pending().unwrap_or_else(|| "stuck: the clients finish too late".to_owned());
        self.history.violation(format_args!("{pending}"));
    }
}
