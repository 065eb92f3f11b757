//! One virtual host's exchanges, queues and bindings. Every binding is indexed at both ends, so the
//! cost of deleting a queue or exchange depends only on its own bindings.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use warren_proto::catalogue::{
    BindingRecord, Destination, ExchangeKind, ExchangeRecord, Hashing, VhostLimits, VhostMetadata,
};
use warren_types::{AMQPValue, AmqpError, ExclusiveOwner, FieldTable, QueueId, QueueSpec, ReplyCode};

use crate::arguments::{ALTERNATE_EXCHANGE, QUEUE_TYPE};
use crate::binding_key::{BindingKey, Target};
use crate::declarers::Declarers;
use crate::kinds::default_type;
use crate::names::{amqp_error, is_hidden, is_internal, is_of_vhost, owning_exchange};
use crate::paged_map::PagedMap;
use crate::policy::{Literals, Policies};
use crate::queue_names::QueueNames;
use crate::routing::Router;

/// The internal queues that a virtual host may have for each queue of its limit, and in any case.
const INTERNAL_PER_QUEUE: u64 = 10;
const INTERNAL_QUEUES_MIN: u64 = 10_000;

/// An incoming binding: the source exchange's name, and the binding's key.
pub(crate) type Incoming = (Arc<str>, BindingKey);

/// The bindings of a source exchange, with their arguments.
pub(crate) type Outgoing = PagedMap<BindingKey, FieldTable>;

/// Queues by id, which is the order of their declaration.
pub(crate) type Queues = PagedMap<QueueId, Arc<QueueSpec>>;

/// An exchange and its bindings.
#[derive(Clone, Debug)]
pub(crate) struct Exchange {
    pub(crate) record: Arc<ExchangeRecord>,
    /// A copy of the name, whose allocation lives exactly as long as the exchange.
    pub(crate) identity: Arc<str>,
    pub(crate) alternate: Option<Arc<str>>,
    /// The bindings with this exchange as source.
    pub(crate) outgoing: Outgoing,
    /// The routing index of the outgoing bindings.
    pub(crate) router: Router,
    /// The history queue of an `x-recent-history` exchange, or the holding queue of an `x-delayed-message` exchange.
    pub(crate) own_queue: Option<Arc<QueueSpec>>,
}

impl Exchange {
    /// Copies the exchange without its routing index.
    fn without_router(&self) -> Self {
        Self {
            record: Arc::clone(&self.record),
            // The copy must not keep the identity alive.
            identity: Arc::from(self.record.name.as_str()),
            alternate: self.alternate.clone(),
            outgoing: self.outgoing.clone(),
            router: Router::new(&self.record),
            own_queue: self.own_queue.clone(),
        }
    }

    /// Returns the record for a snapshot, which includes the ring of a consistent hash exchange.
    pub(crate) fn stored_record(&self) -> Arc<ExchangeRecord> {
        if let Router::Hash(hash) = &self.router
            && let Some(ring) = hash.ring()
        {
            return Arc::new(ExchangeRecord {
                hashing: Hashing::RabbitMq { ring },
                ..(*self.record).clone()
            });
        }
        Arc::clone(&self.record)
    }

    /// A destination leaves a hash ring with any of its bindings. If none is left, the exchange would drop every
    /// message, so the remaining bindings form a new ring.
    fn refill_empty_ring(&mut self, queues: &Queues) {
        if matches!(&self.router, Router::Hash(hash) if hash.has_empty_ring()) {
            for (key, arguments) in self.outgoing.iter() {
                // This cannot fail, because the binding was validated when it was created.
                let _valid = self.router.insert(key, arguments, || target_name(queues, &key.target));
            }
        }
    }

    /// Moves the ring from a snapshot's record to the router, which must have all bindings. Returns `None` if the
    /// ring does not fit them.
    pub(crate) fn restore_ring(&mut self) -> Option<()> {
        if let Router::Hash(hash) = &mut self.router
            && let Hashing::RabbitMq { ring } = &mut Arc::make_mut(&mut self.record).hashing
        {
            hash.restore_ring(&std::mem::take(ring))?;
        }
        Some(())
    }
}

