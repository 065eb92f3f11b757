//! Records when the clients of sessions are connected. A client's node notes its arrival and its departure, and the
//! leaders of the queues note the clients that stay. A background task commits the notes in batches.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::debug;
use warren_catalogue::mqtt_sessions::{REFRESH_MS, client_id};
use warren_proto::catalogue::{Command, SeenQueues};
use warren_types::{QueueHost, QueueId};

use crate::context::Broker;

/// The minimum interval between two commits of a node.
const COMMIT_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of queues in one command.
const QUEUES_PER_COMMAND: usize = 4096;
/// The delay before a node's first check, in which the shards elect their leaders.
const FIRST_CHECK_DELAY: Duration = Duration::from_secs(5);

/// The queues whose clients this node has seen, until that is committed.
#[derive(Default)]
pub(crate) struct Sightings {
    pending: Mutex<BTreeSet<QueueId>>,
    added: Notify,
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
            self.sightings.pending.lock().extend(queues);
            self.sightings.added.notify_one();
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
    let Sightings { pending, added } = &broker.sightings;
    loop {
        let queues: Vec<_> = pending.lock().extract_if(.., |_| true).take(QUEUES_PER_COMMAND).collect();
        if queues.is_empty() {
            added.notified().await;
            continue;
        }
        let seen = SeenQueues { queues: queues.clone(), time: broker.majority_time() };
        if let Err(error) = broker.change(Command::RecordSeenQueues(seen)).await {
            debug!(%error, "failed to record connected MQTT clients; retrying");
            broker.note_seen(queues);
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
