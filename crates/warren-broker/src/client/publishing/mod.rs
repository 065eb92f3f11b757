//! A connection's publish path: batching, routing, confirms and transactions.

pub(crate) mod confirms;
pub(super) mod inspect;
pub(crate) mod interceptors;
pub(super) mod publish;
pub(crate) mod publisher;
mod redrive;
mod reroute;
mod route_cache;
pub(crate) mod router;
pub(crate) mod sequence;
pub(super) mod transactions;
