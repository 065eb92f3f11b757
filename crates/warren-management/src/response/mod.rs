//! Builds responses: pagination, sorting, serialization and buffering.

pub(crate) mod list;
pub(crate) mod listing;
pub(crate) mod name_filter;
pub(crate) mod order;
pub(crate) mod outbox;
pub(crate) mod render;
pub(crate) mod reply;
