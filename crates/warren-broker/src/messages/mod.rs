//! Operations on the messages of a queue that this node leads: browse, search, delete and move.

mod browse;
mod control;
pub(crate) mod history;
pub(crate) mod requests;
mod scan;
mod stored;
mod transfer;
