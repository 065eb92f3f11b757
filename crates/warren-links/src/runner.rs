//! Runs this node's share of the cluster's links. While this node leads the metadata group, it also assigns
//! links to nodes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use warren_broker::admin::{NodeInfo, Operator, ParameterRecord};
use warren_broker::interfaces::LocalClients;
use warren_broker::{Decider, ServingPeriod};
use warren_types::{NodeId, Term};

use crate::assign::{assign, unassigned};
use crate::cluster::Cluster;
use crate::desired::{DesiredLink, desired_links};
use crate::events::LinkEvents;
use crate::lease::{Lease, TAKEOVER_DELAY};
use crate::pump::LinkContext;
use crate::records::{self, Id, Records, RunnerState};
use crate::status::Status;

/// Minimum and maximum interval between two reconciliations.
const RECONCILE_INTERVAL_MIN: Duration = Duration::from_millis(50);
const RECONCILE_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// How long a node may be unreachable before its links are reassigned.
const LOST_AFTER: Duration = Duration::from_secs(2);
/// How long the records of deleted links are kept. A partitioned node has stopped its links by then.
const STALE_AFTER: Duration = Duration::from_secs(20);
/// Timeout for stopping the links when the node shuts down.
const STOP_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum number of concurrent record writes.
const CONCURRENT_WRITES: usize = 32;

/// The statuses of the links that run on this node.
type Statuses = Arc<Mutex<BTreeMap<Id, ReportedLink>>>;

struct ReportedLink {
    status: Arc<Status>,
    task: AbortHandle,
    /// The latest metadata revision at which the running link was known to match its definition.
    revision: u64,
}

/// A handle to the task that runs this node's links.
#[derive(Debug)]
pub struct Links {
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Links {
    /// Starts running links on this node.
    #[must_use]
    pub fn start(admin: Arc<Operator>, local: Arc<dyn LocalClients>) -> Self {
        let statuses = Statuses::default();
        let (reported, weak_admin) = (Arc::clone(&statuses), Arc::downgrade(&admin));
        admin.report_links(Arc::new(move || {
            let node = weak_admin.upgrade().map(|admin| admin.node_name()).unwrap_or_default();
            let reported = reported.lock();
            let reports = reported.iter().map(|(id, link)| {
                let mut report = link.status.report(&node);
                report.insert("id".to_owned(), id.short().into());
                report.insert("link".to_owned(), id.to_string().into());
                if !link.task.is_finished() {
                    report.insert("revision".to_owned(), link.revision.into());
                }
                serde_json::Value::Object(report).to_string()
            });
            reports.collect()
        }));
        let stop = CancellationToken::new();
        let task = tokio::spawn(run_while_serving(Cluster { admin, local }, statuses, stop.clone()));
        Self { stop, task }
    }

    /// Stops the links gracefully, so that other nodes can take them over at once.
    pub async fn stop(self) {
        self.stop.cancel();
        if tokio::time::timeout(STOP_TIMEOUT, self.task).await.is_err() {
            tracing::warn!("timed out stopping links; other nodes will take them over");
        }
    }
}

/// Runs a new supervisor whenever the node starts to admit clients, and stops it when the node refuses them.
async fn run_while_serving(cluster: Cluster, statuses: Statuses, stop: CancellationToken) {
    let broker = Arc::clone(cluster.local.broker());
    if stop.run_until_cancelled(broker.wait_for_role_confirmation()).await.is_none() {
        return;
    }
    while let Some(period) = stop.run_until_cancelled(broker.wait_until_serving()).await {
        let _runner = broker.register_link_runner();
        let supervisor = Supervisor {
            cluster: cluster.clone(),
            period: Arc::clone(&period),
            started: Instant::now(),
            lease: Arc::new(Lease::default()),
            statuses: Arc::clone(&statuses),
            running: BTreeMap::new(),
            metadata: Arc::default(),
            first_seen: HashMap::new(),
            term: None,
            unreachable_since: HashMap::new(),
            stale: HashMap::new(),
        };
        let (pause, mut gate) = (stop.child_token(), broker.admits_clients());
        let Some(mut task) = period.spawn(supervisor.run(pause.clone())) else { continue };
        let is_refusing = async { drop(gate.wait_for(|is_open| !is_open).await) };
        tokio::select! {
            biased;
            _ = &mut task => {}
            () = is_refusing => {
                pause.cancel();
                let _aborted = task.await;
            }
        }
        statuses.lock().clear();
    }
}

/// A link that runs on this node.
struct RunningLink {
    task: JoinHandle<Option<()>>,
    stop: CancellationToken,
    deleted: CancellationToken,
    /// Cancelled when the lease under which the link runs has ended.
    lease: CancellationToken,
    fingerprint: u64,
    /// The token of the assignment under which the link runs.
    token: String,
}

struct Supervisor {
    cluster: Cluster,
    /// The period of service that the supervisor and its links belong to.
    period: Arc<ServingPeriod>,
    started: Instant,
    lease: Arc<Lease>,
    statuses: Statuses,
    running: BTreeMap<Id, RunningLink>,
    metadata: Arc<LinkMetadata>,
    /// When this node first saw each assignment, by token.
    first_seen: HashMap<String, Instant>,
    /// The term in which this node leads the metadata group, if it does.
    term: Option<Term>,
    /// When each unreachable node was first found unreachable.
    unreachable_since: HashMap<NodeId, Instant>,
    /// When each stale record was first found stale.
    stale: HashMap<String, Instant>,
}

impl Supervisor {
    async fn run(mut self, stop: CancellationToken) {
        let (lease, admin) = (Arc::clone(&self.lease), Arc::clone(&self.cluster.admin));
        let renewal = self.period.spawn(async move { lease.renew_periodically(admin.as_ref()).await });
        let mut changes = self.cluster.admin.changes();
        while !stop.is_cancelled() {
            changes.mark_unchanged();
            if self.cluster.admin.ready().is_ok() {
                self.reconcile().await;
            }
            let waiting = async {
                tokio::time::sleep(RECONCILE_INTERVAL_MIN).await;
                // A timeout also triggers a reconciliation.
                drop(tokio::time::timeout(RECONCILE_INTERVAL_MAX, changes.changed()).await);
            };
            stop.run_until_cancelled(waiting).await;
        }
        self.shut_down().await;
        renewal.iter().for_each(JoinHandle::abort);
    }

