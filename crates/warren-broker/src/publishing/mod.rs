//! Publishes the messages that come from the node itself, such as dead letters.

pub(crate) mod dead_letter;
pub(crate) mod delay;
pub(crate) mod publisher;
pub(crate) mod replay_holds;
pub(crate) mod routing;
mod send_buffer;
