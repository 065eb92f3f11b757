//! Handles messages published by the client.
//!
//! A retained message is stored before it is routed, and later messages wait behind it. If the store is full and
//! the protocol cannot report that, the message steps aside for a retry, and is not acknowledged. In a persistent
//! session, a QoS 2 message is written to the session log before PUBREC and routed on PUBREL, so the client
//! can resend either packet to another node. Other sessions route the message immediately, because no later
//! connection can resend it.
//!
//! PUBCOMP does not wait until the log has dropped the message, so a later connection may find one that is complete. If
//! the client repeats its PUBREL, the queues drop the copy by its publish ID. If it sends a PUBLISH, that replaces the
//! message: MQTT forbids repeating a PUBLISH after its PUBREL, so the stored one is either complete or was never routed.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::BytesMut;
use warren_types::spare::Fifo;
use warren_types::{Message, UnixMillis};

use super::log_writer::Waiter;
use super::publish_ids::Slots;
use super::{Action, Connection, Failure, Outcome, Settings};
use crate::alias::IncomingAliases;
use crate::convert::has_retain_flag;
use crate::encode::AckKind;
use crate::packet::{Publish, Qos, Version};
use crate::stored::retained::Stamp;
use crate::{Outbound, Reason, Received, Sender};

/// The limits at which further publishes are paused: the number of messages in the pipeline, and the total
/// bytes in the pipeline or waiting for a retry.
const PIPELINE_MAX: usize = 1024;
const PIPELINE_MAX_BYTES: usize = 1 << 20;
/// The delay before a rejected message is published again, if the protocol cannot report the rejection.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The maximum total size of a session's messages that are waiting for PUBREL.
const UNRELEASED_MAX_BYTES: usize = 64 << 20;
/// The total size of completed messages that the log may still have, above which PUBCOMP waits for it. After a crash they
/// count towards `UNRELEASED_MAX_BYTES` until their packet identifiers are used again.
const UNRECORDED_MAX_BYTES: usize = 128 << 10;

/// The state of the acknowledgement handshake for an inbound packet identifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Handshake {
    /// PUBACK or PUBREC has not been sent yet. `is_released` is set if the client sent PUBREL without waiting
    /// for PUBREC.
    Storing { is_released: bool },
    /// The message has been routed, and PUBREC has been sent.
    Routed,
    /// PUBREL has arrived, and the message from the log is being routed.
    Releasing,
}

/// A publish that has not been acknowledged to the client yet.
#[derive(Debug)]
struct UnconfirmedPublish {
    id: u16,
    ack: AckKind,
    /// The message, if it must be retried when a queue rejects it.
    retry: Option<Message>,
    /// Whether this is a QoS 1 message that got a publish ID for its retries.
    has_retry_id: bool,
}

/// A message that is being stored as retained, or is queued behind such a message.
#[derive(Debug)]
struct QueuedPublish {
    number: u64,
    message: Message,
    retain: bool,
}

#[derive(Debug)]
pub(super) struct Inbound {
    pub(super) sender: Sender,
    tags_client_id: bool,
    aliases: IncomingAliases,
    pub(super) is_blocked: bool,
    pub(super) allows_early_pubcomp: bool,
    last_number: u64,
    handshakes: BTreeMap<u16, Handshake>,
    pub(super) slots: Slots,
    unconfirmed: BTreeMap<u64, UnconfirmedPublish>,
    /// The QoS 2 message that is being authorized.
    authorizing: Option<Box<(u16, Message)>>,
    pipeline: Fifo<QueuedPublish>,
    pub(super) pipeline_bytes: usize,
    /// The number of messages at the front of the pipeline that are waiting for the retained store to
    /// respond.
    retaining: usize,
    rejected: Fifo<(Duration, UnconfirmedPublish)>,
    /// The messages that the retained store had no space for, in the order of their arrival.
    unretained: Vec<QueuedPublish>,
    /// When to retry `unretained`; `None` once they are due.
    retain_retry_at: Option<Duration>,
    /// The size of `rejected` and `unretained`.
    rejected_bytes: usize,
}

