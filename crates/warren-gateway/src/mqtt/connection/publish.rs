//! What a client publishes, and what becomes of it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;
use warren_mqtt::encode::{self, AckKind};
use warren_mqtt::{Arrival, Outbound, Publish, Qos, Reason, Step, Version};
use warren_types::{Message, ReplyCode};

use super::ending::Ending;
use super::{Connection, Later};
use crate::mqtt::clock::now;
use crate::mqtt::retained::Store;
use crate::single_channel::Outcome;

/// Messages whose fate is not known yet from which on no more packets are read.
const LATER_MAX: usize = 256;
/// Time after which a message is published again that a queue has refused.
const PUBLISH_AGAIN: Duration = Duration::from_secs(1);
/// Bytes of such messages from which on no more packets are read.
const RETRIES_MAX_BYTES: usize = 1 << 20;

/// Bits of a publish's number; those above count its attempts.
const NUMBER_BITS: u32 = 48;

/// What clients of old versions publish, who cannot be told that a queue refuses a message: it is published
/// again until all queues take it.
#[derive(Default)]
pub(super) struct Retries {
    /// By number, until the outcome is there.
    sent: BTreeMap<u64, Message>,
    refused: VecDeque<(Instant, u64)>,
    refused_bytes: usize,
}

impl Retries {
    /// When the next one is due.
    pub(super) fn next(&self) -> Option<Instant> {
        self.refused.front().map(|(at, _)| *at)
    }
}

impl Connection {
    /// Whether more publishes may be read.
    pub(super) fn has_room_for_publishes(&self) -> bool {
        self.later.len() < LATER_MAX && self.retries.refused_bytes < RETRIES_MAX_BYTES
    }

    /// Publishes a message. Returns it with its number if it is to be retained, too.
    pub(super) fn publish(&mut self, publish: Publish) -> Result<Option<(u64, Message)>, Ending> {
        let Publish { dup, qos, retain, topic, id, properties, payload } = publish;
        let alias = properties.as_ref().and_then(|properties| properties.topic_alias);
        let topic = self.incoming_aliases.resolve(topic, alias, self.settings.config.topic_alias_max);
        let topic = topic.map_err(|reason| Ending::refused(reason, "the topic alias is not valid"))?;
        let properties = properties.as_deref();
        let outbound = Outbound { topic: &topic, qos, retain, properties, payload: &payload };
        let message = self.sender.message(outbound, now());
        let message = message.map_err(|reason| Ending::refused(reason, format!("no topic: '{topic}'")))?;
        if qos == Qos::ExactlyOnce && !self.session.is_short() {
            self.keep(id, message, dup);
            return Ok(None);
        }
        let number = if qos == Qos::AtMostOnce {
            0
        } else {
            match self.publishes.arrive(id, qos, if retain { 2 } else { 1 }) {
                Arrival::New(number) => number,
                Arrival::UnderWay => return Ok(None),
                Arrival::Received => {
                    let version = self.profile.version;
                    encode::ack(&mut self.link.out, version, AckKind::PubRec, id, Reason::Success);
                    return Ok(None);
                }
            }
        };
        self.send_on(number, &message, self.profile.version != Version::V5);
        Ok(retain.then_some((number, message)))
    }

    /// Publishes a message; again and again if a queue refuses it and the client cannot be told.
    pub(super) fn send_on(&mut self, number: u64, message: &Message, repeats: bool) {
        self.channel.publish(number, message.clone());
        if number != 0 && repeats {
            self.retries.sent.insert(number, message.clone());
        }
    }

    /// Hands a message to the store of retained ones, in the order of the publishes.
    pub(super) async fn retain(&mut self, (number, message): (u64, Message)) {
        if !self.channel.may_publish(&message) {
            return self.on_result(number, Reason::NotAuthorized);
        }
        let stored = self.store().put(message).await;
        self.later.push(Box::pin(async move { Later::Stored(number, stored.outcome().await) }));
    }

    /// The retained messages of the client's virtual host.
    pub(super) fn store(&self) -> Store {
        self.settings.stores.of(self.channel.broker(), &self.profile.vhost, self.settings.sparkplug)
    }

    /// Publishes again what queues have refused a while ago.
    pub(super) fn publish_again(&mut self) {
        let now = Instant::now();
        while let Some((_, tagged)) = self.retries.refused.pop_front_if(|(at, _)| *at <= now) {
            let number = tagged & ((1 << NUMBER_BITS) - 1);
            let Some(message) = self.retries.sent.get(&number) else { continue };
            self.retries.refused_bytes = self.retries.refused_bytes.saturating_sub(message.size());
            self.channel.publish(tagged.wrapping_add(1 << NUMBER_BITS), message.clone());
        }
    }

    pub(super) fn on_outcome(&mut self, tagged: u64, outcome: Outcome) -> Result<(), Ending> {
        let number = tagged & ((1 << NUMBER_BITS) - 1);
        if outcome == Outcome::Refused
            && let Some(message) = self.retries.sent.get(&number)
        {
            self.retries.refused_bytes += message.size();
            self.retries.refused.push_back((Instant::now() + PUBLISH_AGAIN, tagged));
            return Ok(());
        }
        self.retries.sent.remove(&number);
        let reason = match outcome {
            Outcome::Taken => Reason::Success,
            Outcome::Unroutable => Reason::NoMatchingSubscribers,
            Outcome::Refused => Reason::QuotaExceeded,
            Outcome::Failed(error) if error.code == ReplyCode::AccessRefused => {
                if self.settings.config.disconnects_unauthorized {
                    return Err(Ending::refused(Reason::NotAuthorized, error.text));
                }
                Reason::NotAuthorized
            }
            Outcome::Failed(error) if number == 0 => {
                return Err(Ending::refused(Reason::ImplementationSpecific, error.text));
            }
            Outcome::Failed(_) => Reason::ImplementationSpecific,
        };
        self.on_result(number, reason);
        Ok(())
    }

    /// Takes one result of a publish, and answers the client when it was the last.
    pub(super) fn on_result(&mut self, number: u64, reason: Reason) {
        let Some(finished) = self.publishes.report(number, reason) else { return };
        let kind = match finished.step {
            Step::PubAck => AckKind::PubAck,
            Step::PubRec => AckKind::PubRec,
            // The client may forget the message once that is noted.
            Step::PubComp => return self.note_forwarded(finished.id),
        };
        encode::ack(&mut self.link.out, self.profile.version, kind, finished.id, finished.reason);
    }
}
