//! The offset up to which a group of single active consumers has received its stream. A member that is activated
//! with `next` continues from there, so neither a pause nor a takeover skips messages.

use parking_lot::Mutex;
use warren_types::AmqpError;

use super::owner::StreamOwner;

/// One member's view of its group's position.
pub(crate) struct GroupPosition {
    owner: StreamOwner,
    /// The end of the stream when the group got its first member. A lower position is from an earlier group.
    since: Mutex<u64>,
    /// The member's progress, if the leader has not been sent it yet.
    unsent: Mutex<Option<u64>>,
}

impl GroupPosition {
    pub(super) async fn new(owner: StreamOwner) -> Result<Self, AmqpError> {
        let (_, end) = owner.position().await?;
        Ok(Self { owner, since: Mutex::new(end), unsent: Mutex::default() })
    }

    /// Adopts the group's start from the leader if it is earlier, and returns the result.
    pub(super) fn merge_since(&self, reported: Option<u64>) -> u64 {
        let mut since = self.since.lock();
        *since = reported.unwrap_or(u64::MAX).min(*since);
        *since
    }

    /// Fences the previous active member, and returns the offset that `next` stands for.
    pub(crate) async fn take_over(&self) -> Result<u64, AmqpError> {
        self.owner.claim().await?;
        let (recorded, _) = self.owner.position().await?;
        Ok(recorded.unwrap_or(0).max(*self.since.lock()))
    }

    /// Notes the first offset that the member has not received.
    pub(crate) fn advance(&self, next: u64) {
        *self.unsent.lock() = Some(next);
    }

    /// Sends the member's progress to the leader. Cancel safe.
    pub(super) async fn save(&self) {
        let Some(next) = *self.unsent.lock() else { return };
        if self.owner.send_position(next).await {
            self.unsent.lock().take_if(|unsent| *unsent == next);
        }
    }
}
