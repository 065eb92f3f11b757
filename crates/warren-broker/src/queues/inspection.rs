//! Handles management requests on a queue's host. The caller scans the queue, so the host's cost per request
//! does not depend on the queue's length.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::sync::oneshot;
use warren_proto::operate::HostBytes;
use warren_proto::operate::find::Location;
use warren_proto::operate::history::{AppendReplayed, Appended, CountDuplicates, ParkMessages};
use warren_proto::session::Counts;
use warren_proto::shard::StoredMessage;
use warren_queue::{
    BacklogState, ControlError, Controlled, MessageStatus, ParkedSample, PositionSet, QueueLane,
    TotalsByType, WaitTimes,
};
use warren_types::groups::{GroupList, GroupQuery, QueueControl, ScheduledAction};
use warren_types::history::{Actor, Cause, Pressure};
use warren_types::parking::ParkCause;
use warren_types::tally::{Taken, Tally};
use warren_types::{Position, PositionRange, QueueId, UnixMillis};

use super::commits::CommitLatencies;

/// Consecutive stored messages, and whether they reach the end of the queue.
pub(crate) type Chunk = (Vec<StoredMessage>, bool);

/// An operator's request to a host. The caller may have stopped waiting by the time the response is sent.
pub(crate) enum Inspection {
    /// Responds once a commit has proved that this node was still the leader when the request arrived.
    ConfirmLeadership(oneshot::Sender<()>),
    /// Returns the queue's counts and its parts, the separately stored sequences that hold
    /// its messages.
    Parts { queue: QueueId, answer: oneshot::Sender<(Vec<QueueLane>, Counts)> },
    /// Reads the messages after position `after` in one part of a queue. No response is sent if the read
    /// fails.
    Read { part: QueueId, after: Position, max_messages: u32, max_bytes: u64, answer: oneshot::Sender<Chunk> },
    /// Looks up the state of the messages at the given positions.
    Statuses { queue: QueueId, positions: Vec<Position>, answer: oneshot::Sender<Vec<Option<MessageStatus>>> },
    /// Looks up where the messages at the given positions are, and which clients hold them.
    Locate { queue: QueueId, positions: Vec<Position>, answer: oneshot::Sender<Vec<Option<Location>>> },
    /// Withholds messages from consumers until they are restored or removed. Responds with the positions of
    /// the messages that were ready.
    Withdraw {
        queue: QueueId,
        include_delayed: bool,
        messages: Vec<StoredMessage>,
        answer: oneshot::Sender<Vec<Position>>,
    },
    /// Makes messages withheld by `Withdraw` available to consumers again.
    Restore { queue: QueueId, positions: Vec<Position> },
    /// Removes messages withheld by `Withdraw`. Responds once the removal is committed.
    Remove { queue: QueueId, positions: Vec<Position>, cause: Cause, answer: oneshot::Sender<()> },
    /// Releases the messages in `snapshot` that the queue held back while waiting for a migrated backlog, and
    /// takes the next snapshot.
    Release { queue: QueueId, snapshot: u64, answer: oneshot::Sender<BacklogState> },
    /// Returns the queue's counts for a migration, and then stores the link's count if one is given.
    Tally {
        queue: QueueId,
        migration: u64,
        taken: Option<Taken>,
        answer: oneshot::Sender<Uncommitted<Option<Tally>>>,
    },
    /// Pauses or resumes the queue, or acts on one of its groups.
    Control {
        queue: QueueId,
        control: QueueControl,
        user: Actor,
        answer: oneshot::Sender<Uncommitted<Result<Controlled, ControlError>>>,
    },
    /// Lists the queue's message groups.
    Groups { queue: QueueId, query: GroupQuery, answer: oneshot::Sender<Result<GroupList, ControlError>> },
    /// Looks up when each of the messages becomes ready.
    DueTimes {
        queue: QueueId,
        messages: Vec<StoredMessage>,
        answer: oneshot::Sender<Vec<Option<UnixMillis>>>,
    },
    /// Deletes a delayed message or makes it ready. Responds with false if the message is not delayed.
    ActOnScheduled {
        queue: QueueId,
        message: StoredMessage,
        action: ScheduledAction,
        user: String,
        answer: oneshot::Sender<Uncommitted<Result<bool, ControlError>>>,
    },
    /// Returns the usage of each of these virtual hosts, with the queues that wait for a message if its flag is set.
    Usage { vhosts: Arc<[(String, bool)]>, answer: oneshot::Sender<Vec<HostBytes>> },
    /// Changes a history, or stores replayed messages.
    History(HistoryCommand),
    /// Returns the totals over all of the host's queues.
    Totals(oneshot::Sender<HostTotals>),
}

