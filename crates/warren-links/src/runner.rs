//! Runs this node's share of the cluster's links, and hands links out while this node leads the metadata
//! group.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use warren_broker::admin::{Admin, NodeInfo, ParameterRecord};
use warren_gateway::LocalClients;
use warren_types::NodeId;

use crate::assign::{assign, homeless};
use crate::cluster::Cluster;
use crate::lease::{Lease, OTHERS_WAIT};
use crate::pump::Around;
use crate::records::{self, Id, Records, Runner};
use crate::status::Status;
use crate::wanted::{Wanted, parameter_id, wanted};

/// Shortest and longest time between two looks at the definitions.
const LOOK_LEAST: Duration = Duration::from_millis(50);
const LOOK_MOST: Duration = Duration::from_secs(1);
/// How long a node may be out of contact before its links go to others.
const LOST_AFTER: Duration = Duration::from_secs(2);
/// How long records of deleted links are kept: a runner that is cut off has stopped by then.
const STALE_AFTER: Duration = Duration::from_secs(20);
/// How long links may take to stop with the node.
const STOP_DEADLINE: Duration = Duration::from_secs(8);
/// Changes of records that are under way at once.
const WRITES: usize = 32;

/// The states of the links that run here, for reports.
type Statuses = Arc<Mutex<BTreeMap<Id, Arc<Status>>>>;

/// The links of a node.
#[derive(Debug)]
pub struct Links {
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Links {
    /// Runs links on this node from now on.
    #[must_use]
    pub fn start(admin: Arc<dyn Admin>, local: LocalClients) -> Self {
        let statuses = Statuses::default();
        let (shown, named) = (Arc::clone(&statuses), Arc::downgrade(&admin));
        admin.report_links(Arc::new(move || {
            let node = named.upgrade().map(|admin| admin.node_name()).unwrap_or_default();
            let shown = shown.lock();
            let reports = shown.iter().map(|(id, status)| {
                let mut report = status.report(&node);
                report.insert("id".to_owned(), id.short().into());
                report.insert("link".to_owned(), id.to_string().into());
                serde_json::Value::Object(report).to_string()
            });
            reports.collect()
        }));
        let stop = CancellationToken::new();
        let runner = Node {
            cluster: Cluster { admin, local },
            lease: Arc::new(Lease::default()),
            statuses,
            running: BTreeMap::new(),
            known: Arc::default(),
            seen: HashMap::new(),
            missing: HashMap::new(),
            stale: HashMap::new(),
        };
        let task = tokio::spawn(runner.run(stop.clone()));
        Self { stop, task }
    }

    /// Stops the links in order, so that other nodes go on with them at once.
    pub async fn stop(self) {
        self.stop.cancel();
        if tokio::time::timeout(STOP_DEADLINE, self.task).await.is_err() {
            tracing::warn!("timed out stopping links; other nodes will take them over");
        }
    }
}

/// A link that runs here.
struct Running {
    task: JoinHandle<Option<()>>,
    stop: CancellationToken,
    gone: CancellationToken,
    /// Cancelled if the lease under which it runs has ended.
    lease: CancellationToken,
    fingerprint: u64,
    /// The token of the assignment that it runs under.
    token: String,
}

struct Node {
    cluster: Cluster,
    lease: Arc<Lease>,
    statuses: Statuses,
    running: BTreeMap<Id, Running>,
    known: Arc<Known>,
    /// Since when this node knows an assignment, by its token.
    seen: HashMap<String, Instant>,
    /// Since when a node is out of contact.
    missing: HashMap<NodeId, Instant>,
    /// Since when a record belongs to nothing.
    stale: HashMap<String, Instant>,
}

impl Node {
    async fn run(mut self, stop: CancellationToken) {
        let (lease, admin) = (Arc::clone(&self.lease), Arc::clone(&self.cluster.admin));
        let keeping = tokio::spawn(async move { lease.keep(admin.as_ref()).await });
        let mut changes = self.cluster.admin.changes();
        while !stop.is_cancelled() {
            changes.mark_unchanged();
            if self.cluster.admin.ready().is_ok() {
                self.look().await;
            }
            let waiting = async {
                tokio::time::sleep(LOOK_LEAST).await;
                // A timeout is as good as a change.
                drop(tokio::time::timeout(LOOK_MOST, changes.changed()).await);
            };
            stop.run_until_cancelled(waiting).await;
        }
        self.leave().await;
        keeping.abort();
    }

