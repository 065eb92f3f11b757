//! The inputs of the leader's state machine.

use std::sync::Arc;

use warren_proto::session::HomeFrame;
use warren_proto::shard::{AppliedRecord, StoredMessage, StreamPoint};
use warren_types::history::HistoryLimits;
use warren_types::parking::ParkedLimits;
use warren_types::{NodeId, Position, QueueHost, QueueId, QueueSettings, QueueSpec};

use crate::{DeadLetterFailure, ReadTicket, Trim};

/// Identifies an attached stream. The broker assigns the key, and never reuses it for the same state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionKey(pub u64);

/// This node's view of the catalogue.
pub trait QueueDirectory {
    /// Returns the queue's declaration, if the queue exists.
    fn queue(&self, id: QueueId) -> Option<Arc<QueueSpec>>;

    /// Returns the highest queue id that this catalogue has assigned. Ids increase, so an unknown queue at or
    /// below this id was deleted. A queue with a higher id exists and is served, but its declaration has not
    /// reached this node yet.
    fn newest(&self) -> QueueId;

    /// Whether the catalogue places the queue on another host. Either the queue has moved away, or
    /// it has moved here and this node's catalogue is behind.
    fn is_on_other_host(&self, _id: QueueId) -> bool {
        false
    }

    /// Whether a stream may be stored in segments.
    fn allows_segments(&self, _id: QueueId) -> bool {
        false
    }

    /// Whether the queue can have a consumer that is not exclusive, on another node than its exclusive one.
    fn may_share(&self, _id: QueueId) -> bool {
        true
    }

    /// Whether a shard stores its decisions to delete queues. Only a bug that the simulator injects turns this off.
    fn stores_deletions(&self) -> bool {
        true
    }
    /// Whether the queue honours `x-opt-delivery-time`. The broker's own queues do not.
    fn allows_scheduling(&self, _id: QueueId) -> bool {
        true
    }
    /// Returns the settings from the queue's arguments and policies, or `None` if the queue is not in this
    /// catalogue.
    fn settings(&self, id: QueueId) -> Option<Arc<QueueSettings>>;

    /// Returns the limits of a queue's history. A deleted queue keeps its history for a while.
    fn history(&self, id: QueueId) -> Option<HistoryLimits> {
        self.settings(id)?.history
    }

    /// Returns the limits on a queue's parked messages, or `None` if the catalogue has dropped the queue completely.
    fn parked_limits(&self, id: QueueId) -> Option<ParkedLimits> {
        Some(self.settings(id)?.parked_limits)
    }

    /// Whether a queue was deleted without a request to remove its parked messages.
    fn keeps_parked(&self, _id: QueueId) -> bool {
        false
    }

    /// Returns the virtual host towards whose `max-bytes` a queue or its history counts, if there is one.
    fn charged_vhost(&self, id: QueueId) -> Option<Arc<str>> {
        self.queue(id).map(|spec| Arc::clone(&spec.vhost))
    }

    /// Returns the user who deleted a queue, if the catalogue still has it. The name is empty if the broker did.
    fn deleted_by(&self, _id: QueueId) -> Option<String> {
        None
    }

    /// Returns a number that changes whenever the catalogue changes.
    fn revision(&self) -> u64;

    /// Returns a number that changes whenever an existing queue may have new settings or a new host. Most
    /// catalogue changes only declare new queues, and do not affect it.
    fn settings_revision(&self) -> u64;

    /// Returns the only queues, of any host, whose settings may have changed since an earlier settings revision. They are
    /// few enough for one step. If the result is `None`, any queue may have new settings or a new host.
    fn settings_changed_since(&self, _settings_revision: u64) -> Option<Vec<QueueId>> {
        None
    }

    /// Returns the host's first `limit` queues with an id above `after`, in ascending order, each with its `x-expires`.
    fn leases(&self, host: QueueHost, after: QueueId, limit: usize) -> Vec<(QueueId, Option<u64>)>;
}

/// An input to a [`HostLeader`](crate::HostLeader).
#[derive(Clone, Debug)]
pub enum Input {
    /// A frame arrived on a stream. A stream's first frame must be an `Attach`.
    Frame(SessionKey, HomeFrame),
    /// A stream ended. Its session's deliveries are kept for a grace period.
    SessionLost(SessionKey),
    /// A node is known to have failed. The deliveries of its sessions are requeued immediately.
    NodeDead(NodeId),
    /// Like `NodeDead`, for a node that refuses connections. It may still be running, so the queues that its consumers
    /// were using are not deleted for a while.
    NodeRefusing(NodeId),
    /// A node is reachable and serving clients, so the leader extends the grace period for it to claim its
    /// deliveries. Send this before each tick while
    /// [`HostLeader::awaits_claims`](crate::HostLeader::awaits_claims) returns true.
    NodeReachable(NodeId),
    /// Records that this machine proposed were applied, in the order proposed.
    Applied(Vec<AppliedRecord>),
    /// The response to [`Output::Load`](crate::Output::Load). Every load gets exactly one response.
    Loaded {
        /// The queue.
        queue: QueueId,
        /// The first live messages after the requested position, in ascending order. Empty only if there are
        /// none.
        messages: Vec<StoredMessage>,
        /// Whether the read reached the end of the queue.
        end: bool,
    },
    /// The response to [`Output::Read`](crate::Output::Read). Every read gets exactly one response.
    Read {
        /// The lane's id in the store.
        lane: QueueId,
        /// The ticket of the read.
        ticket: ReadTicket,
        /// The live messages in the requested ranges, in ascending order.
        messages: Vec<StoredMessage>,
        /// Whether all ranges were read completely.
        end: bool,
    },
    /// The response to [`Output::FindHead`](crate::Output::FindHead).
    HeadFound {
        /// The stream.
        queue: QueueId,
        /// The start of the oldest chunk or message that may stay.
        head: Option<StreamPoint>,
    },
    /// The response to [`Output::TrimHistory`](crate::Output::TrimHistory).
    TrimPlanned {
        /// The queue.
        queue: QueueId,
        /// The result of [`plan_trim`](crate::plan_trim).
        trim: Box<Trim>,
    },
    /// The response to [`Output::DeadLetter`](crate::Output::DeadLetter), sent once the dead letter is stored
    /// in its destination queues.
    DeadLettered {
        /// The queue that the message was dead-lettered from.
        queue: QueueId,
        /// The message's position in its source queue.
        position: Position,
    },
    /// Like [`Self::DeadLettered`], with the destinations, which the queue's history records.
    DeadLetterRouted {
        /// The queue that the message was dead-lettered from.
        queue: QueueId,
        /// The message's position in its source queue.
        position: Position,
        /// The names of the queues that have stored it.
        destinations: std::sync::Arc<[String]>,
    },
    /// The other response to [`Output::DeadLetter`](crate::Output::DeadLetter).
    DeadLetterFailed {
        /// The queue that the message was dead-lettered from.
        queue: QueueId,
        /// The message's position in its source queue.
        position: Position,
        /// Why a destination does not have it.
        failure: DeadLetterFailure,
    },
    /// The queue was deleted. The directory passed to this step no longer contains it.
    QueueDeleted(QueueId),
    /// The catalogue includes every change that was committed before this leader was elected. It may still be behind the
    /// shard's [stored revision](crate::HostLeader::is_ahead_of), after a restore or a promotion.
    CatalogueCurrent,
    /// A periodic tick, sent a few times per second.
    Tick,
}
