//! The decisions that depend on time: when a node is lost, and when a shard's number of copies falls.
//!
//! Only a metadata leader with a majority advances the timers. It records long absences in the catalogue, so that a
//! change of leaders does not restart them.

use std::collections::BTreeMap;
use std::time::Duration;

use warren_proto::catalogue::{Absence, PlacementRecord, ShardCopies};
use warren_types::{NodeId, ShardId};

use super::layout::FULL_PERCENT;
use super::requests::Demand;
use super::view::{ClusterView, Disk, NodeView, Presence};

/// The default time after which an unreachable node's replicas are rebuilt.
pub const DEFAULT_REPAIR_DELAY: Duration = Duration::from_secs(15 * 60);
/// Time after which an unreachable node is replaced as a metadata voter, and moves to it are cancelled.
const FAILED_AFTER: Duration = Duration::from_secs(30);
/// How long a node must be back before its absence ends, so that one which crashes at every start is still repaired. A
/// lost node gets its share again after this time.
const STEADY_AFTER: Duration = Duration::from_secs(10);
/// Before a node is lost, that time is at most the repair delay divided by this.
const STEADY_DIVISOR: u32 = 60;
/// The interval at which an absence is recorded, in seconds. A new leader loses less than this.
const RECORD_INTERVAL_S: u64 = 60;
/// The most time that one step counts. A longer one was a pause of this node, in which it observed nothing.
const STEP_MAX: Duration = Duration::from_secs(10);
/// New queues use a full node's shards again below this use of its disk, in percent.
const RELIEVED_PERCENT: u64 = FULL_PERCENT - 1;

/// One metadata leader's timers.
#[derive(Debug)]
pub struct Timers {
    /// `None` if repairs are off.
    repair_delay: Option<Duration>,
    absences: BTreeMap<NodeId, NodeTimer>,
    numbers: BTreeMap<ShardId, ShardTimer>,
    full_nodes: Vec<NodeId>,
}

#[derive(Debug, Default)]
struct NodeTimer {
    absent: Duration,
    /// How long the node has been back.
    back: Duration,
}

#[derive(Debug, Default)]
struct ShardTimer {
    copies: u32,
    /// How long no queue has asked for `copies`.
    unneeded: Duration,
    /// The highest request in that time.
    highest: u32,
}

impl Timers {
    /// Continues from the last leader's record. A `repair_delay` of zero turns repairs off.
    #[must_use]
    pub fn new(record: &PlacementRecord, repair_delay: Duration) -> Self {
        let absence = |absence: &Absence| {
            (
                absence.node,
                NodeTimer { absent: Duration::from_millis(absence.absent_ms), ..NodeTimer::default() },
            )
        };
        let number =
            |one: &ShardCopies| (one.shard, ShardTimer { copies: one.copies, ..ShardTimer::default() });
        Self {
            repair_delay: Some(repair_delay).filter(|delay| !delay.is_zero()),
            absences: record.absences.iter().map(absence).collect(),
            numbers: record.copies.iter().map(number).collect(),
            full_nodes: record.full_nodes.clone(),
        }
    }

    /// Lets time pass, and completes `view` with the nodes' presence and the shards' demands.
    pub fn advance(
        &mut self,
        elapsed: Duration,
        view: &mut ClusterView,
        demands: &BTreeMap<ShardId, Demand>,
    ) {
        let elapsed = elapsed.min(STEP_MAX);
        self.absences.retain(|node, _| view.node(*node).is_some());
        view.nodes.iter_mut().for_each(|node| self.observe(elapsed, node));
        let is_full = |node: &&NodeView| {
            let was_full = self.full_nodes.contains(&node.node);
            match &node.disk {
                Disk::Measured(usage) => {
                    usage.exceeds(if was_full { RELIEVED_PERCENT } else { FULL_PERCENT })
                }
                Disk::Unknown | Disk::Unlimited => was_full && node.is_alive(),
            }
        };
        self.full_nodes = view.nodes.iter().filter(is_full).map(|node| node.node).collect();
        let delay = self.repair_delay.unwrap_or(DEFAULT_REPAIR_DELAY);
        for shard in &mut view.shards {
            let demand = demands.get(&shard.record.shard).cloned().unwrap_or_default();
            let timer = self.numbers.entry(shard.record.shard).or_default();
            let requested = demand.granted.map_or(0, |(copies, _)| copies);
            if requested >= timer.copies {
                *timer = ShardTimer { copies: requested, ..ShardTimer::default() };
            } else {
                (timer.unneeded, timer.highest) = (timer.unneeded + elapsed, timer.highest.max(requested));
                if timer.unneeded >= delay && view.may_shrink {
                    *timer = ShardTimer { copies: timer.highest, ..ShardTimer::default() };
                }
            }
            (shard.copies, shard.added, shard.removed) =
                (timer.copies.max(view.copies), demand.added, demand.removed);
        }
        self.numbers.retain(|_, timer| timer.copies > view.copies);
    }

    fn observe(&mut self, elapsed: Duration, node: &mut NodeView) {
        let delay = self.repair_delay;
        let is_lost = |timer: &NodeTimer| delay.is_some_and(|delay| timer.absent >= delay);
        if node.is_alive() {
            node.presence = Presence::Running;
            let Some(timer) = self.absences.get_mut(&node.node) else { return };
            let brief = (delay.unwrap_or_default() / STEADY_DIVISOR).min(STEADY_AFTER);
            timer.back += elapsed;
            if timer.back >= if is_lost(timer) { STEADY_AFTER } else { brief } {
                self.absences.remove(&node.node);
            } else if is_lost(timer) {
                node.presence = Presence::Returning;
            }
            return;
        }
        // The node was still there at some time in the step in which it went missing.
        let timer = self.absences.entry(node.node).and_modify(|timer| timer.absent += elapsed).or_default();
        timer.back = Duration::ZERO;
        node.presence = match timer.absent {
            _ if is_lost(timer) => Presence::Lost,
            absent if absent >= FAILED_AFTER => Presence::Failed,
            _ => Presence::Unreachable,
        };
    }

    /// Returns the time until an unreachable node is lost, or `None` if repairs are off.
    #[must_use]
    pub fn time_to_repair(&self, node: NodeId) -> Option<Duration> {
        let absent = self.absences.get(&node).map(|timer| timer.absent).unwrap_or_default();
        Some(self.repair_delay?.saturating_sub(absent))
    }

    /// Returns what the catalogue should store. It stays the same while nothing happens.
    #[must_use]
    pub fn record(&self, view: &ClusterView) -> PlacementRecord {
        let absence = |(node, timer): (&NodeId, &NodeTimer)| {
            let delay = self.repair_delay?;
            let rounded = Duration::from_secs(timer.absent.as_secs() / RECORD_INTERVAL_S * RECORD_INTERVAL_S);
            let absent_ms =
                u64::try_from((if timer.absent >= delay { delay } else { rounded }).as_millis()).ok()?;
            (absent_ms > 0).then_some(Absence { node: *node, absent_ms })
        };
        let records = view.shards.iter().map(|shard| &shard.record);
        let unavailable = records.filter(|record| !view.has_majority(record.replicas.iter()));
        PlacementRecord {
            copies: self
                .numbers
                .iter()
                .map(|(shard, timer)| ShardCopies { shard: *shard, copies: timer.copies })
                .collect(),
            absences: self.absences.iter().filter_map(absence).collect(),
            full_nodes: self.full_nodes.clone(),
            unavailable: unavailable.map(|record| record.shard).collect(),
        }
    }
}
