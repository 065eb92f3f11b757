//! The state through which the metadata leader and the broker coordinate an evacuation (see `evacuation`).

/// The progress of this node's evacuation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Evacuation {
    /// The node is not about to be removed.
    #[default]
    NotRequested,
    /// The metadata leader is waiting for the broker.
    Requested,
    /// The node has no clients and no transient queues.
    Done,
}
