//! The queue logic that a shard's leader runs in memory, and both ends of the sessions that feed
//! it.
//!
//! This crate is pure: it has no clock, thread, socket or randomness. `warren-broker` feeds
//! [`HostLeader`] and [`HomeSession`] and acts on their outputs. [`MemoryStore`] replaces the
//! replicated store for transient queues.

mod batcher;
mod buffers;
mod config;
mod consumer_groups;
mod death_counts;
mod group_commit;
mod held;
mod history;
mod input;
mod lane;
mod locality;
mod number;
mod output;
mod position_map;
mod positions;
mod queue;
mod rate_limiter;
mod read;
mod recent_waits;
mod scheduler;
mod session;
mod shard;
mod store;
mod stored_counts;
mod stored_queue;
mod wait_times;
mod wall_offset;

pub use config::{HomeConfig, LeaderConfig, TakeoverBug};
pub use consumer_groups::{ConsumerGroups, GROUP_LEASE};
pub use death_counts::{DeathCounts, DeathsByReason};
pub use history::{
    HistoryView, ParkedBounds, ParkedState, Selected, Trim, TrimRequest, has_unrecorded, is_scheduled,
    plan_trim, replay_order, share_evictable, stored_ranges,
};
pub use input::{Input, QueueDirectory, SessionKey};
pub use lane::{serving_order, stream_offset};
pub use locality::{
    HEAVY_LOAD, LeaderMove, LocalityPolicy, MODERATE_LOAD, MoveReason, PlacementHistory, TrafficSample,
    traffic_cost,
};
pub use number::{QueueLane, number as message_number};
pub use output::{DeadLetter, DeadLetterFailure, DeathReason, Output};
pub use positions::PositionSet;
pub use queue::{
    BacklogState, MessageStatus, reencode_key_record, reencode_side_entry, republish, saved_due_time,
};
pub use read::{ReadTicket, detach_if_scattered, read_ranges};
pub use session::home::{HomeOutput, HomeSession};
pub use shard::{
    ControlError, Controlled, HandoverStage, HostLeader, LeaderStats, PIN_LEASE_MS, ParkedSample,
    RECEIPT_GRACE_MS, StoredAt, Totals, TotalsByType, VhostUsage, is_pinned,
};
pub use store::{ExportedLane, MemoryStore};
pub use stored_counts::stored_counts;
pub use stored_queue::StoredQueue;
pub use wait_times::WaitTimes;
pub use wall_offset::WallOffset;
