//! Authentication and authorization backends, configured with RabbitMQ's keys.
//!
//! [`Backends`] runs a login through the configured chain and returns an [`Identity`], which says where the
//! user's permissions come from. The broker owns the internal user database and enforces the decisions.

mod backend;
mod check;
mod oauth2;
mod ldap;
mod sso;
mod tls;
mod http_backend;
mod fetch;
mod chain;
mod cache;
mod backends;
mod keys;

pub use self::backend::{Account, Backend, LocalRules, Login, Origin, RemoteRules, Rules};
pub use self::check::{Check, Decision, Permission, Refusal, ResourceKind, Target};
pub use self::keys::{KeyError, Keys};
pub use self::sso::{SignOnProvider, SingleSignOn};
pub use self::backends::{Backends, Chain};
pub use self::chain::{Identity, InternalUsers, LoginStep, Member};
#[doc(hidden)]
pub use self::oauth2::fuzz as oauth2_fuzz;
#[doc(hidden)]
pub use self::ldap::{response as ldap_response, term as ldap_term};
