//! Implements [`Streams`].

use async_trait::async_trait;
use warren_types::QueueSpec;

use super::Operator;
use super::admin::{AdminError, StreamActivity, StreamInfo, Streams};
use crate::streams::status::status;

#[async_trait]
impl Streams for Operator {
    async fn stream_activity(&self) -> StreamActivity {
        self.broker.streams.stream_activity().await
    }

    fn local_stream_activity(&self) -> StreamActivity {
        self.broker.streams.local_stream_activity()
    }

    async fn stream_status(&self, stream: &QueueSpec) -> Result<StreamInfo, AdminError> {
        self.broker.check_admitting()?;
        Ok(status(&self.broker.streams, stream, None).await?)
    }

    async fn stream_tracking(&self, stream: &QueueSpec) -> Result<StreamInfo, AdminError> {
        self.broker.check_admitting()?;
        Ok(self.broker.streams.stream_status(stream).await?)
    }
}
