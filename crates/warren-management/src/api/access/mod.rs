//! Users and their permissions.

mod explain;
pub(crate) mod permissions;
pub(crate) mod topic_permissions;
pub(crate) mod users;
