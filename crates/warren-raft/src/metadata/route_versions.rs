//! Tells route caches which of their entries a change of the catalogue has invalidated.
//!
//! Exchanges and queue names are hashed to a fixed number of counters. A command increments the counters of the routes
//! that it may change, and a cached route is valid while its counter is unchanged. A collision only costs a cache miss.
//! Counters change under the catalogue's write lock, so a stamp taken under the read lock matches the route.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};

use warren_catalogue::{Catalogue, history_exchange};
use warren_proto::catalogue::Command;
use warren_types::QueueSpec;

const COUNTERS: u16 = 4096;
/// The counter that every command increments.
const ANY_CHANGE: u16 = COUNTERS;

/// What a route depends on, besides the changes that [`RouteVersions::epoch`] covers.
#[derive(Clone, Copy, Debug, Hash)]
pub enum RouteDependency<'a> {
    /// The queue with this virtual host and name, whether or not it exists.
    Queue(&'a str, &'a str),
    /// The bindings of the exchange with this virtual host and name.
    Exchange(&'a str, &'a str),
    /// Anything in the catalogue.
    Any,
}

/// The version of a route's dependency when the route was computed.
#[derive(Clone, Copy, Debug)]
pub struct RouteStamp {
    counter: u16,
    version: u64,
}

/// The versions of everything that routes depend on.
#[derive(Debug)]
pub struct RouteVersions {
    epoch: AtomicU64,
    counters: Vec<AtomicU64>,
}

impl RouteVersions {
    pub(crate) fn new() -> Self {
        Self { epoch: AtomicU64::new(0), counters: (0..=ANY_CHANGE).map(|_| AtomicU64::new(0)).collect() }
    }

    /// Returns a number that changes with every command other than those for queues and bindings, such as a change of
    /// permissions, policies or exchanges. All cached routes and permissions are invalid then.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Acquire)
    }

    /// Returns the stamp for a route. Call it with the same catalogue lock held under which the route was computed.
    #[must_use]
    pub fn stamp(&self, dependency: RouteDependency<'_>) -> RouteStamp {
        let counter = counter_of(dependency);
        RouteStamp { counter, version: self.version(counter) }
    }

    /// Whether the dependency is unchanged since the stamp was taken.
    #[must_use]
    pub fn is_current(&self, stamp: RouteStamp) -> bool {
        self.version(stamp.counter) == stamp.version
    }

    /// Invalidates the routes that a command may change. Call it just before the command is applied.
    pub(crate) fn invalidate_for(&self, catalogue: &Catalogue, command: &Command) {
        self.invalidate(RouteDependency::Any);
        // Any command that is not listed invalidates everything, so that a new one can never leave a stale route.
        if let Command::DeclareQueue(declare) = command {
            self.invalidate_name(&declare.vhost, &declare.name);
        } else if let Command::DeleteQueue { queue, .. } = command {
            catalogue.queue_by_id(*queue).into_iter().for_each(|spec| self.invalidate_queue(catalogue, spec));
        } else if let Command::ReleaseOwner { owner } = command {
            catalogue.queues_of_owner(*owner).for_each(|spec| self.invalidate_queue(catalogue, spec));
        } else if let Command::Bind(binding) = command {
            self.invalidate(RouteDependency::Exchange(&binding.vhost, &binding.source));
        } else if let Command::Unbind(binding) = command {
            self.invalidate_unbound(catalogue, &binding.vhost, &binding.source);
        } else if !matches!(
            command,
            Command::ForgetQueues(_)
                | Command::RecordDeclarationUses(_)
                | Command::AdoptQueues { .. }
                | Command::RecordOldPasswordLogin { .. }
                | Command::RecordSeenQueues(_)
                | Command::RecordPlacement(_)
        ) {
            self.invalidate_all();
        }
    }

    pub(crate) fn invalidate_all(&self) {
        self.epoch.fetch_add(1, Ordering::Release);
    }

    fn invalidate_queue(&self, catalogue: &Catalogue, spec: &QueueSpec) {
        self.invalidate_name(&spec.vhost, &spec.name);
        for binding in catalogue.bindings_of_queue(spec.id) {
            self.invalidate_unbound(catalogue, &binding.vhost, &binding.source);
        }
    }

    fn invalidate_name(&self, vhost: &str, name: &str) {
        self.invalidate(RouteDependency::Queue(vhost, name));
        // A history queue is a destination of its exchange without having a binding.
        if let Some(exchange) = history_exchange(name) {
            self.invalidate(RouteDependency::Exchange(vhost, exchange));
        }
    }

    fn invalidate_unbound(&self, catalogue: &Catalogue, vhost: &str, source: &str) {
        self.invalidate(RouteDependency::Exchange(vhost, source));
        // The exchange may be deleted with its last binding, and the deletion may cascade.
        if catalogue.exchange(vhost, source).is_some_and(|exchange| exchange.auto_delete) {
            self.invalidate_all();
        }
    }

    fn invalidate(&self, dependency: RouteDependency<'_>) {
        if let Some(counter) = self.counters.get(usize::from(counter_of(dependency))) {
            counter.fetch_add(1, Ordering::Release);
        }
    }

    fn version(&self, counter: u16) -> u64 {
        self.counters.get(usize::from(counter)).map_or(0, |counter| counter.load(Ordering::Acquire))
    }
}

