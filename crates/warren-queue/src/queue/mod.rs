//! One queue at its leader: its ready messages, unsettled deliveries and consumers.
//!
//! Committed messages enter in order (`enqueue`), are delivered to consumers (`deliver`), and leave
//! when they are settled (`settle`). `early` lets a message enter before its commit. `recover` takes over from an earlier leader, and `cache` reads
//! messages back from the store. This module knows sessions only by id, and leaves proposals to
//! `shard`.
//!
//! A queue has one [`Lane`] of messages, or one for each priority in use. Every live position is in
//! exactly one of these collections. The first three belong to the [`Inventory`], and the others exist once per lane.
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
//! [`MessageState`] also lists the states before and after these, in which a message does not count as live.

mod ack_times;
mod annotations;
mod backlog;
mod cache;
mod capacity;
mod consumer;
mod dead_letters;
mod deadlines;
mod deduplication;
mod delayed;
mod delayed_retry;
pub(crate) mod deletion;
mod deliver;
mod delivery_rate;
mod detail;
mod early;
mod enqueue;
mod forecast;
mod groups;
mod handover;
mod hosting;
mod idle;
pub(crate) mod invariant;
mod inventory;
mod lane;
mod location;
mod message_keys;
mod meter;
mod policy;
mod priority;
mod publish_ids;
mod queued_keys;
mod recent_history;
mod recover;
mod redeliveries;
mod redelivery_loops;
mod removals;
mod remove;
mod republish;
mod resent;
mod schedule;
mod settings;
mod settle;
mod side_lanes;
mod stored;
mod stream;
mod stream_age;
mod stream_filter;
mod stream_log;
mod tally;
mod throttle;
mod ungranted;
mod usage;
mod withdrawn;

use warren_proto::session::Counts;
use warren_types::{
    Message, Position, PositionRange, QueueId, RequestId, SessionId, SubscriptionId, UnixMillis,
};

pub(crate) use backlog::BacklogHold;
pub use backlog::BacklogState;
pub(crate) use cache::{Cache, LoadRequest};
pub(crate) use consumer::{Consumer, ConsumerKey, Consumers, InFlightLimit, SubscribeContext};
pub(crate) use deduplication::{DeduplicationWindow, key};
pub(crate) use delayed::Delayed;
pub(crate) use delayed_retry::DelayedRetries;
pub(crate) use deliver::DeliveryBatch;
pub(crate) use early::{Allowance, UNCOMMITTED_MAX};
pub(crate) use groups::stored_size;
pub(crate) use idle::IdleQueue;
pub(crate) use lane::Lane;
pub(crate) use meter::Meter;
pub(crate) use publish_ids::PublishIds;
pub use queued_keys::reencode_key_record;
pub(crate) use queued_keys::{KeyOwner, KeyRecord};
pub(crate) use recent_history::Browse;
pub use republish::{republish, saved_due_time};
pub(crate) use settle::ReturnMode;
pub use stored::reencode_side_entry;
pub(crate) use stored::{KeyEntry, SideChanges};
pub(crate) use stream::Stream;
pub use withdrawn::MessageStatus;
pub(crate) use withdrawn::Withdrawn;

use self::deadlines::Deadlines;
use self::hosting::Hosting;
use self::inventory::{Inventory, MessageState};
use self::lane::Lanes;
use self::redeliveries::Redeliveries;
use self::schedule::Schedule;
use self::settings::Settings;
use self::usage::Usage;

/// The range of all positions.
const EVERYTHING: PositionRange = PositionRange { first: Position(1), last: Position(u64::MAX) };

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
    /// When this leader delivered the message; 0 if an earlier leader did.
    pub(crate) delivered_at: UnixMillis,
    /// Whether the delivery was marked `redelivered`.
    pub(crate) redelivered: bool,
    /// Whether the home node settles the delivery at once, since the client does not acknowledge.
    pub(crate) auto_ack: bool,
    /// Whether the session holds the message through a claim, which may be stale.
    pub(crate) is_claimed: bool,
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
#[derive(Clone, Debug)]
pub(crate) struct Get {
    pub(crate) user: warren_types::history::Actor,
    pub(crate) session: SessionId,
    pub(crate) request: RequestId,
    /// Whether the message needs no acknowledgement.
    pub(crate) auto_ack: bool,
}

