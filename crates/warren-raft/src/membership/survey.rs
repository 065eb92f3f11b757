//! Collects the facts that the planner decides from.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use warren_catalogue::planner::{ClusterView, Demand, RequestScan, Timers};
use warren_catalogue::{Feature, ShardRecord};
use warren_proto::catalogue::PlacementRecord;
use warren_proto::standby::Role;
use warren_types::{Condition, Conditions, Generation, GroupId, NodeId, ShardId};

use crate::context::Shared;
use crate::membership::change;
use crate::membership::disks::Disks;

/// Interval between requests for the voters of the shards that are moving.
const VOTERS_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of steps in which one pass of the metadata leader reads queues.
const SCAN_STEPS_MAX: usize = 16;
/// Work that grows with the number of queues is repeated only after this many times its duration.
const REST_FACTOR: u32 = 20;

/// Describes the cluster from the catalogue and the peers' heartbeats, without a request.
pub(super) fn current_view(shared: &Shared) -> ClusterView {
    let mut view = ClusterView::new(&shared.catalogue.read(), |node| shared.conditions_of(node).is_some());
    for node in &mut view.nodes {
        let conditions = shared.conditions_of(node.node).map(Conditions::of_running_replicas);
        node.sound = conditions.is_some_and(Conditions::is_sound);
        node.has_disk_alarm =
            conditions.is_some_and(|now| now.has(Condition::LowDisk) || now.has(Condition::RefusesEntries));
        let stopped = shared.halted_on(node.node).into_iter().chain(shared.outdated_on(node.node));
        node.halted = stopped.filter_map(|group| group.shard()).collect();
    }
    for shard in &mut view.shards {
        let (id, claims) = (shard.record.shard, &shared.leader_claims);
        let generation = shared.catalogue.read().shard_generation(id);
        shard.is_settled = claims.leader_since(GroupId::from(id), generation).is_some()
            && claims.is_settled(id, &shard.record.replicas);
    }
    view
}

/// Describes the cluster as it would be with another number of copies, and with all requests approved.
pub(crate) async fn view_with_copies(
    shared: &Arc<Shared>,
    copies: u32,
) -> (ClusterView, BTreeMap<ShardId, Demand>) {
    let mut scan = RequestScan::default();
    while !scan.has_read_all() {
        scan.step(&shared.catalogue.read(), copies);
        tokio::task::yield_now().await;
    }
    let mut demands = scan.demands(&shared.catalogue.read());
    // A standby gets the approval from its primary.
    if shared.catalogue.read().role() != Role::Primary {
        demands.values_mut().for_each(|demand| demand.waiting = None);
    }
    let mut view = current_view(shared);
    let record = shared.catalogue.read().placement().cloned().unwrap_or_default();
    let approve = |(shard, demand): (&ShardId, &Demand)| {
        (*shard, Demand { granted: demand.waiting.or(demand.granted), ..demand.clone() })
    };
    view.copies = copies;
    let mut timers = Timers::new(&record, shared.options.repair_delay);
    timers.advance(Duration::ZERO, &mut view, &demands.iter().map(approve).collect());
    Disks::default().fill(shared, &mut view).await;
    (view, demands)
}

/// The facts that the metadata leader collects over time.
pub(super) struct Survey {
    pub(super) timers: Timers,
    pub(super) demands: Arc<BTreeMap<ShardId, Demand>>,
    /// The catalogue's revision that `demands` are complete for.
    demands_revision: Option<u64>,
    /// The time before which `demands` are not computed again.
    demands_due: Instant,
    scan: RequestScan,
    disks: Disks,
    /// The actual voters of the shards that are not settled.
    voters: BTreeMap<ShardId, BTreeSet<NodeId>>,
    /// The generation that each shard had when its voters were last checked.
    generations: BTreeMap<ShardId, Generation>,
    voters_asked: Option<Instant>,
    advanced: Instant,
}

impl Survey {
    pub(super) fn new(record: &PlacementRecord, repair_delay: Duration) -> Self {
        Self {
            timers: Timers::new(record, repair_delay),
            demands: Arc::default(),
            demands_revision: None,
            demands_due: Instant::now(),
            scan: RequestScan::default(),
            disks: Disks::default(),
            voters: BTreeMap::new(),
            generations: BTreeMap::new(),
            voters_asked: None,
            advanced: Instant::now(),
        }
    }

    /// Describes the cluster with everything that the planner needs.
    pub(super) async fn view(&mut self, shared: &Arc<Shared>) -> ClusterView {
        let basis = self.read_requests(shared).await;
        let mut view = current_view(shared);
        view.may_shrink = basis == Some((shared.catalogue.read().settings_revision(), view.copies));
        self.disks.fill(shared, &mut view).await;
        let elapsed = std::mem::replace(&mut self.advanced, Instant::now()).elapsed();
        self.timers.advance(elapsed, &mut view, &self.demands);
        self.add_voters(shared, &mut view).await;
        view
    }

    /// Notes the voters with which a move starts, so that they need no request.
    pub(super) fn note_move(&mut self, before: &ShardRecord) {
        self.voters.entry(before.shard).or_insert_with(|| before.replicas.iter().copied().collect());
    }

    /// Updates `demands`. Returns the settings revision and the number of copies for which they are complete.
    async fn read_requests(&mut self, shared: &Shared) -> Option<(u64, u32)> {
        for step in 1..=SCAN_STEPS_MAX {
            {
                let catalogue = shared.catalogue.read();
                let basis = Some((catalogue.settings_revision(), catalogue.copies()));
                if !catalogue.supports(Feature::Copies) || self.demands_revision == Some(catalogue.revision())
                {
                    return basis;
                }
                let started = Instant::now();
                if started < self.demands_due {
                    return None;
                }
                let is_current = self.scan.step(&catalogue, catalogue.copies());
                if is_current || step == SCAN_STEPS_MAX {
                    self.demands = Arc::new(self.scan.demands(&catalogue));
                    self.demands_due = started + started.elapsed() * REST_FACTOR;
                    self.demands_revision = is_current.then(|| catalogue.revision());
                    return basis.filter(|_| is_current);
                }
            }
            tokio::task::yield_now().await;
        }
        None
    }

    async fn add_voters(&mut self, shared: &Shared, view: &mut ClusterView) {
        let moving: Vec<ShardId> =
            view.shards.iter().filter(|shard| !shard.is_settled).map(|shard| shard.record.shard).collect();
        self.voters.retain(|shard, _| moving.contains(shard));
        for shard in view.shards.iter().map(|shard| shard.record.shard) {
            let generation = shared.catalogue.read().shard_generation(shard);
            // Otherwise a cancelled move would give the shard back to the voters from before its recovery.
            if self.generations.insert(shard, generation) != Some(generation) {
                self.voters.remove(&shard);
            }
        }
        if !moving.is_empty() && self.voters_asked.is_none_or(|asked| asked.elapsed() >= VOTERS_INTERVAL) {
            self.voters_asked = Some(Instant::now());
            let requests = moving.iter().map(|shard| change::query_voters(shared, GroupId::from(*shard)));
            self.voters =
                moving.iter().copied().zip(futures_util::future::join_all(requests).await).collect();
        }
        for shard in &mut view.shards {
            shard.voters = self.voters.get(&shard.record.shard).cloned().unwrap_or_default();
        }
    }
}
