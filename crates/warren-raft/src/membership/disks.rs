//! Asks the nodes how full their disks are, and how large their replicas.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use warren_catalogue::planner::{ClusterView, Disk, DiskUsage};
use warren_rpc::{CallError, RpcError};
use warren_types::{GroupId, NodeId, ShardId};

use crate::blocking;
use crate::context::Shared;
use crate::kind;
use crate::membership::placement_state::Measurement;
use crate::replication::wire::{Malformed, Reader};

const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a request waits for a new measurement.
const MEASURE_TIMEOUT: Duration = Duration::from_millis(200);
/// A node measures again only after this many times the duration of its last measurement.
const REST_FACTOR: u32 = 20;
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
        let is_complete =
            view.nodes.iter().all(|node| !node.is_alive() || self.reports.contains_key(&node.node));
        let interval = if is_complete { INTERVAL } else { 2 * REQUEST_TIMEOUT };
        // A single node has nowhere to move a replica.
        if view.nodes.len() > 1 && self.measured.is_none_or(|measured| measured.elapsed() >= interval) {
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
        return measure(shared).await.map(Disk::Measured);
    }
    match shared.peers.call(node, GroupId::METADATA, kind::DISK_USAGE, Bytes::new(), REQUEST_TIMEOUT).await {
        Ok(response) => decode(response).ok().map(Disk::Measured),
        // The previous release does not know the request.
        Err(RpcError::Remote { error: CallError::NotUnderstood(_), .. }) => Some(Disk::Unlimited),
        Err(_) => None,
    }
}

/// Measures this node's disk. If that is slow, it returns the last measurement, and the next call gets the new one. A
/// hung disk blocks only one thread.
async fn measure(shared: &Arc<Shared>) -> Option<DiskUsage> {
    let last = || {
        let last = shared.placement.measurement.lock().clone();
        last.filter(|last| last.at.elapsed() < REPORT_LIFETIME)
    };
    // With very many queues, counting their bytes must not keep a thread busy.
    let is_due = last().is_none_or(|last| last.at.elapsed() >= last.duration * REST_FACTOR);
    if is_due && let Ok(measuring) = Arc::clone(&shared.placement.measuring).try_lock_owned() {
        let shared = Arc::clone(shared);
        let update = blocking(move || {
            let (_measuring, store, started) = (measuring, &shared.store, Instant::now());
            let shards = shared.groups.all().into_iter().filter_map(|group| group.id.shard());
            let replicas = shards.map(|shard| (shard, store.shard_bytes(shard))).collect();
            let (used, free) = (store.used_bytes().ok()?, store.free_bytes().ok()?);
            let reserved = shared.placement.reserved_bytes.load(Ordering::Relaxed);
            let usage = DiskUsage { used, free, reserved, replicas, deleted: 0 };
            shared.placement.measurement.lock().replace(Measurement {
                usage,
                at: Instant::now(),
                duration: started.elapsed(),
            })
        });
        let _late = tokio::time::timeout(MEASURE_TIMEOUT, tokio::spawn(update)).await;
    }
    last().map(|last| last.usage)
}

/// Handles the request of [`Disks::fill`].
pub(crate) async fn handle(shared: &Arc<Shared>) -> Result<Bytes, CallError> {
    let usage =
        measure(shared).await.ok_or_else(|| CallError::Refused("failed to measure the disk".to_owned()))?;
    Ok(encode(&usage))
}

fn encode(usage: &DiskUsage) -> Bytes {
    let replicas = usage.replicas.iter().flat_map(|(shard, bytes)| [u64::from(shard.0), *bytes]);
    [usage.used, usage.free, usage.reserved].into_iter().chain(replicas).flat_map(u64::to_le_bytes).collect()
}

fn decode(response: Bytes) -> Result<DiskUsage, Malformed> {
    let count = response.len().saturating_sub(24) / 16;
    let mut reader = Reader::new(response, "disk usage");
    let mut usage = DiskUsage {
        used: reader.u64()?,
        free: reader.u64()?,
        reserved: reader.u64()?,
        ..DiskUsage::default()
    };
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
        DiskUsage { used: 7, free: u64::MAX, reserved: 9, replicas, deleted: 0 }
    }

    #[test]
    fn a_report_round_trips_and_every_cut_inside_a_number_is_rejected() {
        let usage = usage(&[(1, 5), (u32::MAX, u64::MAX)]);
        let bytes = encode(&usage);
        assert_eq!(decode(bytes.clone()), Ok(usage));
        for length in (0..bytes.len()).filter(|length| length % 16 != 8 || *length == 8) {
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
