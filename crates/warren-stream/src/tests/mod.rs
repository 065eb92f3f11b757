//! Tests of the state machine. They encode and decode frames without the crate's codec.

mod closing;
mod consuming;
mod handshake;
mod kit;
mod publishing;
mod requests;
