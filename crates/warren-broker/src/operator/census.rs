//! Implements [`Census`]: counts all queues, processing each host's response as it arrives.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use warren_proto::session::{SessionRequest, SessionResponse};
use warren_types::{QueueHost, QueueSpec};

use super::Operator;
use super::admin::{Census, Counts, QueueInfo};

/// Timeout for a host's response. It is short so that the management UI can still show the other hosts'
/// counts during a failover.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Number of queues that are looked up each time the catalogue lock is held.
const LOOKUP_BATCH_SIZE: usize = 1_000;

#[async_trait]
impl Census for Operator {
    fn revision(&self) -> u64 {
        self.broker.catalogue().read().revision()
    }

    async fn counts(&self, hosts: &[QueueHost], take: &mut (dyn FnMut(Counts) + Send)) -> Vec<QueueHost> {
        let ask = |host: QueueHost| async move {
            let asked = self.broker.session(host);
            (
                host,
                tokio::time::timeout(RESPONSE_TIMEOUT, asked.ask(SessionRequest::List)).await.ok().flatten(),
            )
        };
        let mut answers: FuturesUnordered<_> = hosts.iter().copied().map(ask).collect();
        let mut answered = Vec::new();
        while let Some((host, answer)) = answers.next().await {
            if let Some(SessionResponse::List(counts)) = answer {
                answered.push(host);
                counts.into_iter().for_each(&mut *take);
            }
        }
        answered
    }

    fn spec(&self, vhost: &str, name: &str) -> Option<Arc<QueueSpec>> {
        self.find(vhost, name).ok()
    }

    fn have_dead_letter_exchange(&self, specs: &[Arc<QueueSpec>]) -> Vec<bool> {
        let mut found = Vec::with_capacity(specs.len());
        // Releases the lock between chunks, so that catalogue changes are not starved.
        for part in specs.chunks(LOOKUP_BATCH_SIZE) {
            let catalogue = self.broker.catalogue().read();
            found.extend(part.iter().map(|spec| {
                spec.arguments.contains_key("x-dead-letter-exchange")
                    || catalogue.queue_policy(spec).definition.contains_key("dead-letter-exchange")
            }));
        }
        found
    }

    fn queue_info_without_counts(&self, spec: &Arc<QueueSpec>) -> QueueInfo {
        self.info(Arc::clone(spec), None)
    }
}
