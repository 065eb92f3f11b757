//! Checks that this cluster still has the history that its standby has received from it.

use std::time::Duration;

use tokio::time::Instant;
use warren_proto::standby::node_request::Kind;
use warren_proto::standby::{Cursor, DiskMark, Divergence, Fetch, Probe, Probed};
use warren_standby::cut;
use warren_types::GroupId;

use super::calls::{self, QUICK_TIMEOUT};
use super::state::StandbyNode;

/// How long an operator's request waits for every group to have a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Returns the groups whose logs no longer contain what the standby has received from them.
pub(super) async fn find_reverted(standby: &StandbyNode, fetch: &Fetch) -> Result<Vec<u32>, String> {
    let logs = probe(standby, &fetch.cursors, &fetch.marks, &fetch.reverted).await?;
    Ok(cut::reverted_groups(&fetch.cursors, &logs, &fetch.reverted))
}

/// Returns whether this former primary may have reused the log indexes of its successor's cut.
pub(super) async fn is_reverted(standby: &StandbyNode, divergence: &Divergence) -> Result<bool, String> {
    let deadline = Instant::now() + ELECTION_TIMEOUT;
    let logs = loop {
        match probe(standby, &divergence.cursors, &divergence.marks, &[]).await {
            Ok(logs) => break logs,
            Err(error) if Instant::now() >= deadline => return Err(error),
            Err(_) => tokio::time::sleep(RETRY_DELAY).await,
        }
    };
    // The cut's second sample is past the cursors, so equal entries do not outweigh a lost mark.
    Ok(logs.iter().any(|log| log.has_lost_mark)
        || !cut::reverted_groups(&divergence.cursors, &logs, &[]).is_empty())
}

/// Asks each group's leader about its cursor.
async fn probe(
    standby: &StandbyNode,
    cursors: &[Cursor],
    marks: &[DiskMark],
    known: &[u32],
) -> Result<Vec<Probed>, String> {
    let mut logs: Vec<Probed> = Vec::new();
    for (cursor, group) in cursors.iter().zip(0..) {
        let request = Kind::Probe(Probe { group, index: cursor.index, marks: marks.to_vec() });
        logs.push(calls::call_leader(standby, GroupId(group), request, 2 * QUICK_TIMEOUT).await?);
        // A reverted catalogue may lack the later shards.
        if group == 0 && !cut::reverted_groups(cursors, &logs, known).is_empty() {
            break;
        }
    }
    Ok(logs)
}
