//! RabbitMQ's stream protocol. This crate has no I/O, clock or randomness.
//!
//! [`Machine`] is the server side of one connection. It turns frames into the commands of [`warren_types::stream`], and
//! the broker's events into frames. It does not know which streams exist or who may use them.

mod frame;
mod machine;
mod properties;
mod publishers;
mod settings;
#[cfg(test)]
mod tests;

pub use machine::Machine;
pub use settings::{Endpoint, Settings};
pub use warren_types::sasl::Mechanism;
