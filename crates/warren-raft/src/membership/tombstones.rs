//! The last entries of replicas that were deleted on this node, for groups that are back here: the new
//! replicas must keep the promises of the old ones.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use warren_types::GroupId;

use crate::types::LogId;

/// The last entries of replicas that were deleted here, of groups that are back.
#[derive(Default)]
pub(crate) struct Guards(pub(crate) Mutex<BTreeMap<GroupId, LogId>>);

impl Guards {
    /// Whether more of the group was here than is again.
    pub(crate) fn is_set(&self, group: GroupId) -> bool {
        self.get(group).is_some()
    }

    pub(crate) fn get(&self, group: GroupId) -> Option<LogId> {
        self.0.lock().get(&group).copied()
    }
}
