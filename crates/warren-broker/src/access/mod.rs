//! Decides who a client is and what they may access, with the backends of `warren-auth` and the catalogue's users.
//!
//! This module does not know which permissions an operation needs; `client::authorize` does.

mod checks;
mod explain;
mod gate;
mod grants;
mod login;
mod principal;

pub(crate) use self::checks::{resource_check, topic_check};
pub use self::explain::{CheckExplanation, CheckStep, Explanation};
pub(crate) use self::gate::{Gate, RemoteDecisions};
pub use self::login::LoginError;
pub use self::principal::{Principal, is_backend_fault};
