//! What a node does for the stream protocol's clients, on this node and on others: it reads chunks, answers questions
//! about streams, and keeps consumers in their groups. [`crate::client::streams`] holds the state of each connection.

pub(crate) mod chunks;
pub(crate) mod group_position;
mod listing;
pub(crate) mod member;
pub(crate) mod owner;
pub(crate) mod reader;
pub(crate) mod rpc;
pub(crate) mod serve;
pub(crate) mod state;
pub(crate) mod status;
