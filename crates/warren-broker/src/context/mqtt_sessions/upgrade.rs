//! Lets the gateway convert the sessions from before log format 12, which had a default expiry.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use warren_catalogue::mqtt_sessions::{OLDER_SESSIONS, client_id};
use warren_proto::catalogue::{AlterQueue, Command};
use warren_types::{AmqpError, FieldTable, QueueSpec, ReplyCode};

use crate::context::Broker;

/// A queue, and its session's client identifier unless it belongs to a shared subscription.
type OlderQueue = (Arc<QueueSpec>, Option<String>);

#[allow(clippy::missing_errors_doc, reason = "each fails if the cluster does not respond in time")]
impl Broker {
    /// Returns the queues of the sessions and shared subscriptions that this node must convert, each with its client
    /// identifier. Returns `None` if there is nothing to do.
    pub fn older_mqtt_queues(&self) -> BoxFuture<'_, Option<Vec<OlderQueue>>> {
        Box::pin(async move {
            let last: u64 =
                self.global_parameter(OLDER_SESSIONS).filter(|_| self.maintains_sessions())?.parse().ok()?;
            let mut older = Vec::new();
            for host in self.shard_hosts() {
                let queues =
                    self.stored_mqtt_queues(host).await.into_iter().filter(|queue| queue.id.0 <= last);
                older.extend(queues.map(|queue| (Arc::clone(&queue), client_id(&queue).map(str::to_owned))));
            }
            // Their offline time is unknown, so it starts now.
            self.note_seen(older.iter().filter(|(_, id)| id.is_some()).map(|(queue, _)| queue.id).collect());
            Some(older)
        })
    }

    /// Removes the `x-expires` of a queue, unless the queue has been deleted.
    pub fn remove_queue_expiry<'a>(&'a self, queue: &'a QueueSpec) -> BoxFuture<'a, Result<(), AmqpError>> {
        Box::pin(async move {
            let (from, mut to) = (FieldTable::clone(&queue.arguments), FieldTable::default());
            for (key, value) in from.inner().iter().filter(|(key, _)| key.as_str() != "x-expires") {
                to.insert(key.clone(), value.clone());
            }
            let alter = AlterQueue { queue: queue.id, from, to, old: Vec::new(), finish: false };
            match self.change(Command::AlterQueue(alter)).await {
                Err(error) if error.code != ReplyCode::NotFound => Err(error),
                Ok(_) | Err(_) => Ok(()),
            }
        })
    }

    /// Records that all of [`Self::older_mqtt_queues`] are converted.
    pub fn finish_mqtt_upgrade(&self) -> BoxFuture<'_, Result<(), AmqpError>> {
        let clear = Command::ClearParameter {
            vhost: None,
            component: String::new(),
            name: OLDER_SESSIONS.to_owned(),
        };
        Box::pin(async move { self.change(clear).await.map(drop) })
    }
}
