//! Restarts a shard that has lost its majority from one copy (`docs/design/shard-recovery.md`).
//!
//! The operator's node collects the `copies`, makes its `choice`, and records a new generation in the catalogue. Each
//! node then does its part (`steps`): the chosen one continues its log alone (`restart`), and the others move their
//! replicas out of the store (`salvage`). The `fence` keeps the generations apart.

pub(crate) mod choice;
pub(crate) mod copies;
pub(crate) mod fence;
mod restart;
mod salvage;
pub(crate) mod steps;
mod stopped;
