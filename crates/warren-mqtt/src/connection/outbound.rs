//! Sends messages to the client and handles its acknowledgements.
//!
//! A binding can match more topics than its filter does, because AMQP treats a dot as a separator and `*` as
//! a wildcard. Each delivery is therefore matched again using MQTT's rules.
//!
//! Many clients pass a QoS 2 message to the application only on PUBREL. A persistent session therefore logs
//! the pending PUBREL before it acknowledges the message to its queue.

use bytes::BytesMut;
use warren_message::Properties;
use warren_types::request::Settlement;
use warren_types::spare::Fifo;
use warren_types::{DeliveryRef, Message};

use super::log_writer::Waiter;
use super::revocation::SetAside;
use super::session::{SessionQueueKind, shared_filter};
use super::{Action, Connection, Delivery, Phase};
use crate::alias::OutgoingAliases;
use crate::encode::{self, AckKind, Outgoing};
use crate::packet::{Ack, Qos};
use crate::stored::retained::replay_filter;
use crate::stored::session_log::SessionLog;
use crate::subscriptions::{MatchedOptions, Subscription};
use crate::window::{Stage, Window};
use crate::{Reason, Received, topic};

/// A multiplier that spreads out the packet identifiers of different shared subscriptions, so that they
/// rarely collide.
const GROUP_PACKET_ID_STRIDE: u64 = 7919;

/// The queue that a delivery comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    Own(SessionQueueKind),
    Group,
}

/// A delivery that has been converted for sending to the client.
#[derive(Debug)]
struct PreparedDelivery {
    delivery: Delivery,
    origin: Origin,
    received: Received,
    qos: Qos,
    retain: bool,
    subscription_ids: Vec<u32>,
}

#[derive(Debug, Default)]
pub(super) struct Outbound {
    /// The in-flight messages by packet identifier. The delivery is `None` for a pending PUBREL that was
    /// restored from the session log.
    window: Window<Option<DeliveryRef>>,
    /// Deliveries that wait for CONNACK, or for space in the window.
    waiting: Fifo<PreparedDelivery>,
    pub(super) aliases: OutgoingAliases,
    /// The number of acknowledgements that are not durable in their queues yet.
    settling: usize,
    pub(super) set_aside: SetAside,
}

impl Outbound {
    pub(super) fn is_idle(&self) -> bool {
        self.window.is_empty()
    }

    /// Whether the window is full, and some of its QoS 2 deliveries or their successors have yet to get a PUBREC.
    pub(super) fn expects_pubrecs(&self, in_flight_max: u16) -> bool {
        self.window.len() >= usize::from(in_flight_max)
            && self.window.stages().any(|stage| matches!(stage, Stage::SentQos2 | Stage::Released))
    }

    pub(super) fn is_drained(&self) -> bool {
        self.settling == 0
    }
}

impl Connection {
    pub(super) fn on_delivery(&mut self, delivery: Delivery, out: &mut BytesMut) {
        if self.is_closing() {
            // The broker requeues the delivery once the connection has closed.
            return;
        }
        let consumer = delivery.source.subscription;
        let queue_kind = SessionQueueKind::ALL.into_iter().find(|queue_kind| {
            self.session.queue(*queue_kind).is_some_and(|queue| queue.consumer == consumer)
        });
        let (message, version) = (&delivery.message, self.client.version);
        let received = Received::new(message, version, self.settings.sparkplug, self.now.wall);
        let replay_filter = replay_filter(message);
        let topic = topic::valid_name(&received.topic);
        let (origin, matched) = match queue_kind {
            Some(queue_kind) => {
                let matched = topic.and_then(|topic| match &replay_filter {
                    Some(_) if received.is_expired && !delivery.redelivered => None,
                    Some(filter) => {
                        Some(MatchedOptions::default().add(self.session.subscriptions.get(filter)?))
                    }
                    None => self.match_own(queue_kind, topic, message),
                });
                (Origin::Own(queue_kind), matched)
            }
            None => {
                let Some((filter, group)) =
                    self.session.groups.iter().find(|(_, group)| group.consumer == consumer)
                else {
                    self.actions.push_back(Action::Requeue(delivery.source));
                    return;
                };
                let filter = shared_filter(filter).unwrap_or_default().as_bytes();
                let is_wanted = |topic: &&str| {
                    topic::matches(filter, topic.as_bytes()) || message.exchange != self.settings.exchange
                };
                (
                    Origin::Group,
                    topic.filter(is_wanted).map(|_| MatchedOptions::default().add(&group.subscription)),
                )
            }
        };
        if replay_filter.is_some() {
            self.count_replayed();
        }
        if queue_kind.is_some_and(|kind| self.session.is_revoked(kind, &received.topic, message)) {
            return self.withhold(&delivery, origin);
        }
        let is_superseded = received.retain
            && matched.is_some()
            && origin != Origin::Group
            && !delivery.redelivered
            && topic.is_some_and(|topic| self.is_superseded(topic, message, replay_filter.as_deref()));
        let Some(matched) = matched.filter(|_| !is_superseded) else {
            // A message without a valid topic is dead-lettered, if the queue has a policy for that.
            return self.skip(
                &delivery,
                origin,
                if topic.is_some() { Settlement::Ack } else { Settlement::Reject },
            );
        };
        let retain = replay_filter.is_some() || received.retain && matched.retain_as_published;
        let qos = if origin == Origin::Own(SessionQueueKind::AtMostOnce) {
            Qos::AtMostOnce
        } else {
            received.qos.min(matched.qos)
        };
        self.dispatch(
            PreparedDelivery { delivery, origin, received, qos, retain, subscription_ids: matched.ids },
            out,
        );
    }

