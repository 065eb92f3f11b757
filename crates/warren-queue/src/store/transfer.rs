//! Copies transient queues from one node's memory store to another's. Every lane keeps its positions and times, so the
//! new host opens a queue as a shard's new leader would.

use std::collections::BTreeMap;

use warren_proto::shard::{Import, ImportedMessage, ImportedPlace, Op, QueueState};
use warren_types::{Position, QueueId};

use super::eviction::memory_of;
use super::{MemoryMessage, MemoryStore};
use crate::lane::{LaneId, serving_order};

/// One lane of a queue that leaves its store.
#[derive(Debug)]
pub struct ExportedLane {
    /// Its ID in the store.
    pub id: QueueId,
    /// Its entries that were in memory.
    pub entries: Vec<ImportedMessage>,
    next: Position,
    mark: Position,
    used: bool,
}

impl ExportedLane {
    /// Whether the lane records that its auto-delete queue has had a consumer.
    #[must_use]
    pub fn is_used(&self) -> bool {
        self.used
    }

    /// Returns the operation that completes the lane. Those of a queue must follow all of its entries, in one record.
    #[must_use]
    pub fn completion(&self) -> Op {
        Op::Import(Import::Queue { queue: self.id, next: self.next, mark: self.mark, used: self.used })
    }

    /// Prepares entries of this lane for [`republish`](crate::republish), which knows no delivered mark. Drops the
    /// leader's own entries.
    #[must_use]
    pub fn to_saved(&self, mut entries: Vec<ImportedMessage>) -> Vec<ImportedMessage> {
        let lane = LaneId::split(self.id).1;
        entries.retain(|_| lane.holds_messages());
        for place in entries.iter_mut().flat_map(|entry| &mut entry.places) {
            place.delivery_count =
                place.delivery_count.max((lane.is_ready() && place.position <= self.mark).into());
        }
        entries
    }
}

impl MemoryStore {
    /// Returns the lanes of each queue, in the order in which they are served. `mark_of` returns the delivered mark of a lane.
    #[must_use]
    pub fn export(
        self,
        mark_of: impl Fn(QueueId) -> Option<Position>,
    ) -> BTreeMap<QueueId, Vec<ExportedLane>> {
        let mut exported = BTreeMap::<QueueId, Vec<ExportedLane>>::new();
        for (queue, lane) in self.queues {
            let entries = lane.messages.into_iter().map(
                |(position, MemoryMessage { delivery_count, time, message, .. })| ImportedMessage {
                    places: vec![ImportedPlace { queue, position, delivery_count }],
                    time,
                    message,
                },
            );
            exported.entry(LaneId::split(queue).0).or_default().push(ExportedLane {
                id: queue,
                entries: entries.collect(),
                next: lane.last.next(),
                mark: mark_of(queue).unwrap_or(lane.mark),
                used: lane.used,
            });
        }
        for lanes in exported.values_mut() {
            lanes.sort_by_key(|lane| serving_order(LaneId::split(lane.id).1.start()));
        }
        exported
    }

    /// Stages exported operations in this store, and returns the lanes of each queue that they complete.
    pub fn stage(&mut self, ops: Vec<Op>) -> BTreeMap<QueueId, Vec<QueueId>> {
        let mut complete = BTreeMap::<QueueId, Vec<QueueId>>::new();
        for op in ops {
            if let Op::Import(Import::Queue { queue, next, mark, used }) = op {
                let lane = self.queues.entry(queue).or_default();
                (lane.last, lane.mark, lane.used) = (Position(next.0.saturating_sub(1)), mark, used);
                complete.entry(LaneId::split(queue).0).or_default().push(queue);
            } else if let Op::Import(Import::Message(imported)) = op {
                let ImportedMessage { places, time, message } = *imported;
                self.arrived_bytes += memory_of(&message, places.len());
                for ImportedPlace { queue, position, delivery_count } in places {
                    let lane = self.queues.entry(queue).or_default();
                    lane.bytes = lane.bytes.saturating_add(message.size() as u64);
                    lane.messages.insert(
                        position,
                        MemoryMessage {
                            arrival: self.arrived_bytes,
                            delivery_count,
                            time,
                            message: message.clone(),
                        },
                    );
                }
            }
        }
        complete
    }

    /// Moves complete lanes from `staged` to this store, and returns their state.
    pub fn take_staged(&mut self, staged: &mut Self, lanes: &[QueueId]) -> Vec<QueueState> {
        let queues = lanes.iter().filter_map(|lane| staged.queues.remove_entry(lane)).collect();
        let mut taken = Self { queues, ..Self::default() };
        let states = taken.opening_state().queues;
        for stored in taken.queues.values_mut().flat_map(|lane| lane.messages.values_mut()) {
            self.arrived_bytes += memory_of(&stored.message, 1);
            stored.arrival = self.arrived_bytes;
        }
        self.queues.extend(taken.queues);
        states
    }
}
