//! A link's count of the messages that it takes from the old broker. The local queue stores it, so that it survives
//! the link's node, and compares it with counts of its own.

use warren_broker::admin::AdminError;
use warren_broker::{BacklogQueue, Taken};

/// The count during one connection.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Counter {
    /// The link has not needed the count yet. A queue that never receives a message stores nothing.
    #[default]
    Closed,
    Open {
        taken: Taken,
        is_committed: bool,
    },
    /// The queue's leader has not reported the counts.
    Unsupported,
}

impl Counter {
    /// Starts or resumes the count, and returns it. This must succeed before the link sends a message to the queue.
    pub(super) async fn open(&mut self, local: &BacklogQueue) -> Result<Taken, AdminError> {
        if matches!(self, Self::Closed) {
            let tally = local.record_taken(Taken::default()).await?;
            *self = tally
                .map_or(Self::Unsupported, |tally| Self::Open { taken: tally.taken, is_committed: true });
        }
        Ok(if let Self::Open { taken, .. } = self { *taken } else { Taken::default() })
    }

    pub(super) fn add(&mut self, messages: u64, next_offset: u64) {
        if let Self::Open { taken, is_committed } = self
            && messages > 0
        {
            (*taken, *is_committed) = (Taken { messages: taken.messages + messages, next_offset }, false);
        }
    }

    /// Stores the count if it has changed. The call is safe to retry.
    pub(super) async fn commit(&mut self, local: &BacklogQueue) -> Result<(), AdminError> {
        if let Self::Open { taken, is_committed } = self
            && !*is_committed
        {
            *is_committed = local.record_taken(*taken).await?.is_some();
        }
        Ok(())
    }
}