impl Inbound {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            sender: Sender::new(None, settings.exchange.clone(), settings.sparkplug),
            tags_client_id: false,
            aliases: IncomingAliases::default(),
            is_blocked: false,
            allows_early_pubcomp: false,
            last_number: 0,
            handshakes: BTreeMap::new(),
            slots: Slots::default(),
            unconfirmed: BTreeMap::new(),
            authorizing: None,
            pipeline: Fifo::default(),
            pipeline_bytes: 0,
            retaining: 0,
            rejected: Fifo::default(),
            unretained: Vec::new(),
            retain_retry_at: None,
            rejected_bytes: 0,
        }
    }

    /// Whether every accepted message has been passed to the broker.
    pub(super) fn is_flushed(&self) -> bool {
        self.pipeline.is_empty() && self.authorizing.is_none()
    }

    /// Returns whether all messages have been passed to the broker and no more acknowledgements are expected
    /// soon.
    pub(super) fn is_drained(&self) -> bool {
        self.is_flushed() && (self.unconfirmed.len() <= self.unretained.len() || self.is_blocked)
    }

    pub(super) fn has_no_handshakes(&self) -> bool {
        self.handshakes.is_empty() || self.is_blocked
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        self.rejected.front().map(|(at, _)| *at).into_iter().chain(self.retain_retry_at).min()
    }

    pub(super) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn track_unconfirmed(&mut self, unconfirmed: UnconfirmedPublish) -> u64 {
        let number = self.next_number();
        self.unconfirmed.insert(number, unconfirmed);
        number
    }
}

impl Connection {
    /// Tags the client's messages with its client identifier, so that No Local subscriptions can recognise
    /// them.
    pub(super) fn enable_client_id_tagging(&mut self) {
        if !std::mem::replace(&mut self.inbound.tags_client_id, true) {
            let Settings { exchange, sparkplug, .. } = &*self.settings;
            self.inbound.sender = Sender::new(Some(&self.client.id), exchange.clone(), *sparkplug);
        }
    }

    pub(super) fn accepts_publishes(&self) -> bool {
        let inbound = &self.inbound;
        // An alarm also blocks writes to the retained store and the session log, except for the final
        // messages of a closing connection.
        (!inbound.is_blocked || self.closing.ending.is_some())
            && inbound.authorizing.is_none()
            && inbound.pipeline.len() < PIPELINE_MAX
            && inbound.pipeline_bytes + inbound.rejected_bytes < PIPELINE_MAX_BYTES
    }

    pub(super) fn on_publish(&mut self, publish: Publish, out: &mut BytesMut) {
        let (id, qos, retain) = (publish.id, publish.qos, publish.retain);
        let message = match self.convert(publish) {
            Ok(message) => message,
            Err(failure) => return self.fail(failure, out),
        };
        if qos == Qos::AtMostOnce {
            return self.submit(0, message, retain);
        }
        let log = self.log.as_ref().map(|log| &log.state);
        let is_logged = log.is_some_and(|log| log.is_received_here(id));
        let replaces = log.is_some_and(|log| log.received(id).is_some());
        match self.inbound.handshakes.get(&id) {
            // Ignore the duplicate. The acknowledgement of the original covers it.
            Some(Handshake::Storing { .. } | Handshake::Releasing) => return,
            handshake if qos == Qos::ExactlyOnce && (is_logged || handshake.is_some()) => {
                return self.acknowledge(AckKind::PubRec, id, Reason::Success, out);
            }
            Some(Handshake::Routed) | None => {}
        }
        self.inbound.handshakes.insert(id, Handshake::Storing { is_released: false });
        let retries = self.client.version != Version::V5;
        let uses_log = qos == Qos::ExactlyOnce && (self.session.is_persistent() || replaces);
        if uses_log {
            self.actions.push_back(Action::Authorize(message.clone()));
            self.inbound.authorizing = Some(Box::new((id, message)));
        } else {
            let needs_id = qos == Qos::ExactlyOnce && retries;
            let message = if needs_id { self.with_publish_id(id, &message) } else { message };
            let ack = if qos == Qos::ExactlyOnce { AckKind::PubRec } else { AckKind::PubAck };
            let number = self.inbound.track_unconfirmed(UnconfirmedPublish {
                id,
                ack,
                retry: retries.then(|| message.clone()),
                has_retry_id: false,
            });
            self.submit(number, message, retain);
        }
    }

