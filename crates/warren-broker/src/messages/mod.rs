//! Operations on the messages of a queue that this node leads: browse, search, delete and move.

pub(crate) mod browse;
pub(crate) mod control;
mod find;
pub(crate) mod history;
pub(crate) mod requests;
mod scan;
pub(crate) mod selected;
mod selector;
mod stored;
mod throttle;
pub(crate) mod transfer;