    /// Brings what runs here in line with what the cluster wants.
    async fn look(&mut self) {
        let admin = Arc::clone(&self.cluster.admin);
        if self.known.revision != admin.revision() {
            self.known = Arc::new(Known::read(admin.as_ref()));
        }
        let known = Arc::clone(&self.known);
        let Known { records, wanted, .. } = known.as_ref();
        if known.is_idle() && self.running.is_empty() {
            return;
        }
        let nodes = admin.nodes();
        if nodes.iter().any(|node| node.this && node.metadata_leader) {
            self.lead(&nodes, &known).await;
        }
        let Some(this) = nodes.iter().find(|node| node.this).map(|node| node.id) else { return };
        self.reap(records).await;
        let mut starts = Vec::new();
        let mut notes = Vec::new();
        let is_mine = |link: &Id| records.assignments.get(link).filter(|assignment| assignment.node == this);
        for (id, running) in &self.running {
            if !wanted.contains_key(id) {
                running.gone.cancel();
            }
            let is_same = wanted.get(id).is_some_and(|link| link.fingerprint == running.fingerprint)
                && is_mine(id).is_some_and(|assignment| assignment.token == running.token);
            if !is_same {
                running.stop.cancel();
            }
        }
        let mut seen = HashMap::new();
        for (id, link) in wanted {
            let Some(assignment) = is_mine(id) else { continue };
            let token = &assignment.token;
            let since = self.seen.get(token).copied().unwrap_or_else(Instant::now);
            seen.insert(token.clone(), since);
            if self.running.contains_key(id) {
                continue;
            }
            let runner = Runner { token: token.clone(), has_left: false };
            if records.runners.get(id) == Some(&runner) {
                starts.push((id.clone(), token.clone(), link.clone()));
            } else if records.is_free(id, assignment) || since.elapsed() >= OTHERS_WAIT {
                notes.push(records::runner(id, &runner));
            }
        }
        self.seen = seen;
        if !starts.is_empty() && (self.lease.is_valid() || self.lease.renew(admin.as_ref()).await) {
            // What was read before the lease may be older than it.
            let fresh = Records::read(&admin.parameters());
            for (id, token, link) in starts {
                if fresh.assignments.get(&id).is_some_and(|now| now.node == this && now.token == token) {
                    self.begin(id, token, link);
                }
            }
        }
        write(admin.as_ref(), notes).await;
    }

    fn begin(&mut self, id: Id, token: String, link: Wanted) {
        let status = Arc::new(link.status());
        self.statuses.lock().insert(id.clone(), Arc::clone(&status));
        let (stop, gone) = (CancellationToken::new(), CancellationToken::new());
        let around = Around {
            stop: stop.clone(),
            changes: self.cluster.admin.changes(),
            lease: Arc::clone(&self.lease),
            gone: gone.clone(),
        };
        let fingerprint = link.fingerprint;
        let working = link.run(self.cluster.clone(), status, around);
        let lease = self.lease.token();
        let task = tokio::spawn(lease.clone().run_until_cancelled_owned(working));
        self.running.insert(id, Running { task, stop, gone, lease, fingerprint, token });
    }

    /// Forgets links that have ended, and says so to the node that goes on with them.
    async fn reap(&mut self, records: &Records) {
        let ended: Vec<Id> = self
            .running
            .iter()
            .filter(|(_, running)| running.task.is_finished())
            .map(|(id, _)| id.clone())
            .collect();
        let mut notes = Vec::new();
        for id in ended {
            self.statuses.lock().remove(&id);
            let Some(running) = self.running.remove(&id) else { continue };
            let is_followed =
                records.assignments.get(&id).is_some_and(|assignment| assignment.token != running.token);
            // If the lease has ended, the other node does not wait for word: it has begun, or is about to.
            if is_followed && !running.lease.is_cancelled() && self.lease.is_valid() {
                notes.push(records::runner(&id, &Runner { token: running.token, has_left: true }));
            }
        }
        write(self.cluster.admin.as_ref(), notes).await;
    }

