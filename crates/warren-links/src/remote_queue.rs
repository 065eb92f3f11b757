//! The durable queue that a link declares on its source to receive an exchange's messages. Shovels and federation name it
//! after this cluster, and keep it when they end with messages in it.

use std::time::Duration;

use warren_broker::admin::RESTORED_AS;

use crate::client::{ClientError, Connection, NOT_FOUND, NOT_IMPLEMENTED, PRECONDITION_FAILED};
use crate::cluster::{Cluster, Identity};
use crate::records::{self, Id, Records};
use crate::uri::AmqpUri;

/// The argument that marks an exchange or queue as internal to a link. Such objects are never federated.
pub(crate) const PURPOSE_ARGUMENT: &str = "x-internal-purpose";
/// How long a link that has ended may take to remove its objects from the source.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);
/// How often, and at which interval, a deletion is tried while the broker applies the link's last acks.
const DELETE_ATTEMPTS: usize = 5;
const DELETE_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Returns the cluster name to use in the name of a link's queue. The name is recorded when the link first starts, so
/// that renaming the cluster does not orphan that queue and its messages.
pub(crate) async fn pin_cluster_name(link: &Id, cluster: &Cluster) -> Result<String, ClientError> {
    if let Some(name) = recorded_cluster_name(link, cluster) {
        return Ok(name);
    }
    let name = cluster.admin.cluster_identity();
    match cluster.admin.set_parameter(records::cluster_name(link, &name)).await {
        Ok(_) => Ok(name),
        Err(error) => Err(ClientError::Protocol(format!("failed to record the link's queue name: {error}"))),
    }
}

/// Returns the name that [`pin_cluster_name`] has recorded, or would record.
pub(crate) fn cluster_name(link: &Id, cluster: &Cluster) -> String {
    recorded_cluster_name(link, cluster).unwrap_or_else(|| cluster.admin.cluster_identity())
}

fn recorded_cluster_name(link: &Id, cluster: &Cluster) -> Option<String> {
    Records::read(&cluster.admin.parameters()).cluster_names.remove(link)
}

/// Makes the name of a restored cluster differ from that of its original, which may still consume from its queues.
pub(crate) fn distinct_name(name: String, cluster: &Cluster) -> String {
    match cluster.admin.global_parameter(RESTORED_AS) {
        Some(restore) => format!("{name}-restored-{}", restore.trim_matches('"')),
        None => name,
    }
}

/// Unbinds the queue of a link that has ended, and deletes it if it is empty.
pub(crate) async fn retire(cluster: &Cluster, uris: &[AmqpUri], identity: &Identity, unbind: impl Unbind) {
    let retiring = async {
        let (mut connection, uri) = cluster.connect(uris, identity).await?;
        let channel = connection.open_channel().await?;
        let queue = unbind.unbind(&mut connection, channel, uri).await?;
        let is_deleted = match delete_if_empty(&mut connection, channel, &queue).await {
            Err(error) if error.code() == Some(NOT_IMPLEMENTED) => {
                (connection, _) = cluster.connect(std::slice::from_ref(uri), identity).await?;
                delete_quorum_queue_if_empty(&mut connection, &queue).await?
            }
            deleted => deleted?,
        };
        connection.close().await;
        Ok((!is_deleted).then_some(queue))
    };
    let timed_out = Err(ClientError::TimedOut(CLEANUP_TIMEOUT.as_secs()));
    let link = &identity.name;
    match tokio::time::timeout(CLEANUP_TIMEOUT, Box::pin(retiring)).await.unwrap_or(timed_out) {
        Ok(None) => {}
        Ok(Some(queue)) => {
            tracing::warn!(%link, %queue, "link has ended; its queue on the source is unbound, and kept because it is not empty");
        }
        Err(error) => {
            tracing::warn!(%link, %error, "failed to remove an ended link's queue from the source; it may still receive messages");
        }
    }
}

/// Removes the bindings of one kind of link.
pub(crate) trait Unbind: Send {
    /// Returns the name of the queue on the broker at `uri`.
    fn unbind(
        self,
        connection: &mut Connection,
        channel: u16,
        uri: &AmqpUri,
    ) -> impl Future<Output = Result<String, ClientError>> + Send;
}

/// Returns whether the queue is gone.
async fn delete_if_empty(
    connection: &mut Connection,
    mut channel: u16,
    queue: &str,
) -> Result<bool, ClientError> {
    for _ in 0..DELETE_ATTEMPTS {
        // A stream would ignore the conditions.
        match connection.declare_passive(channel, queue).await {
            Err(error) if error.is_channel_error(NOT_FOUND) => return Ok(true),
            Err(error) => return Err(error),
            Ok(info) if info.messages > 0 => return Ok(false),
            Ok(_) => {}
        }
        match connection.delete_idle_queue(channel, queue).await {
            Err(error) if error.is_channel_error(PRECONDITION_FAILED) => {}
            deleted => return deleted.map(|()| true),
        }
        tokio::time::sleep(DELETE_RETRY_DELAY).await;
        channel = connection.open_channel().await?;
    }
    Ok(false)
}

/// A quorum queue reports no messages while it has no leader, so only an empty `basic.get` shows that it is empty.
async fn delete_quorum_queue_if_empty(connection: &mut Connection, queue: &str) -> Result<bool, ClientError> {
    let channel = connection.open_channel().await?;
    if let Some((delivery, _)) = connection.get(channel, queue).await? {
        connection.requeue(channel, delivery.tag, false);
        return Ok(false);
    }
    let info = connection.declare_passive(channel, queue).await?;
    if info.messages > 0 || info.consumers > 0 {
        return Ok(false);
    }
    connection.delete_queue(channel, queue).await.map(|()| true)
}
