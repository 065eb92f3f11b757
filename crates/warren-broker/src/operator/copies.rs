//! Changes the numbers of copies, and reports what keeps shards from having theirs. The metadata leader does the moves.

use std::collections::BTreeSet;

use warren_api::problems::{CopyProblem, Shortage};
use warren_catalogue::planner::{self, ClusterView, Obstacle, ShardChange, forecast, metadata_voters};
use warren_catalogue::{COPIES_MAX, Catalogue, Duty, Feature};
use warren_proto::catalogue::{Command, QueueCopies};
use warren_proto::standby::Role;
use warren_types::{AmqpError, NodeId, QueueHost, QueueId, QueueSpec, ReplyCode, ShardId};

use super::Operator;
use super::admin::AdminError;
use super::membership::find;

/// What would follow from another number of copies.
#[derive(Debug)]
pub struct CopiesForecast {
    /// The present number.
    pub present: u32,
    /// The shards whose replicas change.
    pub changes: Vec<ShardChange>,
    /// The numbers of voters and of sound voters of the metadata group and of each shard, after the moves.
    pub voters: Vec<(usize, usize)>,
    /// The requests from before the upgrade that take effect: for each shard, the highest number and its queue.
    pub approved: Vec<(ShardId, u32, String)>,
    /// What keeps shards from getting their copies.
    pub problems: Vec<CopyProblem>,
}

