//! Resolves an exchange and routing key to queues, grouped by host. Routes are cached until a change of
//! the catalogue may affect them.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use warren_catalogue::routing::{RouteInput, RouteSet};
use warren_catalogue::{Access, Catalogue};
use warren_message::Properties;
use warren_raft::{CatalogueHandle, RouteDependency, RouteStamp};
use warren_store::simulation::{InjectedBug, is_bug_injected};
use warren_types::{AMQPValue, AmqpError, Message, NodeId, QueueHost, QueueId, SessionPublish, ShortStr};

use super::route_cache::RouteCache;
use crate::access::{Gate, Principal};
use crate::client::authorize::{authorize_exchange, authorize_stream, authorize_topic};
use crate::publishing::delay::{self, MessageVariants};
use crate::publishing::routing::hashed_property;
use crate::queues::internal::is_internal_target;
use crate::random::random_u64;

/// The destination queues of a message, grouped by host. This includes queues that store an exchange's
/// history. A host appears twice if some of its queues get the message immediately and others get it through
/// a delayed-message exchange.
#[derive(Debug, Default)]
pub(crate) struct Route {
    /// Whether the message matches no queue. An exchange's history or holding queue may still store it.
    pub(crate) unroutable: bool,
    pub(crate) targets: Vec<(QueueHost, Vec<QueueId>)>,
    /// The number of leading entries in `targets` that get the message without a delay.
    immediate_count: usize,
    /// The number of trailing entries in `targets` that are holding queues.
    holding_count: usize,
    /// The routing keys in `CC` and `BCC`.
    extra_keys: Vec<String>,
    /// Whether one of the queues stores an exchange's history.
    pub(crate) has_history: bool,
}

impl Route {
    /// Whether the hosts' copies may lack something that routing depends on: `BCC`, or a positive `x-delay`.
    pub(crate) fn changes_message(&self) -> bool {
        !self.extra_keys.is_empty() || self.immediate_count < self.targets.len()
    }

    pub(crate) fn queues(&self) -> impl Iterator<Item = QueueId> {
        self.targets.iter().flat_map(|(_, queues)| queues).copied()
    }

    /// Returns the same route, in which the queues of `apart` share no target with the others.
    pub(super) fn separating(&self, apart: &[QueueId]) -> Self {
        let extra_keys = self.extra_keys.clone();
        let mut route =
            Self { targets: Vec::new(), immediate_count: 0, holding_count: 0, extra_keys, ..*self };
        for (place, (host, queues)) in self.targets.iter().enumerate() {
            let parts: (Vec<QueueId>, Vec<QueueId>) =
                queues.iter().copied().partition(|queue| apart.contains(queue));
            for queues in <[_; 2]>::from(parts).into_iter().filter(|queues| !queues.is_empty()) {
                route.targets.push((*host, queues));
                route.immediate_count += usize::from(place < self.immediate_count);
                route.holding_count += usize::from(place + self.holding_count >= self.targets.len());
            }
        }
        route
    }

    /// Returns the number of queues, apart from the transient ones of `node`.
    pub(crate) fn copies_beyond(&self, node: NodeId) -> usize {
        self.targets.iter().filter(|(host, _)| !host.is_on(node)).map(|(_, queues)| queues.len()).sum()
    }

    /// Like [`Self::publishes`], but for a message that may have an MQTT publish ID.
    pub(crate) fn publishes_with_id(
        &self,
        message: Message,
        has_trusted_id: bool,
    ) -> impl Iterator<Item = (QueueHost, SessionPublish)> {
        let has_trusted_id = has_trusted_id && !is_bug_injected(InjectedBug::IgnorePublishId);
        self.publishes(message)
            .map(move |(host, publish)| (host, SessionPublish { has_trusted_id, ..publish }))
    }

    /// Returns one publish for each target.
    pub(crate) fn publishes(&self, message: Message) -> impl Iterator<Item = (QueueHost, SessionPublish)> {
        let mut copies = Some(MessageVariants::new(message, self.immediate_count < self.targets.len()));
        self.targets.iter().enumerate().map_while(move |(place, (host, queues))| {
            let (queues, is_delayed) = (queues.clone(), place >= self.immediate_count);
            let mut publish = match place + 1 == self.targets.len() {
                true => copies.take()?.into_publish(queues, is_delayed),
                false => copies.as_ref()?.publish(queues, is_delayed),
            };
            if place + self.holding_count >= self.targets.len() {
                delay::keep_extra_keys(&mut publish.message, &self.extra_keys);
            }
            Some((*host, publish))
        })
    }
}

/// A route, and the stamp that tells whether it is still valid.
type CachedRoute = (Arc<Route>, RouteStamp);