/// One virtual host.
#[derive(Clone, Debug, Default)]
pub(crate) struct Vhost {
    /// The revision of the last change to the exchanges, queues or bindings.
    pub(crate) topology_revision: u64,
    pub(crate) metadata: VhostMetadata,
    pub(crate) limits: VhostLimits,
    /// Number of hidden queues.
    hidden: usize,
    /// Number of queues in which the broker keeps its own state.
    internal: usize,
    /// Drafts share the policies until they change.
    pub(crate) policies: Arc<Policies>,
    pub(crate) exchanges: BTreeMap<Arc<str>, Exchange>,
    pub(crate) queues: Queues,
    pub(crate) declarers: Declarers,
    /// All bindings, ordered by destination. One index avoids a collection per queue.
    pub(crate) incoming: PagedMap<(Target, Incoming), ()>,
    /// The own queues of deleted exchanges, which `apply` still has to delete.
    pub(crate) orphaned_queues: Vec<QueueId>,
    /// Queues by name, excluding those of exchanges.
    by_name: QueueNames,
}

impl Vhost {
    /// Creates an empty virtual host that is about to receive `queues` queues.
    pub(crate) fn with_capacity(queues: usize) -> Self {
        Self { by_name: QueueNames::with_capacity(queues), ..Self::default() }
    }

    /// Copies the virtual host without its two large indexes: the hashed queue names and the routers.
    pub(crate) fn without_indexes(&self) -> Self {
        let exchanges =
            self.exchanges.iter().map(|(name, exchange)| (Arc::clone(name), exchange.without_router()));
        Self {
            topology_revision: self.topology_revision,
            metadata: self.metadata.clone(),
            limits: self.limits,
            hidden: self.hidden,
            internal: self.internal,
            policies: Arc::clone(&self.policies),
            exchanges: exchanges.collect(),
            queues: self.queues.clone(),
            declarers: self.declarers.clone(),
            incoming: self.incoming.clone(),
            orphaned_queues: self.orphaned_queues.clone(),
            by_name: self.by_name.for_draft(),
        }
    }

    /// Copies nothing but the policies.
    pub(crate) fn only_policies(&self) -> Self {
        Self { policies: Arc::clone(&self.policies), ..Self::default() }
    }

    /// Copies the policies, the queues, and the exchanges that the patterns may match.
    pub(crate) fn for_policy_change(&self, patterns: &[Literals]) -> Self {
        let copy = |name: Arc<str>| Some((Arc::clone(&name), self.exchanges.get(&name)?.without_router()));
        Self {
            exchanges: self.exchanges_under(patterns).into_iter().filter_map(copy).collect(),
            queues: self.queues.clone(),
            by_name: self.by_name.for_draft(),
            ..self.only_policies()
        }
    }

    /// Returns the queues that the patterns may match, and possibly others, in the order of their declaration.
    pub(crate) fn queues_under(&self, patterns: &[Literals]) -> Vec<&Arc<QueueSpec>> {
        // A policy that has moved to another pattern needs two passes. More would make an import quadratic.
        self.find_queues(patterns, 2 * self.queues.len()).unwrap_or_else(|| self.queues.values().collect())
    }

    /// Like [`Self::queues_under`], but returns `None` instead of checking more than `visits_max` names.
    pub(crate) fn find_queues(
        &self,
        patterns: &[Literals],
        visits_max: usize,
    ) -> Option<Vec<&Arc<QueueSpec>>> {
        let mut found = Literals::search(
            patterns,
            visits_max,
            |first| self.by_name.starting_at(first),
            |spec| &spec.name,
        )?;
        found.sort_unstable_by_key(|spec| spec.id);
        found.dedup_by_key(|spec| spec.id);
        Some(found)
    }

    fn exchanges_under(&self, patterns: &[Literals]) -> Vec<Arc<str>> {
        let starting_at = |first| {
            self.exchanges.range::<str, _>((Bound::Included(first), Bound::Unbounded)).map(|(name, _)| name)
        };
        let found = Literals::search(patterns, self.exchanges.len(), starting_at, |name| name);
        found.unwrap_or_else(|| self.exchanges.keys().collect()).into_iter().cloned().collect()
    }

