//! The leaders of all groups.

use std::collections::BTreeMap;

use warren_types::{GroupId, NodeId, Term};

/// The leaders of all groups, as far as this node knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderMap(BTreeMap<GroupId, (NodeId, Term)>);

impl LeaderMap {
    /// A group's leader.
    #[must_use]
    pub fn get(&self, group: GroupId) -> Option<NodeId> {
        self.0.get(&group).map(|(leader, _)| *leader)
    }

    /// A group's leader and its term.
    #[must_use]
    pub fn get_with_term(&self, group: GroupId) -> Option<(NodeId, Term)> {
        self.0.get(&group).copied()
    }

    /// Every group with a known leader.
    pub fn iter(&self) -> impl Iterator<Item = (GroupId, NodeId, Term)> {
        self.0.iter().map(|(group, (leader, term))| (*group, *leader, *term))
    }

    /// Sets a group's leader. Returns whether it changed.
    pub(crate) fn set(&mut self, group: GroupId, leader: Option<(NodeId, Term)>) -> bool {
        match leader {
            Some(leader) => self.0.insert(group, leader) != Some(leader),
            None => self.0.remove(&group).is_some(),
        }
    }
}