/// Resolves and caches routes for one connection's user and virtual host.
pub(crate) struct Router {
    vhost: Arc<str>,
    pub(crate) gate: Gate,
    catalogue: CatalogueHandle,
    /// The epoch of the route versions when the cache was last cleared.
    epoch: Option<u64>,
    /// The principal's generation when the cache was last cleared.
    generation: u64,
    last: Option<(ShortStr, ShortStr, CachedRoute)>,
    routes: RouteCache<(ShortStr, ShortStr), CachedRoute>,
    /// Cached routes for MQTT topics that contain dots, keyed by exchange and topic.
    dotted_topic_routes: RouteCache<(Bytes, Vec<u8>), CachedRoute>,
    /// Cached routes for the chunks of stream clients, keyed by the stream's name.
    stream_routes: RouteCache<ShortStr, CachedRoute>,
    allowed: HashMap<Bytes, ()>,
    /// Returns whether a host's queues run on this node.
    is_local: Box<dyn Fn(QueueHost) -> bool + Send + Sync>,
}

impl Router {
    pub(crate) fn new(
        catalogue: CatalogueHandle,
        vhost: Arc<str>,
        principal: Principal,
        is_local: impl Fn(QueueHost) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self {
            vhost,
            gate: Gate::new(principal),
            catalogue,
            epoch: None,
            generation: 0,
            last: None,
            routes: RouteCache::new(),
            dotted_topic_routes: RouteCache::new(),
            stream_routes: RouteCache::new(),
            allowed: HashMap::new(),
            is_local: Box::new(is_local),
        }
    }

    /// Clears the cache if anything but queues and bindings has changed in the catalogue, or if the user's permissions
    /// have changed. Returns whether it did.
    pub(crate) fn refresh(&mut self) -> bool {
        let current = (Some(self.catalogue.route_versions().epoch()), self.gate.principal().generation());
        let changed = (self.epoch, self.generation) != current;
        if changed {
            (self.epoch, self.generation) = current;
            self.last = None;
            self.routes.clear();
            self.dotted_topic_routes.clear();
            self.stream_routes.clear();
            self.allowed.clear();
        }
        changed
    }

    /// Returns when it has freed an idle cache. Cancel safe.
    pub(crate) async fn release_idle_cache(&mut self) {
        tokio::select! {
            biased;
            () = self.routes.release_when_idle() => {}
            () = self.dotted_topic_routes.release_when_idle() => {}
        }
    }

    /// The cached route, if there is one.
    pub(crate) fn cached(&mut self, message: &Message) -> Option<Arc<Route>> {
        let (exchange, key) = (&message.exchange, &message.routing_key);
        if let Some((last_exchange, last_key, cached)) = &self.last
            && last_exchange == exchange
            && last_key == key
        {
            return self.if_current(cached);
        }
        // The key is a pair of shared slices, so the lookup does not allocate.
        let pair = (exchange.clone(), key.clone());
        let cached = self.routes.get(&pair)?;
        let route = self.if_current(cached)?;
        self.last = Some((pair.0, pair.1, cached.clone()));
        Some(route)
    }

    fn if_current(&self, (route, stamp): &CachedRoute) -> Option<Arc<Route>> {
        self.catalogue.route_versions().is_current(*stamp).then(|| Arc::clone(route))
    }

    /// Returns the stamp for the route `set`. The catalogue must have been locked since the route was computed.
    fn stamp(&self, exchange: &str, key: &str, set: &RouteSet) -> RouteStamp {
        self.catalogue.route_versions().stamp(match exchange {
            "" => RouteDependency::Queue(&self.vhost, key),
            _ if set.is_indirect() => RouteDependency::Any,
            _ => RouteDependency::Exchange(&self.vhost, exchange),
        })
    }

    /// Checks that the user may publish to the exchange.
    ///
    /// # Errors
    /// Returns 403 if the user lacks write permission or the exchange is internal, or 404 if the exchange
    /// does not exist.
    pub(crate) fn allow(&mut self, catalogue: &Catalogue, message: &Message) -> Result<(), AmqpError> {
        let exchange = &*message.exchange.to_string_lossy();
        if self.allowed.contains_key(message.exchange.bytes()) {
            return Ok(());
        }
        authorize_exchange(catalogue, &mut self.gate, &self.vhost, exchange)?;
        self.allowed.insert(copied(message.exchange.bytes()), ());
        Ok(())
    }

