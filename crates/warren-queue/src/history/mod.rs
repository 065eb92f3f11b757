//! Reads a queue's history from a store's index: which entries a request selects, and which are beyond the limits.
//!
//! `queue::removals` describes messages as they leave, `shard::history` records that and enforces the limits,
//! `shard::parking` evicts parked messages, and `shard::replay` brings messages back.

mod merge;
mod parked;
mod trim;
mod view;

pub(crate) use parked::{ByLane, to_evict};
pub use parked::{ParkedBounds, ParkedState, share_evictable};
pub use trim::{Trim, TrimRequest, plan_trim};
pub use view::{HistoryView, Selected, has_unrecorded, is_scheduled, replay_order, stored_ranges};
