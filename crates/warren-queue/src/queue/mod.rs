//! One queue at its leader: its ready messages, unsettled deliveries and consumers.
//!
//! Committed messages enter in order (`enqueue`), are delivered to consumers (`deliver`), and leave
//! when they are settled (`settle`). `recover` takes over from an earlier leader, and `cache` reads
//! messages back from the store. This module knows sessions only by id, and leaves proposals to
//! `shard`.
//!
//! A queue has one [`Lane`] of messages, or one for each priority in use. Every live position is in
//! exactly one of these collections. The last four exist once per lane.
//!
//! | Collection | The message is | Above `delivered_to`? |
//! | --- | --- | --- |
//! | `unacked` | delivered, and held by a session | no |
//! | `withheld` | possibly delivered by an earlier leader, and not yet claimed | no |
//! | `retries` | returned, and waiting for a delayed retry | no |
//! | `returned` | returned, and not loaded | no |
//! | `requeued` | returned, and loaded | no |
//! | `window` | never delivered, and loaded | yes, up to `loaded_to` |
//! | (the store) | never delivered, and not loaded | above `loaded_to` |
//!
//! Delayed messages are in `delayed` until they enter the queue. Messages that are being
//! dead-lettered are in `dead_letters`, and no longer count as live.

mod annotations;
mod backlog;
mod cache;
mod capacity;
mod consumer;
mod dead_letters;
mod deduplication;
mod delayed;
mod delayed_retry;
mod deliver;
mod enqueue;
mod expiring;
mod groups;
mod handover;
mod history;
mod idle;
mod lane;
mod message_keys;
mod meter;
mod policy;
mod priority;
mod publish_ids;
mod queued_keys;
mod recover;
mod remove;
mod settle;
mod side_lanes;
mod stored;
mod stream;
mod stream_filter;
mod stream_log;
mod throttle;
mod withdrawn;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use warren_proto::session::Counts;
use warren_types::{
    Message, Position, QueueId, QueueSettings, RequestId, SessionId, SubscriptionId, UnixMillis,
};

pub(crate) use backlog::BacklogHold;
pub use backlog::BacklogState;
pub(crate) use cache::{Cache, LoadRequest};
pub(crate) use consumer::{Consumer, ConsumerKey, Consumers, InFlightLimit, SubscribeContext};
pub(crate) use deduplication::{DeduplicationWindow, key};
pub(crate) use delayed::Delayed;
pub(crate) use delayed_retry::DelayedRetries;
pub(crate) use deliver::DeliveryBatch;
pub(crate) use groups::stored_size;
pub(crate) use history::Browse;
pub(crate) use idle::IdleQueue;
pub(crate) use lane::Lane;
pub(crate) use meter::Meter;
pub(crate) use publish_ids::PublishIds;
pub use queued_keys::reencode_key_record;
pub(crate) use queued_keys::{KeyOwner, KeyRecord};
pub(crate) use settle::ReturnMode;
pub use stored::reencode_side_entry;
pub(crate) use stored::{KeyEntry, SideChanges};
pub(crate) use stream::Stream;
pub use withdrawn::MessageStatus;
pub(crate) use withdrawn::Withdrawn;

use crate::DeathReason;
use crate::held::Held;
use crate::lane::LaneId;
use crate::positions::PositionSet;
use crate::rate_limiter::RateLimiter;

/// The session and consumer that hold an unacknowledged delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Holder {
    pub(crate) session: SessionId,
    /// The consumer; `None` for `basic.get`.
    pub(crate) subscription: Option<SubscriptionId>,
    /// Size of the body; 0 if an earlier leader delivered the message.
    pub(crate) size: u32,
    /// The message's expiry time, which applies again if it is returned. The maximum value if unknown.
    pub(crate) expires: UnixMillis,
    /// Whether the delivery was marked `redelivered`.
    pub(crate) redelivered: bool,
    /// Whether the home node settles the delivery at once, since the client does not acknowledge.
    pub(crate) auto_ack: bool,
}

impl Holder {
    fn consumer(&self) -> Option<ConsumerKey> {
        self.subscription.map(|subscription| (self.session, subscription))
    }
}

