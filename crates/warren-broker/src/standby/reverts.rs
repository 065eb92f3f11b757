//! Checks that this cluster still has the writes that its standby has received from it.

use std::time::Duration;

use tokio::time::Instant;
use warren_proto::standby::node_request::Kind;
use warren_proto::standby::{Cursor, DiskMark, Divergence, Fetch, Probe, Probed};
use warren_standby::cut;
use warren_types::{GroupId, NodeId};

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

/// Asks each group's leader about its cursor, and the node that sent the marks about its own.
async fn probe(
    standby: &StandbyNode,
    cursors: &[Cursor],
    marks: &[DiskMark],
    known: &[u32],
) -> Result<Vec<Probed>, String> {
    let request = |group, index| Kind::Probe(Probe { group, index, marks: marks.to_vec() });
    let sender =
        marks.first().map(|mark| NodeId(mark.node)).filter(|node| standby.broker.is_reachable(*node));
    let has_lost_mark = match sender {
        Some(node) => calls::call::<Probed>(standby, node, request(0, 0), QUICK_TIMEOUT).await?.has_lost_mark,
        None => false,
    };
    let mut logs: Vec<Probed> = Vec::new();
    for (cursor, group) in cursors.iter().zip(0..) {
        let log: Probed =
            calls::call_leader(standby, GroupId(group), request(group, cursor.index), 2 * QUICK_TIMEOUT)
                .await?;
        logs.push(Probed { has_lost_mark: has_lost_mark || log.has_lost_mark, ..log });
        // A reverted catalogue may lack the later shards.
        if group == 0 && !cut::reverted_groups(cursors, &logs, known).is_empty() {
            break;
        }
    }
    Ok(logs)
}
