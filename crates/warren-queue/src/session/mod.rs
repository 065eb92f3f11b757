//! Both ends of a session: `home` at the client's home node, `leader` at the queues' host.

mod early;
mod holding;
pub(crate) mod home;
pub(crate) mod leader;
mod void;
