//! A node's memory by RabbitMQ's categories, all of which strict clients expect. Warren knows only the total.

use serde_json::{Map, Value, json};

use super::{Asked, find_node};
use crate::answer::Answer;
use crate::error::ApiError;

/// RabbitMQ's categories. The process's whole memory is shown as `other_proc`, and the others as 0.
pub(crate) const PARTS: &[&str] = &[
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
/// The category that has everything.
pub(crate) const WHOLE: &str = "other_proc";

impl Asked<'_> {
    /// `relative`: in percent. Of a node that does not answer nothing is known.
    pub(crate) async fn memory(&self, name: &str, relative: bool) -> Result<Answer, ApiError> {
        let nodes = self.admin.nodes();
        let node = find_node(&nodes, name).ok_or(ApiError::ObjectNotFound)?;
        let Some(vitals) = self.vitals_of(node).await else {
            return Ok(Answer::Document(json!({ "memory": "not_available" })));
        };
        let bytes = vitals.resident_bytes;
        let all = if relative { 100 } else { bytes };
        let mut memory: Map<String, Value> = PARTS
            .iter()
            .map(|part| ((*part).to_owned(), if *part == WHOLE { all } else { 0 }.into()))
            .collect();
        if relative {
            memory.insert("total".to_owned(), 100.into());
        } else {
            memory.insert("strategy".to_owned(), "rss".into());
            let total = json!({ "erlang": bytes, "rss": bytes, "allocated": bytes });
            memory.insert("total".to_owned(), total);
        }
        Ok(Answer::Document(json!({ "memory": memory })))
    }
}
