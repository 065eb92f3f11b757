//! Puts the metadata leader's decisions into words, for the log and the timeline.

use std::collections::BTreeSet;

use warren_catalogue::planner::{Move, Reason, ShardView};
use warren_types::{NodeId, ShardId};

use crate::context::Shared;
use crate::membership::placement_state::Decision;

fn announce(shared: &Shared, action: &'static str, subject: String, summary: String) {
    tracing::info!(subject, summary, "{action}");
    // A node without a timeline does not subscribe.
    let _unheard = shared.placement.decisions.send(Decision { action, subject, summary });
}

fn name(shared: &Shared, node: NodeId) -> String {
    shared.catalogue.read().node(node).map_or_else(|| node.to_string(), |node| node.name.clone())
}

fn names<'a>(shared: &Shared, nodes: impl Iterator<Item = &'a NodeId>) -> String {
    nodes.map(|node| name(shared, *node)).collect::<Vec<_>>().join(", ")
}

pub(super) fn moved(shared: &Shared, shard: &ShardView, moved: &Move) {
    let (id, before, after) = (shard.record.shard, &shard.record.replicas, &moved.record.replicas);
    let from = names(shared, before.iter().filter(|node| !after.contains(node)));
    let to = names(shared, after.iter().filter(|node| !before.contains(node)));
    let name = |node| name(shared, node);
    let (action, reason) = match moved.reason {
        Reason::Leader => {
            tracing::debug!(shard = %id, preferred = name(moved.record.preferred), "changing a shard's preferred leader");
            return;
        }
        Reason::Lost(node) => {
            let delay_s = shared.options.repair_delay.as_secs();
            ("repairing a replica", format!("{} has been unreachable for {delay_s} s", name(node)))
        }
        Reason::Returned(node) => ("cancelling a move", format!("{} has returned", name(node))),
        Reason::Failed(node) => ("cancelling a move", format!("{} has failed or cannot take it", name(node))),
        Reason::Leaving(node) => ("moving a replica", format!("{} is leaving the cluster", name(node))),
        Reason::Drained(node) => ("moving a replica", format!("{} is drained", name(node))),
        Reason::Space(node) => {
            ("freeing a disk", format!("the disk of {} is over 85% full or close to its alarm", name(node)))
        }
        Reason::Zones => ("moving a replica", "that spreads the replicas over more zones".to_owned()),
        Reason::Balance => ("moving a replica", "that evens out the nodes' numbers of replicas".to_owned()),
        Reason::TooFew => ("adding a replica", format!("it has {} of {}", before.len(), shard.copies)),
        Reason::TooMany => {
            ("dropping a replica", format!("it needs only {} of its {}", shard.copies, before.len()))
        }
    };
    let change = match moved.reason {
        Reason::Returned(_) | Reason::Failed(_) => {
            format!("keeps its replicas on {}", names(shared, after.iter()))
        }
        Reason::Lost(_) => format!("is repaired: its replica on {from} is rebuilt on {to}"),
        _ if from.is_empty() => format!("gets a replica on {to}"),
        _ if to.is_empty() => format!("drops its replica on {from}"),
        _ => format!("moves a replica from {from} to {to}"),
    };
    announce(shared, action, format!("shard {id}"), format!("Shard {id} {change}, because {reason}"));
}

pub(super) fn copies_changed(shared: &Shared, shard: ShardId, before: u32, after: u32) {
    let reason = if after > before { "a queue asks for them" } else { "no queue asks for more any longer" };
    let summary = format!("Shard {shard} should have {after} replicas instead of {before}, because {reason}");
    announce(shared, "changing a shard's number of replicas", format!("shard {shard}"), summary);
}

pub(super) fn voters_changed(shared: &Shared, before: &BTreeSet<NodeId>, after: &BTreeSet<NodeId>) {
    let missing =
        names(shared, before.difference(after).filter(|node| shared.conditions_of(**node).is_none()));
    let reason = match missing.as_str() {
        "" => "the cluster's active nodes have changed".to_owned(),
        missing => format!("{missing} cannot be reached"),
    };
    let summary =
        format!("The metadata group's voters become {}, because {reason}", names(shared, after.iter()));
    announce(shared, "changing the metadata voters", "metadata".to_owned(), summary);
}
