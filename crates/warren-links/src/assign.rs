//! Assigns links to nodes. The leader of the metadata group calls these pure functions.

use std::collections::{BTreeMap, BTreeSet};

use warren_types::NodeId;

use crate::records::{Assignment, Id, Records};

/// Returns the links that are not assigned to a node, or whose node is lost.
pub(crate) fn unassigned<'a>(
    desired: impl Iterator<Item = &'a Id>,
    records: &Records,
    lost: &BTreeSet<NodeId>,
) -> Vec<Id> {
    let is_assigned =
        |link: &&Id| records.assignments.get(link).is_some_and(|assignment| !lost.contains(&assignment.node));
    desired.filter(|link| !is_assigned(link)).cloned().collect()
}

/// Assigns each link to the node with the fewest links. `token` generates a unique string.
pub(crate) fn assign(
    links: &[Id],
    records: &Records,
    available: &BTreeSet<NodeId>,
    mut token: impl FnMut() -> String,
) -> Vec<(Id, Assignment)> {
    let mut loads: BTreeMap<NodeId, usize> = available.iter().map(|node| (*node, 0)).collect();
    for assignment in records.assignments.values() {
        if let Some(load) = loads.get_mut(&assignment.node) {
            *load += 1;
        }
    }
    let mut assigned = Vec::new();
    for link in links {
        let Some((node, load)) = loads.iter_mut().min_by_key(|(_, load)| **load) else { break };
        *load += 1;
        let previous =
            records.assignments.get(link).map(|previous| previous.token.clone()).unwrap_or_default();
        assigned.push((link.clone(), Assignment { node: *node, token: token(), previous }));
    }
    assigned
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_and_orphaned_links_are_assigned_to_the_least_loaded_nodes() {
        let link = |number: u32| Id::of(&[&number.to_string()]);
        let mut records = Records::default();
        for (number, node) in [(1, 1), (2, 1), (3, 2), (4, 3)] {
            let assignment =
                Assignment { node: NodeId(node), token: format!("t{number}"), previous: String::new() };
            records.assignments.insert(link(number), assignment);
        }
        let desired: Vec<Id> = (1..=6).map(link).collect();
        let orphans = unassigned(desired.iter(), &records, &BTreeSet::from([NodeId(3)]));
        assert_eq!(orphans, [link(4), link(5), link(6)]);
        let mut last = 0;
        let token = || {
            last += 1;
            format!("new{last}")
        };
        let assigned = assign(&orphans, &records, &BTreeSet::from([NodeId(1), NodeId(2)]), token);
        let nodes: Vec<u64> = assigned.iter().map(|(_, assignment)| assignment.node.0).collect();
        assert_eq!(nodes, [2, 1, 2]);
        assert_eq!(assigned[0].1.previous, "t4");
        assert_eq!(assigned[1].1.previous, "");
        assert_eq!(assign(&orphans, &records, &BTreeSet::new(), String::new), []);
    }
}
