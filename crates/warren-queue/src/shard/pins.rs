//! The histories that replays are reading. A pinned history loses entries only to an erasure or a full disk, and does
//! not count towards `max-bytes`.
//!
//! A pin is a lease that each request of its replay renews. The leases are in memory. The log has only a lane without
//! messages, whose mark is the pin's ID, and a new leader grants that pin a full lease.

use std::collections::BTreeMap;

use warren_proto::history::HistoryStore;
use warren_proto::operate::history::ReplayPin;
use warren_proto::shard::OpeningState;
use warren_types::history::{Erasure, Pressure};
use warren_types::{Position, QueueId, UnixMillis};

use super::HostLeader;
use crate::PositionSet;
use crate::lane::LaneId;

/// How long a pin lasts after its replay's last request. The commands retry a request for a minute.
pub const PIN_LEASE_MS: u64 = 120_000;
/// The mark of a history that has had several pins at once. No replay can end the pin that a new leader makes of it.
const SEVERAL: u64 = ReplayPin::ID_MAX + 1;

/// The end of each lease, by queue and pin.
#[derive(Debug, Default)]
pub(super) struct Pins(BTreeMap<QueueId, BTreeMap<u64, UnixMillis>>);

impl Pins {
    /// Takes the lanes of pins out of a replica's state.
    pub(super) fn open(state: &mut OpeningState, now: UnixMillis) -> Self {
        let lanes = state.queues.extract_if(.., |lane| LaneId::split(lane.queue).1 == LaneId::PIN);
        Self(
            lanes.map(|lane| (LaneId::split(lane.queue).0, [(lane.mark.0, lease_end(now))].into())).collect(),
        )
    }

    pub(super) fn has(&self, queue: QueueId) -> bool {
        self.0.contains_key(&queue)
    }
}

impl HostLeader {
    /// Pins a history, or renews the pin. The pin outlasts this leader once the next record is committed.
    pub fn pin_history(&mut self, now: UnixMillis, id: QueueId, pin: u64) {
        let leases = self.histories.pins().0.entry(id).or_default();
        if leases.insert(pin, lease_end(now)).is_none() {
            let mark = if leases.len() == 1 { pin } else { SEVERAL };
            self.batcher.keep_lane(LaneId::PIN.of(id));
            self.batcher.raise_mark(LaneId::PIN.of(id), Position(mark));
            self.worklist.mark_changed(id);
        }
    }

    /// Ends a pin at the next tick, which also measures the history again.
    pub fn unpin_history(&mut self, id: QueueId, pin: u64) {
        if let Some(end) = self.histories.pins().0.get_mut(&id).and_then(|leases| leases.get_mut(&pin)) {
            *end = UnixMillis(0);
        }
    }

    /// Erases the entries that a replay has `restored`, if the history takes more than `space_bytes` and no other replay
    /// is reading it. Otherwise the copies would displace entries that have none. Returns whether it has erased them, and
    /// the history's size before that. Emits [`Output::Removed`](crate::Output::Removed) with `ticket`.
    pub fn reclaim_history(
        &mut self,
        (id, pin): (QueueId, u64),
        restored: &PositionSet,
        space_bytes: u64,
        ticket: u64,
    ) -> (bool, u64) {
        let is_other = |(other, end): (&u64, &UnixMillis)| *other != pin && *other != SEVERAL && end.0 > 0;
        let is_shared = self.histories.pins().0.get(&id).is_some_and(|leases| leases.iter().any(is_other));
        let bytes = self.histories.disk_bytes(id);
        let erases = bytes > space_bytes && !is_shared && !restored.is_empty();
        let none = PositionSet::new();
        self.erase_entries(
            Erasure::HistoryPressure(Pressure::VhostLimit),
            id,
            if erases { restored } else { &none },
            ticket,
        );
        (erases, bytes)
    }

    pub(super) fn expire_pins(&mut self, now: UnixMillis) {
        let ended = self.histories.pins().0.extract_if(.., |_, leases| {
            leases.retain(|_, end| now < *end);
            leases.is_empty()
        });
        for id in Vec::from_iter(ended.map(|(id, _)| id)) {
            self.batcher.drop_lane(LaneId::PIN.of(id));
            self.histories.expedite(id, now);
            self.worklist.mark_changed(id);
        }
    }
}

/// Returns whether a replay has pinned a queue's history.
#[must_use]
pub fn is_pinned(store: &dyn HistoryStore, queue: QueueId) -> bool {
    store.departed(LaneId::PIN.of(queue)).is_some()
}

fn lease_end(now: UnixMillis) -> UnixMillis {
    UnixMillis(now.0.saturating_add(PIN_LEASE_MS))
}
