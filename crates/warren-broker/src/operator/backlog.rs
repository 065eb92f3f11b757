//! Inserts another broker's messages into a local queue, ahead of the messages that local clients publish.
//! Migration uses this to move a queue without downtime.

use std::sync::Arc;

use warren_api::calls::{Release, Released};
use warren_catalogue::{queue_settings, settings_under_policy};
use warren_proto::catalogue::{BindingRecord, ExchangeRecord};
use warren_types::tally::{Taken, Tally};
use warren_types::{Message, QueueSettings, QueueSpec, SessionPublish};

use super::admin::AdminError;
use super::calls::call_leader;
use crate::connections::registry::Outcome;
use crate::context::Broker;
use crate::publishing::publisher::InternalPublisher;

/// The outcome of [`BacklogQueue::put`] for one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Put {
    /// The sequence number that [`BacklogQueue::put`] assigned to the message.
    pub number: u64,
    /// Whether the queue has stored the message. If not, the message must be sent again.
    pub is_stored: bool,
}

/// The definition of a queue that is being migrated from another broker.
#[derive(Clone, Debug)]
pub struct LinkedQueue {
    /// The queue's declaration.
    pub spec: Arc<QueueSpec>,
    /// The queue's effective settings, from its arguments and policies.
    pub settings: QueueSettings,
}

/// A handle to a local queue that receives the backlog of another broker's queue.
pub struct BacklogQueue {
    broker: Arc<Broker>,
    vhost: String,
    name: String,
    migration: u64,
    publisher: InternalPublisher,
}

impl BacklogQueue {
    /// Creates a handle for the named queue, which does not have to exist yet. `migration` identifies the migration.
    #[must_use]
    pub fn new(broker: &Arc<Broker>, vhost: &str, name: &str, migration: u64) -> Self {
        let publisher = InternalPublisher::new(&broker.sessions);
        let (broker, vhost, name) = (Arc::clone(broker), vhost.to_owned(), name.to_owned());
        Self { broker, vhost, name, migration, publisher }
    }

    fn spec(&self) -> Result<Arc<QueueSpec>, AdminError> {
        let catalogue = self.broker.catalogue().read();
        // Ignore an exclusive queue of the same name. It belongs to another client, and the messages would be
        // lost when it is deleted.
        let shared = catalogue.queue(&self.vhost, &self.name).filter(|spec| spec.exclusive.is_none());
        shared.cloned().ok_or(AdminError::NotFound)
    }

    /// Returns the queue's definition, or `None` if the queue does not exist.
    #[must_use]
    pub fn definition(&self) -> Option<LinkedQueue> {
        let spec = self.spec().ok()?;
        let settings = queue_settings(&self.broker.catalogue().read().effective_arguments(&spec));
        Some(LinkedQueue { spec, settings })
    }

    /// The queue's bindings, each with its source exchange.
    #[must_use]
    pub fn bindings(&self) -> Vec<(BindingRecord, ExchangeRecord)> {
        let Ok(spec) = self.spec() else { return Vec::new() };
        let catalogue = self.broker.catalogue().read();
        let with_source = |binding: BindingRecord| {
            let source = catalogue.exchange(&self.vhost, &binding.source)?.clone();
            Some((binding, source))
        };
        catalogue.bindings_of_queue(spec.id).filter_map(with_source).collect()
    }

    /// Returns the value of a global parameter, as JSON. This is cheaper than listing all parameters, since
    /// there is one for each migrated queue.
    #[must_use]
    pub fn global_parameter(&self, name: &str) -> Option<String> {
        self.broker.catalogue().read().global_parameter(name).map(str::to_owned)
    }

    /// Releases the messages that the queue held back in `snapshot` (0 for none), and takes the next
    /// snapshot. A stale snapshot is ignored.
    ///
    /// # Errors
    /// Returns [`AdminError`] if the queue does not exist or has no leader.
    pub async fn release(&self, snapshot: u64) -> Result<Released, AdminError> {
        self.request(snapshot, None).await
    }

    /// Commits the link's count, unless a higher one is stored. Returns the counts before the change, or `None` if the
    /// queue's leader is still loading them.
    ///
    /// # Errors
    /// Returns [`AdminError`] if the queue does not exist or has no leader.
    pub async fn record_taken(&self, taken: Taken) -> Result<Option<Tally>, AdminError> {
        Ok(self.request(0, Some(taken)).await?.tally)
    }

    /// Returns the queue's settings including those that the migration suspends here, such as message groups.
    #[must_use]
    pub fn unsuspended_settings(&self, spec: &QueueSpec) -> QueueSettings {
        settings_under_policy(&spec.arguments, &self.broker.catalogue().read().queue_policy(spec).definition)
    }

    async fn request(&self, snapshot: u64, taken: Option<Taken>) -> Result<Released, AdminError> {
        let spec = self.spec()?;
        let request = Release { queue: spec.id, snapshot, migration: self.migration, taken };
        call_leader(&self.broker, spec.host, &request).await
    }

    /// Returns whether a resource alarm blocks publishers to the queue. If so, the caller should not send
    /// more messages.
    #[must_use]
    pub fn is_blocked(&self) -> bool {
        self.spec().is_ok_and(|spec| self.broker.alarms.blocks(spec.host))
    }

    /// Sends messages in order, and returns the number assigned to the first one. [`Self::results`] reports
    /// their outcomes.
    ///
    /// # Errors
    /// Returns [`AdminError`] if the queue does not exist, in which case nothing was sent.
    pub async fn put(&mut self, messages: Vec<Message>) -> Result<u64, AdminError> {
        let spec = self.spec()?;
        let first = self.publisher.next_number();
        for mut message in messages {
            warren_message::Lineage::remove_forged(&mut message.properties);
            let queues = vec![spec.id];
            let publish = SessionPublish { queues, message, is_backlog: true, ..SessionPublish::default() };
            self.publisher.add(vec![(spec.host, publish)]);
        }
        self.publisher
            .send()
            .await
            .ok_or_else(|| AdminError::Unavailable("the node is stopping".to_owned()))?;
        Ok(first)
    }

    /// Waits for the next results, which arrive in no particular order. Returns an empty list if the node is
    /// stopping. Cancel safe.
    pub async fn results(&self) -> Vec<Put> {
        let completed = self.publisher.completed().await.unwrap_or_default().into_iter();
        completed.map(|(number, outcomes)| Put { number, is_stored: outcomes == [Outcome::Stored] }).collect()
    }
}
