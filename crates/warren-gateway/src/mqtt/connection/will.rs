//! The will: what is published for a client that was lost. One with a delay waits in a queue of its own, from
//! which it dies into the exchange; the client's next connection deletes that queue. So it is published in
//! time though the node may be gone by then.

use std::sync::Arc;
use std::time::Duration;

use warren_mqtt::{Outbound, Will};
use warren_types::request::{QueueDeclare, Request};
use warren_types::{AMQPValue, FieldTable, Message, ShortStr};

use super::Connection;
use super::ending::Ending;
use crate::mqtt::clock::now;

/// How long the queue outlives its message: whoever sees it then knows that the will was published.
const AFTERLIFE_MS: i64 = 60_000;
/// How much later than its death a will is looked for.
const DEATH_PAUSE: Duration = Duration::from_secs(1);

/// The queue of a client's delayed will.
pub(super) fn will_queue(client_id: &str) -> String {
    format!("mqtt-will-{client_id}")
}

impl Connection {
    /// Notes the will, so that it is published though this node dies.
    pub(super) fn note_will(&mut self) {
        let Some(will) = &self.profile.will else { return };
        let Some(message) = self.will_message(will) else { return };
        let (broker, user) = (self.channel.broker(), self.channel.user());
        let testaments = &self.settings.testaments;
        self.testament = testaments.note(broker, &self.profile.vhost, &user, &message);
    }

    fn will_message(&self, will: &Will) -> Option<Message> {
        let message = Outbound {
            topic: &will.topic,
            qos: will.qos,
            retain: will.retain,
            properties: Some(&will.properties),
            payload: &will.payload,
        };
        self.sender.message(message, now()).ok()
    }

    /// Publishes the will, now or after its delay.
    pub(super) async fn leave_will(&mut self, will: Will, ending: &Ending) {
        let delay_s = will.properties.will_delay_s.unwrap_or_default();
        let delay_s = self.session.expiry_s.map_or(delay_s, |expiry_s| delay_s.min(expiry_s));
        match ending {
            // The session goes on elsewhere, within the delay.
            Ending::Replaced { continues: true } if delay_s > 0 => {}
            Ending::Replaced { continues: false } => self.publish_will(&will).await,
            Ending::Replaced { .. } | Ending::Left { .. } | Ending::Lost | Ending::Refused { .. } => {
                if delay_s == 0 {
                    self.publish_will(&will).await;
                } else {
                    self.delay_will(&will, delay_s).await;
                }
            }
        }
    }

    async fn publish_will(&mut self, will: &Will) {
        let Some(message) = self.will_message(will) else { return };
        self.channel.publish(0, message.clone());
        if will.retain && self.channel.may_publish(&message) {
            self.store().put(message).await;
        }
    }

    async fn delay_will(&mut self, will: &Will, delay_s: u32) {
        let Some(message) = self.will_message(will) else { return };
        // Dead-lettering checks no topic permissions, so the will is authorized before it is queued.
        if !self.channel.may_publish(&message) {
            return tracing::info!(client = %self.profile.client_id, "discarding will: not authorized");
        }
        let delay_ms = i64::from(delay_s) * 1000;
        let text = |text: &str| AMQPValue::LongString(text.into());
        let mut arguments = FieldTable::default();
        arguments.insert("x-queue-type".into(), text("classic"));
        arguments.insert("x-message-ttl".into(), AMQPValue::LongLongInt(delay_ms));
        arguments.insert("x-expires".into(), AMQPValue::LongLongInt(delay_ms + AFTERLIFE_MS));
        arguments.insert("x-dead-letter-exchange".into(), text(&self.settings.config.exchange));
        arguments.insert("x-dead-letter-routing-key".into(), text(&message.routing_key.to_text()));
        let queue = will_queue(&self.profile.client_id);
        let declare = Request::QueueDeclare(QueueDeclare {
            name: queue.clone(),
            passive: false,
            durable: true,
            exclusive: false,
            auto_delete: false,
            no_wait: true,
            arguments,
        });
        match self.ask_alone(declare).await {
            Some(Ok(_)) => {}
            Some(Err(error)) => {
                return tracing::info!(client = %self.profile.client_id, "no will: {}", error.text);
            }
            None => return,
        }
        let routing_key = ShortStr::try_from(queue.as_str()).unwrap_or_default();
        let waiting = Message { exchange: ShortStr::default(), routing_key, ..message.clone() };
        self.channel.publish(0, waiting);
        if will.retain {
            self.retain_later(queue, message, Duration::from_secs(delay_s.into()));
        }
    }

    /// Retains a will when it was published: the exchange knows nothing of retained messages. Lost with the
    /// node.
    fn retain_later(&self, queue: String, message: Message, delay: Duration) {
        let (store, vhost) = (self.store(), Arc::clone(&self.profile.vhost));
        let broker = Arc::clone(self.channel.broker());
        tokio::spawn(async move {
            tokio::time::sleep(delay + DEATH_PAUSE).await;
            if let Ok(Some(_)) = broker.queue_bindings(&vhost, &queue).await {
                store.put(message).await;
            }
        });
    }
}