/// A request to a host that concerns histories.
pub(crate) enum HistoryCommand {
    /// Erases entries. Responds once that and all earlier removals are committed.
    Erase { queue: QueueId, positions: PositionSet, answer: oneshot::Sender<()> },
    /// Returns the positions in `source` whose messages a queue has received.
    Receipts {
        queue: QueueId,
        source: QueueId,
        answer: oneshot::Sender<Uncommitted<Result<Vec<PositionRange>, ControlError>>>,
    },
    /// Stores a batch of a replay.
    Append { batch: AppendReplayed, answer: oneshot::Sender<Uncommitted<Result<Appended, ControlError>>> },
    /// Counts the duplicates in a batch of a dry run.
    CountDuplicates {
        batch: CountDuplicates,
        answer: oneshot::Sender<Uncommitted<Result<Appended, ControlError>>>,
    },
    /// Pins a history for a replay, or renews the pin. The next `Erase` waits until that is committed.
    Pin { queue: QueueId, pin: u64 },
    /// Ends a pin.
    Unpin { queue: QueueId, pin: u64 },
    /// Erases restored entries if the history takes more than `space_bytes`. Responds with whether it has, and with the
    /// history's size before that.
    Reclaim {
        queue: QueueId,
        pin: u64,
        restored: PositionSet,
        space_bytes: u64,
        answer: oneshot::Sender<Uncommitted<(bool, u64)>>,
    },
    /// Drops the oldest entries of these queues, or of all, until they take at most `keep_bytes` together.
    Shrink { queues: Option<Vec<QueueId>>, keep_bytes: u64, pressure: Pressure },
    /// Likewise for the parked messages that may be evicted. `keep_bytes` is disk space under any pressure.
    Evict { queues: Option<Vec<QueueId>>, keep_bytes: u64, pressure: Pressure },
    /// Parks messages that were never in their queue.
    Park { batch: ParkMessages, answer: oneshot::Sender<Uncommitted<Result<(), ControlError>>> },
    /// Ends the parking of messages that a queue has stored. Responds once that is committed.
    Unpark { queue: QueueId, entries: Vec<(Cause, PositionRange)>, answer: oneshot::Sender<()> },
    /// Returns the queues that have messages parked for a cause.
    ListParking { cause: ParkCause, answer: oneshot::Sender<Vec<QueueId>> },
    /// Returns the queues whose parked messages need a new sample.
    ListUnsampled { answer: oneshot::Sender<Vec<QueueId>> },
    /// Updates the estimated size of a queue's parked messages.
    RecordSample { queue: QueueId, sample: ParkedSample },
    /// Closes deleted queues. Responds once that is committed, after which they park nothing more.
    Close { queues: Vec<QueueId>, answer: oneshot::Sender<()> },
}

/// The result of a command that the leader has executed, but that may not be committed yet.
pub(crate) struct Uncommitted<T> {
    pub(crate) result: T,
    /// Completes once the command is committed, or at once if it was refused. Fails if the host stops first.
    pub(crate) committed: oneshot::Receiver<()>,
}

/// A host's metrics. Counters never decrease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HostTotals {
    /// The totals over the host's queues, by queue type.
    pub queues: TotalsByType,
    /// The commit latency histogram. Empty for the host of transient queues.
    pub commits: CommitLatencies,
    /// The histogram of the time from arrival to first delivery.
    pub waits: WaitTimes,
}

impl HostTotals {
    /// Returns the sum of `self` and `other`.
    #[must_use]
    pub(crate) fn saturating_add(self, other: Self) -> Self {
        Self {
            queues: self.queues.saturating_add(other.queues),
            commits: self.commits.saturating_add(other.commits),
            waits: self.waits.saturating_add(other.waits),
        }
    }
}

/// The callers that are waiting for a message removal or a command to be committed, keyed by ticket number.
#[derive(Default)]
pub(super) struct Removals {
    last: u64,
    waiting: HashMap<u64, oneshot::Sender<()>>,
}

impl Removals {
    pub(super) fn ticket(&mut self, answer: oneshot::Sender<()>) -> u64 {
        self.last += 1;
        self.waiting.insert(self.last, answer);
        self.last
    }

    pub(super) fn done(&mut self, ticket: u64) {
        if let Some(answer) = self.waiting.remove(&ticket) {
            let _gone = answer.send(());
        }
    }
}
