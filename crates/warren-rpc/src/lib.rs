//! The protocol between nodes: gRPC over mutual TLS, with two connections to each peer. One carries bulk data (log
//! entries, sessions, snapshot chunks). The other carries small, urgent messages (heartbeats, votes, requests), so that
//! these never wait behind a large body. [`remote`] is the link to another cluster, on the same port.
//!
//! This crate knows nothing of Raft, queues or the catalogue: groups are numbers and payloads are bytes.

mod batch;
mod bodies;
mod bulk;
mod clock;
mod congestion;
mod contacts;
mod dial;
mod error;
mod frame_decoder;
mod generated;
mod hello;
mod inbound;
mod latency;
mod lateness;
mod light_publishers;
mod link;
mod listen;
mod liveness;
pub mod network;
mod peers;
mod relay;
mod release;
pub mod remote;
mod response_time;
mod rope;
mod serve;
mod service;
mod shared;
mod silent_peer;
mod suspicion;
mod throttle;
pub mod tls;

pub use bodies::{SharedBodies, receive_body_frames};
pub use clock::ClockVerdict;
pub use error::{CallError, HelloError, RpcError, ServeError};
pub use frame_decoder::decode_frames;
pub use hello::{ClusterId, Hello, PROTOCOL};
pub use inbound::Inbound;
pub use lateness::Lateness;
pub use light_publishers::LightPublishers;
pub use listen::bind;
pub use liveness::{PeerState, PeerStatus, PeerTable};
pub use peers::Peers;
pub use rope::Rope;
pub use serve::{serve, serve_incoming};
pub use service::{BROKER, MemberService, Services, SessionService};
pub use shared::StreamPair;
pub use suspicion::Suspicion;
pub use throttle::Throttle;

/// Maximum size of a gRPC message: an append with the largest message body, plus headroom.
pub const MAX_MESSAGE_BYTES: usize = warren_types::BODY_MAX_BYTES + 64 * 1024 * 1024;