    pub(crate) fn has_consistent_names(&self) -> bool {
        self.by_name
            .is_consistent(self.queues.values().filter(|spec| owning_exchange(&spec.name).is_none()).count())
    }

    pub(crate) fn queue(&self, name: &str) -> Option<&Arc<QueueSpec>> {
        self.by_name.get(name)
    }

    /// The bindings with this destination, ordered by source.
    pub(crate) fn bindings_to(&self, target: Target) -> impl Iterator<Item = &Incoming> {
        let first = target.clone();
        let later = self.incoming.iter_from(move |(other, _)| *other < first);
        later.map_while(move |((other, incoming), ())| (*other == target).then_some(incoming))
    }

    /// Adds a new exchange.
    pub(crate) fn insert_exchange(&mut self, record: ExchangeRecord) {
        let exchange = Exchange {
            identity: Arc::from(record.name.as_str()),
            alternate: alternate_exchange(&record, &self.policies),
            outgoing: Outgoing::default(),
            router: Router::new(&record),
            own_queue: None,
            record: Arc::new(record),
        };
        self.exchanges.insert(Arc::from(exchange.record.name.as_str()), exchange);
    }

    /// Recomputes the alternate exchanges after a change of the policies with these patterns.
    pub(crate) fn apply_policies(&mut self, patterns: &[Literals]) {
        for name in self.exchanges_under(patterns) {
            if let Some(exchange) = self.exchanges.get_mut(&name) {
                exchange.alternate = alternate_exchange(&exchange.record, &self.policies);
            }
        }
    }

    /// Number of queues that clients have declared.
    pub(crate) fn declared_queue_count(&self) -> usize {
        self.queues.len().saturating_sub(self.hidden)
    }

