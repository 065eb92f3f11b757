//! Tests of the codec and the state machine. `tests/protocols/mqtt/statements.md` maps the specifications to them.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "tests")]

mod broker;
mod client;
mod connecting;
mod model;
mod packets;
mod publishing;
mod subscribing;
