//! Fuzzes AMQP 1.0: values, messages and their conversions, filters, addresses, and whole connections.
#![allow(clippy::panic, clippy::expect_used, reason = "a panic reports a failure")]

mod broker;
pub mod connection;
pub mod filters;
pub mod frames;
pub mod messages;
pub mod scheduling;
pub mod values;
