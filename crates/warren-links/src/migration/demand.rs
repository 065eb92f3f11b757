//! Decides when and how a link takes messages from the old broker's queue. This module performs no I/O.

use super::Mode;

/// Maximum number of moved messages that may wait in the local queue for a consumer. The remaining messages
/// stay available to the old broker's consumers.
const READ_AHEAD_MESSAGES: u64 = 1000;
/// The priority of a link's consumer. It is below the default, so the old broker's own consumers take precedence.
pub(super) const CONSUMER_PRIORITY: i32 = -1;

/// The condition under which a broker automatically deletes a queue that has no consumers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeletionPolicy {
    Never,
    /// The queue expires, because of the `x-expires` argument or the `expires` policy key.
    Expires,
    AutoDelete,
}

/// The state of the local queue and the old broker's queue, from which a link decides whether to move
/// messages.
#[derive(Clone, Copy, Debug)]
pub(super) struct Demand {
    pub(super) mode: Mode,
    pub(super) deletion_policy: DeletionPolicy,
    /// Whether a client consumes from or polls the local queue.
    pub(super) is_used: bool,
    /// The number of moved messages that are ready in the local queue.
    pub(super) waiting: u64,
    /// Whether a resource alarm blocks publishes on this cluster.
    pub(super) is_blocked: bool,
    /// Whether the link has a consumer on the old broker.
    pub(super) is_consuming: bool,
    /// The number of consumers of the old broker's queue, including the link's.
    pub(super) consumers: u32,
}

/// How a link takes messages from the old broker's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FetchMode {
    Paused,
    /// The link consumes with `basic.consume`.
    Consume,
    /// The link polls with `basic.get`.
    Poll,
}

impl Demand {
    /// Whether the old broker deletes the queue, with its messages, if the link's consumer is cancelled.
    pub(super) fn is_last_consumer(self) -> bool {
        self.deletion_policy == DeletionPolicy::AutoDelete && self.is_consuming && self.consumers <= 1
    }

    pub(super) fn fetch_mode(self) -> FetchMode {
        let drains = self.mode == Mode::Drain;
        let is_needed = drains || self.is_used;
        let (fetch_mode, applies) = match self.deletion_policy {
            DeletionPolicy::Never => (
                FetchMode::Consume,
                !self.is_blocked && (drains || (self.is_used && self.waiting < READ_AHEAD_MESSAGES)),
            ),
            // The link consumes on behalf of the local consumers. If it paused, the queue could expire with
            // its backlog, because a passive declaration does not renew the lease of a RabbitMQ quorum queue.
            DeletionPolicy::Expires => (FetchMode::Consume, is_needed),
            // An auto-delete queue without consumers has never had one, and is not deleted until it has.
            // Polling adds no consumer, so a link failure cannot delete the queue.
            DeletionPolicy::AutoDelete if self.consumers == 0 && !self.is_consuming => {
                (FetchMode::Poll, is_needed && !self.is_blocked)
            }
            // The link's consumer keeps the queue alive when the other consumers move to this cluster.
            DeletionPolicy::AutoDelete => (FetchMode::Consume, is_needed || self.is_last_consumer()),
        };
        if applies { fetch_mode } else { FetchMode::Paused }
    }
}

#[cfg(test)]
mod tests {
    use super::FetchMode::{Consume, Paused, Poll};
    use super::*;

    #[test]
    fn a_link_never_takes_messages_in_a_way_that_would_delete_the_queue() {
        let used = Demand {
            mode: Mode::Follow,
            deletion_policy: DeletionPolicy::Never,
            is_used: true,
            waiting: 0,
            is_blocked: false,
            is_consuming: false,
            consumers: 1,
        };
        let unused = Demand { is_used: false, ..used };
        // The expected intake for `Never`, `Expires` and `AutoDelete`, in that order.
        for (demand, expected) in [
            (used, [Consume, Consume, Consume]),
            (unused, [Paused, Paused, Paused]),
            (
                Demand { mode: Mode::Drain, waiting: READ_AHEAD_MESSAGES, ..unused },
                [Consume, Consume, Consume],
            ),
            (Demand { waiting: READ_AHEAD_MESSAGES, ..used }, [Paused, Consume, Consume]),
            (Demand { is_blocked: true, ..used }, [Paused, Consume, Consume]),
            (Demand { is_consuming: true, ..unused }, [Paused, Paused, Consume]),
            (Demand { is_consuming: true, consumers: 2, ..unused }, [Paused, Paused, Paused]),
            (Demand { consumers: 0, ..used }, [Consume, Consume, Poll]),
            (Demand { consumers: 0, mode: Mode::Drain, ..unused }, [Consume, Consume, Poll]),
            (Demand { consumers: 0, is_blocked: true, ..used }, [Paused, Consume, Paused]),
            (Demand { consumers: 0, ..unused }, [Paused, Paused, Paused]),
        ] {
            let rules = [DeletionPolicy::Never, DeletionPolicy::Expires, DeletionPolicy::AutoDelete];
            assert_eq!(
                rules.map(|deletion_policy| Demand { deletion_policy, ..demand }.fetch_mode()),
                expected,
                "{demand:?}"
            );
        }
    }
}
