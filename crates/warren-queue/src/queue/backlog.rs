//! The backlog: messages that move here out of another broker's queue. They are served before those that
//! clients publish here meanwhile, which are held back until everything older has arrived.
//!
//! Whoever moves the backlog finds out what is older: it takes a *snapshot* of what is held back here, asks
//! the other broker for its length, and releases the snapshot once so many messages have come. A new leader
//! holds everything back until it is told more.

use std::collections::BTreeMap;

use warren_message::Properties;
use warren_types::{MIGRATION_REDELIVERED, Message, Position, UnixMillis};

use super::Queue;
use super::deliver::Head;
use crate::lane::LaneId;

/// The header by which other brokers tell how often a message's delivery has failed.
const FAILURES: &str = "x-delivery-count";
/// For so long somebody who polls with `basic.get` counts as a consumer.
const POLLER_MS: u64 = 30_000;

/// What a queue holds back for its backlog.
#[derive(Debug, Default)]
pub(crate) struct Hold {
    /// Positions up to here are served, by lane.
    released: BTreeMap<LaneId, Position>,
    snapshot: Option<(u64, BTreeMap<LaneId, Position>)>,
}

/// A queue with a backlog, for whoever moves that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BacklogState {
    /// Names the last snapshot of what is held back.
    pub snapshot: u64,
    /// Whether anything is held back.
    pub holds: bool,
    /// Messages of the backlog that are here and ready.
    pub waiting: u64,
    /// Whether the queue has a consumer, or somebody polls it.
    pub is_used: bool,
    /// All ready messages, held back or not.
    pub ready: u64,
    /// Messages delivered and not settled.
    pub unacked: u64,
}

impl Queue {
    /// Begins or ends to hold messages back, as the settings say.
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
        let (id, head) = self.head();
        if id.is_backlog() || matches!(head, Head::Empty) {
            return false;
        }
        let released = hold.released.get(&id).copied().unwrap_or(id.start());
        self.lane(id).is_some_and(|lane| lane.first_ready() > released)
    }

    /// Releases what that snapshot has, if it is the last one, and takes the next, whose number is `number`.
    /// With another snapshot the last one stays.
    pub(crate) fn release(&mut self, snapshot: u64, number: u64, now: UnixMillis) -> BacklogState {
        let tails: BTreeMap<LaneId, Position> =
            self.lanes().filter(|lane| !lane.id.is_backlog()).map(|lane| (lane.id, lane.tail())).collect();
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
        let backlog = self.lanes().filter(|lane| lane.id.is_backlog());
        let waiting = backlog.map(super::Lane::ready).sum();
        // Messages that came for nobody would overtake those that consumers still get at the other broker.
        let polled = now.0.saturating_sub(self.last_polled.0) < POLLER_MS;
        let counts = self.counts();
        BacklogState {
            snapshot: last,
            holds: self.is_held_back(),
            waiting,
            is_used: !self.consumers.is_empty() || !self.gets.is_empty() || polled,
            ready: counts.ready,
            unacked: counts.unacked,
        }
    }

    /// The number of a message's failed deliveries before it moved here.
    pub(super) fn earlier_failures(&self, position: Position, message: &Message) -> u32 {
        let header = if LaneId::at(position).is_backlog() {
            FAILURES
        } else if self.settings.max_priority.is_some() {
            MIGRATION_REDELIVERED
        } else {
            return 0;
        };
        let count = Properties::new(&message.properties).integer_header(header).unwrap_or_default();
        u32::try_from(count).unwrap_or_default()
    }
}
