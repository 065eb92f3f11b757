//! Authentication and authorization backends, configured with RabbitMQ's keys.
//!
//! [`Backends`] runs a login through the configured chain and returns an [`Identity`], which says where the
//! user's permissions come from. The broker owns the internal user database and enforces the decisions.

mod backend;
mod check;
mod keys;

pub use self::backend::{Account, Backend, LocalRules, Login, Origin, RemoteRules, Rules};
pub use self::check::{Check, Decision, Permission, Refusal, ResourceKind, Target};
pub use self::keys::{KeyError, Keys};
