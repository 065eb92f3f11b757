//! The state that makes a replay exact across its requests. All of it needs log format 11.

use warren_types::history::MessageOrigin;
use warren_types::{QueueId, UnixMillis};

use crate::convert::{OmitDefault, Required};
use crate::generated::operate as wire;

/// Fixes a replay's selection. Unless the replay is a dry run, each request also pins the history, which suspends its
/// limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplayPin {
    /// Identifies the filter and the destination. It is between 1 and [`Self::ID_MAX`].
    pub id: u64,
    /// Earlier entries had expired when the replay began; `None` while it begins.
    pub not_before: Option<UnixMillis>,
    /// The due time of the next message. Scheduled messages return in the order of these times.
    pub due_from: Option<UnixMillis>,
}

impl ReplayPin {
    /// The highest ID. A shard stores an ID as a position, which has 48 bits.
    pub const ID_MAX: u64 = (1 << 48) - 2;
}

/// The size of the rest of a selection. Each request compares it with what the previous one has left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EntryCounts {
    /// The selected entries that the history has.
    pub present: u64,
    /// Those entries together with the ones that the destination has received.
    pub accounted: u64,
}

impl EntryCounts {
    /// Returns the sum of two sizes.
    #[must_use]
    pub fn saturating_add(self, other: Self) -> Self {
        Self {
            present: self.present.saturating_add(other.present),
            accounted: self.accounted.saturating_add(other.accounted),
        }
    }

    /// Returns how many entries have disappeared without reaching the destination. Neither count shows that alone,
    /// because entries may be erased after they have arrived, and receipts expire.
    #[must_use]
    pub fn lost_since(self, earlier: Self) -> u64 {
        earlier.present.saturating_sub(self.present).min(earlier.accounted.saturating_sub(self.accounted))
    }
}

/// What a replay finds in one history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistorySurvey {
    /// The size of the selection.
    pub counts: EntryCounts,
    /// A lower bound on the selected entries that are gone, and that the destination has not received.
    pub missing: u64,
    /// The selected removals that the index knows, including those whose entries are gone.
    pub recorded: u64,
    /// The number of purges and deletions among the entries that the destination has not received.
    pub operations: u64,
    /// Earlier entries have expired.
    pub not_before: UnixMillis,
    /// The history may lack messages that were removed earlier.
    pub complete_since: UnixMillis,
}

/// Identifies the replay that has made a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SelectionId {
    /// The [ID](ReplayPin::id) of its pin.
    pub id: u64,
    /// Whether it undoes a purge or a deletion, or returns parked messages. These all return even if they share an original.
    pub is_operation: bool,
}

/// One batch of a dry run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CountDuplicates {
    /// The destination.
    pub queue: QueueId,
    /// The replay's selection.
    pub selection: SelectionId,
    /// Distinguishes the dry runs of one selection.
    pub run: u64,
    /// The origin of each message.
    pub origins: Vec<MessageOrigin>,
}

wire_structs! {
    ReplayPin <=> wire::ReplayPin { id, not_before as not_before_ms, due_from as due_from_ms }
    EntryCounts <=> wire::EntryCounts { present, accounted }
    HistorySurvey <=> wire::HistorySurvey {
        counts via OmitDefault, missing, recorded, operations, not_before as not_before_ms,
        complete_since as complete_since_ms
    }
    SelectionId <=> wire::SelectionId { id, is_operation }
    CountDuplicates <=> wire::CountDuplicates { queue, selection via Required, run, origins }
}
