//! Removes the former default expiry of one day from the sessions that were stored before log format 12. An MQTT 3
//! client could neither ask for it nor be told of it. An MQTT 5.0 session keeps the interval that its client was told.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tracing::{info, warn};
use warren_broker::{Broker, Journals};
use warren_mqtt::connection::Settings;
use warren_mqtt::is_from_mqtt_5;
use warren_mqtt::stored::names;
use warren_types::table::integer;
use warren_types::{AmqpError, QueueSpec};

const FORMER_DEFAULT_MS: i64 = 86_400_000;
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The number of queues that are converted at a time. Their commands share a disk sync.
const CONCURRENCY: usize = 256;

/// Waits for the log format, and converts the sessions. Another node continues if this one fails.
pub(super) async fn run(broker: Arc<Broker>, settings: Arc<Settings>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Some(mut queues) = broker.older_mqtt_queues().await else { continue };
        if settings.session_expiry_max_s.is_some() {
            queues.clear();
        }
        let conversions =
            stream::iter(queues).map(|(queue, client_id)| convert(&broker, &settings, queue, client_id));
        let result = match conversions.buffer_unordered(CONCURRENCY).try_collect::<()>().await {
            Ok(()) => broker.finish_mqtt_upgrade().await,
            Err(error) => Err(error),
        };
        match result {
            Ok(()) => info!("converted the MQTT sessions of the previous release"),
            Err(error) => {
                warn!(%error, "failed to convert the MQTT sessions of the previous release; retrying")
            }
        }
    }
}

/// Converts a queue of a session, or of a shared subscription if there is no `client_id`.
async fn convert(
    broker: &Arc<Broker>,
    settings: &Settings,
    queue: Arc<QueueSpec>,
    client_id: Option<String>,
) -> Result<(), AmqpError> {
    let journals = Journals::new(broker, &queue.vhost);
    let names = client_id.iter().flat_map(|client_id| names::session_queues(client_id));
    let bindings: Vec<_> = names
        .filter_map(|name| journals.find(&name).ok())
        .flat_map(|queue| broker.queue_bindings(&queue, None))
        .collect();
    // A session does not store its version. In doubt, it is kept.
    if bindings.iter().any(|binding| is_from_mqtt_5(binding, settings.sparkplug)) {
        return Ok(());
    }
    let timer = client_id.and_then(|client_id| journals.find(&format!("{}{client_id}", names::EXPIRY)).ok());
    match (queue.arguments.inner().get("x-expires").and_then(integer), timer) {
        (Some(FORMER_DEFAULT_MS), _) => broker.remove_queue_expiry(&queue).await,
        // An upgraded node has created the session, and an older one has applied its default later.
        (None, Some(timer)) => journals.delete(&timer).await,
        (Some(_), _) | (None, None) => Ok(()),
    }
}