    /// Returns this node's current metadata, or `None` if the runtime is shutting down.
    async fn read_metadata(&mut self) -> Option<Arc<LinkMetadata>> {
        if self.metadata.revision != self.cluster.admin.revision() {
            // With a federation policy for queues, this scans all queues of the virtual host.
            let reader = Arc::clone(&self.cluster.admin);
            let read = warren_broker::blocking(move || LinkMetadata::read(reader.as_ref()));
            self.metadata = Arc::new(read.await.ok()?);
        }
        Some(Arc::clone(&self.metadata))
    }

    /// Starts and stops links on this node to match the cluster's metadata.
    async fn reconcile(&mut self) {
        let admin = Arc::clone(&self.cluster.admin);
        let decider = self.cluster.local.broker().decider();
        // Observations from another term, or from a partition of this node, are not valid.
        if std::mem::replace(&mut self.term, decider.as_ref().map(Decider::term)) != self.term {
            self.unreachable_since.clear();
            self.stale.clear();
        }
        let Some(metadata) = self.read_metadata().await else { return };
        let LinkMetadata { records, desired, .. } = metadata.as_ref();
        if metadata.is_idle() && self.running.is_empty() {
            return;
        }
        let nodes = admin.nodes();
        if let Some(decider) = &decider {
            self.assign_links(decider, &nodes, &metadata).await;
        }
        let Some(this) = nodes.iter().find(|node| node.this).map(|node| node.id) else { return };
        self.reap(records).await;
        let mut starts = Vec::new();
        let mut updates = Vec::new();
        let own_assignment =
            |link: &Id| records.assignments.get(link).filter(|assignment| assignment.node == this);
        for (id, running) in &self.running {
            if desired.get(id).is_none_or(DesiredLink::has_ended) {
                running.deleted.cancel();
            }
            let is_same = desired.get(id).is_some_and(|link| link.fingerprint == running.fingerprint)
                && own_assignment(id).is_some_and(|assignment| assignment.token == running.token);
            if !is_same {
                running.stop.cancel();
            } else if !running.stop.is_cancelled()
                && let Some(link) = self.statuses.lock().get_mut(id)
            {
                link.revision = metadata.revision;
            }
        }
        let mut first_seen = HashMap::new();
        for id in desired.keys() {
            let Some(assignment) = own_assignment(id) else { continue };
            let token = &assignment.token;
            let since = self.first_seen.get(token).copied().unwrap_or_else(Instant::now);
            first_seen.insert(token.clone(), since);
            if self.running.contains_key(id) {
                continue;
            }
            let runner = RunnerState { token: token.clone(), has_stopped: false };
            if records.runners.get(id) == Some(&runner) {
                starts.push((id, token));
            } else if records.can_start_immediately(id, assignment) || since.elapsed() >= TAKEOVER_DELAY {
                updates.push(records::runner(id, &runner));
            }
        }
        self.first_seen = first_seen;
        if !starts.is_empty() && (self.lease.is_valid() || self.lease.renew(admin.as_ref()).await) {
            // Meanwhile, a link may have been reassigned, changed or deleted. One that finishes deletes itself.
            let Some(fresh) = self.read_metadata().await else { return };
            for (id, token) in starts {
                let assignment = fresh.records.assignments.get(id);
                if assignment.is_some_and(|now| now.node == this && now.token == *token)
                    && let Some(link) = fresh.desired.get(id)
                {
                    self.start_link(id.clone(), token.clone(), link.clone());
                }
            }
        }
        write(admin.as_ref(), updates).await;
    }

