//! Implements the operator interface on top of this node's state.

pub mod admin;
mod backlog;
mod backups;
mod census;
mod clients;
pub(crate) mod cluster;
mod figures;
mod groups;
mod links;
mod logins;
mod messages;
mod readiness;
mod service;
mod settings;
mod streams;
pub(crate) mod topology;
mod trace;

pub use backlog::{BacklogQueue, LinkedQueue, Put};

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use warren_catalogue::is_hidden;
use warren_proto::catalogue::Command;
use warren_proto::session::{Counts, SessionRequest, SessionResponse};
use warren_raft::Backup;
use warren_types::{QueueHost, QueueSpec};

use self::admin::{AdminError, BindingInfo, QueueInfo};
use self::readiness::Readiness;
use crate::context::Broker;

/// How long a listing waits for a leader before it shows the queue without counts.
const COUNTS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a listing waits for a leader when this node has no quorum. It is short because most leaders will
/// not respond.
const NO_QUORUM_TIMEOUT: Duration = Duration::from_millis(500);

/// The operator interface of one node.
pub(crate) struct Operator {
    broker: Arc<Broker>,
    readiness: Readiness,
    topology: topology::Topology,
    /// The backup in progress, if any.
    backup: Mutex<Option<Arc<Backup>>>,
}

impl Operator {
    pub(crate) fn new(broker: Arc<Broker>) -> Self {
        let topology = topology::Topology::new(Arc::clone(&broker));
        Self { broker, readiness: Readiness::default(), topology, backup: Mutex::default() }
    }

    pub(crate) fn topology(&self) -> &topology::Topology {
        &self.topology
    }

    /// Marks the node as draining, so that readiness checks fail from now on.
    pub(crate) fn draining(&self) {
        self.readiness.end();
    }

    fn specs(&self, vhost: Option<&str>) -> Vec<Arc<QueueSpec>> {
        let catalogue = self.broker.catalogue().read();
        let mut specs: Vec<Arc<QueueSpec>> = match vhost {
            Some(vhost) => catalogue.queues(vhost).cloned().collect(),
            None => catalogue.vhosts().flat_map(|vhost| catalogue.queues(vhost)).cloned().collect(),
        };
        // Hide the broker's own queues, such as those for direct reply-to and exchange history.
        specs.retain(|spec| !is_hidden(&spec.name));
        specs.sort_by(|a, b| (&a.vhost, &a.name).cmp(&(&b.vhost, &b.name)));
        specs
    }

    async fn ask(&self, host: QueueHost, ask: SessionRequest) -> Option<SessionResponse> {
        let is_alone = !self.broker.raft().has_majority();
        let deadline = if is_alone { NO_QUORUM_TIMEOUT } else { COUNTS_TIMEOUT };
        tokio::time::timeout(deadline, self.broker.session(host).ask(ask)).await.ok().flatten()
    }

    fn info(&self, spec: Arc<QueueSpec>, counts: Option<Counts>) -> QueueInfo {
        let leader = self.broker.queue_leader(spec.host);
        let members = match spec.host {
            QueueHost::Node(node) => vec![node],
            QueueHost::Shard(shard) => {
                let catalogue = self.broker.catalogue().read();
                catalogue.shard(shard).map(|shard| shard.replicas.clone()).unwrap_or_default()
            }
        };
        let catalogue = self.broker.catalogue().read();
        let policy = catalogue.queue_policy(&spec);
        let (user, operator) = (policy.policy.map(str::to_owned), policy.operator_policy.map(str::to_owned));
        let effective_policy = policy.definition;
        let policy_conflict = catalogue.policy_conflict(&spec);
        // Few queues have groups, so a long listing does not compute the settings of each queue.
        let may_have_groups =
            spec.arguments.contains_key("x-group-by") || effective_policy.contains_key("group-by");
        let group_by = may_have_groups.then(|| groups::group_by(&catalogue, &spec)).flatten();
        drop(catalogue);
        let online =
            members.iter().copied().filter(|node| cluster::is_reachable(&self.broker, *node)).collect();
        QueueInfo {
            ready: counts.map(|counts| counts.ready),
            unacked: counts.map(|counts| counts.unacked),
            consumers: counts.map(|counts| counts.consumers),
            ready_bytes: counts.map(|counts| counts.ready_bytes),
            unacked_bytes: counts.map(|counts| counts.unacked_bytes),
            delayed: counts.map(|counts| counts.delayed),
            detail: counts.map(|counts| counts.detail),
            total: counts.map(|counts| counts.total),
            recent: counts.map(|counts| (counts.recent, counts.recent_ms)).unwrap_or_default(),
            active: counts
                .and_then(|counts| counts.active)
                .map(|(session, subscription)| (session.0, subscription.0)),
            spec,
            leader,
            members,
            online,
            policy: user,
            operator_policy: operator,
            effective_policy,
            policy_conflict,
            group_by,
        }
    }

    fn find(&self, vhost: &str, name: &str) -> Result<Arc<QueueSpec>, AdminError> {
        self.broker.catalogue().read().queue(vhost, name).cloned().ok_or(AdminError::NotFound)
    }

    /// Refuses a binding to an exclusive queue, which belongs to one connection.
    fn check_destination_not_locked(&self, binding: &BindingInfo) -> Result<(), AdminError> {
        let queue = self.find(&binding.vhost, &binding.destination).ok().filter(|_| binding.to_queue);
        queue.map_or(Ok(()), |queue| clients::check_not_locked(&queue))
    }

    async fn change(&self, command: Command) -> Result<bool, AdminError> {
        Ok(self.broker.change(command).await?.created)
    }
}
