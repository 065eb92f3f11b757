//! The integration tests of `warren-catalogue`. They share one binary, so common code is compiled and linked once.
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "test code")]

mod access;
mod alterations;
mod copies;
mod delayed;
mod deleted;
mod explain;
mod golden;
mod groups;
mod lifecycle;
mod limits;
mod log;

mod mqtt_sessions;
mod naive;
mod new_queue;
mod new_shards;
mod planner;
mod policies;
mod policy_model;
mod preconditions;
mod preview;
mod recent_history;
mod refusals;
mod routing;
mod scale;
mod shard_recovery;
mod single_destination;
mod standby;
mod upgrade;
mod world;
