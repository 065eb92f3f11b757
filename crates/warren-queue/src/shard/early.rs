//! Limits the host's early deliveries: those whose messages are not committed yet (`queue::early`).

use std::collections::VecDeque;

use warren_types::UnixMillis;

use super::HostLeader;
use crate::queue::Allowance;

/// Maximum number and total size of the host's uncommitted deliveries.
const DELIVERIES_MAX: u64 = 16_384;
const BYTES_MAX: u64 = 16 << 20;
/// The age of the oldest uncommitted delivery at which later ones wait for their commit.
const AGE_MAX_MS: u64 = 1000;

/// The host's uncommitted deliveries.
#[derive(Debug, Default)]
pub(super) struct EarlyDeliveries {
    batches: VecDeque<Batch>,
    messages: u64,
    bytes: u64,
    /// Whether a record would have assigned a delivered position to another message.
    has_conflict: bool,
}

#[derive(Debug)]
struct Batch {
    /// The number of publishes that the host had admitted.
    admitted: u64,
    delivered_at: UnixMillis,
    messages: u64,
    bytes: u64,
}

impl EarlyDeliveries {
    /// Returns what one queue may deliver now.
    pub(super) fn allowance(&self, now: UnixMillis, includes_pending: bool) -> Allowance {
        if self
            .batches
            .front()
            .is_some_and(|oldest| now.0.saturating_sub(oldest.delivered_at.0) >= AGE_MAX_MS)
        {
            return Allowance::default();
        }
        Allowance {
            messages: DELIVERIES_MAX - self.messages,
            bytes: BYTES_MAX - self.bytes,
            includes_pending,
        }
    }

    /// Counts the deliveries that have reduced an allowance to `left`.
    pub(super) fn add(&mut self, now: UnixMillis, admitted: u64, granted: Allowance, left: Allowance) {
        let (messages, bytes) = (granted.messages - left.messages, granted.bytes - left.bytes);
        self.batches.push_back(Batch { admitted, delivered_at: now, messages, bytes });
        (self.messages, self.bytes) = (self.messages + messages, self.bytes + bytes);
    }

    /// Records that the publishes up to this number are applied.
    pub(super) fn on_applied(&mut self, applied: u64) {
        while let Some(batch) = self.batches.pop_front_if(|batch| batch.admitted <= applied) {
            (self.messages, self.bytes) = (self.messages - batch.messages, self.bytes - batch.bytes);
        }
    }

    pub(super) fn report_conflict(&mut self) {
        debug_assert!(false, "a position was delivered for another message");
        self.has_conflict = true;
    }
}

impl HostLeader {
    /// Whether the leader has stopped proposing, because an ack could otherwise settle the wrong message. The host must
    /// then end. The next leader recovers as it does from any failure.
    #[must_use]
    pub fn has_position_conflict(&self) -> bool {
        self.early.has_conflict
    }
}
