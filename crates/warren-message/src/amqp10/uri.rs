//! Percent-encoding of the names in addresses such as `/queues/NAME`.

use warren_types::uri::{self, escape};

/// Decodes a path segment. Returns `None` if it has a slash or an incomplete escape, or if the result is not UTF-8.
#[must_use]
pub fn unescape(segment: &str) -> Option<String> {
    uri::unescape(segment).ok().filter(|_| !segment.contains('/'))
}

/// Returns the address of a queue.
#[must_use]
pub fn queue_address(name: &str) -> String {
    format!("/queues/{}", escape(name))
}