/// The leader's in-memory state of one queue. Each part keeps its own invariants, and `Queue` coordinates them.
#[derive(Debug)]
pub(crate) struct Queue {
    pub(crate) id: QueueId,
    pub(crate) settings: Settings,
    pub(crate) inventory: Inventory,
    pub(crate) lanes: Lanes,
    pub(crate) schedule: Schedule,
    pub(crate) consumers: Consumers,
    pub(crate) redeliveries: Redeliveries,
    deadlines: Deadlines,
    pub(crate) usage: Usage,
    pub(crate) hosting: Hosting,
    pub(crate) meter: Meter,
    /// Tracks the local messages that are held back while a backlog is migrated from another broker.
    hold: Option<Box<BacklogHold>>,
    /// The deduplication keys; `None` if the queue has never had any.
    pub(crate) window: Option<Box<DeduplicationWindow>>,
    /// The keys for replacing and cancelling messages; `None` if no message has had one.
    pub(crate) message_keys: Option<Box<message_keys::MessageKeys>>,
    /// The state that a new leader continues from; `None` if the queue has never had any.
    pub(crate) stored: Option<Box<stored::StoredState>>,
    /// `None` unless a message that is not applied yet has been delivered, or may be.
    uncommitted: Option<Box<early::Uncommitted>>,
    resent: resent::Resent,
}

impl Queue {
    /// Creates an empty queue. `uses_delivered_marks` is whether deliveries need a committed delivered mark.
    pub(crate) fn new(
        id: QueueId,
        in_flight_limit: InFlightLimit,
        uses_delivered_marks: bool,
        now: UnixMillis,
    ) -> Self {
        Self {
            id,
            settings: Settings::default(),
            inventory: Inventory::default(),
            lanes: Lanes::new(uses_delivered_marks),
            schedule: Schedule::default(),
            consumers: Consumers::new(in_flight_limit),
            redeliveries: Redeliveries::default(),
            deadlines: Deadlines::default(),
            usage: Usage::new(false, now),
            hosting: Hosting::new(now),
            meter: Meter::default(),
            hold: None,
            window: None,
            message_keys: None,
            stored: None,
            uncommitted: None,
            resent: resent::Resent::default(),
        }
    }

    /// Returns the number of ready messages, which excludes delivered, withheld and delayed ones.
    pub(crate) fn ready(&self) -> u64 {
        self.inventory.count(MessageState::Ready)
    }

    /// Whether a consumer or a `basic.get` would take a message now.
    pub(crate) fn has_demand(&mut self) -> bool {
        self.inventory.withheld().is_empty()
            && self.consumers.has_demand()
            && !self.is_paused()
            && self.schedule.groups().is_none_or(|groups| groups.scheduler().peek().is_some())
    }

    /// Clients may still hold the withheld messages, so they count as unacknowledged.
    fn unacked_count(&self) -> u64 {
        self.inventory.count(MessageState::Unacked) + self.inventory.count(MessageState::Withheld)
    }

    /// Updates the queue's rates. Call it whenever its counters or its length may have changed.
    pub(crate) fn sample(&mut self, now: UnixMillis) {
        let lengths = [self.ready(), self.unacked_count(), self.inventory.count(MessageState::Retrying)];
        self.meter.sample(now, lengths);
    }

    pub(crate) fn counts(&self) -> Counts {
        let count = |state| self.inventory.count(state);
        Counts {
            queue: self.id,
            ready: self.ready(),
            unacked: self.unacked_count(),
            consumers: u32::try_from(self.consumers.len()).unwrap_or(u32::MAX),
            ready_bytes: self.inventory.estimated_ready_bytes(),
            delayed: count(MessageState::Scheduled) + count(MessageState::Retrying),
            active: self.consumers.active(),
            total: self.meter.total(),
            ..Counts::default()
        }
    }

    /// Returns the queue's counts, including the activity of the last few seconds.
    pub(crate) fn counts_at(&self, now: UnixMillis) -> Counts {
        let (recent, recent_ms) = (self.meter.rates(now), warren_types::rates::PERIOD_MS);
        let unacked_bytes = self.inventory.unacked().values().map(|holder| u64::from(holder.size)).sum();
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

/// Returns the number of bytes that a message occupies in memory.
pub(crate) fn size_of(message: &Message) -> u64 {
    message.size() as u64 + MESSAGE_OVERHEAD_BYTES
}

/// The memory that a waiting or delivered message takes beyond its content. A small message is mostly this.
pub(crate) const MESSAGE_OVERHEAD_BYTES: u64 = 256;
