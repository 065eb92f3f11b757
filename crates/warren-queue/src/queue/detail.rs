//! The statistics of a queue that appear only in listings.

use warren_message::Properties;
use warren_proto::session::{DeliveryWaits, Detail};
use warren_types::parking::Parked;
use warren_types::{Position, UnixMillis};

use super::policy::NO_EXPIRY;
use super::{MessageState, Queue};
use crate::number::number;

/// How long a queue counts as polled after a `basic.get`.
const POLLED_MS: u64 = 30_000;

impl Queue {
    pub(super) fn detail(&self, now: UnixMillis) -> Detail {
        let loaded: u64 =
            self.lanes.iter().map(|lane| (lane.window.len() + lane.requeued.len()) as u64).sum();
        let head = self.lanes.head_lane().peek();
        let (groups, ungrouped) = self.group_counts();
        let (held_groups, held) = self.schedule.groups().map_or((0, 0), |groups| groups.scheduler().held());
        let may_expire =
            self.settings.message_ttl_ms.is_some() || head.is_some_and(|ready| ready.expires != NO_EXPIRY);
        let awaiting_ack = self.inventory.unacked().values().filter(|holder| !holder.auto_ack);
        let first_delivered_at = awaiting_ack.map(|holder| holder.delivered_at).min();
        let loops = self.redeliveries.loops();
        let (looping_number, looping_redeliveries) = match loops.worst(now, self.settings.delivery_limit) {
            Some((position, redeliveries)) => (number(position), redeliveries),
            None => (0, loops.retry_loop(now).unwrap_or_default()),
        };
        let [ready_growth, unacked_growth, retrying_growth] = self.meter.growth(now);
        Detail {
            loaded,
            // Estimated from the mean size of the ready messages, because summing them would be slow.
            loaded_bytes: self.inventory.estimated_ready_bytes() / self.ready().max(1) * loaded,
            capacity: self.meter.capacity_at(now),
            head_timestamp: head.and_then(|ready| Properties::new(&ready.message.properties).timestamp()),
            active_at: self.meter.active_at().0,
            is_paused: self.is_paused(),
            // The shell looks this up in the store, which has the times of unloaded messages.
            oldest_ready_at: 0,
            groups,
            ungrouped,
            dead_letters: self.inventory.count(MessageState::DeadLettering),
            retrying: self.inventory.count(MessageState::Retrying),
            held_groups,
            held,
            is_polled: self.usage.last_polled().0 > now.0.saturating_sub(POLLED_MS),
            dead_letters_on_expiry: may_expire && self.has_dead_letter_exchange(),
            oldest_delivery_ms: first_delivered_at.map_or(0, |at| now.0.saturating_sub(at.0)),
            slowest_ack_ms: self.meter.slowest_ack_ms(),
            looping_number,
            looping_redeliveries,
            priorities: self.priorities_in_use(),
            // These outlast the queue's state, so the host adds them.
            parked: Parked::default(),
            evicted: 0,
            waits: DeliveryWaits::default(),
            ready_growth,
            unacked_growth,
            retrying_growth,
        }
    }

    /// Returns the position of the oldest message, unless that message is in memory.
    pub(crate) fn unloaded_head(&self) -> Option<Position> {
        if self.schedule.is_stream() {
            return None;
        }
        let lane = self.lanes.head_lane();
        let unacked = self.inventory.unacked().iter().map(|(position, _)| position).min();
        unacked.or_else(|| (self.ready() > 0 && lane.peek().is_none()).then(|| lane.first_ready()))
    }
}
