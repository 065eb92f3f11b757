//! A timestamp in the catalogue that all later [claims](crate::Client::claim) exceed, even on a node that has missed the
//! earlier claims and whose clock is behind.

use warren_proto::catalogue::{Command, ParameterRecord};

use super::Broker;

/// Each node has its own global parameter, so that no node lowers another's value.
const FLOOR_PREFIX: &str = "internal_claim_floor_";

impl Broker {
    /// Waits until this node knows the current floor. Call it before a claim.
    pub async fn prepare_claim(&self) {
        if !self.may_route() {
            self.stall_detector.caught_up().await;
            // A client that needs the cluster's metadata fails at its next step.
            let _no_leader = self.linearize_miss().await;
        }
    }

    pub(crate) fn claim_floor(&self) -> u64 {
        let catalogue = self.catalogue().read();
        catalogue.global_parameters(FLOOR_PREFIX).filter_map(|floor| floor.parse().ok()).max().unwrap_or(0)
    }

    /// Ensures that every later claim has a higher timestamp than `since`, a claim of this node. Only then may its holder
    /// override what is done under lower timestamps. Returns false if that has failed.
    pub async fn raise_claim_floor(&self, since: u64) -> bool {
        let mut floor = self.raised_claim_floor.lock().await;
        if *floor < since {
            // One write covers all clients that have reconnected so far.
            let latest = self.claims.0.lock().latest;
            let (name, value) = (format!("{FLOOR_PREFIX}{:x}", self.node().0), latest.to_string());
            let record = ParameterRecord { vhost: None, component: String::new(), name, value };
            if self.change(Command::SetParameter(record)).await.is_err() {
                return false;
            }
            self.wait_for_catalogue_sync().await;
            *floor = latest;
        }
        true
    }
}
