//! Operations on the messages of a queue that this node leads: browse, search, delete and move.

pub(crate) mod browse;
mod control;
pub(crate) mod history;
mod scan;
mod stored;
mod transfer;
