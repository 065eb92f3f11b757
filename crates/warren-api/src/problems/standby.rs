//! The rules for the replication to a standby cluster. They apply to both clusters of a pair.

use super::findings::Findings;
use super::kinds;
use crate::standby::{NORMAL_STANDBY_LAG_MAX_MS, StandbyStatus};

pub(super) fn check(status: &StandbyStatus, findings: &mut Findings) {
    let peer = status.peer.as_ref().map_or("the other cluster", |peer| &peer.name);
    match (status.state.as_str(), status.stage.as_str()) {
        ("held", _) => findings.add(kinds::CLUSTER_HELD, String::new()),
        ("fenced", _) => findings.add(kinds::FENCED, peer.to_owned()),
        ("yielding", _) => findings.add_with_remedy(kinds::PROMOTION, None,
            format!("This cluster refuses clients, because a planned promotion of {peer} is in progress"),
            "If it does not finish, run `warren standby promote` on the standby to resume it, or `warren standby \
             promote --abort` there to cancel it. Only if the standby is unreachable and was not promoted, run \
             `warren standby promote --abort --force` on this cluster",
        ),
        // The stage is the standby's last report, which outlives an abort on the primary.
        ("primary", "draining") => check_link(status, peer, findings),
        (_, "draining") => findings.add_with_remedy(kinds::PROMOTION, None,
            "A planned promotion of this cluster is in progress".to_owned(),
            "If it does not finish, run `warren standby promote` to resume it, or `warren standby promote --abort` to \
             cancel it",
        ),
        (_, "promoting") => findings.add_with_remedy(kinds::PROMOTION, None,
            "A promotion of this cluster is in progress, and can no longer be aborted".to_owned(),
            "If it does not finish, check that every shard has a leader, and run `warren standby promote` to \
             resume it",
        ),
        (_, "awaiting_rejoin") => findings.add(kinds::STANDBY_MISSING, peer.to_owned()),
        (_, "copying" | "following") => {
            check_link(status, peer, findings);
            check_progress(status, findings);
        }
        _ => {}
    }
}

fn check_link(status: &StandbyStatus, peer: &str, findings: &mut Findings) {
    let (kind, text) = match (status.connected, status.state.as_str()) {
        (true, _) if status.error.is_none() => return,
        (true, _) => {
            (kinds::STANDBY_ERROR, format!("Replication between this cluster and {peer} is failing"))
        }
        (false, "standby") => (kinds::PRIMARY_UNREACHABLE, format!("The primary {peer} is unreachable")),
        (false, _) => (kinds::STANDBY_DISCONNECTED, format!("The standby {peer} is not connected")),
    };
    let cause = status.error.as_deref().map(|error| format!(": {}", error.trim_end_matches('.')));
    let text = text + &cause.unwrap_or_default();
    // An error that needs an operator's decision ends with its own remedy.
    match text.rsplit_once("; ").filter(|(_, remedy)| status.connected && remedy.contains("`warren ")) {
        Some((description, remedy)) => findings.add_with_remedy(kind, None, description.to_owned(), remedy),
        None => findings.add(kind, text),
    }
}

fn check_progress(status: &StandbyStatus, findings: &mut Findings) {
    if status.stage == "copying" {
        let progress = match status.copy.remaining {
            0 => String::new(),
            remaining => format!(" ({remaining} of {} groups remain)", status.copy.total),
        };
        findings.add(kinds::STANDBY_COPYING, progress);
    }
    let Some(lag_ms) = status.lag_ms else { return };
    if let Some(max_ms) = status.max_lag_ms.filter(|max_ms| lag_ms > *max_ms) {
        let (lag, max) = (format_millis(lag_ms), format_millis(max_ms));
        let text = format!("The standby is {lag} behind, and the primary blocks publishers above {max}");
        findings.add(kinds::STANDBY_BLOCKS_PUBLISHERS, text);
    } else if lag_ms > NORMAL_STANDBY_LAG_MAX_MS {
        findings.add(kinds::STANDBY_LAG, format_millis(lag_ms));
    }
}

/// Formats a standby's lag in a suitable unit.
#[must_use]
pub fn format_millis(ms: u64) -> String {
    match ms {
        ..10_000 => format!("{ms} ms"),
        10_000..600_000 => format!("{} s", ms / 1000),
        600_000.. => format!("{} min", ms / 60_000),
    }
}
