//! Receives a fixed number of messages with AMQP 0-9-1. It uses a short-lived consumer, because a replicated queue
//! commits each `basic.get` separately.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::client::{ClientError, Connection, Consume, Delivery};

/// The time without a delivery after which the queue's length is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// How long messages may be in transit from an empty queue. If they do not arrive, they have expired.
const TRANSIT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a queue that has messages may deliver none.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The link's consumers, one for each protocol.
const OWN_CONSUMERS: u32 = 2;

/// Returns the next `count` messages, or fewer if the queue runs out of them.
pub(super) async fn receive(
    old: &mut Connection,
    channel: u16,
    queue: &str,
    count: usize,
) -> Result<Vec<Delivery>, ClientError> {
    if count == 1 {
        return old.get_many(channel, queue, count).await;
    }
    let count = u16::try_from(count).unwrap_or(u16::MAX);
    old.prefetch(channel, count).await?;
    let consumer = old.consume(channel, queue, Consume::default()).await?;
    let (mut deliveries, mut progress_at) = (Vec::new(), Instant::now());
    while deliveries.len() < usize::from(count) {
        if let Ok(event) = timeout(CHECK_INTERVAL, old.next()).await {
            deliveries.extend(event?.into_delivery()?);
            progress_at = Instant::now();
            continue;
        }
        let idle = progress_at.elapsed();
        let info = old.declare_passive(channel, queue).await?;
        let is_empty = info.is_reliable() && info.messages == 0;
        let are_gone = is_empty && (info.consumers > OWN_CONSUMERS || idle > TRANSIT_TIMEOUT);
        if are_gone || idle > STALL_TIMEOUT {
            break;
        }
    }
    old.cancel(channel, &consumer).await?;
    while let Some(event) = old.take()? {
        deliveries.extend(event.into_delivery()?);
    }
    Ok(deliveries)
}