    fn convert(&mut self, publish: Publish) -> Result<Message, Failure> {
        let Publish { qos, retain, topic, properties, payload, .. } = publish;
        let alias = properties.as_ref().and_then(|properties| properties.topic_alias);
        let topic = self.inbound.aliases.resolve(topic, alias, self.settings.topic_alias_max);
        let topic = topic.map_err(|reason| Failure::new(reason, "invalid topic alias"))?;
        let outbound =
            Outbound { topic: &topic, qos, retain, properties: properties.as_deref(), payload: &payload };
        let message = self.inbound.sender.message(outbound, self.now.wall);
        let text = "a topic must have 1 to 255 bytes and no wildcards";
        message.map_err(|reason| Failure::new(reason, text))
    }

    fn submit(&mut self, number: u64, mut message: Message, retain: bool) {
        if retain {
            message =
                Stamp { connection: self.token, sequence: self.inbound.next_number() }.attach_to(&message);
        } else if self.inbound.pipeline.is_empty() {
            return self.actions.push_back(Action::Publish(number, message));
        }
        self.inbound.pipeline_bytes += message.size();
        self.inbound.pipeline.push_back(QueuedPublish { number, message, retain });
    }

    /// Sends the pipeline's retained messages to the store, unless a batch is in flight.
    pub(super) fn store_retained(&mut self) -> bool {
        if self.inbound.retaining > 0 {
            return false;
        }
        if self.inbound.retain_retry_at.is_none() {
            for queued in std::mem::take(&mut self.inbound.unretained).into_iter().rev() {
                self.inbound.rejected_bytes -= queued.message.size();
                self.inbound.pipeline_bytes += queued.message.size();
                self.inbound.pipeline.push_front(queued);
            }
        }
        let Inbound { pipeline, retaining, .. } = &mut self.inbound;
        if pipeline.is_empty() {
            return false;
        }
        *retaining = pipeline.len();
        let batch = pipeline.iter().filter(|queued| queued.retain).map(|queued| queued.message.clone());
        self.actions.push_back(Action::Retain(batch.collect()));
        true
    }

    pub(super) fn on_retained(&mut self, results: Vec<Result<(), Failure>>, out: &mut BytesMut) {
        let (mut results, mut answered) = (results.into_iter(), std::mem::take(&mut self.inbound.retaining));
        while let Some(queued) = self.inbound.pipeline.pop_front_if(|queued| answered > 0 || !queued.retain) {
            answered = answered.saturating_sub(1);
            self.inbound.pipeline_bytes -= queued.message.size();
            let number = queued.number;
            let ack = self.inbound.unconfirmed.get(&number).map(|unconfirmed| unconfirmed.ack);
            let has_reason_code =
                self.client.version == Version::V5 && ack.is_some_and(|ack| ack != AckKind::PubComp);
            match if queued.retain { results.next() } else { None } {
                Some(Err(failure)) if has_reason_code || failure.reason != Reason::QuotaExceeded => {
                    self.on_outcome(number, Outcome::Failed(failure), out);
                }
                // Closing the connection instead would stop the client's other topics too.
                Some(Err(_)) if ack.is_some() => {
                    self.inbound.rejected_bytes += queued.message.size();
                    self.inbound.unretained.push(queued);
                    self.inbound.retain_retry_at.get_or_insert(self.now.elapsed + RETRY_DELAY);
                }
                Some(Ok(())) => {
                    self.publish_superseded(&queued.message);
                    self.actions.push_back(Action::Publish(number, queued.message));
                }
                // QoS 0 has no acknowledgement to withhold, so its message is only delivered live.
                Some(Err(_)) | None => self.actions.push_back(Action::Publish(number, queued.message)),
            }
        }
    }

