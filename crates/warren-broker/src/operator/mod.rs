//! The queries and operations of the HTTP API and of links. Each module adds one subject's methods to [`Operator`].

pub mod admin;
mod alterations;
mod backlog;
mod backups;
pub(crate) mod calls;
mod census;
mod clients;
pub(crate) mod cluster;
mod compaction;
mod copies;
mod diagnostics;
mod figures;
mod find;
mod groups;
mod history;
mod history_replay;
mod import;
mod joining;
mod links;
mod logins;
pub(crate) mod membership;
mod messages;
pub(crate) mod node_requests;
mod passwords;
mod plans;
mod preview;
mod queue_export;
mod queue_import;
mod reader;
pub(crate) mod readiness;
mod replay;
mod replay_producers;
mod replica_counts;
mod service;
mod settings;
mod shard_details;
mod shard_recovery;
mod standby;
mod streams;
pub(crate) mod timelines;
pub(crate) mod topology;
mod trace;
mod undelete;
mod unshipped;

pub use backlog::{BacklogQueue, LinkedQueue, Put};
pub use copies::{CopiesForecast, QueueCopiesChange};
pub use plans::Pinned;
pub use reader::CatalogueReader;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use warren_proto::catalogue::Command;
use warren_proto::session::{SessionRequest, SessionResponse};
use warren_raft::Backup;
use warren_types::{QueueHost, QueueSpec};

use self::admin::{AdminError, BindingInfo};
use self::readiness::Readiness;
use crate::context::Broker;
use crate::standby::state::StandbyNode;

/// How long a listing waits for a leader before it shows the queue without counts.
const COUNTS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a listing waits for a leader when this node has no quorum. It is short because most leaders will
/// not respond.
const NO_QUORUM_TIMEOUT: Duration = Duration::from_millis(500);

/// The operator interface of one node.
pub struct Operator {
    broker: Arc<Broker>,
    standby: Arc<StandbyNode>,
    reader: Arc<CatalogueReader>,
    readiness: Readiness,
    topology: topology::Topology,
    /// The backup in progress, if any.
    backup: Mutex<Option<Arc<Backup>>>,
}

impl Operator {
    pub(crate) fn new(broker: Arc<Broker>, standby: Arc<StandbyNode>) -> Self {
        let topology = topology::Topology::new(Arc::clone(&broker));
        let reader = Arc::new(CatalogueReader::new(Arc::clone(&broker)));
        Self { broker, standby, reader, readiness: Readiness::default(), topology, backup: Mutex::default() }
    }

    pub(crate) fn topology(&self) -> &topology::Topology {
        &self.topology
    }

    /// Marks the node as draining, so that readiness checks fail from now on.
    pub(crate) fn draining(&self) {
        self.readiness.end();
    }

    /// Returns how long a request waits for a queue's leader.
    fn leader_timeout(&self) -> Duration {
        if self.broker.raft().has_majority() { COUNTS_TIMEOUT } else { NO_QUORUM_TIMEOUT }
    }

    async fn ask(&self, host: QueueHost, ask: SessionRequest) -> Option<SessionResponse> {
        tokio::time::timeout(self.leader_timeout(), self.broker.session(host).ask(ask)).await.ok().flatten()
    }

    fn find(&self, vhost: &str, name: &str) -> Result<Arc<QueueSpec>, AdminError> {
        self.broker.catalogue().read().queue(vhost, name).cloned().ok_or(AdminError::NotFound)
    }

    /// Refuses a binding to an exclusive queue, which belongs to one connection.
    fn check_destination_not_locked(&self, binding: &BindingInfo) -> Result<(), AdminError> {
        let queue = self.find(&binding.vhost, &binding.destination).ok().filter(|_| binding.to_queue);
        queue.map_or(Ok(()), |queue| clients::check_not_locked(&queue))
    }

    fn change(&self, command: Command) -> BoxFuture<'_, Result<bool, AdminError>> {
        Box::pin(async move { Ok(self.broker.change(command).await?.created) })
    }
}