/// A loaded message that is ready for delivery.
#[derive(Clone, Debug)]
pub(crate) struct Ready {
    pub(crate) position: Position,
    pub(crate) redelivered: bool,
    pub(crate) delivery_count: u32,
    /// The time at which the message entered the queue.
    pub(crate) since: UnixMillis,
    /// The time at which the message expires.
    pub(crate) expires: UnixMillis,
    pub(crate) message: Message,
}

/// A pending `basic.get` request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Get {
    pub(crate) session: SessionId,
    pub(crate) request: RequestId,
    /// Whether the message needs no acknowledgement.
    pub(crate) auto_ack: bool,
}

/// The leader's in-memory state of one queue.
#[derive(Debug)]
pub(crate) struct Queue {
    pub(crate) id: QueueId,
    /// The default lane. In a priority queue, it holds the messages of the default priority.
    pub(crate) default_lane: Lane,
    /// The lanes of the other priorities that have been used.
    pub(crate) priority_lanes: BTreeMap<LaneId, Lane>,
    /// Whether deliveries need a committed delivered mark.
    pub(crate) uses_delivered_marks: bool,
    /// The number of messages in the queue, excluding those whose settlement is in flight.
    pub(crate) live: u64,
    /// The total body size of the ready messages, excluding those whose size is unknown.
    pub(crate) ready_bytes: u64,
    /// Returned messages that an earlier leader delivered. Their size is unknown, and is added to
    /// `ready_bytes` when they are read.
    pub(crate) unknown_size: PositionSet,
    /// The mean size of the messages in `unknown_size`, according to the replica.
    pub(crate) unknown_size_mean: u64,
    /// The highest position that a client is known to have received from this leader.
    pub(crate) seen_to: Position,
    pub(crate) withheld: PositionSet,
    pub(crate) unacked: Held<Holder>,
    /// Returned messages that are delayed before they are delivered again.
    pub(crate) retries: DelayedRetries,
    /// The non-zero delivery counts of delivered and returned messages.
    pub(crate) counts: BTreeMap<Position, u32>,
    /// How many times each message was returned to this leader, whether or not the delivery failed. Tracked
    /// only if deliveries carry `x-acquired-count`.
    pub(crate) acquired: BTreeMap<Position, u32>,
    pub(crate) annotations: annotations::Annotations,
    pub(crate) consumers: Consumers,
    pub(crate) gets: VecDeque<Get>,
    /// Whether the queue has ever had a consumer. The flag may not be recorded in the log yet.
    pub(crate) used: bool,
    /// When the queue's deletion was requested. It accepts no consumers in the meantime.
    pub(crate) deleting: Option<UnixMillis>,
    /// The time until which the queue refuses new consumers.
    pub(crate) refuse_until: UnixMillis,
    /// Whether the queue is on the host's list of queues to serve in this flush.
    pub(crate) touched: bool,
    /// When the queue was last served.
    pub(crate) served_at: UnixMillis,
    /// Whether the queue is in the host's set of queues to sweep.
    pub(crate) is_tracked: bool,
    /// Whether the queue is in the host's set of queues that may have messages in the cache.
    pub(crate) may_be_cached: bool,
    /// Bytes in flight to the queue's consumers, as last counted by the host.
    pub(crate) counted_in_flight_bytes: u64,
    /// Whether the first ready message is waiting for the delivered mark to be committed.
    pub(crate) waits_for_mark: bool,
    /// The queue's settings, from its arguments and policies.
    pub(crate) settings: Arc<QueueSettings>,
    /// Whether the catalogue had the queue when the settings were last read.
    pub(crate) known: bool,
    /// The catalogue's revision at which the settings were last read.
    pub(crate) configured_at: u64,
    /// The number and total body size of accepted messages whose record has not been applied yet.
    pub(crate) admitted: u64,
    pub(crate) admitted_bytes: u64,
    /// Whether any of the messages may have a time to live.
    pub(crate) may_expire: bool,
    /// The time of the queue's next timer, at which the host serves it even without new input.
    pub(crate) timer: Option<UnixMillis>,
    /// Messages that have left the queue and whose removal must still be recorded.
    pub(crate) removed: Vec<(DeathReason, Position)>,
    pub(crate) dead_letters: dead_letters::DeadLetters,
    /// The expiry times of messages that expire out of order; `None` if there are none.
    pub(crate) expiring: Option<Box<expiring::ExpiryIndex>>,
    /// Requests whose response is deferred until no dead letter is in flight. There is at most one per client
    /// connection.
    pub(crate) after_dead_letters: Vec<(SessionId, RequestId)>,
    /// The delayed messages, or `None` if the queue has never had any.
    pub(crate) delayed: Option<Box<Delayed>>,
    /// The deduplication keys; `None` if the queue has never had any.
    pub(crate) window: Option<Box<DeduplicationWindow>>,
    /// Tracks the local messages that are held back while a backlog is migrated from another broker.
    pub(crate) hold: Option<Box<BacklogHold>>,
    /// The state of a stream, if the queue is one.
    pub(crate) stream: Option<Box<Stream>>,
    /// The message groups, if the queue has `x-group-by`.
    pub(crate) groups: Option<Box<groups::Groups>>,
    /// The keys for replacing and cancelling messages; `None` if no message has had one.
    pub(crate) message_keys: Option<Box<message_keys::MessageKeys>>,
    /// The state that a new leader continues from; `None` if the queue has never had any.
    pub(crate) stored: Option<Box<stored::StoredState>>,
    /// The queue's last delivery, as far as rate limits need to know it.
    pub(crate) rate: RateLimiter,
    /// When the queue last had a consumer or a `basic.get`.
    pub(crate) last_used: UnixMillis,
    /// When the queue last had a `basic.get`; 0 if never.
    pub(crate) last_polled: UnixMillis,
    /// When a `basic.get` last received a message.
    last_fetched: UnixMillis,
    pub(crate) meter: meter::Meter,
    pub(crate) capacity: capacity::Capacity,
    /// Messages that an operator is deleting or moving. They no longer count as live.
    pub(crate) withdrawn: Withdrawn,
}

