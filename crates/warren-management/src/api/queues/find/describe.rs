//! Converts the matches of a search to the API's objects, and adds each holder's connection and each dead letter's route.

use std::collections::HashMap;
use std::sync::Arc;

use warren_api::{BrowsedMessage, FindResult, RemovedMatch};
use warren_broker::admin::{
    ConnectionInfo, Found, HistoryEntry, ListConnections, MessageHolder, Place, QueuedMatch, is_stream,
};
use warren_types::QueueSpec;

use crate::api::ApiRequest;
use crate::api::clients::detailed;
use crate::api::clients::peer_address_in;
use crate::api::queues::browse::describe_message;
use crate::api::queues::history::{describe_entry, non_empty};

/// A dead letter exchange, and the queues to which it routes a message.
type Route = (Arc<str>, Vec<String>);

/// The matches of a response, with everything that the broker knows about them.
#[derive(Default)]
pub(super) struct Matches {
    queued: Vec<(Arc<QueueSpec>, QueuedMatch, Option<Route>)>,
    removed: Vec<(Arc<QueueSpec>, HistoryEntry)>,
    connections: Vec<ConnectionInfo>,
}

impl Matches {
    pub(super) async fn new(api: &ApiRequest<'_>, found: Vec<(Arc<QueueSpec>, Found)>) -> Self {
        let mut matches = Self::default();
        for (spec, Found { queued, removed, .. }) in found {
            for one in queued {
                let route = |reason| api.admin.route_dead_letter(spec.id, &one.message.message, reason);
                let route = one.location.death.and_then(route);
                matches.queued.push((Arc::clone(&spec), one, route));
            }
            matches.removed.extend(removed.into_iter().map(|entry| (Arc::clone(&spec), entry)));
        }
        let held = matches.queued.iter().filter(|(_, one, _)| {
            one.location.holder.as_ref().is_some_and(|holder| holder.subscription.is_some())
        });
        let mut queues = Vec::from_iter(held.map(|(spec, ..)| spec.id));
        queues.dedup();
        if !queues.is_empty() {
            let request = ListConnections { queues, ..ListConnections::default() };
            matches.connections = api.visible_listing(detailed(request)).await.value;
        }
        matches
    }

    pub(super) fn add_to(self, result: FindResult) -> FindResult {
        let mut consumers = HashMap::new();
        for connection in &self.connections {
            for consumer in connection.open.iter().flat_map(|channel| &channel.consumers) {
                let key = (&*connection.vhost, &*consumer.queue, consumer.session, consumer.subscription);
                consumers.insert(key, connection);
            }
        }
        let queued = self.queued.iter().map(|(spec, one, route)| {
            let holder = one.location.holder.as_ref().map(|holder| {
                let key = holder.subscription.map(|id| (&*spec.vhost, &*spec.name, holder.session.0, id.0));
                describe_holder(holder, key.and_then(|key| consumers.get(&key).copied()))
            });
            warren_api::QueuedMatch {
                queue: spec.name.to_string(),
                queue_id: spec.id.0,
                message: BrowsedMessage {
                    state: state(spec, one).to_owned(),
                    ..describe_message(&one.message)
                },
                arrived_at: one.arrived_at.0,
                holder,
                reason: one.location.death.map(|reason| reason.as_str().to_owned()),
                dead_letter_exchange: route.as_ref().map(|(exchange, _)| exchange.to_string()),
                dead_letter_queues: route.as_ref().map(|(_, queues)| queues.clone()),
            }
        });
        let removed = self.removed.into_iter().map(|(spec, entry)| RemovedMatch {
            queue: spec.name.to_string(),
            entry: describe_entry(&entry),
            dead_letter_queues: entry.cause.dead_letter_queues.as_deref().map(<[String]>::to_vec),
        });
        FindResult { queued: queued.collect(), removed: removed.collect(), ..result }
    }
}

fn state(spec: &QueueSpec, found: &QueuedMatch) -> &'static str {
    match found.location.place {
        Place::Ready if is_stream(&spec.arguments) => "stored",
        Place::Ready => "ready",
        Place::Scheduled => "scheduled",
        Place::Retrying => "retrying",
        Place::Unacked => "unacked",
        Place::DeadLettering => "dead_lettering",
    }
}

fn describe_holder(holder: &MessageHolder, connection: Option<&ConnectionInfo>) -> warren_api::MessageHolder {
    warren_api::MessageHolder {
        user: non_empty(&holder.user),
        consumer: non_empty(&holder.consumer),
        fetched: holder.subscription.is_none(),
        connection: connection.map(|known| known.name.clone()),
        user_provided_name: connection.and_then(|known| known.user_provided_name.clone()),
        peer_host: connection.map(|known| peer_address_in(&known.name).0),
    }
}