    /// Matches a message from one of the session's own queues against its subscriptions.
    fn match_own(
        &self,
        queue_kind: SessionQueueKind,
        topic: &str,
        message: &Message,
    ) -> Option<MatchedOptions> {
        let is_local = || Properties::new(&message.properties).app_id() == Some(&self.client.id);
        let in_queue =
            |subscription: &&Subscription| SessionQueueKind::of(subscription.options.qos) == queue_kind;
        let (mut matched, mut has_filter) = (None::<MatchedOptions>, false);
        for subscription in self.session.subscriptions.matching(topic).filter(in_queue) {
            has_filter = true;
            if !(subscription.options.no_local && is_local()) {
                matched = Some(matched.unwrap_or_default().add(subscription));
            }
        }
        if has_filter {
            return matched;
        }
        // As in RabbitMQ, the client still receives messages that were queued before it unsubscribed, and
        // messages that AMQP clients route to its queue. Messages that matched one of its bindings but not
        // the filter are dropped.
        let is_mistake =
            message.exchange == self.settings.exchange && self.is_bound(queue_kind, topic, message);
        (!is_mistake).then(|| MatchedOptions { qos: queue_kind.qos(), ..MatchedOptions::default() })
    }

    fn is_bound(&self, queue_kind: SessionQueueKind, topic: &str, message: &Message) -> bool {
        let (queue, key, level_key) = (
            queue_kind.queue(&self.client.id),
            message.routing_key.to_string_lossy(),
            topic::level_key(topic),
        );
        let matches = |bound: &String| {
            topic::key_matches(bound, &key)
                || level_key.as_ref().is_some_and(|key| topic::key_matches(bound, key))
        };
        let mut bindings =
            self.session.bindings.values().flatten().filter(|(binding, _)| binding.queue == queue);
        bindings.any(|(binding, alias)| matches(&binding.routing_key) || alias.as_ref().is_some_and(matches))
    }

    fn dispatch(&mut self, prepared: PreparedDelivery, out: &mut BytesMut) {
        if prepared.delivery.redelivered && self.handle_redelivery(&prepared, out) {
            return;
        }
        let is_next =
            self.outbound.waiting.is_empty() || prepared.origin == Origin::Own(SessionQueueKind::AtMostOnce);
        if is_next && self.can_send(prepared.qos) {
            self.send_new(&prepared, out);
        } else {
            self.outbound.waiting.push_back(prepared);
        }
    }

    /// Handles the redelivery of a message that this session has already sent. Returns `false` if it was not
    /// sent before.
    fn handle_redelivery(&mut self, prepared: &PreparedDelivery, out: &mut BytesMut) -> bool {
        let source = prepared.delivery.source;
        let is_same = |known: &Option<DeliveryRef>| {
            known.is_some_and(|known| (known.queue, known.position) == (source.queue, source.position))
        };
        let known = self.outbound.window.find(is_same);
        if let Some((id, stage)) = known {
            self.outbound.window.set(id, stage, Some(source));
        }
        let is_released = self.log.as_ref().is_some_and(|log| log.state.is_released(&source));
        match known {
            None if !is_released => return false,
            // Do not resend the message, because the client would treat it as new. Identifier 0 is never in
            // the window.
            None | Some((_, Stage::Released)) => self.settle_durably(0, source),
            // The handshake on this connection continues, and settles the message.
            Some((_, Stage::Received)) => {}
            Some((id, Stage::SentQos1 | Stage::SentQos2)) => {
                self.send(prepared, id, out);
                return true;
            }
        }
        self.actions.push_back(Action::Skipped(source, prepared.delivery.message.size()));
        true
    }

