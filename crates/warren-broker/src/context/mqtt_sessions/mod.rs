//! Looks after the persistent MQTT sessions whose clients are offline. The catalogue has their times
//! ([`warren_catalogue::mqtt_sessions`]), and the gateway has the protocol.

mod eviction;
pub(super) mod sightings;
mod upgrade;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use warren_catalogue::mqtt_sessions::is_stored;
use warren_proto::session::{Counts, SessionRequest, SessionResponse};
use warren_types::{AmqpError, QueueHost, QueueId, QueueSpec, ReplyCode};

use super::Broker;

/// The number of queues that are read from the catalogue at a time, so that its lock is held only briefly.
const SCAN_CHUNK: usize = 4096;
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

impl Broker {
    /// Whether this node does the work that one node does for the whole cluster.
    fn maintains_sessions(&self) -> bool {
        let catalogue = self.catalogue().read();
        catalogue.nodes().map(|node| node.id).find(|node| self.is_reachable(*node)) == Some(self.node())
    }

    fn shard_hosts(&self) -> Vec<QueueHost> {
        self.catalogue().read().shards().map(|shard| QueueHost::Shard(shard.shard)).collect()
    }

    /// Returns a host's queues that belong to persistent sessions or to shared subscriptions.
    async fn stored_mqtt_queues(&self, host: QueueHost) -> Vec<Arc<QueueSpec>> {
        let (mut found, mut next) = (Vec::new(), Some(QueueId(0)));
        while let Some(after) = next {
            let chunk: Vec<_> =
                self.catalogue().read().queues_of_host_after(host, after).take(SCAN_CHUNK).cloned().collect();
            next = chunk.last().map(|queue| queue.id);
            found.extend(chunk.into_iter().filter(|queue| is_stored(queue)));
            tokio::task::yield_now().await;
        }
        found
    }

    /// Returns the counts of a host's queues. Those that are missing have no messages and no consumers.
    async fn counts_of_host(&self, host: QueueHost) -> Result<HashMap<QueueId, Counts>, AmqpError> {
        match tokio::time::timeout(LIST_TIMEOUT, self.session(host).ask(SessionRequest::List)).await {
            Ok(Some(SessionResponse::List(all))) => {
                Ok(all.into_iter().map(|counts| (counts.queue, counts)).collect())
            }
            Ok(_) | Err(_) => {
                Err(AmqpError::new(ReplyCode::InternalError, "a shard's leader did not respond in time"))
            }
        }
    }
}
