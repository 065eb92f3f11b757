//! Runs the planner (`warren_catalogue::planner`) on the metadata leader, and commits its decisions. Each shard's leader
//! carries the moves out (`change`) and reports completion (`leader_gossip`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use warren_catalogue::planner::{ClusterView, metadata_voters, next_moves, obstacles};
use warren_catalogue::{Duty, Feature};
use warren_proto::catalogue::{Command, Precondition};
use warren_types::{GroupId, NodeId, Term};

use crate::context::Shared;
use crate::election::transfer;
use crate::group::Group;
use crate::membership::change::{self, DesiredMembers};
use crate::membership::decisions;
use crate::membership::placement_state::PlacementReport;
use crate::membership::removal::{self, Removals};
use crate::membership::survey::Survey;
use crate::metadata::leader::MetadataLeader;
use crate::types::Member;

/// Maximum number of shards that move concurrently. A move copies a shard's whole state.
const CONCURRENT_MOVES_MAX: usize = 2;
/// Minimum interval between planning passes.
const PLAN_INTERVAL: Duration = Duration::from_millis(200);

/// The metadata leader's state between passes. It is dropped while this node does not lead a majority, because the node
/// cannot tell then which others are down.
#[derive(Default)]
pub(crate) struct Rebalancer(Option<TermState>);

struct TermState {
    term: Term,
    last_planned: Option<Instant>,
    survey: Survey,
    removals: Removals,
    /// The metadata group's voters, as last chosen.
    voters: BTreeSet<NodeId>,
}

impl Rebalancer {
    /// Forgets what this node has observed as the leader.
    pub(crate) fn reset(&mut self, shared: &Shared) {
        if self.0.take().is_some() {
            *shared.placement.report.lock() = PlacementReport::default();
        }
    }

    /// Runs one pass. Only the metadata leader of a formed cluster calls this.
    pub(crate) async fn reconcile(&mut self, shared: &Arc<Shared>, leader: &MetadataLeader) {
        self.0.take_if(|state| state.term != leader.term);
        let state = self.0.get_or_insert_with(|| {
            let record = shared.catalogue.read().placement().cloned().unwrap_or_default();
            TermState {
                term: leader.term,
                last_planned: None,
                survey: Survey::new(&record, shared.options.repair_delay),
                removals: Removals::default(),
                voters: change::voters(&leader.group),
            }
        });
        if state.last_planned.is_none_or(|last_planned| last_planned.elapsed() >= PLAN_INTERVAL) {
            state.last_planned = Some(Instant::now());
            state.plan(shared, leader).await;
        } else {
            reconcile_metadata_group(shared, &leader.group, &state.voters);
        }
    }
}

impl TermState {
    async fn plan(&mut self, shared: &Arc<Shared>, leader: &MetadataLeader) {
        let view = self.survey.view(shared).await;
        let present = change::voters(&leader.group);
        let voters = metadata_voters(&view, &present);
        if voters != self.voters && voters != present {
            decisions::voters_changed(shared, &present, &voters);
        }
        self.voters = voters;
        reconcile_metadata_group(shared, &leader.group, &self.voters);
        self.report(shared, &view);
        if step_down(shared, &leader.group, &view).await || !self.record(shared, leader, &view).await {
            return;
        }
        removal::retire_replaced_nodes(shared, leader, &view).await;
        let mut moves = next_moves(&view, CONCURRENT_MOVES_MAX);
        // The catalogue refuses to move a shard during its recovery, and a refusal ends the pass.
        moves.retain(|moved| {
            shared
                .catalogue
                .read()
                .shard_recovery(moved.record.shard)
                .is_none_or(|recovery| recovery.is_finished)
        });
        for moved in &moves {
            let Some(shard) = view.shards.iter().find(|shard| shard.record.shard == moved.record.shard)
            else {
                continue;
            };
            let unchanged = vec![Precondition::Placement(shard.record.clone())];
            if !leader.propose(unchanged, Command::SetShardReplicas(moved.record.clone())).await {
                return;
            }
            if shard.is_settled {
                self.survey.note_move(&shard.record);
            }
            decisions::moved(shared, shard, moved);
        }
        // The view shows the records from before the moves.
        if moves.is_empty() {
            self.removals.reconcile(shared, leader, &view, &present).await;
        }
    }

    fn report(&self, shared: &Shared, view: &ClusterView) {
        let missing = view.nodes.iter().filter(|node| !node.is_alive());
        let times =
            missing.filter_map(|node| Some((node.node, self.survey.timers.time_to_repair(node.node)?)));
        *shared.placement.report.lock() = PlacementReport {
            obstacles: obstacles(view),
            time_to_repair: times.collect(),
            demands: Arc::clone(&self.survey.demands),
        };
    }

    /// Commits the timers' record if it has changed. Returns false if that has failed.
    async fn record(&self, shared: &Shared, leader: &MetadataLeader, view: &ClusterView) -> bool {
        let record = self.survey.timers.record(view);
        let before: Vec<u32> = {
            let catalogue = shared.catalogue.read();
            if catalogue.placement() == Some(&record) || !catalogue.supports(Feature::Copies) {
                return true;
            }
            view.shards.iter().map(|shard| catalogue.shard_copies(shard.record.shard)).collect()
        };
        if !leader.propose(Vec::new(), Command::RecordPlacement(record)).await {
            return false;
        }
        for (shard, before) in
            view.shards.iter().zip(before).filter(|(shard, before)| shard.copies != *before)
        {
            decisions::copies_changed(shared, shard.record.shard, before, shard.copies);
        }
        true
    }
}

/// Moves the metadata group toward these voters. All other nodes are learners.
fn reconcile_metadata_group(shared: &Arc<Shared>, metadata: &Arc<Group>, voters: &BTreeSet<NodeId>) {
    let mut wanted = DesiredMembers::default();
    for node in shared.catalogue.read().nodes() {
        let members = if voters.contains(&node.id) { &mut wanted.voters } else { &mut wanted.learners };
        members.insert(node.id.0, Member { address: node.address.clone() });
    }
    change::reconcile(shared, metadata, wanted);
}

/// Transfers leadership of the metadata group away from a drained or leaving node, which may still be a voter
/// in a small cluster. Returns whether a transfer was attempted.
async fn step_down(shared: &Shared, metadata: &Group, view: &ClusterView) -> bool {
    let is_full = |node: NodeId| view.node(node).is_some_and(|node| node.duty == Duty::Full);
    if is_full(shared.options.node) {
        return false;
    }
    let mut successors = transfer::successors(shared, metadata, None);
    successors.retain(|successor| is_full(*successor));
    if successors.is_empty() {
        return false;
    }
    transfer::transfer_to(shared, metadata, &successors).await;
    true
}

/// Whether a node votes in the metadata group, as far as this node knows.
pub(crate) fn votes_in_metadata(shared: &Shared, node: NodeId) -> bool {
    shared.groups.get(GroupId::METADATA).is_some_and(|metadata| change::voters(&metadata).contains(&node))
}
