//! Deduplicates the replayed entries of a stream's named producers.
//!
//! After a failover, a producer may have resent its entries, skipped their ids, or reused the ids for new messages. The
//! stream's own deduplication would drop a replayed entry in all three cases, which is right only in the first.
//! A connected publisher owns the ids after the sequence, so a replay uses them only if there is none.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use warren_proto::stream::status_request::Extra;
use warren_proto::stream::{Publisher, SearchRequest, request, response};
use warren_types::chunk::Chunk;
use warren_types::{AmqpError, Message, QueueSpec};

use crate::client::streams::fence_publishers;
use crate::streams::rpc::{call_leader, stream_id};
use crate::streams::state::Streams;
use crate::streams::status::status;

/// How long a stream is searched. An entry that is not found by then is appended, because a duplicate is better than a loss.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(8);

/// The entries of one producer in a request.
pub(super) struct SavedRange {
    pub(super) spec: Arc<QueueSpec>,
    pub(super) cut_offset: u64,
    pub(super) first_id: u64,
    pub(super) last_id: u64,
}

/// What a stream already has from one producer.
#[derive(Default)]
pub(super) struct StoredEntries {
    sequence: Option<u64>,
    /// The epoch in which the replay may raise the sequence.
    epoch: Option<u64>,
    /// The publishing id and the checksum of each entry.
    entries: BTreeSet<(u64, u32)>,
}

impl StoredEntries {
    /// Queries the stream. If the replay will raise the sequence, this fences any publisher that is missing from
    /// `connected`, whose next messages would otherwise be dropped as duplicates.
    pub(super) async fn query(
        streams: &Arc<Streams>,
        name: &str,
        saved: &SavedRange,
        connected: &[Publisher],
    ) -> Result<Self, AmqpError> {
        let (spec, producer) = (&saved.spec, Bytes::copy_from_slice(name.as_bytes()));
        let sequence = Some(Extra::Producer(producer.clone()));
        let mut stored =
            Self { sequence: status(streams, spec, sequence.clone()).await?.found, ..Self::default() };
        let is_connected = connected.iter().any(|publisher| {
            publisher.reference == name
                && *publisher.stream == *spec.name
                && publisher.owner.as_ref().is_some_and(|owner| *owner.vhost == *spec.vhost)
        });
        if stored.sequence < Some(saved.last_id) && !is_connected {
            stored.epoch = Some(fence_publishers(streams, spec, name).await?);
            stored.sequence = status(streams, spec, sequence).await?.found;
        }
        let Some(sequence) = stored.sequence.filter(|sequence| *sequence >= saved.first_id) else {
            return Ok(stored);
        };
        let (first_id, last_id) = (saved.first_id, saved.last_id.min(sequence));
        let search = async {
            let mut next = Some(saved.cut_offset);
            while let Some(offset) = next {
                let step = SearchRequest {
                    stream: stream_id(spec),
                    offset,
                    producer: producer.clone(),
                    first_id,
                    last_id,
                };
                if let Some(response::Kind::Search(found)) =
                    call_leader(streams, spec, request::Kind::Search(step)).await
                {
                    stored.entries.extend(found.ids.into_iter().zip(found.crcs));
                    next = found.next;
                }
            }
        };
        if tokio::time::timeout(SEARCH_TIMEOUT, search).await.is_err() {
            tracing::warn!(stream = %spec.name, "timed out searching for resent entries; the replay may duplicate them");
        }
        Ok(stored)
    }

    /// Prepares a chunk of one entry for the stream. Returns `false` if the stream has the entry.
    pub(super) fn admit(&self, message: &mut Message) -> bool {
        let Some(chunk) = Chunk::of(message) else { return true };
        let id = chunk.id_range().map_or(0, |(id, _)| id);
        if self.entries.contains(&(id, chunk.crc)) {
            return false;
        }
        if let Some(epoch) = self.epoch.filter(|_| Some(id) > self.sequence) {
            message.set_epoch(epoch);
        } else {
            let unnamed = chunk.split(&[]).next();
            message.body = unnamed.unwrap_or_default();
        }
        true
    }
}