    fn can_send(&self, qos: Qos) -> bool {
        let has_capacity =
            qos == Qos::AtMostOnce || self.outbound.window.len() < usize::from(self.client.in_flight_max);
        has_capacity && matches!(self.phase, Phase::Open) && !self.is_closing()
    }

    pub(super) fn send_waiting(&mut self, out: &mut BytesMut) {
        while self.outbound.waiting.front().is_some_and(|prepared| self.can_send(prepared.qos))
            && let Some(mut prepared) = self.outbound.waiting.pop_front()
        {
            // The message's expiry interval has kept running while it was waiting.
            let (message, version) = (&prepared.delivery.message, self.client.version);
            prepared.received = Received::new(message, version, self.settings.sparkplug, self.now.wall);
            if prepared.received.is_expired && !prepared.delivery.redelivered {
                self.skip(&prepared.delivery, prepared.origin, Settlement::Ack);
                continue;
            }
            // A pending PUBREL for the message may have been found in the log while the delivery was waiting.
            if !(prepared.delivery.redelivered && self.handle_redelivery(&prepared, out)) {
                self.send_new(&prepared, out);
            }
        }
    }

    fn send_new(&mut self, prepared: &PreparedDelivery, out: &mut BytesMut) {
        let source = prepared.delivery.source;
        let stage = match prepared.qos {
            Qos::AtMostOnce => return self.send(prepared, 0, out),
            Qos::AtLeastOnce => Stage::SentQos1,
            Qos::ExactlyOnce => Stage::SentQos2,
        };
        let offset = if prepared.origin == Origin::Group {
            source.queue.0.wrapping_mul(GROUP_PACKET_ID_STRIDE)
        } else {
            0
        };
        match self.outbound.window.open(source.position.0.wrapping_add(offset), stage, Some(source)) {
            Some(id) => self.send(prepared, id, out),
            None => self.actions.push_back(Action::Requeue(source)),
        }
    }

    fn send(&mut self, prepared: &PreparedDelivery, id: u16, out: &mut BytesMut) {
        let PreparedDelivery { delivery, origin, received, qos, retain, subscription_ids } = prepared;
        let alias = self.outbound.aliases.alias(&received.topic);
        let outgoing = Outgoing {
            dup: delivery.redelivered && *qos != Qos::AtMostOnce,
            qos: *qos,
            retain: *retain,
            topic: if alias.is_some_and(|(_, is_known)| is_known) { b"" } else { &received.topic },
            alias: alias.map(|(alias, _)| alias),
            id,
            properties: &received.properties,
            subscription_ids,
            payload: &delivery.message.body,
        };
        if !encode::publish(out, self.client.version, &outgoing, self.client.packet_max_bytes) {
            self.outbound.window.remove(id);
            return self.skip(delivery, *origin, Settlement::Reject);
        }
        if let Some((alias, false)) = alias {
            self.outbound.aliases.sent(received.topic.clone(), alias);
        }
        self.actions.push_back(Action::Sent {
            delivery: delivery.source,
            bytes: delivery.message.size(),
            end: out.len(),
        });
        if *qos == Qos::AtMostOnce && *origin != Origin::Own(SessionQueueKind::AtMostOnce) {
            self.actions.push_back(Action::Settle(Settlement::Ack, delivery.source));
        }
    }

    /// Disposes of a delivery of a revoked subscription. QoS 0 subscriptions have no acknowledgements to withhold.
    fn withhold(&mut self, delivery: &Delivery, origin: Origin) {
        if origin != Origin::Own(SessionQueueKind::Acknowledged) || !self.set_aside(delivery) {
            self.skip(delivery, origin, Settlement::Reject);
        }
    }

    /// Removes the waiting deliveries of revoked subscriptions.
    pub(super) fn withdraw_waiting(&mut self) {
        for prepared in std::mem::take(&mut self.outbound.waiting) {
            let source = prepared.delivery.source;
            let is_member =
                || self.session.groups.values().any(|group| group.consumer == source.subscription);
            match prepared.origin {
                Origin::Group if !is_member() => self.actions.push_back(Action::Requeue(source)),
                Origin::Own(kind)
                    if self.session.is_revoked(
                        kind,
                        &prepared.received.topic,
                        &prepared.delivery.message,
                    ) =>
                {
                    self.withhold(&prepared.delivery, prepared.origin);
                }
                Origin::Group | Origin::Own(_) => self.outbound.waiting.push_back(prepared),
            }
        }
    }

