//! The settings that each component takes, and their defaults.

mod broker;
mod gateway;
mod links;
mod mqtt;
mod stream;

pub use self::{broker::*, gateway::*, links::*, mqtt::*, stream::*};

/// Selects which metrics require a login as a user with the `monitoring` tag.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MetricsLogin {
    /// All metrics are public.
    None,
    /// Like `Objects`, except for clients on this machine. It applies once the cluster's upgrade is final.
    #[default]
    Remote,
    /// Metrics with queue names and client addresses (`/metrics/per-object` and `/metrics/detailed`) require
    /// a login.
    Objects,
    /// All metrics require a login.
    All,
}
