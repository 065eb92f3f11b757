//! Tombstones of deleted replicas whose groups have been moved back to this node. The new replica must honour
//! the acknowledgements that the old one sent.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use warren_types::GroupId;

use crate::types::LogId;

/// The last log id of each deleted replica whose group has been moved back to this node.
#[derive(Default)]
pub(crate) struct Tombstones(pub(crate) Mutex<BTreeMap<GroupId, LogId>>);

impl Tombstones {
    /// Whether the group's log has not reached its tombstone yet.
    pub(crate) fn is_set(&self, group: GroupId) -> bool {
        self.get(group).is_some()
    }

    pub(crate) fn get(&self, group: GroupId) -> Option<LogId> {
        self.0.lock().get(&group).copied()
    }
}
