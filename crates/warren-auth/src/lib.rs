//! Authentication and authorization backends, configured with RabbitMQ's keys.
//!
//! [`Backends`] runs a login through the configured chain and returns an [`Identity`], which says where the
//! user's permissions come from. The broker owns the internal user database and enforces the decisions.

mod backend;
mod backends;
mod cache;
mod chain;
mod check;
mod fetch;
mod http_backend;
mod keys;
mod ldap;
mod oauth2;
mod redirect;
mod saved_login;
mod sso;
mod tls;

pub use self::backend::{Account, Backend, ClientAddress, LocalRules, Login, Origin, RemoteRules, Rules};
pub use self::backends::{Backends, Chain};
pub use self::chain::{Identity, InternalUsers, LoginStep, Member};
pub use self::check::{Check, Decision, Permission, Refusal, ResourceKind, Target, Wildcards};
pub use self::keys::{KeyError, Keys};
#[doc(hidden)]
pub use self::ldap::response as ldap_response;
#[doc(hidden)]
pub use self::oauth2::fuzz as oauth2_fuzz;
pub use self::saved_login::SavedLogin;
pub use self::sso::{SignOnProvider, SingleSignOn};
