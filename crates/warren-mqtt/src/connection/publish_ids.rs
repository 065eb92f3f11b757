//! Assigns a [`PublishId`] to QoS 2 messages, wills and retried QoS 1 messages, so that queues can drop duplicates
//! when a message is routed again.

use std::collections::{BTreeMap, BTreeSet};

use warren_message::PublishId;
use warren_types::{Message, fnv};

use super::Connection;

/// Allocates the publish ID slots of a connection's in-flight messages. A slot is reused once its
/// message is complete.
#[derive(Debug, Default)]
pub(super) struct Slots {
    by_packet_id: BTreeMap<u16, u32>,
    free: Vec<u32>,
    /// The lowest slot that has never been used.
    next: u32,
}

impl Slots {
    /// Reserves the slots of the messages that earlier connections left unfinished.
    pub(super) fn restore<'a>(messages: impl Iterator<Item = (u16, &'a Message)>) -> Self {
        let slot = |(id, message)| Some((id, PublishId::of(message)?.slot));
        let mut by_packet_id: BTreeMap<u16, u32> = messages.filter_map(slot).collect();
        let mut used = BTreeSet::new();
        let shared = BTreeSet::from_iter(by_packet_id.values().copied().filter(|slot| !used.insert(*slot)));
        // A slot that several messages have stays taken, because one of them does not free it.
        by_packet_id.retain(|_, slot| !shared.contains(slot));
        let next = used.last().map_or(0, |last| last.saturating_add(1));
        let free = (0..next.min(u16::MAX.into())).rev().filter(|slot| !used.contains(slot)).collect();
        Self { by_packet_id, free, next }
    }

    /// Frees the slot of a finished message. After a failure the slot stays taken, because the message may be in
    /// the session log.
    pub(super) fn release(&mut self, packet_id: u16) {
        self.free.extend(self.by_packet_id.remove(&packet_id));
    }

    fn allocate(&mut self, packet_id: u16) -> u32 {
        let slot = self.free.pop().unwrap_or(self.next);
        self.next = self.next.max(slot.saturating_add(1));
        self.by_packet_id.insert(packet_id, slot);
        slot
    }
}

impl Connection {
    /// Adds a publish ID to the message. Queues remember the ID for as long as the client can resend its
    /// PUBREL.
    pub(super) fn with_publish_id(&mut self, packet_id: u16, message: &Message) -> Message {
        let ttl_s = self.session.expiry_s.unwrap_or(u32::MAX).saturating_add(PublishId::DUPLICATE_WINDOW_S);
        self.attach_publish_id(packet_id, message, ttl_s)
    }

    /// Adds a publish ID to a QoS 1 message that only this connection retries. Each retry renews the ID.
    pub(super) fn with_retry_id(&mut self, packet_id: u16, message: &Message) -> Message {
        self.attach_publish_id(packet_id, message, PublishId::DUPLICATE_WINDOW_S)
    }

    fn attach_publish_id(&mut self, packet_id: u16, message: &Message, ttl_s: u32) -> Message {
        let (slot, sequence) = (self.inbound.slots.allocate(packet_id), self.inbound.next_number());
        PublishId { slot, sequence, ttl_s, ..self.will_id() }.attach_to(message)
    }

    pub(super) fn will_id(&self) -> PublishId {
        PublishId {
            client: fnv::hash64(self.client.id.bytes()),
            connection: self.token,
            slot: PublishId::WILL_SLOT,
            sequence: 0,
            ttl_s: PublishId::DUPLICATE_WINDOW_S,
        }
    }
}