    fn start_link(&mut self, id: Id, token: String, link: DesiredLink) {
        let events =
            LinkEvents { broker: Arc::clone(self.cluster.local.broker()), id: id.short().to_owned() };
        let status = Arc::new(link.status().with_events(events));
        let (stop, deleted) = (CancellationToken::new(), CancellationToken::new());
        let context = LinkContext {
            stop: stop.clone(),
            changes: self.cluster.admin.changes(),
            lease: Arc::clone(&self.lease),
            deleted: deleted.clone(),
            starts_slowly: false,
        };
        let (fingerprint, has_ended) = (link.fingerprint, link.has_ended());
        let future = link.run(self.cluster.clone(), Arc::clone(&status), context);
        let lease = self.lease.token();
        let Some(task) = self.period.spawn(lease.clone().run_until_cancelled_owned(future)) else { return };
        let reported = ReportedLink { status, task: task.abort_handle(), revision: self.metadata.revision };
        if !has_ended {
            self.statuses.lock().insert(id.clone(), reported);
        }
        self.running.insert(id, RunningLink { task, stop, deleted, lease, fingerprint, token });
    }

    /// Removes links that have ended, and records their state for the nodes that take them over.
    async fn reap(&mut self, records: &Records) {
        let ended: Vec<Id> = self
            .running
            .iter()
            .filter(|(_, running)| running.task.is_finished())
            .map(|(id, _)| id.clone())
            .collect();
        let mut updates = Vec::new();
        for id in ended {
            let reported = self.statuses.lock().remove(&id);
            if let Some(link) = reported {
                link.status.set_removed();
            }
            let Some(running) = self.running.remove(&id) else { continue };
            let is_reassigned =
                records.assignments.get(&id).is_some_and(|assignment| assignment.token != running.token);
            // After the lease has ended, the next node starts the link without waiting for this record.
            if is_reassigned && !running.lease.is_cancelled() && self.lease.is_valid() {
                updates.push(records::runner(&id, &RunnerState { token: running.token, has_stopped: true }));
            }
        }
        write(self.cluster.admin.as_ref(), updates).await;
    }

    /// Assigns links to nodes, and removes the records of deleted links.
    async fn assign_links(&mut self, decider: &Decider, nodes: &[NodeInfo], metadata: &LinkMetadata) {
        let admin = Arc::clone(&self.cluster.admin);
        let LinkMetadata { records, desired, .. } = metadata;
        let now = Instant::now();
        let is_available = |node: &NodeInfo| node.running && node.duty == "full";
        self.unreachable_since.retain(|id, _| nodes.iter().any(|node| node.id == *id && !node.running));
        let mut lost: BTreeSet<NodeId> =
            records.assignments.values().map(|assignment| assignment.node).collect();
        lost.retain(|id| match nodes.iter().find(|node| node.id == *id) {
            None => true,
            Some(node) if !node.running => {
                now - *self.unreachable_since.entry(*id).or_insert(now) >= LOST_AFTER
                    || has_stopped(records, *id)
            }
            Some(node) => !is_available(node),
        });
        let unassigned = unassigned(desired.keys(), records, &lost);
        if !unassigned.is_empty() {
            let responsive: BTreeSet<NodeId> =
                admin.link_reports().await.into_iter().map(|(node, _)| node).collect();
            let available = nodes.iter().filter(|node| is_available(node) && responsive.contains(&node.id));
            let available = available.map(|node| node.id).collect();
            let token = || {
                let random = std::collections::hash_map::RandomState::new().build_hasher().finish();
                format!("{random:016x}")
            };
            let assigned = assign(&unassigned, records, &available, token);
            let assignments =
                assigned.iter().map(|(id, assigned)| records::assignment(id, assigned)).collect();
            for records in [self.stopped_by_promotion(&unassigned, nodes, records), assignments] {
                // The next reconciliation retries a failed write.
                let write = async |record| _ = decider.set_parameter(record).await;
                stream::iter(records).for_each_concurrent(CONCURRENT_WRITES, write).await;
            }
        }
        let since = |name: &String| (name.clone(), *self.stale.get(name).unwrap_or(&now));
        self.stale = metadata.stale.iter().map(since).collect();
        let old = self.stale.iter().filter(|(_, since)| now - **since >= STALE_AFTER);
        for name in old.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            if !decider.clear_parameter(name).await {
                break;
            }
        }
    }

