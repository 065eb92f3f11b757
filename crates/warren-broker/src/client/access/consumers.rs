//! Cancels the consumers whose user has lost a permission. Their unacknowledged deliveries stay with the client, which
//! can still settle them, and return to the queue when its channel closes.
//!
//! A consumer needs its virtual host and its queue. It also needs the bindings that are part of its subscription: that
//! of a STOMP destination, and those of an exclusive queue. Any other binding is shared topology, and has no user.
//!
//! The bindings of an exclusive queue are checked even while it has no consumer, because its owner can fetch from it.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use tracing::debug;
use warren_proto::catalogue::{BindingRecord, Command};
use warren_types::connection::Event;
use warren_types::link::LinkEvent;
use warren_types::request::{Request, is_reply_queue};
use warren_types::{AmqpError, ReplyCode, SubscriptionId};

use super::{AccessWatch, Need};
use crate::audit::Protocol;
use crate::client::Client;
use crate::session::handle::SessionInput;

/// What ends when a need is refused: a consumer, a binding of an exclusive queue, or both.
type Key = (Option<SubscriptionId>, Option<Box<BindingRecord>>);

#[derive(Default)]
pub(in crate::client) struct ConsumerAccess {
    pub(in crate::client) watch: AccessWatch<Key>,
    destinations: Option<Box<Destinations>>,
}

/// The bindings that STOMP subscriptions have made.
#[derive(Default)]
struct Destinations {
    /// That of the last request.
    latest: Option<Need>,
    by_consumer: HashMap<SubscriptionId, Need>,
}

impl ConsumerAccess {
    pub(in crate::client) fn on_consumer_removed(&mut self, subscription: SubscriptionId) {
        if let Some(destinations) = &mut self.destinations {
            destinations.by_consumer.remove(&subscription);
        }
    }
}

impl Client {
    /// Remembers the binding of a STOMP subscription, whose next request starts its consumer.
    pub(in crate::client) fn note_destination(&mut self, request: &Request) {
        if self.protocol != Protocol::Stomp || matches!(request, Request::Consume(_)) {
            return;
        }
        if let Request::QueueBind(binding) = request {
            let need =
                Need::Subscribe { exchange: binding.exchange.clone(), key: binding.routing_key.clone() };
            self.access.destinations.get_or_insert_default().latest = Some(need);
        } else {
            self.forget_destination();
        }
    }

    /// Forgets the binding of a STOMP subscription that has failed.
    pub(in crate::client) fn forget_destination(&mut self) {
        if let Some(destinations) = &mut self.access.destinations {
            destinations.latest = None;
        }
    }

    pub(in crate::client) fn watch_consumer(&mut self, subscription: SubscriptionId) {
        if let Some(destinations) = &mut self.access.destinations {
            destinations.by_consumer.extend(destinations.latest.take().map(|need| (subscription, need)));
        }
        self.watch_access();
    }

    pub(in crate::client) fn watch_access(&mut self) {
        if !self.protocol_checks_access() {
            self.access.watch.on_started(&self.authorizer());
        }
    }

    pub(in crate::client) fn check_access(&mut self, events: &mut Vec<Event>) {
        match self.protocol_checks_access() {
            true => events.push(Event::CheckAccess),
            false => self.access.watch.check(self.authorizer(), self.consumer_needs()),
        }
    }

    /// Cancels the consumers that a renewed token does not allow.
    pub(in crate::client) fn cancel_forbidden_consumers(&mut self, events: &mut Vec<Event>) {
        let refused = self.authorizer().refused_now(self.consumer_needs());
        self.cancel_revoked(refused, events);
    }

    pub(in crate::client) fn cancel_revoked(
        &mut self,
        revoked: Vec<(Key, AmqpError)>,
        events: &mut Vec<Event>,
    ) {
        // Without the virtual host, the user has no permission on any binding, but has not lost those in particular.
        let has_vhost = revoked.iter().all(|(_, error)| error.code != ReplyCode::NotAllowed);
        for ((subscription, binding), error) in revoked {
            if let Some(binding) = binding.filter(|_| has_vhost) {
                if subscription.is_none() {
                    self.report_revoked("binding", &error);
                }
                // Otherwise a new consumer or a fetch would continue the subscription.
                let broker = Arc::clone(&self.caller.broker);
                self.caller.broker.spawn_serving(async move {
                    if let Err(error) = broker.change(Command::Unbind(*binding)).await {
                        debug!(%error, "failed to remove a revoked binding; the next check retries");
                    }
                });
            }
            let Some(subscription) = subscription else { continue };
            let Some(consumer) = self.consumer(subscription) else { continue };
            self.report_revoked("consumer", &error);
            if self.entry.uses_links() {
                self.unsubscribe(subscription);
                events.push(Event::Link(LinkEvent::AccessLost(consumer.channel)));
            } else {
                // The client's notification may have to wait for a response, but the deliveries must stop now.
                self.send_to_consumer_host(&consumer, || SessionInput::Unsubscribe(subscription));
                self.on_cancelled(subscription, events);
            }
        }
    }

    /// Audits and logs that a running operation has been ended.
    pub fn report_revoked(&self, operation: &str, error: &AmqpError) {
        self.audit_access_error(operation, Some(error));
        self.log_error(&format!("ending a {operation} whose permission was revoked: {}", error.text));
    }

    fn protocol_checks_access(&self) -> bool {
        matches!(self.protocol, Protocol::Mqtt | Protocol::Stream)
    }

    fn consumer_needs(&self) -> Vec<(Key, Need)> {
        let (catalogue, mut needs) = (self.caller.broker.catalogue().read(), Vec::new());
        let bindings = |subscription: Option<SubscriptionId>, queue| {
            catalogue.bindings_of_queue(queue).map(move |binding| {
                let need =
                    Need::Subscribe { exchange: binding.source.clone(), key: binding.routing_key.clone() };
                ((subscription, Some(Box::new(binding))), need)
            })
        };
        let mut unconsumed = BTreeSet::from_iter(catalogue.queues_owned_by(self.caller.owner()));
        for subscription in self.subscriptions() {
            let queue =
                self.consumer(subscription).and_then(|consumer| catalogue.queue_by_id(consumer.queue));
            let Some(queue) = queue else { continue };
            needs.push(((Some(subscription), None), Need::Vhost));
            if is_reply_queue(&queue.name) {
                continue;
            }
            needs.push(((Some(subscription), None), Need::Consume(queue.name.to_string())));
            let destination =
                self.access.destinations.as_ref().and_then(|all| all.by_consumer.get(&subscription));
            needs.extend(destination.map(|need| ((Some(subscription), None), need.clone())));
            if queue.exclusive.is_some() {
                unconsumed.remove(&queue.id);
                needs.extend(bindings(Some(subscription), queue.id));
            }
        }
        needs.extend(unconsumed.into_iter().flat_map(|queue| bindings(None, queue)));
        if !needs.is_empty() {
            needs.push(((None, None), Need::Vhost));
        }
        needs
    }
}
