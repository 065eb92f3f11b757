//! The offsets of streams, and what streams store for their consumers and publishers.

mod clients;
mod super_streams;

use std::sync::Arc;

use warren_api::{StreamStatus, StreamTracking};
use warren_broker::admin::{StreamReference, is_stream};
use warren_types::QueueSpec;

pub(crate) use self::super_streams::PartitionLimit;
use super::ApiRequest;
use crate::error::ApiError;
use crate::response::reply::Reply;

impl ApiRequest<'_> {
    pub(crate) async fn stream_status(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        let status = self.admin.stream_status(&*self.find_stream(vhost, name)?).await?;
        let has_messages = status.first < status.next;
        Ok(Reply::document(&StreamStatus {
            first_offset: has_messages.then_some(status.first),
            last_offset: has_messages.then(|| status.next - 1),
            last_chunk_offset: has_messages.then_some(status.last_chunk),
            bytes: status.bytes,
            segments: status.segments,
        }))
    }

    pub(crate) async fn stream_tracking(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        let status = self.admin.stream_tracking(&*self.find_stream(vhost, name)?).await?;
        let is_only = |kind: &str| self.query.iter().any(|(key, value)| key == "type" && value == kind);
        let by_name = |references: Vec<StreamReference>| {
            let pair = |one: StreamReference| (String::from_utf8_lossy(&one.name).into_owned(), one.value);
            references.into_iter().map(pair).collect()
        };
        Ok(Reply::document(&StreamTracking {
            offsets: (!is_only("writer")).then(|| by_name(status.stored_offsets)),
            writers: (!is_only("offset")).then(|| by_name(status.producers)),
        }))
    }

    fn find_stream(&self, vhost: &str, name: &str) -> Result<Arc<QueueSpec>, ApiError> {
        let spec = self.admin.spec(vhost, name).ok_or(ApiError::ObjectNotFound)?;
        if !is_stream(&spec.arguments) {
            return Err(ApiError::BadRequest(format!("queue '{name}' in vhost '{vhost}' is not a stream")));
        }
        Ok(spec)
    }
}