/// A change of the number of copies that a queue asks for.
#[derive(Clone, Copy, Debug)]
pub enum QueueCopiesChange<'a> {
    /// At least this many.
    RaiseTo(u32),
    /// One more than its shard has, preferably on the named node.
    Add(&'a str),
    /// One fewer, preferably without the named node.
    Remove(&'a str),
}

fn refused(text: String) -> AdminError {
    AdminError::Refused(AmqpError::new(ReplyCode::PreconditionFailed, text))
}

fn check(catalogue: &Catalogue, copies: u32) -> Result<(), AdminError> {
    if !(1..=COPIES_MAX).contains(&copies) {
        return Err(refused(format!("the number of replicas must be 1 to {COPIES_MAX}, not {copies}")));
    }
    let required = catalogue.require(Feature::Copies);
    required.map_err(|awaiting| refused(format!("the number of replicas cannot change until {awaiting}")))
}

fn node_name(catalogue: &Catalogue, node: NodeId) -> String {
    catalogue.node(node).map_or_else(|| node.to_string(), |node| node.name.clone())
}

fn queue_name(catalogue: &Catalogue, queue: QueueId) -> Option<String> {
    catalogue.queue_by_id(queue).map(|queue| format!("queue '{}' in vhost '{}'", queue.name, queue.vhost))
}

/// Puts an obstacle into names. `time_to_repair_ms` is `None` if repairs are off, and nothing waits for one then.
fn describe(
    catalogue: &Catalogue,
    obstacle: &Obstacle,
    requester: impl Fn(ShardId) -> Option<QueueId>,
    time_to_repair_ms: impl Fn(NodeId) -> Option<u64>,
) -> Option<CopyProblem> {
    let name = |node: &NodeId| node_name(catalogue, *node);
    let cause = |shortage: &planner::Shortage| match shortage {
        planner::Shortage::Nodes => Shortage::Nodes,
        planner::Shortage::Space => Shortage::Space,
        planner::Shortage::Reports => Shortage::Reports,
    };
    let is_repairing = catalogue.nodes().any(|node| time_to_repair_ms(node.id).is_some());
    Some(match obstacle {
        Obstacle::Delay { node, replicas } => CopyProblem::Delay {
            node: name(node),
            replicas: *replicas,
            remaining_ms: time_to_repair_ms(*node)?,
        },
        Obstacle::MissingNodes { .. } | Obstacle::MissingZone(_) if !is_repairing => return None,
        Obstacle::MissingNodes { missing, holders } => {
            CopyProblem::MissingNodes { missing: missing.iter().map(name).collect(), holders: *holders }
        }
        Obstacle::MissingZone(zone) => CopyProblem::MissingZone(zone.clone()),
        Obstacle::Stranded { node, replicas, shortage } => {
            let is_active = catalogue.node(*node)?.duty == Duty::Full;
            if is_active && !is_repairing {
                return None;
            }
            CopyProblem::Stranded { node: name(node), replicas: *replicas, shortage: cause(shortage) }
        }
        Obstacle::TooFew { shard, replicas, wanted, shortage } => CopyProblem::TooFew {
            shard: shard.0,
            replicas: *replicas,
            wanted: *wanted,
            queue: requester(*shard).and_then(|queue| queue_name(catalogue, queue)),
            shortage: cause(shortage),
        },
    })
}

fn count_voters(view: &ClusterView, metadata: &BTreeSet<NodeId>) -> Vec<(usize, usize)> {
    let count = |voters: &[NodeId]| {
        let is_sound = |node: &&NodeId| view.node(**node).is_some_and(|node| node.is_alive() && node.sound);
        (voters.len(), voters.iter().filter(is_sound).count())
    };
    let metadata = Vec::from_iter(metadata_voters(view, metadata));
    std::iter::once(&metadata)
        .chain(view.shards.iter().map(|shard| &shard.record.replicas))
        .map(|voters| count(voters))
        .collect()
}

impl Operator {
    /// Plans a change of the cluster's number of copies, and changes nothing.
    ///
    /// # Errors
    /// Returns the error with which [`Self::set_copies`] would refuse the change.
    pub async fn forecast_copies(&self, copies: u32) -> Result<CopiesForecast, AdminError> {
        let broker = &self.broker;
        check(&broker.catalogue().read(), copies)?;
        let (mut view, demands) = broker.raft().view_with_copies(copies).await;
        let changes = forecast(&mut view);
        let nodes = view.nodes.iter().map(|node| node.node);
        let voters =
            count_voters(&view, &nodes.filter(|node| broker.raft().votes_in_metadata(*node)).collect());
        let catalogue = broker.catalogue().read();
        let approved = demands.iter().filter_map(|(shard, demand)| {
            let (copies, queue) = demand.waiting?;
            Some((*shard, copies, queue_name(&catalogue, queue)?))
        });
        let requester =
            |shard| demands.get(&shard).and_then(|demand| Some(demand.waiting.or(demand.granted)?.1));
        let obstacles = planner::obstacles(&view);
        let problems =
            obstacles.iter().filter_map(|obstacle| describe(&catalogue, obstacle, requester, |_| None));
        Ok(CopiesForecast {
            present: catalogue.copies(),
            changes,
            voters,
            approved: approved.collect(),
            problems: problems.collect(),
        })
    }

    /// Sets the cluster's number of copies, and approves the requests for copies that predate the upgrade.
    ///
    /// # Errors
    /// Returns [`AdminError::Refused`] if the number is out of range, or if the cluster is not fully upgraded.
    pub async fn set_copies(&self, copies: u32) -> Result<(), AdminError> {
        let approves = {
            let catalogue = self.broker.catalogue().read();
            check(&catalogue, copies)?;
            // The requests belong to the definitions, so a standby gets their approval from its primary.
            catalogue.has_older_requests() && catalogue.role() == Role::Primary
        };
        // In the other order, a shard could drop a copy that it then needs again.
        if approves {
            self.broker.change(Command::ApproveOlderRequests).await?;
        }
        self.broker.change(Command::SetCopies { copies }).await?;
        Ok(())
    }

    /// Returns the cluster's number of copies.
    #[must_use]
    pub fn copies(&self) -> u32 {
        self.broker.catalogue().read().copies()
    }

    /// Returns the number of copies that a queue would ask for after a change, or `None` if it needs no change.
    ///
    /// # Errors
    /// Returns the error with which [`Self::change_queue_copies`] would refuse the change.
    pub fn check_queue_copies(
        &self,
        vhost: &str,
        name: &str,
        change: QueueCopiesChange<'_>,
    ) -> Result<Option<u32>, AdminError> {
        Ok(self.queue_copies_after(vhost, name, change)?.map(|after| after.copies))
    }

    /// Changes the number of copies that a durable queue asks for.
    ///
    /// # Errors
    /// Returns [`AdminError::NotFound`] if the queue does not exist, or [`AdminError::Refused`] with the reason.
    pub async fn change_queue_copies(
        &self,
        vhost: &str,
        name: &str,
        change: QueueCopiesChange<'_>,
    ) -> Result<(), AdminError> {
        self.broker.linearize().await?;
        if let Some(after) = self.queue_copies_after(vhost, name, change)? {
            self.broker.change(Command::SetQueueCopies(after)).await?;
        }
        Ok(())
    }

    fn queue_copies_after(
        &self,
        vhost: &str,
        name: &str,
        change: QueueCopiesChange<'_>,
    ) -> Result<Option<QueueCopies>, AdminError> {
        let node = match change {
            QueueCopiesChange::RaiseTo(_) => None,
            QueueCopiesChange::Add(node) | QueueCopiesChange::Remove(node) => {
                Some(match find(&self.broker, node) {
                    Err(AdminError::NotFound) => {
                        return Err(refused(format!("'{node}' is not a member of the cluster")));
                    }
                    found => found?,
                })
            }
        };
        let catalogue = self.broker.catalogue().read();
        let queue = catalogue.queue(vhost, name).ok_or(AdminError::NotFound)?;
        let shard = match queue.host {
            QueueHost::Shard(shard) => catalogue.shard(shard).ok_or(AdminError::NotFound)?,
            QueueHost::Node(..) => {
                return Err(refused(format!("queue '{name}' is transient, so it has no replicas")));
            }
        };
        let mut after = current_copies(&catalogue, queue);
        // A removed replica stays until the repair delay has passed, and must not be counted again.
        let kept =
            shard.replicas.iter().filter(|member| !after.removed.contains(member) || Some(**member) == node);
        let (present, replicas) = (after.copies, u32::try_from(kept.count()).unwrap_or(u32::MAX));
        let is_member = node.is_some_and(|node| shard.replicas.contains(&node));
        let was_added = node.is_some_and(|node| after.added.contains(&node));
        let was_removed = node.is_some_and(|node| after.removed.contains(&node));
        after.added.retain(|other| Some(*other) != node);
        after.removed.retain(|other| Some(*other) != node);
        match change {
            QueueCopiesChange::RaiseTo(copies) if (1..=present).contains(&copies) => return Ok(None),
            QueueCopiesChange::RaiseTo(copies) => after.copies = copies,
            // A repeated request must not add or remove a second copy.
            QueueCopiesChange::Add(_) if was_added || (is_member && present >= replicas) => return Ok(None),
            QueueCopiesChange::Remove(_) if was_removed || !(is_member || was_added) => return Ok(None),
            QueueCopiesChange::Add(target) => {
                let is_active = |node| catalogue.node(node).is_some_and(|node| node.duty == Duty::Full);
                if !is_member && !node.is_some_and(|node| is_active(node) && self.broker.is_reachable(node)) {
                    return Err(refused(format!(
                        "node '{target}' is down or drained, so it cannot take a replica"
                    )));
                }
                // A member may be there only for another queue, or only until the repair delay has passed.
                after.copies = if is_member { present + 1 } else { present.max(replicas) + 1 };
                after.added.extend(node);
            }
            QueueCopiesChange::Remove(_) => {
                after.copies = present.min(replicas.max(catalogue.copies()) + u32::from(!is_member)) - 1;
                check_lowering(&catalogue, queue, after.copies)?;
                after.removed.extend(node);
            }
        }
        check(&catalogue, after.copies)?;
        Ok(Some(after))
    }

    /// Subscribes to the decisions about placement that this node makes as the metadata leader.
    #[must_use]
    pub fn placement_decisions(&self) -> tokio::sync::broadcast::Receiver<warren_raft::Decision> {
        self.broker.raft().placement_decisions()
    }

    /// Lists what keeps shards from having their copies. Only the metadata leader knows most of it.
    #[must_use]
    pub fn copy_problems(&self) -> Vec<CopyProblem> {
        let (report, config) = (self.broker.raft().placement_report(), self.broker.config());
        let catalogue = self.broker.catalogue().read();
        let requester = |shard| Some(report.demands.get(&shard)?.granted?.1);
        let time_to_repair_ms = |node| u64::try_from(report.time_to_repair.get(&node)?.as_millis()).ok();
        let obstacles = report.obstacles.iter();
        let mut found: Vec<CopyProblem> = obstacles
            .filter_map(|obstacle| describe(&catalogue, obstacle, requester, time_to_repair_ms))
            .collect();
        for (copies, queue) in report
            .demands
            .values()
            .filter_map(|demand| demand.waiting.filter(|_| catalogue.role() == Role::Primary))
        {
            let cluster = catalogue.copies();
            found.extend(queue_name(&catalogue, queue).map(|queue| CopyProblem::Unapproved {
                queue,
                copies,
                cluster,
            }));
        }
        let (setting, cluster) = (config.replication_factor, catalogue.copies());
        if config.is_replication_factor_explicit && catalogue.cluster().is_some() && setting != cluster {
            found.push(CopyProblem::Setting { node: config.node_name.clone(), setting, cluster });
        }
        found
    }
}

/// Returns a queue's number of copies, and the nodes that operators have named for it.
fn current_copies(catalogue: &Catalogue, queue: &QueueSpec) -> QueueCopies {
    let copies = catalogue.copy_request(queue).granted.max(catalogue.copies());
    let (added, removed) = catalogue
        .queue_copies(queue.id)
        .map(|set| (set.added.clone(), set.removed.clone()))
        .unwrap_or_default();
    let members =
        |nodes: Vec<NodeId>| nodes.into_iter().filter(|node| catalogue.node(*node).is_some()).collect();
    QueueCopies { queue: queue.id, copies, added: members(added), removed: members(removed) }
}

fn check_lowering(catalogue: &Catalogue, queue: &QueueSpec, copies: u32) -> Result<(), AdminError> {
    let (name, cluster, target) = (&queue.name, catalogue.copies(), catalogue.copy_request(queue).target);
    if copies < cluster {
        return Err(refused(format!(
            "queue '{name}' cannot have fewer replicas than the cluster's number, which is {cluster}; `warren shards \
             replicas` changes that number, and `warren nodes drain` moves all replicas off a node"
        )));
    }
    if copies < target {
        return Err(refused(format!("queue '{name}' has a target group size of {target}; lower that first")));
    }
    Ok(())
}
