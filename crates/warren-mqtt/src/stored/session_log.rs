//! The incomplete QoS 2 handshakes of a persistent session, and the log records that let another connection
//! continue them.
//!
//! | Record | Written before | Meaning |
//! | --- | --- | --- |
//! | received | PUBREC | the client published this message with this packet identifier |
//! | published | the next received record | the queues have stored that message |
//! | release | PUBREL | the client has received the delivery at this queue position and is waiting for PUBREL |
//!
//! A replaced connection on a paused or partitioned node may still write to the log. The first two record
//! types therefore carry their connection's epoch, and are ignored if they follow a record with a later epoch
//! for the same packet identifier.

use std::collections::BTreeMap;

use warren_types::table::integer;
use warren_types::{AMQPValue, DeliveryRef, Message, UnixMillis};

use super::{copy_with_header, empty_record, header, numbers, numbers_of};

const PACKET_ID: &str = "x-mqtt-packet-id";
const EPOCH: &str = "x-mqtt-epoch";
const PUBLISHED: &str = "x-mqtt-published";
/// The header of a release record. It holds the packet identifier, queue, position and state (`PUBREL_PENDING`,
/// `COMPLETED` or `FINISHED`).
const RELEASE: &str = "x-mqtt-release";
const PUBREL_PENDING: u64 = 0;
/// The release state in which PUBCOMP has arrived, but the queue may still redeliver the message.
const COMPLETED: u64 = 1;
const FINISHED: u64 = 2;

/// The number and total size of obsolete records at which the log is compacted.
const OBSOLETE_MAX: usize = 1000;
const OBSOLETE_MAX_BYTES: usize = 16 << 20;
/// The maximum number of completed QoS 2 deliveries from earlier connections that are remembered in case of a
/// redelivery.
const COMPLETED_MAX: usize = 1024;

/// A queue ID and a position in that queue.
pub(crate) type Location = (u64, u64);

fn location(delivery: &DeliveryRef) -> Location {
    (delivery.queue.0, delivery.position.0)
}

#[derive(Clone, Copy, Debug)]
struct Release {
    id: u16,
    is_completed: bool,
    /// Whether the queue has recorded the acknowledgement.
    is_settled: bool,
    /// Whether an earlier connection wrote the record, in which case the queue may never confirm the
    /// acknowledgement to this one.
    is_restored: bool,
}

/// Records to write to the log's queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogWrite {
    /// The records, in order.
    pub records: Vec<Message>,
    /// Whether the records replace everything in the queue.
    pub replaces: bool,
}

/// The state of a session's log, including the records that are not written yet.
#[derive(Debug, Default)]
pub(crate) struct SessionLog {
    /// The connection's epoch: its login time, increased if necessary to exceed every epoch in the log.
    epoch: u64,
    /// The messages waiting for PUBREL, each with a flag that is set if an earlier connection received it.
    received: BTreeMap<u16, (Message, bool)>,
    received_bytes: usize,
    unrecorded_bytes: usize,
    releases: BTreeMap<Location, Release>,
    /// The outgoing QoS 2 deliveries that are waiting for PUBCOMP, by packet identifier.
    pending_pubrels: BTreeMap<u16, Location>,
    unwritten: Vec<Message>,
    written: usize,
    written_bytes: usize,
}

