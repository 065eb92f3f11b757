//! The metadata group: proposals from any node, and linearizable reads of the catalogue.

pub(crate) mod attempt;
pub(crate) mod batching;
pub(crate) mod catalogue;
pub(crate) mod client;
mod deletions;
pub(crate) mod leader;
pub(crate) mod lease;
pub(crate) mod observer;
pub(crate) mod pending_commands;
pub(crate) mod pending_reads;
pub(crate) mod read_index;
pub(crate) mod route_versions;