    fn skip(&mut self, delivery: &Delivery, origin: Origin, outcome: Settlement) {
        self.actions.push_back(Action::Skipped(delivery.source, delivery.message.size()));
        if origin != Origin::Own(SessionQueueKind::AtMostOnce) {
            self.actions.push_back(Action::Settle(outcome, delivery.source));
        }
    }

    pub(super) fn on_puback(&mut self, ack: Ack, out: &mut BytesMut) {
        if let Some((Stage::SentQos1 | Stage::SentQos2, Some(source))) = self.outbound.window.get(ack.id) {
            self.outbound.window.remove(ack.id);
            let outcome = if ack.reason >= 0x80 { Settlement::Reject } else { Settlement::Ack };
            self.actions.push_back(Action::Settle(outcome, source));
            self.send_waiting(out);
        }
    }

    pub(super) fn on_pubrec(&mut self, ack: Ack, out: &mut BytesMut) {
        match self.outbound.window.get(ack.id) {
            _ if ack.reason >= 0x80 => self.on_puback(ack, out),
            Some((Stage::SentQos1 | Stage::SentQos2, Some(source))) => {
                self.outbound.window.set(ack.id, Stage::Received, Some(source));
                if self.session.is_persistent() {
                    let log = self.log_mut();
                    log.state.release(ack.id, &source);
                    log.after_write(Waiter::Pubrel(ack.id));
                } else {
                    self.settle_before_release(ack.id);
                }
            }
            Some((Stage::Released, _)) => self.acknowledge(AckKind::PubRel, ack.id, Reason::Success, out),
            Some(_) => {}
            None => self.acknowledge(AckKind::PubRel, ack.id, Reason::PacketIdentifierNotFound, out),
        }
    }

    /// Durably settles a QoS 2 delivery before its PUBREL is sent. Without a session log, PUBREL must wait
    /// until the queue can no longer redeliver the message.
    pub(super) fn settle_before_release(&mut self, id: u16) {
        if let Some((Stage::Received, Some(source))) = self.outbound.window.get(id) {
            self.settle_durably(id, source);
        }
    }

    fn settle_durably(&mut self, id: u16, source: DeliveryRef) {
        self.outbound.settling += 1;
        self.actions.push_back(Action::SettleDurably(id, source));
    }

    pub(super) fn on_release_logged(&mut self, id: u16, out: &mut BytesMut) {
        if let Some((Stage::Received, Some(source))) = self.outbound.window.get(id) {
            self.settle_durably(0, source);
            self.release(id, Some(source), out);
        }
    }

    pub(super) fn on_settled(&mut self, id: u16, source: DeliveryRef, out: &mut BytesMut) {
        self.outbound.settling = self.outbound.settling.saturating_sub(1);
        if let Some(log) = &mut self.log {
            log.state.settled(&source);
        }
        if let Some((Stage::Received, source)) = self.outbound.window.get(id) {
            self.release(id, source, out);
        }
    }

    fn release(&mut self, id: u16, source: Option<DeliveryRef>, out: &mut BytesMut) {
        self.outbound.window.set(id, Stage::Released, source);
        self.acknowledge(AckKind::PubRel, id, Reason::Success, out);
    }

    /// Sends the PUBRELs that an earlier connection left pending.
    pub(super) fn resume_releases(&mut self, out: &mut BytesMut) {
        let pending_pubrels: Vec<u16> = self.log.iter().flat_map(|log| log.state.pending_pubrels()).collect();
        pending_pubrels.into_iter().for_each(|id| self.release(id, None, out));
    }

    /// Takes over the pending PUBRELs that an earlier connection logged after this connection had read the
    /// log.
    pub(super) fn on_log_reread(&mut self, records: &[Message], out: &mut BytesMut) {
        let stored = SessionLog::restore(records, self.client.connected_at);
        for (id, location) in stored.pending_pubrels_with_locations() {
            if self.outbound.window.get(id).is_none()
                && self.log_mut().state.adopt(id, location)
                && matches!(self.phase, Phase::Open)
            {
                self.release(id, None, out);
            }
        }
    }

    pub(super) fn on_pubcomp(&mut self, ack: Ack, out: &mut BytesMut) {
        if let Some((Stage::Released, _)) = self.outbound.window.get(ack.id) {
            self.outbound.window.remove(ack.id);
            if let Some(log) = &mut self.log {
                log.state.complete(ack.id);
            }
            self.send_waiting(out);
        }
    }
}