    /// Returns records that mark the links of the former primary's nodes as stopped, so that they start here without
    /// the takeover delay. That delay waits for a lease to expire, and the other cluster's leases do not depend on this
    /// cluster's metadata.
    fn stopped_by_promotion(
        &self,
        links: &[Id],
        nodes: &[NodeInfo],
        records: &Records,
    ) -> Vec<ParameterRecord> {
        if self.period.number() == 0 || self.started.elapsed() >= TAKEOVER_DELAY {
            return Vec::new();
        }
        let stopped = |link: &Id| {
            let assignment = records.assignments.get(link)?;
            let state = RunnerState { token: assignment.token.clone(), has_stopped: true };
            nodes.iter().all(|node| node.id != assignment.node).then(|| records::runner(link, &state))
        };
        links.iter().filter_map(stopped).collect()
    }

    /// Stops all links gracefully and records their state, so that other nodes can take them over.
    async fn shut_down(&mut self) {
        self.running.values().for_each(|running| running.stop.cancel());
        let mut updates = Vec::new();
        for (id, running) in std::mem::take(&mut self.running) {
            // A link that panicked has ended, too.
            drop(running.task.await);
            if !running.lease.is_cancelled() && self.lease.is_valid() {
                updates.push(records::runner(&id, &RunnerState { token: running.token, has_stopped: true }));
            }
        }
        write(self.cluster.admin.as_ref(), updates).await;
    }
}

/// A snapshot of the link-related parts of the cluster's metadata.
#[derive(Default)]
struct LinkMetadata {
    /// The metadata revision. The snapshot is at least as new as this revision.
    revision: u64,
    records: Records,
    /// The links that should be running.
    desired: BTreeMap<Id, DesiredLink>,
    /// The names of records whose link or parameter was deleted.
    stale: Vec<String>,
}

impl LinkMetadata {
    fn read(admin: &Operator) -> Self {
        // The revision is read first, so a concurrent change causes another read.
        let revision = admin.revision();
        let parameters = admin.parameters();
        let records = Records::read(&parameters);
        let mut desired = desired_links(admin, &parameters, &records);
        for link in parameters.iter().filter_map(records::claimant) {
            desired.entry(link.clone()).or_insert_with(|| DesiredLink::cleanup(link));
        }
        let parameter_ids = parameters.iter().filter_map(records::owner_ids).flatten();
        let stale = records::stale(&parameters, &desired.keys().cloned().collect(), &parameter_ids.collect());
        Self { revision, records, desired, stale }
    }

    /// Whether the cluster has no links to run and no stale records to remove.
    fn is_idle(&self) -> bool {
        self.desired.is_empty() && self.stale.is_empty()
    }
}

/// Whether the node shut down gracefully and stopped all of its links.
fn has_stopped(records: &Records, node: NodeId) -> bool {
    let mut own = records.assignments.iter().filter(|(_, assignment)| assignment.node == node);
    own.all(|(id, assignment)| {
        records.runners.get(id).is_some_and(|runner| runner.has_stopped && runner.token == assignment.token)
    })
}

/// Writes records concurrently. The next reconciliation retries a failed write.
async fn write(admin: &Operator, records: Vec<ParameterRecord>) {
    stream::iter(records)
        .for_each_concurrent(CONCURRENT_WRITES, async |record| {
            if let Err(error) = admin.set_parameter(record).await {
                tracing::debug!(%error, "failed to write a link record");
            }
        })
        .await;
}
