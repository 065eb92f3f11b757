//! The message interface that each protocol implements.

use std::fmt::Debug;

use crate::stamp::Stamp;

/// A prebuilt message. Each published message is a copy with its own stamp.
pub(crate) trait Message: Debug {
    /// Appends one message with `stamp` at the start of its body.
    fn put(&self, out: &mut Vec<u8>, stamp: Stamp);
}
