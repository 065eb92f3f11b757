//! The async side of queues: host tasks and publisher pacing. The queue logic itself is in `warren-queue`.

pub(crate) mod batching;
pub(crate) mod commits;
pub(crate) mod consumer_groups;
pub(crate) mod dead_letter_job;
pub(crate) mod due_times;
mod head_timestamps;
pub(crate) mod host;
pub(crate) mod hosts;
pub(crate) mod inspection;
pub(crate) mod internal;
pub(crate) mod load;
pub(crate) mod losses;
pub(crate) mod memory;
pub(crate) mod outgoing;
mod overflow;
pub(crate) mod pacing;
pub(crate) mod relocation;
pub(crate) mod saved_files;
pub(crate) mod slots;
pub(crate) mod throughput;
pub(crate) mod totals;
pub(crate) mod transient;