impl SessionLog {
    /// Rebuilds the state from the records in the queue.
    pub(crate) fn restore(records: &[Message], connected_at: UnixMillis) -> Self {
        let mut log = Self { epoch: connected_at.0, written: records.len(), ..Self::default() };
        let mut epochs = BTreeMap::new();
        for record in records {
            log.written_bytes += record.size();
            if let Some([id, queue, position, state]) = numbers_of(record, RELEASE) {
                let Ok(id) = u16::try_from(id) else { continue };
                let is_completed = state != PUBREL_PENDING;
                let release = Release { id, is_completed, is_settled: false, is_restored: true };
                match state {
                    FINISHED => log.releases.remove(&(queue, position)),
                    _ => log.releases.insert((queue, position), release),
                };
            } else if let Some(id) = header(record, PACKET_ID).as_ref().and_then(integer) {
                let Ok(id) = u16::try_from(id) else { continue };
                if let Some([epoch]) = numbers_of(record, EPOCH) {
                    let latest = epochs.entry(id).or_insert(epoch);
                    if epoch < *latest {
                        continue;
                    }
                    (*latest, log.epoch) = (epoch, log.epoch.max(epoch.saturating_add(1)));
                }
                let message =
                    || copy_with_header(&copy_with_header(record, PACKET_ID, None), EPOCH, None).detached();
                match header(record, PUBLISHED) {
                    Some(_) => log.received.remove(&id),
                    None => log.received.insert(id, (message(), true)),
                };
            }
        }
        log.received_bytes = log.received.values().map(|(message, _)| message.size()).sum();
        let mut excess = log.releases.values().filter(|release| release.is_completed).count();
        log.releases.retain(|_, release| {
            let is_dropped = release.is_completed && excess > COMPLETED_MAX;
            excess -= usize::from(is_dropped);
            !is_dropped
        });
        let pending_pubrels = log.releases.iter().filter(|(_, release)| !release.is_completed);
        log.pending_pubrels = pending_pubrels.map(|(location, release)| (release.id, *location)).collect();
        log
    }

    /// Returns the message that is waiting for a PUBREL with this packet identifier.
    pub(crate) fn received(&self, id: u16) -> Option<&Message> {
        self.received.get(&id).map(|(message, _)| message)
    }

    /// Returns all messages that are waiting for PUBREL, with their packet identifiers.
    pub(crate) fn all_received(&self) -> impl Iterator<Item = (u16, &Message)> {
        self.received.iter().map(|(id, (message, _))| (*id, message))
    }

    /// Returns whether this connection has received a message that is waiting for a PUBREL with this identifier.
    pub(crate) fn is_received_here(&self, id: u16) -> bool {
        self.received.get(&id).is_some_and(|(_, is_restored)| !is_restored)
    }

    /// Returns the size of the messages that are waiting for PUBREL, without the one that has this identifier.
    pub(crate) fn received_bytes_except(&self, id: u16) -> usize {
        self.received_bytes - self.received(id).map_or(0, Message::size)
    }

    /// Returns the size of the published messages whose records are not being written yet.
    pub(crate) fn unrecorded_bytes(&self) -> usize {
        self.unrecorded_bytes
    }

    /// Stores a message until its PUBREL.
    pub(crate) fn receive(&mut self, id: u16, message: &Message) {
        self.forget(id);
        self.received_bytes += message.size();
        self.unwritten.push(received_record(self.epoch, id, message));
        self.received.insert(id, (message.detached(), false));
    }

    /// Drops a message whose record could not be written.
    pub(crate) fn forget(&mut self, id: u16) {
        if let Some((message, _)) = self.received.remove(&id) {
            self.received_bytes -= message.size();
        }
    }

    /// Records that a received message has been published.
    pub(crate) fn published(&mut self, id: u16) {
        self.unrecorded_bytes += self.received(id).map_or(0, Message::size);
        self.forget(id);
        let record = copy_with_header(
            &received_record(self.epoch, id, &empty_record()),
            PUBLISHED,
            Some(&AMQPValue::Boolean(true)),
        );
        self.unwritten.push(record);
    }

    /// Records that the client has sent PUBREC for a delivery.
    pub(crate) fn release(&mut self, id: u16, delivery: &DeliveryRef) {
        let release = Release { id, is_completed: false, is_settled: false, is_restored: false };
        self.releases.insert(location(delivery), release);
        self.pending_pubrels.insert(id, location(delivery));
        self.unwritten.push(release_record(id, location(delivery), PUBREL_PENDING));
    }

