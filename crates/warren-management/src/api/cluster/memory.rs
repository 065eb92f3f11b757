//! A node's memory usage in RabbitMQ's categories. Warren knows only the total, but strict clients expect every
//! category.

use warren_api::{Memory, MemoryTotal, NodeMemory};

use crate::api::{ApiRequest, find_node};
use crate::error::ApiError;
use crate::response::reply::Reply;

/// RabbitMQ's memory categories.
pub(crate) const CATEGORIES: &[&str] = &[
    "connection_readers",
    "connection_writers",
    "connection_channels",
    "connection_other",
    "queue_procs",
    "queue_slave_procs",
    "quorum_queue_procs",
    "quorum_queue_dlx_procs",
    "stream_queue_procs",
    "stream_queue_replica_reader_procs",
    "stream_queue_coordinator_procs",
    "plugins",
    "metadata_store",
    "other_proc",
    "metrics",
    "mgmt_db",
    "mnesia",
    "quorum_ets",
    "metadata_store_ets",
    "other_ets",
    "binary",
    "msg_index",
    "code",
    "atom",
    "other_system",
    "allocated_unused",
    "reserved_unallocated",
];
/// The category that all memory is attributed to. The others are 0.
pub(crate) const USED_CATEGORY: &str = "other_proc";

impl ApiRequest<'_> {
    /// Reports a node's memory usage in bytes, or in percent if `relative` is set.
    pub(crate) async fn memory(&self, name: &str, relative: bool) -> Result<Reply, ApiError> {
        let nodes = self.admin.nodes();
        let node = find_node(&nodes, name).ok_or(ApiError::ObjectNotFound)?;
        let Some(process_stats) = self.process_stats_of(node).await else {
            return Ok(Reply::document(&NodeMemory { memory: Memory::NotAvailable("not_available".into()) }));
        };
        let bytes = process_stats.resident_bytes;
        let (used, total) = match relative {
            true => (100, MemoryTotal::Percent(100)),
            false => (bytes, MemoryTotal::Bytes { rss: bytes, erlang: bytes, allocated: bytes }),
        };
        let categories =
            CATEGORIES.iter().map(|&name| (name.into(), if name == USED_CATEGORY { used } else { 0 }));
        let strategy = (!relative).then(|| "rss".into());
        let memory = Memory::Breakdown { total, strategy, categories: categories.collect() };
        Ok(Reply::document(&NodeMemory { memory }))
    }
}
