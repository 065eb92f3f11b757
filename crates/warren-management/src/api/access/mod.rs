//! Users and their permissions.

mod explain;
mod matches;
mod own_access;
pub(crate) mod permissions;
pub(crate) mod topic_permissions;
pub(crate) mod users;
