//! Asks all reachable nodes for the state of their copies of a shard.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;
use warren_proto::shard::Record;
use warren_store::{GroupLog, LogEntry};
use warren_types::{Condition, GroupId, LogIndex, NodeId, ShardId, UnixMillis};

use super::choice::{self, CopyReport, RecoveryPlan, RecoveryRefusal};
use super::stopped::StoredLog;
use crate::blocking::blocking;
use crate::context::Shared;
use crate::kind;
use crate::replication::wire::{self, Malformed, Reader};
use crate::soundness::state::Fence;
use crate::types::store_index;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a plan waits for the lease of a leader that has just lost its majority, and for a failure to be detected.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Maximum number of entries that are read to find the last record. Only elections and moves write others.
const SEARCHED_MAX: usize = 64;

/// Plans the recovery of a shard, and changes nothing.
pub(crate) async fn plan(shared: &Shared, shard: ShardId) -> Result<RecoveryPlan, RecoveryRefusal> {
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    loop {
        match try_plan(shared, shard).await {
            Err(RecoveryRefusal::HasLeader(_) | RecoveryRefusal::NoResponse(_))
                if Instant::now() < deadline =>
            {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            outcome => return outcome,
        }
    }
}

async fn try_plan(shared: &Shared, shard: ShardId) -> Result<RecoveryPlan, RecoveryRefusal> {
    let (record, last, finished, nodes) = {
        let catalogue = shared.catalogue.read();
        let record = catalogue.shard(shard).cloned().ok_or(RecoveryRefusal::UnknownShard)?;
        let nodes = Vec::from_iter(catalogue.nodes().map(|node| node.id));
        (record, catalogue.shard_recovery(shard), catalogue.finished_shard_generation(shard), nodes)
    };
    let reachable = nodes.into_iter().filter(|node| shared.conditions_of(*node).is_some());
    let requests = reachable.map(|node| async move {
        ask(shared, node, shard).await.map(|copy| (node, copy)).ok_or(RecoveryRefusal::NoResponse(node))
    });
    let reports: BTreeMap<_, _> = join_all(requests).await.into_iter().collect::<Result<_, _>>()?;
    choice::choose(&record, last, finished, &reports)
}

async fn ask(shared: &Shared, node: NodeId, shard: ShardId) -> Option<CopyReport> {
    if node == shared.options.node {
        return report(shared, shard).await.ok();
    }
    let request =
        shared.peers.call(node, GroupId::from(shard), kind::SHARD_COPY, Bytes::new(), REQUEST_TIMEOUT);
    decode(request.await.ok()?).ok()
}

/// Responds to [`kind::SHARD_COPY`].
pub(crate) async fn respond(shared: &Shared, shard: ShardId) -> Result<Bytes, String> {
    report(shared, shard).await.map(|copy| encode(&copy))
}

/// Describes this node's copy, whether or not it is running.
async fn report(shared: &Shared, shard: ShardId) -> Result<CopyReport, String> {
    let id = GroupId::from(shard);
    let stored = StoredLog::open(shared, shard).await?;
    let (log, group) = (stored.log.clone(), shared.groups.get(id));
    let voters = group.as_ref().map(|group| {
        group.raft.server_metrics().borrow_watched().membership_config.membership().get_joint_config().clone()
    });
    let is_halted = shared.soundness.is_halted(id);
    let conditions = shared.conditions.borrow().of_running_replicas();
    Ok(CopyReport {
        last: stored.last().await?,
        term: stored.term()?.0,
        last_write: blocking(move || last_write(&log)).await.ok().flatten(),
        voters: voters.unwrap_or_default(),
        is_leading: group.is_some_and(|group| group.is_leader() && !group.has_lost_quorum()),
        can_vote: !is_halted && shared.soundness.fence(id) != Fence::Closed,
        is_sound: conditions.set(Condition::Diverged, shared.soundness.has_diverged(id)).is_sound(),
        is_halted,
    })
}

fn last_write(log: &GroupLog) -> Option<UnixMillis> {
    let (first, last) = log.first_last()?;
    // A deposed leader's uncommitted record can be later than confirmed ones that this copy lacks.
    let last = last.min(store_index(wire::decode_log_id(log.committed()?).ok()??.index));
    let entries =
        (first.0..=last.0).rev().take(SEARCHED_MAX).map_while(|index| log.get(LogIndex(index)).ok()?);
    let records = entries.filter(|entry| entry.kind == LogEntry::RECORD);
    records
        .filter_map(|entry| Record::decode(entry.payload).ok())
        .map(|record| record.time)
        .find(|time| time.0 > 0)
}

fn encode(copy: &CopyReport) -> Bytes {
    let mut out = [copy.is_leading, copy.can_vote, copy.is_sound, copy.is_halted].map(u8::from).to_vec();
    wire::put_u64(copy.term, &mut out);
    wire::put_maybe_log_id(copy.last.as_ref(), &mut out);
    wire::put_u64(copy.last_write.map_or(0, |time| time.0), &mut out);
    wire::put_count(copy.voters.len(), &mut out);
    for voters in &copy.voters {
        wire::put_count(voters.len(), &mut out);
        voters.iter().for_each(|voter| wire::put_u64(*voter, &mut out));
    }
    out.into()
}

fn decode(bytes: Bytes) -> Result<CopyReport, Malformed> {
    let mut reader = Reader::new(bytes, "report of a copy");
    let mut copy = CopyReport {
        is_leading: reader.flag()?,
        can_vote: reader.flag()?,
        is_sound: reader.flag()?,
        is_halted: reader.flag()?,
        term: reader.u64()?,
        last: reader.maybe_log_id()?,
        last_write: Some(UnixMillis(reader.u64()?)).filter(|time| time.0 > 0),
        voters: Vec::new(),
    };
    for _ in 0..reader.u32()? {
        copy.voters.push((0..reader.u32()?).map(|_| reader.u64()).collect::<Result<_, _>>()?);
    }
    Ok(copy)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::types::log_id;

    #[test]
    fn a_report_round_trips_and_truncation_is_rejected() {
        let copy = CopyReport {
            term: 3,
            last: Some(log_id(2, 9)),
            last_write: Some(UnixMillis(7)),
            voters: vec![[1, 2].into(), [2, 3].into()],
            can_vote: true,
            is_halted: true,
            ..CopyReport::default()
        };
        let bytes = encode(&copy);
        assert_eq!(decode(bytes.clone()), Ok(copy));
        assert!((0..bytes.len()).all(|end| decode(bytes.slice(..end)).is_err()));
    }

    proptest! {
        #[test]
        fn whatever_decodes_round_trips(bytes in proptest::collection::vec(0_u8..2, 0..96)) {
            if let Ok(copy) = decode(bytes.into()) {
                prop_assert_eq!(decode(encode(&copy)), Ok(copy));
            }
        }
    }
}
