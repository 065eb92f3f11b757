//! Operations on the old broker's side of a linked queue: checking whether the queue exists, and declaring it
//! when needed.

use std::time::Duration;

use warren_broker::{BacklogQueue, LinkedQueue};

use super::demand::DeletionPolicy;
use crate::client::{ClientError, Connection, ExchangeDeclare, QueueDeclare, QueueInfo};

/// Shortest interval between two checks of a queue.
pub(super) const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(20);
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// The maximum check interval for an auto-delete queue. It is short because the queue is missing on the old
/// broker from the time its consumer moves until the next check.
const AUTO_DELETE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Returns the rule by which the queue is deleted automatically. The old broker is assumed to apply the same
/// rule.
pub(super) fn deletion_policy(queue: &LinkedQueue) -> DeletionPolicy {
    match (queue.spec.auto_delete, queue.settings.expires_ms) {
        (true, _) => DeletionPolicy::AutoDelete,
        (false, Some(_)) => DeletionPolicy::Expires,
        (false, None) => DeletionPolicy::Never,
    }
}

/// Returns the maximum interval between two checks of the queue. Each check is a passive declaration, which
/// renews a classic queue's lease.
pub(super) fn check_interval(queue: &LinkedQueue) -> Duration {
    let longest = if queue.spec.auto_delete { AUTO_DELETE_CHECK_INTERVAL } else { CHECK_INTERVAL_MAX };
    queue
        .settings
        .expires_ms
        .map_or(longest, |ms| Duration::from_millis(ms / 4).clamp(CHECK_INTERVAL_MIN, longest))
}

/// Whether the error means that the queue does not exist. RabbitMQ also responds with 404 when a queue's node is
/// down, and that queue still has its messages.
pub(super) fn is_missing(error: &ClientError) -> bool {
    matches!(error, ClientError::Channel { code: 404, text } if text.starts_with("NOT_FOUND - no queue"))
}

/// Returns the queue's message and consumer counts, or `None` if it does not exist. It uses a separate
/// channel, because a 404 closes the channel.
pub(super) async fn check(old: &mut Connection, name: &str) -> Result<Option<QueueInfo>, ClientError> {
    let channel = old.open_channel().await?;
    match old.declare_passive(channel, name).await {
        Ok(info) => old.close_channel(channel).await.map(|()| Some(info)),
        Err(error) if is_missing(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Whether a requester may be waiting for replies in this queue. Checking another client's exclusive queue fails.
pub(super) async fn may_await_replies(old: &mut Connection, name: &str) -> Result<bool, ClientError> {
    match check(old, name).await {
        Err(ClientError::Channel { .. }) => Ok(true),
        checked => Ok(checked?.is_some()),
    }
}

/// Declares the queue on the old broker with the properties and bindings that it has on this cluster.
pub(super) async fn declare(
    old: &mut Connection,
    local: &BacklogQueue,
    queue: &LinkedQueue,
) -> Result<(), ClientError> {
    let spec = &queue.spec;
    let mut channel = old.open_channel().await?;
    let declare = QueueDeclare {
        name: spec.name.to_string(),
        durable: spec.durable,
        exclusive: false,
        auto_delete: spec.auto_delete,
        arguments: (*spec.arguments).clone(),
    };
    old.declare_queue(channel, declare).await?;
    for (binding, exchange) in local.bindings() {
        match old.check_exchange(channel, &exchange.name).await {
            // An auto-delete exchange is deleted together with its last binding.
            Err(error) if error.is_channel_error(404) => {
                channel = old.open_channel().await?;
                let declare = ExchangeDeclare {
                    name: exchange.name,
                    kind: exchange.kind.as_str().to_owned(),
                    durable: exchange.durable,
                    auto_delete: exchange.auto_delete,
                    internal: exchange.internal,
                    arguments: exchange.arguments,
                };
                old.declare_exchange(channel, declare).await?;
            }
            checked => checked?,
        }
        old.bind_queue_with(channel, &spec.name, &binding.source, &binding.routing_key, binding.arguments)
            .await?;
    }
    old.close_channel(channel).await
}

/// Awaits `future`, and keeps the connection alive meanwhile: RabbitMQ closes one that is silent or is not read.
pub(super) async fn with_heartbeats<T>(
    old: &mut Connection,
    future: impl Future<Output = T>,
) -> Result<T, ClientError> {
    let mut future = std::pin::pin!(future);
    loop {
        tokio::select! {
            output = &mut future => return Ok(output),
            waited = old.wait(true) => waited?,
        }
    }
}

/// Waits for `duration` while keeping the connection alive with heartbeats.
pub(super) async fn idle(old: &mut Connection, duration: Duration) -> Result<(), ClientError> {
    let discarding = async {
        loop {
            old.next().await?;
        }
    };
    tokio::time::timeout(duration, discarding).await.unwrap_or(Ok(()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_whose_node_is_down_is_not_missing() {
        let error = |text: &str| ClientError::Channel { code: 404, text: format!("NOT_FOUND - {text}") };
        assert!(is_missing(&error("no queue 'q' in vhost '/'")));
        let down = "home node 'rabbit@b' of durable queue 'no queue' in vhost '/' is down or inaccessible";
        assert!(!is_missing(&error(down)));
    }
}
