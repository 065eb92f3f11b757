//! The streams of a replica: reading them, and waiting for their messages.

mod read;
mod watch;

pub use self::read::StreamBounds;
pub use self::watch::StreamWatch;
