//! The cluster operations that shovels and federation links depend on.

pub use warren_catalogue::settings_under_policy;
use warren_types::FieldTable;

pub use crate::link_reports::LinkReporter;

/// A queue that a migration would import.
#[derive(Clone, Debug)]
pub struct PlannedQueue {
    /// The virtual host, which need not exist yet.
    pub vhost: String,
    /// The queue's name.
    pub name: String,
    /// The queue's arguments, including its type.
    pub arguments: FieldTable,
}
