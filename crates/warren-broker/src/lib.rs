//! The core of a Warren node, without client sockets: queue hosts and their sessions, routing, requests,
//! alarms and the operator interface. `warren-gateway` implements the client protocols, and uses a
//! protocol-independent [`Client`] from this crate for each connection.
//!
//! - [`Node`] represents the whole node. A gateway uses [`Node::admission`], and the HTTP API uses [`admin`].
//! - The modules depend on each other in one direction. `ARCHITECTURE.md` lists their order.

pub mod access;
pub mod audit;
pub mod client;
mod clock;
mod cluster;
mod connections;
mod context;
mod events;
pub mod interfaces;
mod journal;
mod limits;
mod link_reports;
mod mailbox;
mod messages;
mod node;
mod operator;
mod process;
mod publishing;
mod queues;
mod random;
mod session;
mod standby;
mod streams;
mod timeline;

pub use access::Principal;
pub use client::Client;
pub use client::streams::StreamClient;
pub use cluster::Cluster;
pub use cluster::decisions::Decider;
pub use cluster::serving_period::ServingPeriod;
pub use context::Broker;
pub use events::state::Events;
pub use journal::{JournalEntry, Journals};
pub use limits::alarms::AlarmSet;
pub use node::is_rebuild_request;
pub use node::resource_watch::wait_for_disk_space;
pub use node::{
    Admission, Checkpoints, IdentityError, Node, SimulatedWorld, StartError, renewal, restore,
    restore_from_nodes, restore_from_stream,
};
pub use operator::topology::Topology;
pub use operator::{BacklogQueue, LinkedQueue, Put, admin};
pub use streams::owner::StreamOwner;
pub use streams::state::Streams;
pub use warren_auth as auth;
pub use warren_catalogue::AWAITS_BACKLOG;
pub use warren_config::{BrokerConfig, FileRule, LinkLimits, Mechanisms, MemoryWatermark};
pub use warren_proto::catalogue::AccessPatterns;
pub use warren_raft::blocking;
pub use warren_store::simulation::{InjectedBug, is_bug_injected};
pub use warren_types::RABBITMQ_VERSION;
pub use warren_types::tally::{Taken, Tally};
