//! The state of streams, and the publishers and consumers that use the stream protocol.

use futures_util::future::BoxFuture;
use warren_types::{FieldTable, QueueSpec};

use super::Operator;
use super::admin::{AdminError, Partial, StreamActivity, StreamFilter, StreamInfo};
use crate::client::streams::super_streams::{self, SuperStreamError};
use crate::streams::status::status;

impl Operator {
    /// Creates a super stream. Each partition is a stream's name and its binding key. The caller must have checked the
    /// user's permissions.
    pub fn create_super_stream<'a>(
        &'a self,
        vhost: &'a str,
        name: &'a str,
        partitions: &'a [(String, String)],
        arguments: &'a FieldTable,
    ) -> BoxFuture<'a, Result<(), SuperStreamError>> {
        Box::pin(super_streams::create(&self.broker, vhost, name, partitions, arguments))
    }

    /// Lists the stream protocol's publishers and consumers on all nodes that respond.
    pub fn stream_activity(&self) -> BoxFuture<'_, StreamActivity> {
        Box::pin(async move { self.broker.streams.stream_activity().await })
    }

    /// Like [`Self::stream_activity`], but also names the nodes whose clients are missing. The result may
    /// include clients that do not pass the filter.
    pub fn stream_listing(&self, filter: StreamFilter) -> BoxFuture<'_, Partial<StreamActivity>> {
        Box::pin(async move {
            let connected = self.broker.connected_nodes();
            let (value, responders) = self.broker.streams.activity_of(&connected, &filter).await;
            Partial { value, unresponsive: self.unresponsive(&connected, &responders) }
        })
    }

    /// Lists the stream protocol's publishers and consumers on this node.
    pub fn local_stream_activity(&self) -> StreamActivity {
        self.broker.streams.local_stream_activity(&StreamFilter::default())
    }

    /// Returns a stream's offsets and size. The lists of producers and stored offsets are left empty.
    pub fn stream_status<'a>(
        &'a self,
        stream: &'a QueueSpec,
    ) -> BoxFuture<'a, Result<StreamInfo, AdminError>> {
        Box::pin(async move {
            self.broker.check_admitting()?;
            Ok(status(&self.broker.streams, stream, None).await?)
        })
    }

    /// Like [`Self::stream_status`], but also lists the producers and stored offsets, which can be many.
    pub fn stream_tracking<'a>(
        &'a self,
        stream: &'a QueueSpec,
    ) -> BoxFuture<'a, Result<StreamInfo, AdminError>> {
        Box::pin(async move {
            self.broker.check_admitting()?;
            Ok(self.broker.streams.stream_status(stream).await?)
        })
    }
}
