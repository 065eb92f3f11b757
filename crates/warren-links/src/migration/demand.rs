//! Decides when a link consumes from the old broker's queue. Pure.

use super::Mode;

/// Maximum number of moved messages that wait here for a consumer. The rest stays available to the old broker's
/// consumers.
const READ_AHEAD: u64 = 1000;

/// The rule by which a broker deletes a queue that has no consumers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Removal {
    Never,
    /// `x-expires`, or the policy key.
    Expires,
    AutoDelete,
}

/// What a link knows about the two queues.
#[derive(Clone, Copy, Debug)]
pub(super) struct Demand {
    pub(super) mode: Mode,
    pub(super) removal: Removal,
    /// Whether a client consumes from the queue here, or polls it.
    pub(super) is_used: bool,
    /// Moved messages that are ready here.
    pub(super) waiting: u64,
    /// Whether a resource alarm blocks publishes here.
    pub(super) is_blocked: bool,
    /// Whether the link is the only consumer of the old broker's queue.
    pub(super) is_only_consumer: bool,
}

impl Demand {
    /// Whether the link should have a consumer on the old broker.
    pub(super) fn needs_consumer(self) -> bool {
        let drains = self.mode == Mode::Drain;
        match self.removal {
            Removal::Never => !self.is_blocked && (drains || (self.is_used && self.waiting < READ_AHEAD)),
            // The link stands in for the consumers here. If it paused, the queue could expire with its backlog:
            // a passive declaration does not renew the lease of RabbitMQ's quorum queues.
            Removal::Expires => drains || self.is_used,
            // Cancelling the last consumer would delete the queue.
            Removal::AutoDelete => drains || self.is_used || self.is_only_consumer,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_never_pauses_where_that_would_delete_the_queue() {
        let used = Demand {
            mode: Mode::Follow,
            removal: Removal::Never,
            is_used: true,
            waiting: 0,
            is_blocked: false,
            is_only_consumer: false,
        };
        let unused = Demand { is_used: false, ..used };
        // Expected for: no rule, expiry, auto-delete.
        for (demand, expected) in [
            (used, [true, true, true]),
            (unused, [false, false, false]),
            (Demand { mode: Mode::Drain, waiting: READ_AHEAD, ..unused }, [true, true, true]),
            (Demand { waiting: READ_AHEAD, ..used }, [false, true, true]),
            (Demand { is_blocked: true, ..used }, [false, true, true]),
            (Demand { is_only_consumer: true, ..unused }, [false, false, true]),
        ] {
            let rules = [Removal::Never, Removal::Expires, Removal::AutoDelete];
            assert_eq!(
                rules.map(|removal| Demand { removal, ..demand }.needs_consumer()),
                expected,
                "{demand:?}"
            );
        }
    }
}