    /// Whether the client has already received this delivery, and must not get it again.
    pub(crate) fn is_released(&self, delivery: &DeliveryRef) -> bool {
        self.releases.contains_key(&location(delivery))
    }

    /// Returns the packet identifiers that still need a PUBREL, in delivery order.
    pub(crate) fn pending_pubrels(&self) -> impl Iterator<Item = u16> {
        self.pending_pubrels_with_locations().map(|(id, _)| id)
    }

    pub(crate) fn pending_pubrels_with_locations(&self) -> impl Iterator<Item = (u16, Location)> {
        let pending_pubrels = self.releases.iter().filter(|(_, release)| !release.is_completed);
        pending_pubrels.map(|(location, release)| (release.id, *location))
    }

    /// Adds a pending PUBREL that another connection has logged. Returns `false` if it is already known.
    pub(crate) fn adopt(&mut self, id: u16, location: Location) -> bool {
        if self.releases.contains_key(&location) {
            return false;
        }
        self.releases
            .insert(location, Release { id, is_completed: false, is_settled: false, is_restored: true });
        self.pending_pubrels.insert(id, location);
        true
    }

    /// Records a PUBCOMP.
    pub(crate) fn complete(&mut self, id: u16) {
        if let Some(location) = self.pending_pubrels.remove(&id) {
            self.update(location, |release| release.is_completed = true);
        }
    }

    /// Records that the queue will never redeliver the message.
    pub(crate) fn settled(&mut self, delivery: &DeliveryRef) {
        self.update(location(delivery), |release| release.is_settled = true);
    }

    fn update(&mut self, location: Location, change: impl FnOnce(&mut Release)) {
        let Some(release) = self.releases.get_mut(&location) else { return };
        change(release);
        let Release { id, is_completed, is_settled, is_restored } = *release;
        if is_completed && is_settled {
            self.releases.remove(&location);
            self.unwritten.push(release_record(id, location, FINISHED));
        } else if is_completed && is_restored {
            self.unwritten.push(release_record(id, location, COMPLETED));
        }
    }

    pub(crate) fn has_unwritten(&self) -> bool {
        !self.unwritten.is_empty()
    }

    /// Takes the next batch of records to write. If most of the log is obsolete, the batch replaces the log
    /// with the current state.
    pub(crate) fn take_write(&mut self) -> LogWrite {
        let mut records = std::mem::take(&mut self.unwritten);
        self.unrecorded_bytes = 0;
        let size = |records: &[Message]| records.iter().map(Message::size).sum::<usize>();
        self.written += records.len();
        self.written_bytes += size(&records);
        let replaces = self.written > 2 * (self.received.len() + self.releases.len()) + OBSOLETE_MAX
            || self.written_bytes > 2 * self.received_bytes + OBSOLETE_MAX_BYTES;
        if replaces {
            // Keep the unwritten records that have no body. They cancel older records, which stay in the
            // queue until it is replaced.
            records.retain(|record| record.body.is_empty());
            records.extend(
                self.received.iter().map(|(id, (message, _))| received_record(self.epoch, *id, message)),
            );
            records.extend(self.releases.iter().map(|(location, release)| {
                release_record(
                    release.id,
                    *location,
                    if release.is_completed { COMPLETED } else { PUBREL_PENDING },
                )
            }));
            (self.written, self.written_bytes) = (records.len(), size(&records));
        }
        LogWrite { records, replaces }
    }
}

fn received_record(epoch: u64, id: u16, message: &Message) -> Message {
    copy_with_header(
        &copy_with_header(message, EPOCH, Some(&numbers(&[epoch]))),
        PACKET_ID,
        Some(&AMQPValue::LongUInt(id.into())),
    )
}

fn release_record(id: u16, (queue, position): Location, state: u64) -> Message {
    copy_with_header(&empty_record(), RELEASE, Some(&numbers(&[id.into(), queue, position, state])))
}
