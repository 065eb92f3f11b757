//! The fake broker has no streams. `tests/protocols/streams/test_management.py` covers them.

use async_trait::async_trait;
use warren_broker::admin::{AdminError, StreamActivity, StreamInfo, Streams};
use warren_types::QueueSpec;

use super::FakeBroker;

#[async_trait]
impl Streams for FakeBroker {
    async fn stream_activity(&self) -> StreamActivity {
        self.record_change("look for stream clients".to_owned());
        StreamActivity::default()
    }

    fn local_stream_activity(&self) -> StreamActivity {
        StreamActivity::default()
    }

    async fn stream_status(&self, _: &QueueSpec) -> Result<StreamInfo, AdminError> {
        Err(AdminError::NotFound)
    }

    async fn stream_tracking(&self, _: &QueueSpec) -> Result<StreamInfo, AdminError> {
        Err(AdminError::NotFound)
    }
}
