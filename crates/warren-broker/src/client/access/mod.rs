//! Keeps a connection's running operations within its user's permissions. [`super::authorize`] checks an operation
//! when it starts.

mod authorizer;
pub(super) mod consumers;
mod watch;

pub use self::authorizer::{Authorizer, Need};
pub use self::watch::AccessWatch;
