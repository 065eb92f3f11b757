//! A queue's backlog, which consists of the messages being migrated from another broker's queue. They are
//! delivered first. Messages that clients publish here in the meantime are held back until all older messages
//! have arrived.
//!
//! The migration link decides which messages are older. It takes a *snapshot* of the held-back messages,
//! queries the length of the source queue, and releases the snapshot once that many messages have arrived. A
//! new leader holds all local messages back until the next release.

use std::collections::BTreeMap;

use warren_message::Properties;
use warren_types::{MIGRATION_REDELIVERED_HEADER, Message, Position, UnixMillis};

use super::Queue;
use super::deliver::Head;
use crate::lane::LaneId;

/// The header in which other brokers report a message's failed deliveries.
pub(super) const DELIVERY_COUNT_HEADER: &str = "x-delivery-count";
/// How long a client that polls with `basic.get` counts as a consumer.
const POLL_ACTIVITY_WINDOW_MS: u64 = 30_000;

/// Tracks the locally published messages that are held back until the migrated backlog has arrived.
#[derive(Debug, Default)]
pub(crate) struct BacklogHold {
    /// For each lane, the highest position that may be delivered.
    released: BTreeMap<LaneId, Position>,
    snapshot: Option<(u64, BTreeMap<LaneId, Position>)>,
}

/// The state of a queue's backlog, for the migration link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BacklogState {
    /// Identifies the latest snapshot of the held-back messages.
    pub snapshot: u64,
    /// Whether any message is being held back.
    pub holds: bool,
    /// The number of migrated messages that have arrived and are ready.
    pub waiting: u64,
    /// Whether the queue has a consumer or is being polled.
    pub is_used: bool,
    /// The number of ready messages, including those that are held back.
    pub ready: u64,
    /// Messages delivered and not settled.
    pub unacked: u64,
}

impl Queue {
    /// Starts or stops holding messages back, according to the settings.
    pub(super) fn configure_hold(&mut self) {
        if self.settings.awaits_backlog {
            self.hold.get_or_insert_default();
        } else {
            self.hold = None;
        }
    }

    /// Whether the next message has to wait for the backlog.
    pub(super) fn is_held_back(&self) -> bool {
        let Some(hold) = &self.hold else { return false };
        let (id, head) = self.lanes.head();
        if id.is_backlog() || matches!(head, Head::Empty) {
            return false;
        }
        let released = hold.released.get(&id).copied().unwrap_or(id.start());
        self.lanes.get(id).is_some_and(|lane| lane.first_ready() > released)
    }

    /// Releases the messages held back in `snapshot` and takes a new snapshot with the id `number`. If
    /// `snapshot` is not the latest one, nothing is released and the latest snapshot is kept.
    pub(crate) fn release(&mut self, snapshot: u64, number: u64, now: UnixMillis) -> BacklogState {
        let tails: BTreeMap<LaneId, Position> = self
            .lanes
            .iter()
            .filter(|lane| !lane.id.is_backlog())
            .map(|lane| (lane.id, lane.tail()))
            .collect();
        let mut last = number;
        if let Some(hold) = &mut self.hold {
            if let Some((known, _)) = &hold.snapshot
                && *known != snapshot
            {
                last = *known;
            } else if let Some((_, tails)) = hold.snapshot.replace((number, tails)) {
                hold.released = tails;
            }
        }
        let backlog = self.lanes.iter().filter(|lane| lane.id.is_backlog());
        let waiting = backlog.map(super::Lane::ready).sum();
        // Messages moved without a consumer here would overtake those that consumers still receive from the
        // other broker.
        let polled = now.0.saturating_sub(self.usage.last_polled().0) < POLL_ACTIVITY_WINDOW_MS;
        let counts = self.counts();
        BacklogState {
            snapshot: last,
            holds: self.is_held_back(),
            waiting,
            is_used: !self.consumers.is_empty() || self.consumers.has_gets() || polled,
            ready: counts.ready,
            unacked: counts.unacked,
        }
    }

    /// Returns how many deliveries of a migrated message failed on the source broker.
    pub(super) fn migrated_delivery_count(&self, position: Position, message: &Message) -> u32 {
        let header = if LaneId::at(position).is_backlog() {
            DELIVERY_COUNT_HEADER
        } else if self.settings.max_priority.is_some() {
            MIGRATION_REDELIVERED_HEADER
        } else {
            return 0;
        };
        let count = Properties::new(&message.properties).integer_header(header).unwrap_or_default();
        u32::try_from(count).unwrap_or_default()
    }
}