    /// Authorizes and routes a message using the catalogue. `extra` holds routing keys in addition to the
    /// message's own.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::allow`], or 403 if the user may not write to the topic.
    pub(crate) fn resolve(
        &mut self,
        catalogue: &Catalogue,
        message: &Message,
        extra: &[String],
    ) -> Result<Arc<Route>, AmqpError> {
        self.allow(catalogue, message)?;
        let exchange = &*message.exchange.to_string_lossy();
        let mut set = RouteSet::default();
        let key = message.routing_key.to_string_lossy();
        let keys: Vec<&str> = std::iter::once(&*key).chain(extra.iter().map(String::as_str)).collect();
        authorize_topic(catalogue, &mut self.gate, &self.vhost, exchange, &keys)?;
        let headers = || Properties::new(&message.properties).headers();
        let property = |property| hashed_property(message, property);
        let input = RouteInput {
            property: &property,
            random: &random_u64,
            is_local: &self.is_local,
            ..RouteInput::new(&keys, &headers)
        };
        catalogue.route(&self.vhost, exchange, input, &mut set)?;
        let is_public = |(_, queue): &(QueueHost, QueueId)| !is_internal_target(catalogue, &keys, *queue);
        let mut route = Route {
            unroutable: !set.iter().any(|target| is_public(&target)),
            extra_keys: extra.to_vec(),
            has_history: set.histories().next().is_some(),
            ..Route::default()
        };
        for later in [false, true] {
            route.immediate_count = route.targets.len();
            let targets = set.iter().filter(is_public).chain(set.histories());
            for (host, queue) in targets.filter(|(_, queue)| set.is_delayed(*queue) == later) {
                match route.targets.iter_mut().skip(route.immediate_count).find(|(known, _)| *known == host) {
                    Some((_, queues)) => queues.push(queue),
                    None => route.targets.push((host, vec![queue])),
                }
            }
        }
        if set.holding_queues().len() > 0 && delay::delay_ms(message).is_some() {
            route.holding_count = set.holding_queues().len();
            route.targets.extend(set.holding_queues().map(|(host, queue)| (host, vec![queue])));
        }
        let route = Arc::new(route);
        if !set.is_message_dependent() && extra.is_empty() {
            let pair = (message.exchange.detached(), message.routing_key.detached());
            let cached = (Arc::clone(&route), self.stamp(exchange, &key, &set));
            self.last = Some((pair.0.clone(), pair.1.clone(), cached.clone()));
            self.routes.insert(pair, cached);
        }
        Ok(route)
    }

    /// Authorizes and routes a chunk, which goes straight to the named stream.
    ///
    /// # Errors
    /// Returns 403 if the user may not write to the stream, 404 if it does not exist, or 541 during an upgrade.
    pub(crate) fn resolve_stream(&mut self, name: &ShortStr) -> Result<Arc<Route>, AmqpError> {
        if let Some(route) = self.stream_routes.get(name).and_then(|cached| self.if_current(cached)) {
            return Ok(route);
        }
        let catalogue = self.catalogue.read();
        let spec = authorize_stream(
            &catalogue,
            self.gate.principal(),
            &self.vhost,
            Access::Write,
            &name.to_string_lossy(),
        )?;
        let route =
            Route { targets: vec![(spec.host, vec![spec.id])], immediate_count: 1, ..Route::default() };
        let stamp = self.catalogue.route_versions().stamp(RouteDependency::Queue(&self.vhost, &spec.name));
        let route = Arc::new(route);
        self.stream_routes.insert(name.detached(), (Arc::clone(&route), stamp));
        Ok(route)
    }

    /// Routes a message from an MQTT client. A dot in the topic splits one topic level into two routing key
    /// words, which `+` would not match. The queues of MQTT sessions are therefore also looked up with the
    /// dots escaped.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::resolve`].
    pub(crate) fn resolve_mqtt(
        &mut self,
        catalogue: &Catalogue,
        message: &Message,
    ) -> Result<Arc<Route>, AmqpError> {
        let plain = match self.cached(message) {
            Some(route) => route,
            None => self.resolve(catalogue, message, &[])?,
        };
        let Some(AMQPValue::LongString(topic)) = Properties::new(&message.properties).header("x-mqtt-topic")
        else {
            return Ok(plain);
        };
        let cache_key = (message.exchange.bytes().clone(), topic.as_bytes().to_vec());
        if let Some(route) =
            self.dotted_topic_routes.get(&cache_key).and_then(|cached| self.if_current(cached))
        {
            return Ok(route);
        }
        let key = String::from_utf8_lossy(topic.as_bytes()).replace('.', "___").replace('/', ".");
        let mut set = RouteSet::default();
        catalogue.route(
            &self.vhost,
            &message.exchange.to_string_lossy(),
            RouteInput::new(&[&key], &|| None),
            &mut set,
        )?;
        let mut route =
            Route { targets: plain.targets.clone(), extra_keys: plain.extra_keys.clone(), ..*plain };
        let known: HashSet<QueueId> = plain.queues().collect();
        for (host, queue) in set.iter().filter(|(_, queue)| !known.contains(queue) && !set.is_delayed(*queue))
        {
            if !catalogue.queue_by_id(queue).is_some_and(|spec| spec.name.starts_with("mqtt-subscription-")) {
                continue;
            }
            route.unroutable = false;
            match route.targets.iter_mut().take(route.immediate_count).find(|(known, _)| *known == host) {
                Some((_, queues)) => queues.push(queue),
                None => {
                    route.targets.insert(route.immediate_count, (host, vec![queue]));
                    route.immediate_count += 1;
                }
            }
        }
        let route = Arc::new(route);
        // A route that depends on more than the key is not cached.
        if self.cached(message).is_some() {
            // The route merges two lookups, which may depend on different exchanges.
            let stamp = self.catalogue.route_versions().stamp(RouteDependency::Any);
            self.dotted_topic_routes.insert(cache_key, (Arc::clone(&route), stamp));
        }
        Ok(route)
    }
}

// Copies a cache key, because a slice would keep the whole read buffer alive.
fn copied(bytes: &Bytes) -> Bytes {
    Bytes::copy_from_slice(bytes)
}