impl Queue {
    /// Returns the number of ready messages, which excludes delivered, withheld and delayed ones.
    pub(crate) fn ready(&self) -> u64 {
        let held = self.unacked.len() as u64;
        self.live
            .saturating_sub(held)
            .saturating_sub(self.withheld.count())
            .saturating_sub(self.retries.len())
    }

    /// Whether a consumer or a `basic.get` would take a message now.
    pub(crate) fn has_demand(&mut self) -> bool {
        self.withheld.is_empty()
            && (!self.gets.is_empty() || self.consumers.has_capacity())
            && !self.is_paused()
            && self.groups.as_ref().is_none_or(|groups| groups.scheduler.peek().is_some())
    }

    pub(crate) fn counts(&self) -> Counts {
        Counts {
            queue: self.id,
            ready: self.ready(),
            // Clients may still hold the messages in `withheld`, so they count as unacknowledged.
            unacked: self.live.saturating_sub(self.ready()).saturating_sub(self.retries.len()),
            consumers: u32::try_from(self.consumers.len()).unwrap_or(u32::MAX),
            ready_bytes: self.estimated_ready_bytes(),
            delayed: self.delayed.as_ref().map_or(0, |delayed| delayed.len()) + self.retries.len(),
            active: self.consumers.active(),
            total: self.meter.total,
            ..Counts::default()
        }
    }

    /// Returns the queue's counts, including the activity of the last few seconds.
    pub(crate) fn counts_at(&self, now: UnixMillis) -> Counts {
        let (recent, recent_ms) = self.meter.recent(now);
        let unacked_bytes = self.unacked.values().map(|holder| u64::from(holder.size)).sum();
        Counts { recent, recent_ms, unacked_bytes, detail: self.detail(now), ..self.counts() }
    }
}

/// Returns the position before `position`.
pub(crate) fn before(position: Position) -> Position {
    Position(position.0.saturating_sub(1))
}

/// Returns a message's body size, which is what length limits count.
pub(crate) fn body_size(message: &Message) -> u64 {
    message.body.len() as u64
}

/// Returns the number of bytes that a message occupies in the cache.
pub(crate) fn size_of(message: &Message) -> u64 {
    message.size() as u64
}
