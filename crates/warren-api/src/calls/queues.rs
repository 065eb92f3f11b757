//! Calls to the node that serves a queue. Messages are identified by the message numbers shown to operators.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use warren_types::groups::{GroupQuery, QueueControl, ScheduledAction};
use warren_types::history::Actor;
use warren_types::tally::{Taken, Tally};
use warren_types::{QueueId, UnixMillis, json};

call_types! {
    /// Deletes a ready message.
    pub struct RemoveMessage {
        /// The queue.
        pub queue: QueueId,
        /// The message's number.
        pub number: u64,
        /// The operator, for the queue's history.
        pub user: String,
    }

    /// A request to republish ready messages, and to delete them once the copies are stored.
    #[derive(Eq)]
    pub struct Move {
        /// The queue.
        pub queue: QueueId,
        /// The messages to move, by message number; empty for all ready messages.
        pub numbers: Vec<u64>,
        /// The message number to start from when all messages are moved.
        pub from: u64,
        /// Move only messages that arrived before this time. The response reports the value used.
        pub until: Option<UnixMillis>,
        /// Move only messages that contain this text; empty for all.
        #[serde(with = "json")]
        pub search: Bytes,
        /// Whether `search` ignores case.
        pub ignore_case: bool,
        /// Whether the originals stay in the queue.
        pub copy: bool,
        /// Whether to include the messages that are scheduled or wait for a retry.
        pub include_delayed: bool,
        /// See [`Selection::ends`].
        pub ends: Option<Vec<u64>>,
        /// See [`Selection::origin`].
        pub origin: Option<String>,
        /// The number of messages after which the leader responds, so that the caller can show progress and cancel.
        pub step: Option<u64>,
        /// The destination.
        pub to: MoveTo,
        /// The operator, for the queue's history.
        pub user: String,
    }

    /// The response to [`Move`].
    #[derive(Copy, Eq)]
    pub struct Moved {
        /// Messages moved or copied.
        pub moved: u64,
        /// Messages that were skipped because they were no longer ready.
        pub held: u64,
        /// Messages that were left in the source queue because no destination queue accepted them.
        pub refused: u64,
        /// The part of `refused` whose destination is at its length limit.
        pub full: u64,
        /// Messages that may be in both queues, because of a failure or because only some destinations took them.
        pub unconfirmed: u64,
        /// Messages that have not been examined yet.
        pub left: u64,
        /// Messages in the source queue that are scheduled or wait for a retry.
        pub delayed_left: u64,
        /// The message number to continue from; `None` when the move is complete.
        pub next: Option<u64>,
        /// The cutoff time. Messages that arrived later are not moved.
        pub until: UnixMillis,
        /// The virtual host's `max-bytes`, if the message at `next` would exceed it.
        pub reached_max_bytes: Option<u64>,
    }

    /// Selects among the messages that wait in a queue.
    pub struct Selection {
        /// The queue.
        pub queue: QueueId,
        /// Only the messages with these numbers; empty for all.
        pub numbers: Vec<u64>,
        /// The first message number.
        pub from: u64,
        /// Only messages that arrived up to this time. Default: now.
        pub until: Option<UnixMillis>,
        /// The number of the last message in each lane. Scheduled messages have too many lanes, so `until` limits those.
        pub ends: Option<Vec<u64>>,
        /// Only messages that contain this text; empty for all.
        #[serde(with = "json")]
        pub search: Bytes,
        /// Whether `search` ignores case.
        pub ignore_case: bool,
        /// Only dead letters that were first dead-lettered from this queue.
        pub origin: Option<String>,
        /// Only the messages of one group: the queue's `x-group-by`, and the key.
        pub group: Option<(String, Vec<u8>)>,
        /// Whether to include the messages that wait for a retry.
        pub retrying: bool,
        /// Whether to include scheduled messages.
        pub scheduled: bool,
    }

    /// Counts the selected messages, as far as one request may.
    pub struct CountMessages {
        /// The messages. Without `ends`, the leader ends the selection at the queue's last message.
        pub selection: Selection,
        /// Whether to count the dead letters by their original queue.
        pub by_origin: bool,
    }

    /// The response to [`CountMessages`].
    pub struct Counted {
        /// The number of selected messages.
        pub messages: u64,
        /// The dead letters among them, by their original queue.
        pub origins: BTreeMap<String, u64>,
        /// The message number to continue from; `None` when the count is complete.
        pub next: Option<u64>,
        /// The selection's `until`.
        pub until: UnixMillis,
        /// The selection's `ends`.
        pub ends: Vec<u64>,
    }

    /// Purges the selected messages, as far as one request may.
    pub struct PurgeSelection {
        /// The messages.
        pub selection: Selection,
        /// The operator and the purge, for the queue's history.
        pub user: Actor,
    }

    /// The response to [`PurgeSelection`].
    pub struct SelectionPurged {
        /// The number of messages removed.
        pub purged: u64,
        /// The message number to continue from; `None` when the purge is complete.
        pub next: Option<u64>,
    }

    /// Lists a queue's message groups.
    pub struct ListGroups {
        /// The queue.
        pub queue: QueueId,
        /// The groups to list.
        pub query: GroupQuery,
    }

    /// The response to [`ControlQueue`], once the command is committed.
    pub struct Controlled {
        /// The number of messages that a purge removed.
        pub purged: u64,
        /// Whether the purge is incomplete and must be repeated.
        pub has_more: bool,
    }

    /// Releases the messages that a queue is holding back while its backlog is migrated from another broker.
    pub struct Release {
        /// The queue.
        pub queue: QueueId,
        /// Identifies the messages to release; 0 means none.
        pub snapshot: u64,
        /// The migration whose [`Tally`] is requested.
        pub migration: u64,
        /// A count to commit before the response.
        pub taken: Option<Taken>,
    }

    /// The response to [`Release`]: the state of a queue whose backlog is being migrated from another broker.
    #[derive(Copy, Eq)]
    pub struct Released {
        /// Identifies the latest snapshot of the messages that the queue holds back.
        pub snapshot: u64,
        /// Whether the queue is holding back any messages.
        pub holds: bool,
        /// Number of ready messages that came from the migrated backlog.
        pub waiting: u64,
        /// Whether the queue has a consumer or is being polled.
        pub is_used: bool,
        /// Total number of ready messages.
        pub ready: u64,
        /// Messages delivered and not settled.
        pub unacked: u64,
        /// The migration's counts, unless the leader is still loading them.
        pub tally: Option<Tally>,
    }
}

