//! Implements [`Streams`].

use async_trait::async_trait;
use warren_types::QueueSpec;

use super::Operator;
use super::admin::{AdminError, StreamActivity, StreamInfo, Streams, is_stream};
use crate::streams::status::status;

#[async_trait]
impl Streams for Operator {
    fn has_streams(&self, vhost: Option<&str>) -> bool {
        let catalogue = self.broker.catalogue().read();
        let has_streams = |vhost| catalogue.queues(vhost).any(|spec| is_stream(&spec.arguments));
        vhost.map_or_else(|| catalogue.vhosts().any(has_streams), has_streams)
    }

    async fn stream_activity(&self) -> StreamActivity {
        self.broker.stream_activity().await
    }

    fn local_stream_activity(&self) -> StreamActivity {
        self.broker.local_stream_activity()
    }

    async fn stream_status(&self, stream: &QueueSpec) -> Result<StreamInfo, AdminError> {
        Ok(status(&self.broker, stream, None).await?)
    }

    async fn stream_tracking(&self, stream: &QueueSpec) -> Result<StreamInfo, AdminError> {
        Ok(self.broker.stream_status(stream).await?)
    }
}
