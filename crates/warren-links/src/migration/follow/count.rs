//! Counts the messages in the old broker's queue. A quorum queue without a leader reports that it is empty and unused
//! (see [`QueueInfo::is_reliable`]), so that response needs proof from a request that only the leader can serve.

use super::{Follower, LinkError};
use crate::client::QueueInfo;

/// The old broker's response.
pub(super) struct OldCount {
    pub(super) info: QueueInfo,
    /// Whether decisions may depend on the counts.
    pub(super) is_known: bool,
}

impl Follower<'_> {
    /// Counts the old queue's messages. Unless the round `needs_proof`, no decision depends on a count of zero. The
    /// proof is a write to the queue's log, which thousands of idle links must not cause in every round.
    pub(super) async fn count(&mut self, needs_proof: bool) -> Result<OldCount, LinkError> {
        let info = self.declare_passive().await?;
        if needs_proof && self.is_consuming && !self.reads_both {
            // The response may have overtaken deliveries that it no longer counts. They precede the next response.
            self.declare_passive().await?;
        }
        if info.is_reliable() || !self.definition.settings.is_quorum || !needs_proof {
            return Ok(OldCount { info, is_known: true });
        }
        // A true response would count the link's own consumer.
        if self.is_consuming || self.transfer.in_flight() > 0 {
            return Ok(OldCount { info, is_known: false });
        }
        let is_empty = self.probe().await?;
        let info = self.declare_passive().await?;
        Ok(OldCount { is_known: is_empty || info.is_reliable(), info })
    }

    async fn declare_passive(&mut self) -> Result<QueueInfo, LinkError> {
        Ok(self.old_broker.declare_passive(self.channel, &self.definition.spec.name).await?)
    }

    /// Gives the old queue a consumer, which makes a true count recognizable, or gets a message. Returns whether the
    /// leader has reported that it has none. A message that arrives is moved like any other, because returning it would
    /// count against its delivery limit.
    async fn probe(&mut self) -> Result<bool, LinkError> {
        if self.reads_both {
            self.dual.attach().await?;
            (self.is_consuming, self.is_attached_for_count) = (true, true);
            return Ok(false);
        }
        // Such a queue refuses `basic.get`.
        if self.definition.settings.single_active_consumer {
            return self.set_consuming(true).await.map(|()| false);
        }
        let received = self.transfer.received;
        self.poll(1).await?;
        Ok(self.transfer.received == received)
    }
}