impl Move {
    /// Returns the messages that the request selects.
    #[must_use]
    pub fn selection(&self) -> Selection {
        Selection {
            queue: self.queue,
            numbers: self.numbers.clone(),
            from: self.from,
            until: self.until,
            ends: self.ends.clone(),
            search: self.search.clone(),
            ignore_case: self.ignore_case,
            origin: self.origin.clone(),
            group: None,
            retrying: self.include_delayed,
            scheduled: self.include_delayed,
        }
    }
}

/// Pauses or resumes a queue, or acts on one of its message groups.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ControlQueue {
    /// The queue.
    pub queue: QueueId,
    /// The command.
    pub control: QueueControl,
    /// The operator, for the queue's history.
    #[serde(default)]
    pub user: Actor,
}

/// Deletes a message that is scheduled or waits for a retry, or makes it ready.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ActOnScheduled {
    /// The queue.
    pub queue: QueueId,
    /// The message's number.
    pub number: u64,
    /// The action.
    pub action: ScheduledAction,
    /// The operator, for the queue's history.
    #[serde(default)]
    pub user: String,
}

/// The destination of moved messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveTo {
    /// An exchange, with this routing key.
    Exchange {
        /// The exchange's name.
        name: String,
        /// The routing key.
        routing_key: String,
    },
    /// The queue from which each message was first dead-lettered.
    #[default]
    Origin,
}

/// The result of deleting a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Removal {
    /// The message was deleted.
    Done,
    /// The message was not deleted, because it is unacknowledged or delayed.
    Held,
    /// There is no such message.
    Gone,
}

/// The reason why a queue's leader did not execute a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The leader does not know the queue.
    NoQueue,
    /// The queue is a stream.
    Stream,
    /// The queue has no message groups.
    NotGrouped,
    /// Some nodes run a version without message groups.
    Unsupported,
    /// The leader is still loading the queue's state. The request can be retried shortly.
    Loading,
}