    /// The arguments that a queue is stored with. A new queue without a type gets the vhost's
    /// default type if it is durable, and neither exclusive nor auto-delete. An existing queue
    /// keeps its type.
    pub(crate) fn stored_arguments<'a>(
        &self,
        name: &str,
        durable: bool,
        exclusive: Option<ExclusiveOwner>,
        auto_delete: bool,
        declared: &'a FieldTable,
    ) -> Cow<'a, FieldTable> {
        let default = self.metadata.default_queue_type.as_str();
        if default.is_empty() || declared.contains_key(QUEUE_TYPE) {
            return Cow::Borrowed(declared);
        }
        let default = match self.queue(name) {
            Some(existing) => match existing.arguments.inner().get(QUEUE_TYPE) {
                Some(existing) => existing.clone(),
                None => return Cow::Borrowed(declared),
            },
            None => {
                let default = default_type(default, durable, exclusive.is_some(), auto_delete);
                AMQPValue::LongString(default.into())
            }
        };
        let mut arguments = declared.clone();
        arguments.insert(QUEUE_TYPE.into(), default);
        Cow::Owned(arguments)
    }

    /// Checks that the virtual host's queue limit allows another queue. Hidden queues are exempt, and so are
    /// the broker's own if `exempts_internal` is set.
    ///
    /// # Errors
    /// Returns a 406 error if the limit is reached: `cannot declare queue 'q': queue limit in vhost '/' (10)
    /// is reached`.
    pub(crate) fn check_queue_limit(
        &self,
        vhost: &str,
        queue: &str,
        exempts_internal: bool,
    ) -> Result<(), AmqpError> {
        let count =
            self.declared_queue_count().saturating_sub(if exempts_internal { self.internal } else { 0 })
                as u64;
        let is_exempt = |limit: u64| {
            // Each session can have internal queues, and nothing else limits the number of sessions.
            let has_room =
                (self.internal as u64) < limit.saturating_mul(INTERNAL_PER_QUEUE).max(INTERNAL_QUEUES_MIN);
            is_hidden(queue) || (exempts_internal && is_internal(queue) && (has_room || is_of_vhost(queue)))
        };
        let has_too_many = |limit| count >= limit || (exempts_internal && is_internal(queue));
        match self.limits.max_queues {
            Some(limit) if has_too_many(limit) && !is_exempt(limit) => Err(amqp_error(
                ReplyCode::PreconditionFailed,
                format!(
                    "cannot declare queue '{queue}': queue limit in vhost '{vhost}' ({limit}) is reached"
                ),
            )),
            Some(_) | None => Ok(()),
        }
    }

    /// Adds a queue, or replaces the record of an existing queue and keeps its bindings.
    pub(crate) fn put_queue(&mut self, spec: Arc<QueueSpec>) {
        match self.queues.insert(spec.id, Arc::clone(&spec)) {
            Some(replaced) => self.by_name.remove(&replaced),
            None => {
                self.hidden += usize::from(is_hidden(&spec.name));
                self.internal += usize::from(is_internal(&spec.name));
            }
        }
        match owning_exchange(&spec.name).and_then(|exchange| self.exchanges.get_mut(exchange)) {
            Some(exchange) => exchange.own_queue = Some(spec),
            None => self.by_name.insert(spec),
        }
    }

    /// Adds a binding between existing objects. Returns false if it already exists.
    ///
    /// # Errors
    /// Returns a 406 error if the binding is invalid for the type of the source exchange. The state is
    /// unchanged in that case.
    pub(crate) fn bind(
        &mut self,
        source: &str,
        key: BindingKey,
        arguments: FieldTable,
    ) -> Result<bool, AmqpError> {
        let Some(source_name) = self.exchanges.get_key_value(source).map(|(name, _)| Arc::clone(name)) else {
            return Ok(false);
        };
        let Some(exchange) = self.exchanges.get_mut(source) else { return Ok(false) };
        if exchange.outgoing.contains_key(&key) {
            return Ok(false);
        }
        exchange.router.insert(&key, &arguments, || target_name(&self.queues, &key.target))?;
        exchange.outgoing.insert(key.clone(), arguments);
        self.incoming.insert((key.target.clone(), (source_name, key)), ());
        Ok(true)
    }

    /// Removes a binding. Returns false if it does not exist. An auto-delete source is deleted with
    /// its last binding.
    pub(crate) fn unbind(&mut self, source: &str, key: &BindingKey) -> bool {
        let Some(exchange) = self.exchanges.get_mut(source) else { return false };
        if exchange.outgoing.remove(key).is_none() {
            return false;
        }
        exchange.router.remove(key);
        self.incoming.remove(&(key.target.clone(), (Arc::from(source), key.clone())));
        self.on_bindings_lost(BTreeSet::from([Arc::from(source)]));
        true
    }

    /// Removes a queue and its bindings, and the auto-delete exchanges that lose their last binding.
    pub(crate) fn remove_queue(&mut self, queue: QueueId) -> Option<Arc<QueueSpec>> {
        let spec = self.queues.remove(&queue)?;
        self.internal = self.internal.saturating_sub(is_internal(&spec.name).into());
        if is_hidden(&spec.name) {
            self.hidden = self.hidden.saturating_sub(1);
        }
        match owning_exchange(&spec.name).and_then(|exchange| self.exchanges.get_mut(exchange)) {
            Some(exchange) => exchange.own_queue = None,
            None => self.by_name.remove(&spec),
        }
        let lost = self.detach(Target::Queue(queue));
        self.on_bindings_lost(lost);
        Some(spec)
    }

    /// Removes an exchange and its bindings, and the auto-delete exchanges that lose their last binding.
    pub(crate) fn remove_exchange(&mut self, name: &str) -> bool {
        let exists = self.exchanges.contains_key(name);
        let lost = self.drop_exchange(name);
        self.on_bindings_lost(lost);
        exists
    }

    // Removes a deleted destination's bindings from their sources, and returns those sources.
    fn detach(&mut self, target: Target) -> BTreeSet<Arc<str>> {
        let incoming: Vec<Incoming> = self.bindings_to(target.clone()).cloned().collect();
        let mut sources = BTreeSet::new();
        for (source, key) in incoming {
            self.incoming.remove(&(target.clone(), (Arc::clone(&source), key.clone())));
            if let Some(exchange) = self.exchanges.get_mut(&source)
                && exchange.outgoing.remove(&key).is_some()
            {
                exchange.router.remove(&key);
                sources.insert(source);
            }
        }
        sources
    }

    // Removes an exchange with its bindings and its own queue, and returns the exchanges that were bound
    // to it.
    fn drop_exchange(&mut self, name: &str) -> BTreeSet<Arc<str>> {
        let Some((name, exchange)) = self.exchanges.remove_entry(name) else { return BTreeSet::new() };
        self.orphaned_queues.extend(exchange.own_queue.map(|queue| queue.id));
        for key in exchange.outgoing.keys() {
            self.incoming.remove(&(key.target.clone(), (Arc::clone(&name), key.clone())));
        }
        self.detach(Target::Exchange(name))
    }

    // Updates the exchanges that have lost a binding. An auto-delete exchange is deleted with its last, which cascades.
    fn on_bindings_lost(&mut self, mut lost: BTreeSet<Arc<str>>) {
        while let Some(name) = lost.pop_first() {
            let Some(exchange) = self.exchanges.get_mut(&name) else { continue };
            exchange.refill_empty_ring(&self.queues);
            if exchange.record.auto_delete && exchange.outgoing.is_empty() {
                lost.append(&mut self.drop_exchange(&name));
            }
        }
    }
}

