//! The planner makes every decision about where replicas live. It is pure: the metadata leader passes it a
//! [`ClusterView`], proposes the moves that it returns, and calls it again.

mod forecast;
mod layout;
mod moves;
mod obstacles;
mod requests;
mod timers;
mod view;
mod voters;

pub use self::forecast::{ShardChange, forecast};
pub(crate) use self::moves::place_new_shards;
pub use self::moves::{Move, Reason, blocked_by_removal, next_moves};
pub use self::obstacles::{Obstacle, Shortage, obstacles};
pub use self::requests::{Demand, RequestScan};
pub use self::timers::{DEFAULT_REPAIR_DELAY, Timers};
pub use self::view::{ClusterView, Disk, DiskUsage, NodeView, Presence, ShardView};
pub use self::voters::{METADATA_VOTERS_MAX, metadata_voters};
