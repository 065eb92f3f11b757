//! The protocol between nodes: gRPC over mutual TLS, with two connections to each peer. One is for bulk (log
//! entries, sessions, snapshot chunks), the other for small and urgent messages (heartbeats, votes,
//! questions, liveness), so that nothing urgent waits behind a large body.
//!
//! Sessions and Raft traffic between nodes pass through here. Knows no Raft, queue or catalogue: groups are numbers and payloads
//! are bytes.

mod answer_time;
mod bulk;
mod contacts;
mod dial;
mod error;
mod generated;
mod hello;
mod inbound;
mod latency;
mod lateness;
mod link;
mod listen;
mod liveness;
pub mod network;
mod peers;
mod relay;
mod serve;
mod service;
mod shared;
mod stuck;
mod throttle;
pub mod tls;
mod together;

pub use bulk::Rope;
pub use error::{CallError, HelloError, RpcError, ServeError};
pub use hello::{ClusterId, Hello, PROTOCOL};
pub use inbound::Inbound;
pub use lateness::Lateness;
pub use listen::bind;
pub use liveness::{PeerState, PeerStatus, PeerTable};
pub use peers::Peers;
pub use serve::{CONNECTIONS_MAX, serve, serve_incoming};
pub use service::{BROKER, MemberService, Services, SessionService};
pub use shared::StreamPair;
pub use stuck::Suspicion;
pub use throttle::Throttle;

/// Largest message that is sent or accepted: an append of the largest entries, with room.
pub const MAX_MESSAGE_BYTES: usize = warren_types::BODY_MAX_BYTES + 64 * 1024 * 1024;
