//! Results that are collected from all nodes.

/// The combined responses of the nodes that responded in time.
#[derive(Clone, Debug, Default)]
pub struct Partial<T> {
    /// The result, without the share of `unresponsive`.
    pub value: T,
    /// The names of the nodes that did not respond, but may have clients.
    pub unresponsive: Vec<String>,
}

impl<T> Partial<T> {
    /// Returns the result, unless a node's share is missing.
    pub fn complete(self) -> Option<T> {
        self.unresponsive.is_empty().then_some(self.value)
    }
}
