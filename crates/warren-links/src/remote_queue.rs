//! The durable queue that a link declares on its source to receive an exchange's messages. Shovels and federation name it
//! after this cluster, and keep it when they end with messages in it.

use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::time::Duration;

use warren_broker::admin::{AdminError, RESTORED_AS};
use warren_broker::interfaces::links::Owner;

use crate::claim::{Claim, Feed};
use crate::client::{
    ClientError, Connection, NOT_FOUND, NOT_IMPLEMENTED, PRECONDITION_FAILED, QueueDeclare, RESOURCE_LOCKED,
};
use crate::cluster::{Cluster, Identity};
use crate::records::{self, Id};
use crate::uri::AmqpUri;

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
    cluster.admin.set_parameter(records::cluster_name(link, &name)).await.map_err(not_recorded)?;
    Ok(name)
}

/// Returns the name that [`pin_cluster_name`] has recorded, or would record.
pub(crate) fn cluster_name(link: &Id, cluster: &Cluster) -> String {
    recorded_cluster_name(link, cluster).unwrap_or_else(|| cluster.admin.cluster_identity())
}

fn recorded_cluster_name(link: &Id, cluster: &Cluster) -> Option<String> {
    serde_json::from_str(&cluster.admin.global_parameter(&records::cluster_name(link, "").name)?).ok()
}

/// Identifies the restore that created this cluster, if any.
pub(crate) fn restored_as(cluster: &Cluster) -> Option<String> {
    cluster.admin.global_parameter(RESTORED_AS).map(|restore| restore.trim_matches('"').to_owned())
}

/// Makes the name of a restored cluster differ from that of its original, which may still consume from its queues.
pub(crate) fn distinct_name(name: String, cluster: &Cluster) -> String {
    match restored_as(cluster) {
        Some(restore) => format!("{name}-restored-{restore}"),
        None => name,
    }
}

/// Returns the stored version of a claim, which may have another login.
pub(crate) fn recorded(claim: &Claim, cluster: &Cluster) -> Option<Claim> {
    serde_json::from_str(&cluster.admin.global_parameter(&claim.record().name)?).ok()
}

/// Stores a claim. The link must be connected to its source, and binds the queue afterwards.
pub(crate) async fn record(claim: &Claim, cluster: &Cluster) -> Result<(), ClientError> {
    let record = claim.record();
    if cluster.admin.global_parameter(&record.name).as_ref() != Some(&record.value) {
        cluster.admin.set_parameter(record).await.map_err(not_recorded)?;
    }
    Ok(())
}

/// Removes a claim, and leaves its queue as it is.
pub(crate) async fn forget(claim: &Claim, cluster: &Cluster) -> Result<(), ClientError> {
    match cluster.admin.clear_parameter(None, "", &claim.record().name).await {
        Ok(()) | Err(AdminError::NotFound) => Ok(()),
        Err(error) => Err(not_recorded(error)),
    }
}

fn not_recorded(error: AdminError) -> ClientError {
    ClientError::Protocol(format!("failed to record the link's queue: {error}"))
}

/// Unbinds a queue that no link needs, and deletes it if it is empty.
pub(crate) async fn retire(claim: &Claim, cluster: &Cluster) -> Result<(), ClientError> {
    let Some(mut connection) = connect(claim, cluster).await? else { return Ok(()) };
    let queue = &claim.queue;
    let retiring = async {
        let channel = connection.open_channel().await?;
        let channel = remove_feed(&mut connection, channel, claim).await?;
        delete_if_empty(&mut connection, channel, queue).await
    };
    let mut deleted = retiring.await;
    if deleted.as_ref().is_err_and(|error| error.code() == Some(NOT_IMPLEMENTED)) {
        let Some(next) = connect(claim, cluster).await? else { return Ok(()) };
        connection = next;
        deleted = delete_quorum_queue_if_empty(&mut connection, queue).await;
    }
    connection.close().await;
    if !deleted? {
        tracing::warn!(%queue, "a link's former queue on its source is unbound, and kept because it is not empty");
    }
    Ok(())
}

/// Removes the previous feed of a queue that a link still needs.
pub(crate) async fn unbind(claim: &Claim, cluster: &Cluster) -> Result<(), ClientError> {
    let Some(mut connection) = connect(claim, cluster).await? else { return Ok(()) };
    let unbinding = async {
        let channel = connection.open_channel().await?;
        remove_feed(&mut connection, channel, claim).await
    };
    let unbound = unbinding.await;
    connection.close().await;
    unbound.map(drop)
}

/// Stops messages from reaching the claim's queue in the way that it describes. Returns an open channel.
pub(crate) async fn remove_feed(
    connection: &mut Connection,
    mut channel: u16,
    Claim { queue, feed, .. }: &Claim,
) -> Result<u16, ClientError> {
    match feed {
        Feed::Binding { exchange, key } => match connection.unbind_queue(channel, queue, exchange, key).await
        {
            Err(error) if error.is_channel_error(NOT_FOUND) => channel = connection.open_channel().await?,
            unbound => unbound?,
        },
        Feed::InternalExchanges => {
            for suffix in ["A", "B"] {
                connection.delete_exchange(channel, &format!("{queue} {suffix}")).await?;
            }
        }
    }
    Ok(channel)
}

/// Whether two claims with different addresses lead to the same virtual host. Neither addresses nor cluster names show
/// that, but only one connection to a virtual host can declare an exclusive queue.
pub(crate) async fn is_same_broker(
    one: &Claim,
    other: &Claim,
    cluster: &Cluster,
) -> Result<bool, ClientError> {
    // A link's permissions cover the prefix of its queue's name.
    let prefix = one.queue.split_inclusive(' ').next().unwrap_or_default();
    let name = format!("{prefix}probe {:016x}", RandomState::new().build_hasher().finish());
    let (mut connections, mut declared) = (Vec::new(), Ok(()));
    for claim in [one, other] {
        let Some(mut connection) = connect(claim, cluster).await? else { break };
        let channel = connection.open_channel().await?;
        let declare = QueueDeclare { name: name.clone(), exclusive: true, ..QueueDeclare::default() };
        declared = declared.and(connection.declare_queue(channel, declare).await.map(drop));
        connections.push(connection);
    }
    for connection in connections {
        connection.close().await;
    }
    match declared {
        Err(error) if error.is_channel_error(RESOURCE_LOCKED) => Ok(true),
        declared => declared.map(|()| false),
    }
}

/// Connects to a claim's source. Returns `None` if that was a virtual host of this cluster, and has been deleted.
async fn connect(claim: &Claim, cluster: &Cluster) -> Result<Option<Connection>, ClientError> {
    let local_vhost = claim.local_vhost();
    if local_vhost.as_ref().is_some_and(|vhost| !cluster.admin.has_vhost(vhost)) {
        return Ok(None);
    }
    let identity =
        claim.identity().ok_or_else(|| ClientError::Login("the link's owner is unknown".to_owned()))?;
    let connected = cluster.connect(&claim.uris(), &identity).await.map(|(connection, _)| connection);
    match (connected, local_vhost) {
        // The owner was deleted or has lost access, and its queue would fill this cluster's disks.
        (Err(ClientError::Login(_)), Some(vhost)) => {
            let operator = Identity { owner: Owner::Operator, vhost, ..identity };
            cluster.connect_local(&AmqpUri::local(), &operator, false).await.map(Some)
        }
        (connected, _) => connected.map(Some),
    }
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
