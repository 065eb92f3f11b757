//! Metrics of the replication to a standby cluster. Every node of both clusters reports them.

use std::time::Duration;

use warren_broker::admin::{Operator, Role, Stage};

use super::Page;

const ROLES: [Role; 4] = [Role::Primary, Role::Yielding, Role::Fenced, Role::Standby];
const STAGES: [Stage; 5] =
    [Stage::Copying, Stage::Following, Stage::Draining, Stage::Promoting, Stage::AwaitingRejoin];

/// Writes nothing if the cluster is not paired.
pub(super) async fn write(page: &mut Page, admin: &Operator) {
    // The status may need a request to another node, which a cluster that was never paired does not send.
    let (_, epoch) = admin.standby_role();
    if epoch == 0 {
        return;
    }
    let status = admin.standby_status().await;
    let Some(peer) = &status.peer else { return };
    page.rows(
        "warren_standby_role",
        "1 for this cluster's role, and 0 for the other roles.",
        ROLES.iter().map(|role| (format!("role=\"{}\"", role.as_str()), u64::from(*role == status.role))),
    );
    page.rows(
        "warren_standby_stage",
        "1 for the current stage of replication, and 0 for the other stages.",
        STAGES
            .iter()
            .map(|stage| (format!("stage=\"{}\"", stage.as_str()), u64::from(*stage == status.stage))),
    );
    page.rows(
        "warren_standby_epoch",
        "The number of promotions, plus one. Both clusters have the same `pair` label.",
        [(format!("pair=\"{:016x}\"", peer.pair_id), status.epoch)].into_iter(),
    );
    page.gauge(
        "warren_standby_connected",
        "1 while the two clusters are in contact.",
        status.is_connected.into(),
    );
    // Between a forced promotion and the rejoin, no cluster follows the other, and the last cut only gets older.
    let is_replicating = status.role != Role::Fenced && status.stage != Stage::AwaitingRejoin;
    for (name, help, value) in [
        (
            "warren_standby_lag_seconds",
            "Age of the last complete cut. A forced promotion can lose what was confirmed since.",
            status.lag.filter(|_| is_replicating),
        ),
        (
            "warren_standby_max_lag_seconds",
            "The lag above which the primary blocks publishers.",
            status.max_lag,
        ),
        (
            "warren_standby_last_cut_timestamp_seconds",
            "Unix time of the last complete cut, by the primary's clock.",
            status.last_cut.map(|cut| Duration::from_millis(cut.0)),
        ),
    ] {
        if let Some(value) = value {
            page.single(name, help, format!("{:.3}", value.as_secs_f64()));
        }
    }
    let (remaining, _) = status.copying;
    page.gauge(
        "warren_standby_groups_copying",
        "Raft groups of which the standby still needs a snapshot.",
        remaining.into(),
    );
    page.single(
        "warren_standby_snapshots_total",
        "Shard snapshots that the standby has started in this epoch.",
        status.snapshots,
    );
    page.single(
        "warren_standby_received_bytes_total",
        "Compressed bytes that the standby has received in this epoch.",
        status.received_bytes,
    );
}