    /// Routes the refused values of a topic whose newer value is now `stored`. They no longer need space, and a later
    /// retry would deliver them after that value.
    fn publish_superseded(&mut self, stored: &Message) {
        let sparkplug = self.settings.sparkplug;
        let topic =
            |message: &Message| Received::new(message, Version::V3_1_1, sparkplug, UnixMillis(0)).topic;
        let is_superseded = |queued: &mut QueuedPublish| {
            queued.message.routing_key == stored.routing_key && topic(&queued.message) == topic(stored)
        };
        for QueuedPublish { number, message, .. } in self.inbound.unretained.extract_if(.., is_superseded) {
            self.inbound.rejected_bytes -= message.size();
            self.actions.push_back(Action::Publish(number, message));
        }
    }

    pub(super) fn on_outcome(&mut self, number: u64, outcome: Outcome, out: &mut BytesMut) {
        let Some(unconfirmed) = self.inbound.unconfirmed.remove(&number) else {
            if let Outcome::Failed(failure) = outcome
                && (failure.reason != Reason::NotAuthorized || self.settings.disconnects_unauthorized)
            {
                self.fail(failure, out);
            }
            return;
        };
        let result = match (outcome, &unconfirmed.retry) {
            (Outcome::Stored, _) => Ok(Reason::Success),
            (Outcome::Unroutable, _) => Ok(Reason::NoMatchingSubscribers),
            (Outcome::Rejected, Some(message)) => {
                self.inbound.rejected_bytes += message.size();
                return self.inbound.rejected.push_back((self.now.elapsed + RETRY_DELAY, unconfirmed));
            }
            (Outcome::Rejected, None) => {
                Err(Failure::new(Reason::QuotaExceeded, "a queue rejected the message"))
            }
            (Outcome::Failed(failure), _) => Err(failure),
        };
        let UnconfirmedPublish { id, ack, has_retry_id, .. } = unconfirmed;
        if has_retry_id && result.is_ok() {
            self.inbound.slots.release(id);
        }
        match (ack, result) {
            (AckKind::PubComp, result) => self.on_qos2_routed(id, result.err(), out),
            (AckKind::PubRec, Ok(reason)) => {
                self.acknowledge(ack, id, reason, out);
                if self.inbound.handshakes.insert(id, Handshake::Routed)
                    == Some(Handshake::Storing { is_released: true })
                {
                    self.complete_inbound(id, out);
                }
            }
            (_, Ok(reason)) => {
                self.inbound.handshakes.remove(&id);
                self.acknowledge(ack, id, reason, out);
            }
            (_, Err(failure)) => self.refuse_publish(ack, id, failure, out),
        }
    }

    /// Reports that a message was not accepted. MQTT 3 has no error code, so the connection is closed.
    fn refuse_publish(&mut self, ack: AckKind, id: u16, failure: Failure, out: &mut BytesMut) {
        self.inbound.handshakes.remove(&id);
        let is_v5 = self.client.version == Version::V5;
        match failure.reason {
            Reason::NotAuthorized if self.settings.disconnects_unauthorized => self.fail(failure, out),
            // If configured not to disconnect, RabbitMQ acknowledges an unauthorized QoS 1 publish, as 3.1.1
            // allows (MQTT-3.3.5-2).
            Reason::NotAuthorized if ack == AckKind::PubAck => self.acknowledge(ack, id, failure.reason, out),
            Reason::NotAuthorized | Reason::QuotaExceeded if is_v5 => {
                self.acknowledge(ack, id, failure.reason, out)
            }
            _ if is_v5 => self.acknowledge(ack, id, Reason::ImplementationSpecific, out),
            _ => self.fail(failure, out),
        }
    }

