//! The async side of queues: host tasks, dead-letter publishing, delays, exchange histories, publisher pacing
//! and message browsing. The queue logic itself is in `warren-queue`.

pub(crate) mod batching;
pub(crate) mod browse;
pub(crate) mod commits;
pub(crate) mod consumer_groups;
pub(crate) mod control;
pub(crate) mod dead_letter;
pub(crate) mod dead_letter_job;
pub(crate) mod delay;
pub(crate) mod history;
pub(crate) mod host;
pub(crate) mod hosts;
pub(crate) mod inspection;
pub(crate) mod internal;
pub(crate) mod journal;
pub(crate) mod load;
pub(crate) mod losses;
pub(crate) mod pacing;
pub(crate) mod scan;
pub(crate) mod totals;
pub(crate) mod transfer;
