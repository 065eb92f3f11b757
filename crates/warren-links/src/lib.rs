//! Shovels, federation and migration: a client of other brokers and of this one.
//!
//! - [`client`] speaks AMQP 0-9-1 to any broker. Shovels also use
//!   `amqp10`, the AMQP 1.0 client, and migration uses `stream_client`.
//! - [`Links`] runs a node's share of the cluster's links. [`LinkOperations`] serves the HTTP API.
//! - `desired` derives the links from the definitions, `assign` distributes them over the nodes, `records` is
//!   their replicated state, and `lease` keeps two nodes from running the same link.
//! - `shovel`, `federation` and `pump` move the messages.
//! - `remote_queue` manages the queue that a link binds on its source, `claim` is its record, and `cleanup` removes it.

mod amqp10;
mod assign;
mod claim;
mod cleanup;
pub mod client;
mod cluster;
mod desired;
mod events;
mod federation;
mod fields;
mod headers;
mod json;
mod lease;
mod limits;
mod login;
mod migration;
mod parameters;
mod pump;
mod reconnect;
mod records;
mod remote_queue;
mod runner;
mod shovel;
mod sources;
mod status;
mod stream_client;

use warren_config::uri;

pub use parameters::LinkOperations;
pub use runner::Links;
