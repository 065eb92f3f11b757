//! Finds out whether a node that has just started belongs to the current primary. Its links wait for that, because they
//! would compete with those of a promoted standby even if no client can reach this cluster.

use std::sync::Arc;
use std::time::Duration;

use tracing::{info, warn};
use warren_proto::standby::node_request::Kind;
use warren_proto::standby::{Order, OrderResult, Pairing, Role, order};
use warren_standby::{may_be_superseded, react};

use super::calls::{self, QUICK_TIMEOUT};
use super::contact::{ANNOUNCE_TIMEOUT, exchange};
use super::state::StandbyNode;

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// What the operator is told while the role is not confirmed.
pub(crate) const UNCONFIRMED: &str = "shovels and federation links are stopped, because this cluster has not reached \
     its standby since it restarted; if the standby was not promoted, run `warren standby promote --abort --force` here";

/// Runs until the role is confirmed.
pub(super) async fn run(standby: Arc<StandbyNode>) {
    let (broker, mut revisions) = (&standby.broker, standby.broker.catalogue().revision());
    // The catalogue on disk may be from before the pairing.
    while broker.linearize().await.is_err() {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    let (first_epoch, mut has_warned) = (broker.phase().epoch, false);
    while !broker.is_role_confirmed() {
        let pairing = broker.pairing();
        if pairing.role() != Role::Primary {
            // The broker owns the sender, so this cannot fail.
            let _changed = revisions.changed().await;
        } else if !may_be_superseded(&pairing)
            // A standby's node that has seen the promotion needs no other proof.
            || pairing.epoch > first_epoch
            || is_confirmed_by_others(&standby, &pairing).await
        {
            broker.confirm_role();
        } else {
            if !std::mem::replace(&mut has_warned, true) {
                warn!("{UNCONFIRMED}");
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
    if has_warned {
        info!("this cluster's role is confirmed; starting its links");
    }
}

/// Asks this cluster's nodes, so that a rolling restart needs no standby, and then the other cluster.
async fn is_confirmed_by_others(standby: &StandbyNode, pairing: &Pairing) -> bool {
    let request = Kind::Order(Order { kind: order::Kind::Status.into() });
    let responses = calls::broadcast::<OrderResult>(standby, &request, QUICK_TIMEOUT).await;
    // Only the coordinator of a standby responds with a report.
    responses.iter().flatten().any(|response| response.report.is_none())
        || exchange(standby, pairing, 2 * ANNOUNCE_TIMEOUT)
            .await
            .is_some_and(|peer| react(pairing, &peer).is_none())
}