    /// Gives links to nodes, and removes records of links that are gone.
    async fn lead(&mut self, nodes: &[NodeInfo], known: &Known) {
        let admin = Arc::clone(&self.cluster.admin);
        let Known { records, wanted, .. } = known;
        let now = Instant::now();
        let is_able = |node: &NodeInfo| node.running && node.duty == "full";
        self.missing.retain(|id, _| nodes.iter().any(|node| node.id == *id && !node.running));
        let mut lost: BTreeSet<NodeId> =
            records.assignments.values().map(|assignment| assignment.node).collect();
        lost.retain(|id| match nodes.iter().find(|node| node.id == *id) {
            None => true,
            Some(node) if !node.running => {
                now - *self.missing.entry(*id).or_insert(now) >= LOST_AFTER || has_left(records, *id)
            }
            Some(node) => !is_able(node),
        });
        let homeless = homeless(wanted.keys(), records, &lost);
        if !homeless.is_empty() {
            let answering: BTreeSet<NodeId> =
                admin.link_reports().await.into_iter().map(|(node, _)| node).collect();
            let able = nodes.iter().filter(|node| is_able(node) && answering.contains(&node.id));
            let able = able.map(|node| node.id).collect();
            let token = || {
                let chance = std::collections::hash_map::RandomState::new().build_hasher().finish();
                format!("{chance:016x}")
            };
            let given = assign(&homeless, records, &able, token);
            write(&*admin, given.iter().map(|(id, given)| records::assignment(id, given)).collect()).await;
        }
        let since = |name: &String| (name.clone(), *self.stale.get(name).unwrap_or(&now));
        self.stale = known.stale.iter().map(since).collect();
        let old = self.stale.iter().filter(|(_, since)| now - **since >= STALE_AFTER);
        for name in old.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            if let Err(error) = admin.clear_parameter(None, "", &name).await {
                tracing::debug!(%error, "the record of a link that is gone stays for now");
                break;
            }
        }
    }

    /// Ends all links in order, and lets other nodes go on with them.
    async fn leave(&mut self) {
        self.running.values().for_each(|running| running.stop.cancel());
        let mut notes = Vec::new();
        for (id, running) in std::mem::take(&mut self.running) {
            // A link that panicked has ended, too.
            drop(running.task.await);
            if !running.lease.is_cancelled() && self.lease.is_valid() {
                notes.push(records::runner(&id, &Runner { token: running.token, has_left: true }));
            }
        }
        write(self.cluster.admin.as_ref(), notes).await;
    }
}

/// What the cluster's metadata says of links.
#[derive(Default)]
struct Known {
    /// The revision at which it was read, or an earlier one.
    revision: u64,
    records: Records,
    /// The links that there should be.
    wanted: BTreeMap<Id, Wanted>,
    /// The names of records that belong to nothing any more.
    stale: Vec<String>,
}

impl Known {
    fn read(admin: &dyn Admin) -> Self {
        // First the revision: what follows may be newer, and is then read again.
        let revision = admin.revision();
        let parameters = admin.parameters();
        let records = Records::read(&parameters);
        let wanted = wanted(admin, &parameters, &records);
        let defining = parameters
            .iter()
            .filter_map(|one| Some(parameter_id(&one.component, one.vhost.as_deref()?, &one.name)));
        let stale = records::stale(&parameters, &wanted.keys().cloned().collect(), &defining.collect());
        Self { revision, records, wanted, stale }
    }

    /// Whether there is nothing to do on any node.
    fn is_idle(&self) -> bool {
        self.wanted.is_empty() && self.stale.is_empty()
    }
}

/// Whether the node stopped in order: all its links have been left.
fn has_left(records: &Records, node: NodeId) -> bool {
    let mut own = records.assignments.iter().filter(|(_, assignment)| assignment.node == node);
    own.all(|(id, assignment)| {
        records.runners.get(id).is_some_and(|runner| runner.has_left && runner.token == assignment.token)
    })
}

/// Writes records, several at a time. One that fails is written again after the next look.
async fn write(admin: &dyn Admin, records: Vec<ParameterRecord>) {
    stream::iter(records)
        .for_each_concurrent(WRITES, async |record| {
            if let Err(error) = admin.set_parameter(record).await {
                tracing::debug!(%error, "a link's record is not written");
            }
        })
        .await;
}
