//! A connection's subscriptions: deliveries, credit and the updates of single active consumers. The broker counts the
//! credit and chooses the active consumer.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::BytesMut;
use warren_types::connection::UNWRITTEN_MAX_BYTES;
use warren_types::stream::{
    DeliveredChunk, Payload, StreamCommand, StreamOffset, StreamRequest, Subscription,
};

use super::Machine;
use super::replies::Pending;
use super::requests::Refusal;
use crate::frame::{Code, ReplyTo, Writer, key};

/// An id is one byte.
const SUBSCRIPTIONS_MAX: usize = 256;
/// The size from which a chunk is written from its own buffer. Smaller chunks are copied, so that one system call writes
/// many of them.
const SHARED_MIN_BYTES: usize = 8 * 1024;

#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    /// Whether each subscription is active. Only a single active consumer can be inactive.
    by_id: BTreeMap<u8, bool>,
    /// The ConsumerUpdate requests without a response, by correlation id.
    updates: BTreeMap<u32, Update>,
    pub(super) uses_deliver_v2: bool,
}

#[derive(Debug)]
struct Update {
    subscription: u8,
    activates: bool,
    sent: Duration,
}

impl Subscriptions {
    pub(super) fn contains(&self, id: u8) -> bool {
        self.by_id.contains_key(&id)
    }

    pub(super) fn insert(&mut self, id: u8, is_active: bool) {
        self.by_id.insert(id, is_active);
    }

    /// Removes a subscription, and returns whether it existed. A late response to its update is ignored.
    pub(super) fn remove(&mut self, id: u8) -> bool {
        self.updates.retain(|_, update| update.subscription != id);
        self.by_id.remove(&id).is_some()
    }

    /// Returns when the oldest unanswered ConsumerUpdate was sent.
    pub(super) fn oldest_update(&self) -> Option<Duration> {
        self.updates.first_key_value().map(|(_, update)| update.sent)
    }
}

impl Machine {
    pub(super) fn subscribe(
        &self,
        id: u8,
        subscription: Result<Subscription, String>,
    ) -> Result<(StreamRequest, Pending), Refusal> {
        if self.subscriptions.by_id.len() >= SUBSCRIPTIONS_MAX {
            return Err(format!("a connection may have {SUBSCRIPTIONS_MAX} subscriptions at most").into());
        }
        if self.subscriptions.by_id.contains_key(&id) {
            return Err(Refusal::Code(Code::SUBSCRIPTION_EXISTS));
        }
        let subscription = subscription?;
        let is_active = subscription.group.is_none();
        Ok((StreamRequest::Subscribe(subscription), Pending::Subscribe { id, is_active }))
    }

    pub(super) fn unsubscribe(&mut self, to: ReplyTo, id: u8, out: &mut BytesMut) {
        let existed = self.subscriptions.remove(id);
        self.commands.extend(existed.then_some(StreamCommand::Unsubscribe(id)));
        Writer::response(to, if existed { Code::OK } else { Code::SUBSCRIPTION_NOT_FOUND }, out);
    }

    /// Ends all subscriptions of a closing connection, so that other consumers of their groups take over at once.
    pub(super) fn unsubscribe_all(&mut self) {
        self.subscriptions.updates.clear();
        self.commands.extend(
            std::mem::take(&mut self.subscriptions.by_id).into_keys().map(StreamCommand::Unsubscribe),
        );
    }

    /// Only errors are answered. As in RabbitMQ, an inactive consumer gets one, although its credit counts.
    pub(super) fn credit(&mut self, id: u8, credit: u16, out: &mut BytesMut) {
        let is_active = self.subscriptions.by_id.get(&id);
        self.commands.extend(is_active.map(|_| StreamCommand::Credit(id, credit)));
        let code = match is_active {
            Some(true) => return,
            Some(false) => Code::PRECONDITION_FAILED,
            None => Code::SUBSCRIPTION_NOT_FOUND,
        };
        Writer::new(key::CREDIT | key::RESPONSE, out).code(code).u8(id);
    }

    pub(super) fn deliver(&mut self, id: u8, chunk: DeliveredChunk, out: &mut BytesMut) {
        if !self.subscriptions.by_id.contains_key(&id) {
            return;
        }
        Writer::deliver_header(id, &chunk, if self.subscriptions.uses_deliver_v2 { 2 } else { 1 }, out);
        // A burst of small chunks also leaves the output buffer, whose size measures the unread responses.
        match chunk.data {
            Payload::Memory(data) if data.len() < SHARED_MIN_BYTES && out.len() < UNWRITTEN_MAX_BYTES => {
                out.extend_from_slice(&data);
            }
            data => self.shared_output.extend([out.split().freeze().into(), data]),
        }
    }

    pub(super) fn update_consumer(&mut self, subscription: u8, activates: bool, out: &mut BytesMut) {
        let Some(is_active) = self.subscriptions.by_id.get_mut(&subscription) else { return };
        // Credit is valid in both transitions, because the client may send it before its response.
        *is_active |= activates;
        let correlation_id = self.next_correlation_id();
        self.subscriptions.updates.insert(correlation_id, Update { subscription, activates, sent: self.now });
        Writer::new(key::CONSUMER_UPDATE, out).u32(correlation_id).u8(subscription).u8(activates.into());
    }

    pub(super) fn on_consumer_updated(&mut self, correlation_id: u32, offset: Option<StreamOffset>) {
        let Some(update) = self.subscriptions.updates.remove(&correlation_id) else { return };
        self.subscriptions.insert(update.subscription, update.activates);
        self.commands.push_back(StreamCommand::ConsumerUpdated(update.subscription, offset));
    }
}
