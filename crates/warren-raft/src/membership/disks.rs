//! Asks the nodes how full their disks are, and how large their replicas.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use warren_catalogue::planner::{ClusterView, Disk, DiskUsage};
use warren_rpc::{CallError, RpcError};
use warren_types::{GroupId, NodeId, ShardId};

use crate::blocking;
use crate::context::Shared;
use crate::kind;
use crate::replication::wire::{Malformed, Reader};

const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// The interval between measurements.
const INTERVAL: Duration = Duration::from_secs(2);
/// How long a report is used while its node does not send another.
const REPORT_LIFETIME: Duration = Duration::from_secs(30);
/// The time that a store gets to free a deleted replica's space. Its node gives no others away for that space meanwhile.
const FREEING_TIME: Duration = Duration::from_secs(30);

/// The nodes' last reports.
#[derive(Default)]
pub(super) struct Disks {
    measured: Option<Instant>,
    reports: BTreeMap<NodeId, Report>,
}

struct Report {
    at: Instant,
    disk: Disk,
    /// The replicas that have vanished from the node's reports, with their time and size.
    deleted: VecDeque<(Instant, u64)>,
}

impl Disks {
    /// Adds the disks to `view`. It measures them first if the reports are old.
    pub(super) async fn fill(&mut self, shared: &Arc<Shared>, view: &mut ClusterView) {
        self.reports.retain(|node, report| view.is_alive(*node) && report.at.elapsed() < REPORT_LIFETIME);
        // A single node has nowhere to move a replica.
        if view.nodes.len() > 1 && self.measured.is_none_or(|measured| measured.elapsed() >= INTERVAL) {
            self.measured = Some(Instant::now());
            let alive = view.nodes.iter().filter(|node| node.is_alive()).map(|node| node.node);
            let requests = alive.map(|node| async move { (node, request(shared, node).await) });
            for (node, disk) in futures_util::future::join_all(requests).await {
                disk.into_iter().for_each(|disk| self.update(node, disk));
            }
        }
        for node in &mut view.nodes {
            node.disk = self.reports.get(&node.node).map_or(Disk::Unknown, |report| report.disk.clone());
        }
    }

    fn update(&mut self, node: NodeId, mut disk: Disk) {
        let (at, last) = (Instant::now(), self.reports.remove(&node));
        let mut deleted = VecDeque::new();
        if let (Disk::Measured(usage), Some(Report { disk: Disk::Measured(before), deleted: earlier, .. })) =
            (&mut disk, last)
        {
            deleted.extend(earlier.into_iter().filter(|(since, _)| since.elapsed() < FREEING_TIME));
            let gone = before.replicas.into_iter().filter(|(shard, _)| !usage.replicas.contains_key(shard));
            deleted.extend(gone.map(|(_, bytes)| (at, bytes)));
            usage.deleted = deleted.iter().fold(0, |sum: u64, (_, bytes)| sum.saturating_add(*bytes));
        }
        self.reports.insert(node, Report { at, disk, deleted });
    }
}

async fn request(shared: &Arc<Shared>, node: NodeId) -> Option<Disk> {
    if node == shared.options.node {
        return tokio::time::timeout(REQUEST_TIMEOUT, measure(shared)).await.ok()?.map(Disk::Measured);
    }
    match shared.peers.call(node, GroupId::METADATA, kind::DISK_USAGE, Bytes::new(), REQUEST_TIMEOUT).await {
        Ok(response) => decode(response).ok().map(Disk::Measured),
        // The previous release does not know the request.
        Err(RpcError::Remote { error: CallError::NotUnderstood(_), .. }) => Some(Disk::Unlimited),
        Err(_) => None,
    }
}

/// Measures this node's disk. A hung disk blocks only one thread, because further calls return `None`.
async fn measure(shared: &Arc<Shared>) -> Option<DiskUsage> {
    let measuring = Arc::clone(&shared.placement.measuring).lock_owned();
    let measuring = tokio::time::timeout(REQUEST_TIMEOUT, measuring).await.ok()?;
    let store = shared.store.clone();
    let shards: Vec<ShardId> = shared.groups.all().iter().filter_map(|group| group.id.shard()).collect();
    let usage = blocking(move || {
        let _measuring = measuring;
        let replicas = shards.into_iter().map(|shard| (shard, store.shard_bytes(shard))).collect();
        Some(DiskUsage {
            used: store.used_bytes().ok()?,
            free: store.free_bytes().ok()?,
            replicas,
            deleted: 0,
        })
    });
    usage.await.ok()?
}

/// Handles the request of [`Disks::fill`].
pub(crate) async fn handle(shared: &Arc<Shared>) -> Result<Bytes, CallError> {
    let usage =
        measure(shared).await.ok_or_else(|| CallError::Refused("failed to measure the disk".to_owned()))?;
    Ok(encode(&usage))
}

fn encode(usage: &DiskUsage) -> Bytes {
    let replicas = usage.replicas.iter().flat_map(|(shard, bytes)| [u64::from(shard.0), *bytes]);
    [usage.used, usage.free].into_iter().chain(replicas).flat_map(u64::to_le_bytes).collect()
}

fn decode(response: Bytes) -> Result<DiskUsage, Malformed> {
    let count = (response.len() / 16).saturating_sub(1);
    let mut reader = Reader::new(response, "disk usage");
    let mut usage = DiskUsage { used: reader.u64()?, free: reader.u64()?, ..DiskUsage::default() };
    for _ in 0..count {
        let shard = u32::try_from(reader.u64()?).map_err(|_| Malformed("shard of a disk usage"))?;
        usage.replicas.insert(ShardId(shard), reader.u64()?);
    }
    reader.end()?;
    Ok(usage)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(replicas: &[(u32, u64)]) -> DiskUsage {
        let replicas = replicas.iter().map(|(shard, bytes)| (ShardId(*shard), *bytes)).collect();
        DiskUsage { used: 7, free: u64::MAX, replicas, deleted: 0 }
    }

    #[test]
    fn a_report_round_trips_and_every_cut_inside_a_number_is_rejected() {
        let usage = usage(&[(1, 5), (u32::MAX, u64::MAX)]);
        let bytes = encode(&usage);
        assert_eq!(decode(bytes.clone()), Ok(usage));
        for length in (0..bytes.len()).filter(|length| length % 16 != 0 || *length == 0) {
            assert!(decode(bytes.slice(..length)).is_err(), "{length}");
        }
    }

    #[test]
    fn a_deleted_replica_counts_until_its_space_is_free() {
        let mut disks = Disks::default();
        for replicas in [&[(1, 5), (2, 6), (3, 7)][..], &[(1, 5), (2, 6)], &[(1, 5)], &[(1, 5)]] {
            disks.update(NodeId(1), Disk::Measured(usage(replicas)));
        }
        assert_eq!(
            disks.reports[&NodeId(1)].disk,
            Disk::Measured(DiskUsage { deleted: 13, ..usage(&[(1, 5)]) })
        );
    }
}
