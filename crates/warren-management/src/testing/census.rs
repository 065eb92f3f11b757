//! Queue statistics for the fake broker.

use std::sync::Arc;

use async_trait::async_trait;
use warren_broker::admin::{Admin as _, Census, Counts, QueueInfo};
use warren_types::{QueueHost, QueueSpec};

use super::FakeBroker;
use super::admin::queue;

#[async_trait]
impl Census for FakeBroker {
    fn revision(&self) -> u64 {
        1
    }

    async fn counts(&self, hosts: &[QueueHost], take: &mut (dyn FnMut(Counts) + Send)) -> Vec<QueueHost> {
        for queue in self.queues(None).await {
            if let (Some(ready), Some(unacked)) = (queue.ready, queue.unacked) {
                take(Counts {
                    queue: queue.spec.id,
                    ready,
                    unacked,
                    consumers: queue.consumers.unwrap_or_default(),
                    total: queue.total.unwrap_or_default(),
                    recent: queue.recent.0,
                    recent_ms: queue.recent.1,
                    ..Counts::default()
                });
            }
        }
        // Simulate an unresponsive host for the queue `orphan`.
        hosts.iter().copied().filter(|host| *host != UNRESPONSIVE_HOST).collect()
    }

    fn spec(&self, vhost: &str, name: &str) -> Option<Arc<QueueSpec>> {
        self.queue_specs(Some(vhost)).into_iter().find(|spec| *spec.name == *name)
    }

    fn have_dead_letter_exchange(&self, specs: &[Arc<QueueSpec>]) -> Vec<bool> {
        specs.iter().map(|spec| *spec.name == *"theirs").collect()
    }

    fn queue_info_without_counts(&self, spec: &Arc<QueueSpec>) -> QueueInfo {
        queue(&spec.vhost, &spec.name, None, None)
    }
}

/// The host of the queue `orphan`.
pub(super) const UNRESPONSIVE_HOST: QueueHost = QueueHost::Shard(warren_types::ShardId(2));