fn target_name(queues: &Queues, target: &Target) -> Arc<str> {
    match target {
        Target::Queue(queue) => queues.get(queue).map(|spec| Arc::clone(&spec.name)).unwrap_or_default(),
        Target::Exchange(name) => Arc::clone(name),
    }
}

/// Converts a binding to its record. Returns `None` if its destination is a queue that does not exist.
pub(crate) fn binding_record(
    queues: &Queues,
    vhost: &str,
    source: &str,
    key: &BindingKey,
    arguments: &FieldTable,
) -> Option<BindingRecord> {
    Some(BindingRecord {
        vhost: vhost.to_owned(),
        source: source.to_owned(),
        destination: match &key.target {
            Target::Queue(queue) => Destination::Queue(queues.get(queue)?.name.to_string()),
            Target::Exchange(name) => Destination::Exchange(name.to_string()),
        },
        routing_key: key.routing_key.to_string(),
        arguments: arguments.clone(),
    })
}

// Returns the exchange's alternate exchange. An argument takes precedence over a policy.
fn alternate_exchange(exchange: &ExchangeRecord, policies: &Policies) -> Option<Arc<str>> {
    let by_policy = policies.for_exchange(&exchange.name).definition;
    let argument = exchange.arguments.inner().get(ALTERNATE_EXCHANGE);
    match argument.or_else(|| by_policy.inner().get(ALTERNATE_EXCHANGE)) {
        // The empty name would be the default exchange, which cannot be an alternate exchange.
        Some(AMQPValue::LongString(name)) if !name.as_bytes().is_empty() => {
            std::str::from_utf8(name.as_bytes()).ok().map(Arc::from)
        }
        Some(_) | None => None,
    }
}

/// The predeclared exchanges of every virtual host.
pub(crate) fn predeclared_exchanges() -> impl Iterator<Item = ExchangeRecord> {
    [
        ("", ExchangeKind::Direct, false),
        ("amq.direct", ExchangeKind::Direct, false),
        ("amq.fanout", ExchangeKind::Fanout, false),
        ("amq.headers", ExchangeKind::Headers, false),
        ("amq.match", ExchangeKind::Headers, false),
        ("amq.rabbitmq.trace", ExchangeKind::Topic, true),
        ("amq.topic", ExchangeKind::Topic, false),
    ]
    .into_iter()
    .map(|(name, kind, internal)| ExchangeRecord {
        name: name.to_owned(),
        kind,
        durable: true,
        auto_delete: false,
        internal,
        arguments: FieldTable::default(),
        hashing: Hashing::default(),
    })
}
