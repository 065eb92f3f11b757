//! Operations on the messages of a queue that this node leads: browse, search, export, delete and move.

pub(crate) mod browse;
pub(crate) mod control;
pub(crate) mod export;
mod find;
pub(crate) mod history;
pub(crate) mod requests;
pub(crate) mod saved;
pub(crate) mod scan;
pub(crate) mod selected;
mod selector;
mod stored;
mod throttle;
pub(crate) mod transfer;