    pub(super) fn retry_rejected(&mut self) {
        self.inbound.retain_retry_at.take_if(|at| *at <= self.now.elapsed);
        while let Some((_, mut unconfirmed)) =
            self.inbound.rejected.pop_front_if(|(at, _)| *at <= self.now.elapsed)
        {
            let Some(mut message) = unconfirmed.retry.take() else { continue };
            self.inbound.rejected_bytes -= message.size();
            // The queues that accept this retry drop all later ones. The first attempt has no ID, because every
            // QoS 1 publish would then write an extra record to each of its queues.
            if unconfirmed.ack == AckKind::PubAck && !unconfirmed.has_retry_id {
                message = self.with_retry_id(unconfirmed.id, &message);
                unconfirmed.has_retry_id = true;
            }
            unconfirmed.retry = Some(message.clone());
            let number = self.inbound.track_unconfirmed(unconfirmed);
            self.actions.push_back(Action::Publish(number, message));
        }
    }

    pub(super) fn on_authorized(&mut self, result: Result<(), Failure>, out: &mut BytesMut) {
        let Some((id, message)) = self.inbound.authorizing.take().map(|pending| *pending) else { return };
        if let Err(failure) = result {
            return self.refuse_publish(AckKind::PubRec, id, failure, out);
        }
        if self.log_mut().state.received_bytes_except(id) >= UNRELEASED_MAX_BYTES {
            let failure =
                Failure::new(Reason::QuotaExceeded, "too many QoS 2 messages are waiting for PUBREL");
            return self.refuse_publish(AckKind::PubRec, id, failure, out);
        }
        let message = self.with_publish_id(id, &message);
        let log = self.log_mut();
        log.state.receive(id, &message);
        log.after_write(Waiter::Pubrec(id));
    }

    pub(super) fn on_qos2_stored(&mut self, id: u16, result: Result<(), Failure>, out: &mut BytesMut) {
        if let Err(failure) = result {
            self.log_mut().state.forget(id);
            return self.refuse_publish(AckKind::PubRec, id, failure, out);
        }
        self.acknowledge(AckKind::PubRec, id, Reason::Success, out);
        if self.inbound.handshakes.remove(&id) == Some(Handshake::Storing { is_released: true }) {
            self.on_pubrel(id, out);
        }
    }

    pub(super) fn on_pubrel(&mut self, id: u16, out: &mut BytesMut) {
        let logged = self.log.as_ref().and_then(|log| log.state.received(id)).cloned();
        match (self.inbound.handshakes.get_mut(&id), logged) {
            (Some(Handshake::Storing { is_released }), _) => *is_released = true,
            (Some(Handshake::Releasing), _) => {}
            (Some(Handshake::Routed), _) => self.complete_inbound(id, out),
            (None, None) => self.acknowledge(AckKind::PubComp, id, Reason::PacketIdentifierNotFound, out),
            (None, Some(message)) => {
                self.inbound.handshakes.insert(id, Handshake::Releasing);
                let number = self.inbound.track_unconfirmed(UnconfirmedPublish {
                    id,
                    ack: AckKind::PubComp,
                    retry: Some(message.clone()),
                    has_retry_id: false,
                });
                let retain = has_retain_flag(&message);
                self.submit(number, message, retain);
            }
        }
    }

    fn on_qos2_routed(&mut self, id: u16, failure: Option<Failure>, out: &mut BytesMut) {
        // After any other failure the message stays in the log, and the client repeats its PUBREL.
        let is_final = failure.as_ref().is_none_or(|failure| failure.reason == Reason::NotAuthorized);
        if is_final {
            // A refused message has no publish ID in any queue, so only the record keeps it from being routed again.
            let may_be_early = failure.is_none() && self.inbound.allows_early_pubcomp;
            let log = self.log_mut();
            log.state.published(id);
            if may_be_early && log.state.unrecorded_bytes() <= UNRECORDED_MAX_BYTES {
                self.complete_inbound(id, out);
            } else {
                log.after_write(Waiter::Pubcomp(id));
            }
        }
        if let Some(failure) = failure.filter(|_| !is_final || self.settings.disconnects_unauthorized) {
            self.fail(failure, out);
        }
    }

    pub(super) fn complete_inbound(&mut self, id: u16, out: &mut BytesMut) {
        self.inbound.handshakes.remove(&id);
        self.inbound.slots.release(id);
        self.acknowledge(AckKind::PubComp, id, Reason::Success, out);
    }
}
