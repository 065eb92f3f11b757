//! The decisions of replication to a standby cluster, without I/O. `warren-broker` carries them out, and
//! `warren-catalogue` applies the changes of role. See `docs/design/standby.md`.
//!
//! - [`cut`] combines the primary's samples and reads.
//! - [`Follower`] is the state machine of the standby's coordinator, and [`Staging`] tracks its stored batches.
//! - [`salvage`] reduces the records after a cut to those that a forced promotion may apply.
//! - [`Phase`] decides what a node does in each role, and [`react`] what a cluster does about its peer's epoch.

mod contact;
pub mod cut;
mod follower;
pub mod items;
mod phase;
mod salvage;
mod staging;
mod time;

pub use contact::{enforced_max_lag_ms, fence_backoff, may_be_superseded, react};
pub use follower::{Decision, Follower, RESPONSE_BYTES};
pub use phase::{Phase, Service, ShardDuty};
pub use salvage::{flag_redelivered, salvage};
pub use staging::Staging;
pub use time::Timestamp;