fn counter_of(dependency: RouteDependency<'_>) -> u16 {
    if matches!(dependency, RouteDependency::Any) {
        return ANY_CHANGE;
    }
    // This hasher has fixed keys, so simulation runs are reproducible.
    let mut hasher = DefaultHasher::new();
    dependency.hash(&mut hasher);
    u16::try_from(hasher.finish() % u64::from(COUNTERS)).unwrap_or(ANY_CHANGE)
}

#[cfg(test)]
mod tests {
    use warren_proto::catalogue::{BindingRecord, DeclareQueue, Destination};
    use warren_types::{FieldTable, NodeId, QueueId};

    use super::*;

    fn declare(name: &str) -> Command {
        Command::DeclareQueue(DeclareQueue {
            vhost: "/".to_owned(),
            name: name.to_owned(),
            durable: true,
            exclusive: None,
            auto_delete: false,
            arguments: FieldTable::default(),
            home: NodeId(1),
            slot: Default::default(),
            avoid: Vec::new(),
            user: String::new(),
        })
    }

    fn bind(source: &str) -> Command {
        Command::Bind(BindingRecord {
            vhost: "/".to_owned(),
            source: source.to_owned(),
            destination: Destination::Queue("q".to_owned()),
            routing_key: String::new(),
            arguments: FieldTable::default(),
        })
    }

    #[test]
    fn a_command_invalidates_only_the_routes_that_it_may_change() {
        // Whether the routes to queue `q`, the routes through exchange `x`, and the epoch survive.
        for (command, expected) in [
            (declare("other"), (true, true, true)),
            (declare("q"), (false, true, true)),
            (Command::DeleteQueue { queue: QueueId(7), deletion: None }, (true, true, true)),
            (bind("other"), (true, true, true)),
            (bind("x"), (true, false, true)),
            (Command::DeleteUser { name: "ann".to_owned() }, (true, true, false)),
        ] {
            let versions = RouteVersions::new();
            let [queue, exchange, any] =
                [RouteDependency::Queue("/", "q"), RouteDependency::Exchange("/", "x"), RouteDependency::Any]
                    .map(|dependency| versions.stamp(dependency));
            versions.invalidate_for(&Catalogue::new(), &command);
            let survived = (versions.is_current(queue), versions.is_current(exchange), versions.epoch() == 0);
            assert_eq!((survived, versions.is_current(any)), (expected, false), "{command:?}");
        }
    }
}
