//! Decides whether a publish whose queues were deleted may take its new route without being reordered. Pure.

use std::collections::HashMap;

use warren_types::{ChannelNumber, PublishToken, QueueId};

/// Where one connection's publishes have gone. Queue IDs only increase, so the highest one says enough.
#[derive(Debug, Default)]
pub(super) struct RerouteOrder {
    /// The newest queue that a publish has gone to at its first attempt.
    newest_target: Option<QueueId>,
    /// Each channel's latest rerouted publish, and the newest queue of its rerouted publishes. Hosts return their
    /// publishes independently, so an earlier one may follow.
    rerouted: HashMap<ChannelNumber, ((u32, u64), QueueId)>,
}

impl RerouteOrder {
    pub(super) fn on_routed(&mut self, queues: impl Iterator<Item = QueueId>) {
        self.newest_target = self.newest_target.max(queues.max());
    }

    /// Returns whether no later publish can be in any of `queues`, and if so records that this one goes there.
    pub(super) fn admits(&mut self, token: PublishToken, queues: &[QueueId]) -> bool {
        let (Some(&oldest), Some(&newest)) = (queues.iter().min(), queues.iter().max()) else { return true };
        let (order, before) = ((token.opening, token.number), self.rerouted.get(&token.channel).copied());
        if Some(oldest) <= self.newest_target
            || before.is_some_and(|(latest, target)| order < latest && oldest <= target)
        {
            return false;
        }
        let (latest, target) = before.unwrap_or((order, newest));
        self.rerouted.insert(token.channel, (latest.max(order), target.max(newest)));
        true
    }
}

#[cfg(test)]
mod tests {
    use warren_types::ConnectionId;

    use super::*;

    #[test]
    fn a_publish_is_rerouted_unless_a_later_one_may_be_in_its_new_queue() {
        let token = |channel, number| PublishToken {
            connection: ConnectionId(1),
            channel: ChannelNumber(channel),
            opening: 1,
            number,
        };
        let mut order = RerouteOrder::default();
        order.on_routed([QueueId(1)].into_iter());
        assert!(order.admits(token(1, 2), &[QueueId(2)]));
        assert!(order.admits(token(1, 3), &[QueueId(2)]));
        assert!(order.admits(token(2, 1), &[QueueId(2)]), "channels have no common order");
        assert!(!order.admits(token(1, 1), &[QueueId(2)]));
        assert!(order.admits(token(1, 1), &[QueueId(3)]));
        order.on_routed([QueueId(2)].into_iter());
        assert!(!order.admits(token(1, 4), &[QueueId(2)]));
    }
}
