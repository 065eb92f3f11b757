//! The event exchange `amq.rabbitmq.event`, with the routing keys and headers of RabbitMQ's plugin.
//!
//! Each event is published by exactly one node: the node that serves the connection, runs the link or raises the
//! alarm, or the node that proposed the change to the catalogue. Events are built only while the exchange has a
//! binding, and publishing one never waits.

mod backlog;
mod cascade;
mod changes;
pub(crate) mod connection;
mod event;
mod exchange;
mod observer;
mod redact;
mod sender;
pub(crate) mod state;

use std::sync::Arc;

use serde_json::{Map, Value};
use warren_catalogue::EVENT_EXCHANGE;
use warren_types::{Condition, Conditions};

use self::event::Event;
use self::state::Events;
use crate::clock;
use crate::publishing::routing::route_message;

/// Starts observing this node's changes to the catalogue.
pub(crate) fn observe_catalogue(events: &Arc<Events>) {
    let observer = Box::new(observer::Observer(Arc::downgrade(events)));
    events.cluster.catalogue().observe(events.cluster.node(), events.cluster.incarnation(), observer);
}

/// Returns the task that keeps the exchange declared while it is enabled.
pub(crate) fn declare_exchange(events: &Arc<Events>) -> impl Future<Output = ()> + Send + use<> {
    exchange::follow_settings(Arc::clone(events))
}

impl Events {
    /// Returns whether the event exchange is enabled and has a binding. The catalogue must not be locked.
    #[must_use]
    pub fn has_event_bindings(&self) -> bool {
        let settings = self.settings();
        settings.is_some_and(|settings| {
            self.cluster.catalogue().read().has_bindings(&settings.vhost, EVENT_EXCHANGE)
        })
    }

    /// Publishes an event about a shovel or a federation link. Credentials are removed from the fields.
    pub fn publish_link_event(self: &Arc<Self>, key: &'static str, fields: &Map<String, Value>) {
        self.publish_event(|| {
            fields.iter().fold(Event::new(key), |event, (name, value)| event.json(name, value))
        });
    }

    /// Publishes the changes of this node's memory and disk alarms.
    pub(crate) fn publish_alarm_events(self: &Arc<Self>, before: Conditions, now: Conditions) {
        for (condition, source) in [(Condition::LowMemory, "memory"), (Condition::LowDisk, "disk")] {
            if before.has(condition) != now.has(condition) {
                let key = if now.has(condition) { "alarm.set" } else { "alarm.cleared" };
                let node = &self.cluster.config().node_name;
                self.publish_event(|| Event::new(key).text("source", source).text("node", node));
            }
        }
    }

    /// Builds and publishes an event if the exchange has a binding. The catalogue must not be locked.
    fn publish_event(self: &Arc<Self>, build: impl FnOnce() -> Event) {
        let Some(settings) = self.settings().filter(|_| self.has_event_bindings()) else {
            return;
        };
        let Some(message) = build().into_message(settings.protocol, clock::now()) else { return };
        let keys = [message.routing_key.as_str()];
        let routed = route_message(
            &self.cluster.catalogue().read(),
            &settings.vhost,
            EVENT_EXCHANGE,
            &keys,
            &message,
            None,
        );
        // The virtual host may have been deleted in the meantime.
        if let Ok(routes) = routed {
            self.enqueue_event(&message, &routes);
        }
    }
}
