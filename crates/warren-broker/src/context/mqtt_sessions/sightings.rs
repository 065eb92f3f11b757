//! Records when the clients of sessions are connected. A client's node notes its arrival and its departure, and the
//! leaders of the queues note the clients that stay. A background task commits the notes in batches.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::debug;
use warren_catalogue::mqtt_sessions::{REFRESH_MS, client_id};
use warren_proto::catalogue::{Command, SeenQueues};
use warren_types::{QueueHost, QueueId, UnixMillis};

use crate::context::Broker;

/// The minimum interval between two commits of a node.
const COMMIT_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of queues in one command.
const QUEUES_PER_COMMAND: usize = 4096;
/// The delay before a node's first check, in which the shards elect their leaders.
const FIRST_CHECK_DELAY: Duration = Duration::from_secs(5);

/// The queues whose clients this node has seen, and when, until that is committed.
#[derive(Default)]
pub(crate) struct Sightings {
    pending: Mutex<BTreeMap<QueueId, UnixMillis>>,
    added: Notify,
}

impl Sightings {
    fn add(&self, queues: &[QueueId], time: UnixMillis) {
        let mut pending = self.pending.lock();
        for queue in queues {
            let latest = pending.entry(*queue).or_insert(time);
            *latest = time.max(*latest);
        }
        self.added.notify_one();
    }

    /// Takes the next batch. It has the time of its latest sighting, because its commit can come much later.
    fn take(&self) -> Option<SeenQueues> {
        let (queues, times): (Vec<_>, Vec<_>) =
            self.pending.lock().extract_if(.., |_, _| true).take(QUEUES_PER_COMMAND).unzip();
        Some(SeenQueues { queues, time: times.into_iter().max()? })
    }
}

impl Broker {
    /// Notes that the client of an MQTT session is connected. It has no effect unless the session is persistent.
    pub fn note_mqtt_client(&self, vhost: &str, client_id: &str) {
        let queues = self.catalogue().read().session_queues(vhost, client_id).map(|queue| queue.id).collect();
        self.note_seen(queues);
    }

    pub(super) fn note_seen(&self, mut queues: Vec<QueueId>) {
        if queues.is_empty() {
            return;
        }
        let now = self.majority_time();
        queues.retain(|queue| self.catalogue().read().needs_sighting(*queue, now));
        if !queues.is_empty() {
            self.sightings.add(&queues, now);
        }
    }

    /// Notes a host's sessions that have a consumer. It also starts the time of those that have none yet, such as
    /// imported ones.
    async fn note_connected_clients(&self, host: QueueHost) {
        let queues = self.stored_mqtt_queues(host).await;
        if queues.is_empty() {
            return;
        }
        let counts = self.counts_of_host(host).await.unwrap_or_default();
        for queue in queues {
            let has_consumer = counts.get(&queue.id).is_some_and(|counts| counts.consumers > 0);
            if let Some(client_id) = client_id(&queue) {
                if has_consumer {
                    self.note_mqtt_client(&queue.vhost, client_id);
                } else if self.catalogue().read().last_seen(queue.id).is_none() {
                    self.note_seen(vec![queue.id]);
                }
            }
            tokio::task::consume_budget().await;
        }
    }
}

/// Commits the sightings, and checks the shards that this node leads.
pub(in crate::context) async fn run(broker: Arc<Broker>) {
    tokio::join!(commit(&broker), check_hosts(&broker));
}

async fn commit(broker: &Broker) {
    let sightings = &broker.sightings;
    loop {
        let Some(mut seen) = sightings.take() else {
            sightings.added.notified().await;
            continue;
        };
        if let Err(error) = broker.change(Command::RecordSeenQueues(seen.clone())).await {
            debug!(%error, "failed to record connected MQTT clients; retrying");
            seen.queues.retain(|queue| broker.catalogue().read().needs_sighting(*queue, seen.time));
            sightings.add(&seen.queues, seen.time);
        }
        tokio::time::sleep(COMMIT_INTERVAL).await;
    }
}

async fn check_hosts(broker: &Broker) {
    tokio::time::sleep(FIRST_CHECK_DELAY).await;
    loop {
        for host in broker.shard_hosts().into_iter().filter(|host| broker.serves(*host)) {
            broker.note_connected_clients(host).await;
        }
        tokio::time::sleep(Duration::from_millis(REFRESH_MS)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_has_the_time_of_its_latest_sighting() {
        let sightings = Sightings::default();
        sightings.add(&[QueueId(1), QueueId(2)], UnixMillis(20));
        sightings.add(&[QueueId(1)], UnixMillis(10));
        assert_eq!(
            sightings.take(),
            Some(SeenQueues { queues: vec![QueueId(1), QueueId(2)], time: UnixMillis(20) })
        );
        assert_eq!(sightings.take(), None);
    }
}
