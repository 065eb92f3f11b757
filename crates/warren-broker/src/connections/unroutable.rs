//! A bounded sample of the exchanges and routing keys with which this node's clients publish unroutable messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use warren_api::calls::UnroutableRoute;
use warren_catalogue::Catalogue;
use warren_catalogue::routing::{RouteInput, RouteSet};
use warren_message::Properties;
use warren_proto::catalogue::ExchangeKind;
use warren_types::request::is_reply_queue;
use warren_types::server_named::is_server_named;
use warren_types::{AMQPValue, Message, QueueHost};

/// How long a route is listed after its last message.
const RETENTION: Duration = Duration::from_secs(60);
/// Each virtual host and each exchange has its own limit, so that a client with many keys hides no other.
const VHOST_ROUTES_MAX: usize = 32;
const EXCHANGE_ROUTES_MAX: usize = 3;
/// At a limit, a new route replaces one that has been idle for this long. A route's client is updated as often.
const REPLACE_AFTER: Duration = Duration::from_secs(5);

/// Whether healthy applications publish this message although no queue may be there to receive it.
pub(crate) fn may_have_no_recipient(message: &Message) -> bool {
    let is_expected = match &*message.exchange.to_string_lossy() {
        // A reply whose requester has disconnected.
        "" => {
            let key = message.routing_key.to_string_lossy();
            is_reply_queue(&key) || is_server_named(&key)
        }
        // Celery's events and remote control.
        exchange => exchange == "celeryev" || exchange.ends_with(".pidbox"),
    };
    // MQTT stores a retained message for later subscribers.
    is_expected
        || Properties::new(&message.properties).header("x-mqtt-retain") == Some(AMQPValue::Boolean(true))
}

/// Whether a route's messages would still be lost by mistake.
pub(crate) fn is_still_broken(
    catalogue: &Catalogue,
    route: &UnroutableRoute,
    is_local: &dyn Fn(QueueHost) -> bool,
) -> bool {
    let Some(exchange) = catalogue.exchange(&route.vhost, &route.exchange) else { return false };
    // Such an exchange broadcasts to the subscribers that are connected, which may be none.
    if exchange.kind == ExchangeKind::Fanout && (!exchange.durable || exchange.auto_delete) {
        return false;
    }
    let (keys, headers, mut queues) = ([route.routing_key.as_str()], || None, RouteSet::default());
    let input = RouteInput { is_local, ..RouteInput::new(&keys, &headers) };
    catalogue.route(&route.vhost, &route.exchange, input, &mut queues).is_ok() && queues.is_empty()
}

#[derive(Debug)]
struct Entry {
    route: UnroutableRoute,
    last_at: Instant,
    client_set_at: Instant,
}

/// The recent routes, by virtual host.
#[derive(Debug, Default)]
pub(crate) struct UnroutableRoutes(Mutex<BTreeMap<Arc<str>, Vec<Entry>>>);

impl UnroutableRoutes {
    /// Counts messages. `set_client` fills in their publisher, and is rarely called.
    pub(crate) fn record(
        &self,
        vhost: &Arc<str>,
        (exchange, key): (&str, &str),
        messages: u64,
        set_client: impl FnOnce(&mut UnroutableRoute),
    ) {
        let (now, mut vhosts) = (Instant::now(), self.0.lock());
        if !vhosts.contains_key(vhost) {
            prune(&mut vhosts, now);
        }
        let entries = vhosts.entry(Arc::clone(vhost)).or_default();
        entries.retain(|entry| now - entry.last_at < RETENTION);
        let is_same = |entry: &&mut Entry| entry.route.exchange == exchange && entry.route.routing_key == key;
        if let Some(entry) = entries.iter_mut().find(is_same) {
            (entry.route.messages, entry.last_at) = (entry.route.messages.saturating_add(messages), now);
            if now - entry.client_set_at >= REPLACE_AFTER {
                set_client(&mut entry.route);
                entry.client_set_at = now;
            }
        } else if free_slot(entries, exchange, now) {
            let (vhost, exchange, routing_key) = (vhost.to_string(), exchange.to_owned(), key.to_owned());
            let mut route = UnroutableRoute { vhost, exchange, routing_key, messages, ..Default::default() };
            set_client(&mut route);
            entries.push(Entry { route, last_at: now, client_set_at: now });
        }
    }

    pub(crate) fn list(&self) -> Vec<UnroutableRoute> {
        let mut vhosts = self.0.lock();
        prune(&mut vhosts, Instant::now());
        vhosts.values().flatten().map(|entry| entry.route.clone()).collect()
    }
}

fn prune(vhosts: &mut BTreeMap<Arc<str>, Vec<Entry>>, now: Instant) {
    vhosts.retain(|_, entries| {
        entries.retain(|entry| now - entry.last_at < RETENTION);
        !entries.is_empty()
    });
}

/// Returns whether another route of `exchange` may be added, after removing an idle one if necessary.
fn free_slot(entries: &mut Vec<Entry>, exchange: &str, now: Instant) -> bool {
    let is_exchange_full =
        entries.iter().filter(|entry| entry.route.exchange == exchange).count() >= EXCHANGE_ROUTES_MAX;
    if !is_exchange_full && entries.len() < VHOST_ROUTES_MAX {
        return true;
    }
    let idle = entries.iter().position(|entry| {
        now - entry.last_at >= REPLACE_AFTER && (!is_exchange_full || entry.route.exchange == exchange)
    });
    idle.map(|index| entries.remove(index)).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_sample_is_bounded_and_a_noisy_client_hides_no_other() {
        let routes = UnroutableRoutes::default();
        let record = |vhost: &str, exchange: &str, key: &str| {
            routes.record(&Arc::from(vhost), (exchange, key), 1, |_| {})
        };
        let count = |vhost: &str, exchange: &str| {
            routes
                .list()
                .iter()
                .filter(|route| route.vhost == vhost && route.exchange.starts_with(exchange))
                .count()
        };
        (0..1000).for_each(|number| record("a", "noisy", &number.to_string()));
        record("a", "quiet", "key");
        (0..1000).for_each(|number| record("a", &number.to_string(), "key"));
        record("b", "quiet", "key");
        assert_eq!([count("a", "noisy"), count("a", "quiet"), count("a", ""), count("b", "")], [3, 1, 32, 1]);

        tokio::time::advance(REPLACE_AFTER).await;
        record("a", "late", "key");
        assert_eq!([count("a", "late"), count("a", "")], [1, 32]);
        tokio::time::advance(RETENTION).await;
        assert_eq!(routes.list(), []);
    }
}
