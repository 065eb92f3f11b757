//! Counts the messages that a shovel with `src-delete-after: queue-length` must move. A quorum queue without a leader
//! reports none (see [`crate::client::QueueInfo::is_reliable`]), and the shovel would then delete itself at once.

use super::Shovel;
use super::definition::{DeleteAfter, Source};
use crate::client::{ClientError, Connection, Consume, NOT_FOUND, NOT_IMPLEMENTED, RESOURCE_LOCKED};
use crate::cluster::Cluster;
use crate::uri::Endpoint;

/// Returns the length of a source queue on another broker, if the shovel depends on it. This uses a connection of its
/// own, because a stream closes the connection of a `basic.get`.
pub(super) async fn of_remote_source(shovel: &Shovel, cluster: &Cluster) -> Result<Option<u32>, ClientError> {
    let Shovel { definition, identity, .. } = shovel;
    let (Source::Queue(queue), DeleteAfter::QueueLength) = (&definition.source, definition.delete_after)
    else {
        return Ok(None);
    };
    if definition.source_uris.iter().all(|uri| uri.endpoint == Endpoint::Local) {
        return Ok(None);
    }
    let (mut connection, _) = cluster.connect(&definition.source_uris, identity).await?;
    let counted = count(&mut connection, queue).await;
    // The count may have taken a message.
    connection.requeue_and_close().await;
    match counted {
        Err(error) if matches!(error.code(), Some(NOT_FOUND | NOT_IMPLEMENTED)) => Ok(None),
        counted => counted.map(Some),
    }
}

async fn count(connection: &mut Connection, queue: &str) -> Result<u32, ClientError> {
    let channel = connection.open_channel().await?;
    let info = connection.declare_passive(channel, queue).await?;
    if info.is_reliable() {
        return Ok(info.messages);
    }
    // Only the leader can serve this request. A consumer would delete an auto-delete queue when it ends.
    match connection.get(channel, queue).await {
        Ok(got) => Ok(got.map_or(0, |(_, left)| left.saturating_add(1))),
        Err(error) if error.is_channel_error(RESOURCE_LOCKED) => count_as_consumer(connection, queue).await,
        Err(error) => Err(error),
    }
}

async fn count_as_consumer(connection: &mut Connection, queue: &str) -> Result<u32, ClientError> {
    let channel = connection.open_channel().await?;
    connection.prefetch(channel, 1).await?;
    let consumer = connection.consume(channel, queue, Consume::default()).await?;
    let info = connection.declare_passive(channel, queue).await?;
    if !info.is_reliable() {
        return Err(ClientError::Protocol(format!("queue '{queue}' has no leader, or is slow to respond")));
    }
    connection.cancel(channel, &consumer).await?;
    let mut messages = info.messages;
    while let Some(event) = connection.take()? {
        messages = messages.saturating_add(event.into_delivery()?.is_some().into());
    }
    Ok(messages)
}
