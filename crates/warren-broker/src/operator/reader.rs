//! Reads queues and bindings from the catalogue.
//!
//! A command that waits for the catalogue lock also blocks all later readers, including publishers. Long scans
//! therefore release the lock after each batch.

use std::sync::Arc;

use warren_api::problems::is_majority_lost;
use warren_catalogue::mqtt_sessions::{ABANDONED_AFTER_MS, OfflineSession};
use warren_catalogue::{history_exchange, holding_exchange, is_hidden};
use warren_proto::catalogue::{BindingRecord, Destination};
use warren_types::{FieldTable, QueueHost, QueueId, QueueSettings, QueueSpec};

use super::admin::{
    BindingInfo, Counts, DeadLetterTarget, OldDeclaration, QueueChanges, QueueCursor, QueueInfo,
};
use super::groups;
use crate::context::Broker;

/// Number of queues that a scan reads each time it holds the lock.
const BATCH_SIZE: usize = 512;
/// Maximum length of a list that is read at once instead of with a scan of all queues.
const SHORT_LIST_MAX: usize = 4_096;

/// Reads queues and bindings from this node's catalogue. Lists of queues omit the broker's hidden ones.
///
/// No method holds the catalogue lock for long, but those that return lists take time in proportion to the
/// number of queues. Call them on a blocking thread.
pub struct CatalogueReader {
    broker: Arc<Broker>,
}

impl CatalogueReader {
    pub(super) fn new(broker: Arc<Broker>) -> Self {
        Self { broker }
    }

    /// Returns the queues of one virtual host, or of all, in no particular order.
    fn queues(&self, vhost: Option<&str>) -> Vec<Arc<QueueSpec>> {
        self.queues_named(vhost, |name| !is_hidden(name))
    }

    fn queues_named(&self, vhost: Option<&str>, is_wanted: fn(&str) -> bool) -> Vec<Arc<QueueSpec>> {
        let short = vhost.and_then(|vhost| if_short(self.broker.catalogue().read().queues(vhost).cloned()));
        let mut specs = short.unwrap_or_else(|| {
            let end = self.broker.catalogue().read().next_queue_id();
            self.hosts().into_iter().flat_map(|host| self.queues_of_host(host, QueueId(0), end)).collect()
        });
        specs.retain(|spec| is_wanted(&spec.name) && vhost.is_none_or(|vhost| *spec.vhost == *vhost));
        specs
    }

    fn hosts(&self) -> Vec<QueueHost> {
        let catalogue = self.broker.catalogue().read();
        let shards = catalogue.shards().map(|shard| QueueHost::Shard(shard.shard));
        shards.chain(catalogue.nodes().flat_map(|node| QueueHost::all_on(node.id))).collect()
    }

    /// Returns the host's queues with an ID of at least `start` and less than `end`.
    fn queues_of_host(&self, host: QueueHost, start: QueueId, end: QueueId) -> Vec<Arc<QueueSpec>> {
        let mut specs: Vec<Arc<QueueSpec>> = Vec::new();
        loop {
            let after = specs.last().map_or(QueueId(start.0.saturating_sub(1)), |last| last.id);
            let count_before = specs.len();
            specs.reserve(BATCH_SIZE);
            let catalogue = self.broker.catalogue().read();
            let batch = catalogue.queues_of_host_after(host, after).take(BATCH_SIZE);
            specs.extend(batch.take_while(|spec| spec.id < end).cloned());
            if specs.len() < count_before + BATCH_SIZE {
                return specs;
            }
        }
    }

    /// Returns the bindings that clients have created in a virtual host, ordered by source.
    fn explicit_bindings(&self, vhost: &str, queues: &[Arc<QueueSpec>]) -> Vec<BindingInfo> {
        let short = if_short(self.broker.catalogue().read().bindings(vhost));
        let records = short.unwrap_or_else(|| {
            // The catalogue orders an exchange's bindings by queue ID, followed by those to exchanges.
            let mut ids: Vec<QueueId> = queues.iter().map(|spec| spec.id).collect();
            ids.sort_unstable();
            let mut records = Vec::new();
            for id in ids {
                let incoming: Vec<_> = self.broker.catalogue().read().bindings_of_queue(id).collect();
                records.extend(incoming);
            }
            let exchanges: Vec<String> =
                self.broker.catalogue().read().exchanges(vhost).map(|one| one.name.clone()).collect();
            for name in &exchanges {
                let incoming: Vec<_> =
                    self.broker.catalogue().read().bindings_to_exchange(vhost, name).collect();
                records.extend(incoming);
            }
            records.sort_by(|one, other| one.source.cmp(&other.source));
            records
        });
        records.into_iter().map(binding_info).collect()
    }
}

impl CatalogueReader {
    /// Looks up a queue's definition by ID.
    pub fn spec_by_id(&self, queue: QueueId) -> Option<Arc<QueueSpec>> {
        self.broker.catalogue().read().queue_by_id(queue).cloned()
    }

    /// Looks up the definition of a deleted queue that still has a history or parked messages.
    pub fn deleted_spec(&self, queue: QueueId) -> Option<Arc<QueueSpec>> {
        Some(Arc::clone(&self.broker.catalogue().read().deleted_queue(queue)?.spec))
    }

    /// Lists the definitions of those deleted queues of a virtual host.
    pub fn deleted_specs(&self, vhost: &str) -> Vec<Arc<QueueSpec>> {
        let catalogue = self.broker.catalogue().read();
        let specs = catalogue.deleted_queues().map(|deleted| &deleted.spec);
        specs.filter(|spec| *spec.vhost == *vhost).cloned().collect()
    }

    /// Lists the hidden queues in which the delayed-message exchanges of a virtual host hold messages.
    pub fn holding_specs(&self, vhost: &str) -> Vec<Arc<QueueSpec>> {
        self.queues_named(Some(vhost), |name| holding_exchange(name).is_some())
    }

    /// Lists the hidden queues in which the recent history exchanges of a virtual host keep messages.
    pub fn recent_history_specs(&self, vhost: &str) -> Vec<Arc<QueueSpec>> {
        self.queues_named(Some(vhost), |name| history_exchange(name).is_some())
    }

    /// Describes a queue's placement and policies, together with `counts`.
    pub fn queue_info(&self, spec: Arc<QueueSpec>, counts: Option<Counts>) -> QueueInfo {
        let leader = self.broker.queue_leader(spec.host);
        let members = match spec.host {
            QueueHost::Node(node, _) => vec![node],
            QueueHost::Shard(shard) => {
                let catalogue = self.broker.catalogue().read();
                catalogue.shard(shard).map(|shard| shard.replicas.clone()).unwrap_or_default()
            }
        };
        let catalogue = self.broker.catalogue().read();
        let policy = catalogue.queue_policy(&spec);
        let (user, operator) = (policy.policy.map(str::to_owned), policy.operator_policy.map(str::to_owned));
        let effective_policy = policy.definition;
        let policy_conflict = catalogue.policy_conflict(&spec);
        let may_have_groups =
            spec.arguments.contains_key("x-group-by") || effective_policy.contains_key("group-by");
        let group_by = may_have_groups.then(|| groups::group_by(&catalogue, &spec)).flatten();
        let has_settings = !(spec.arguments.inner().is_empty() && effective_policy.inner().is_empty());
        let settings = if has_settings { catalogue.queue_settings(&spec) } else { QueueSettings::default() };
        let old_declarations = self.broker.declaration_uses.old_declarations(&catalogue, spec.id);
        drop(catalogue);
        let online = Vec::from_iter(members.iter().copied().filter(|node| self.broker.is_reachable(*node)));
        let is_lost =
            matches!(spec.host, QueueHost::Shard(_)) && is_majority_lost(online.len(), members.len());
        let leader = leader.filter(|_| !is_lost);
        QueueInfo {
            ready: counts.map(|counts| counts.ready),
            unacked: counts.map(|counts| counts.unacked),
            consumers: counts.map(|counts| counts.consumers),
            ready_bytes: counts.map(|counts| counts.ready_bytes),
            unacked_bytes: counts.map(|counts| counts.unacked_bytes),
            delayed: counts.map(|counts| counts.delayed),
            detail: counts.map(|counts| counts.detail),
            total: counts.map(|counts| counts.total),
            inherited: counts.map(|counts| counts.inherited).unwrap_or_default(),
            recent: counts.map(|counts| (counts.recent, counts.recent_ms)).unwrap_or_default(),
            active: counts
                .and_then(|counts| counts.active)
                .map(|(session, subscription)| (session.0, subscription.0)),
            spec,
            old_declarations,
            leader,
            members,
            online,
            policy: user,
            operator_policy: operator,
            effective_policy,
            policy_conflict,
            group_by,
            delivery_limit: settings.delivery_limit,
            delayed_retry: settings.delayed_retry,
        }
    }

    /// The earlier declarations of the queue that clients may still use, oldest first.
    pub fn old_declarations(&self, queue: QueueId) -> Vec<OldDeclaration> {
        self.broker.declaration_uses.old_declarations(&self.broker.catalogue().read(), queue)
    }

    /// Whether `user` declared the queue.
    pub fn is_declared_by(&self, vhost: &str, queue: QueueId, user: &str) -> bool {
        self.broker.catalogue().read().declarer(vhost, queue) == Some(user)
    }

    /// Whether the queue has a dead-letter exchange, from its arguments or a policy.
    pub fn has_dead_letter_exchange(&self, queue: QueueId) -> bool {
        let catalogue = self.broker.catalogue().read();
        catalogue.queue_by_id(queue).is_some_and(|spec| {
            spec.arguments.contains_key("x-dead-letter-exchange")
                || catalogue.queue_policy(spec).definition.contains_key("dead-letter-exchange")
        })
    }

    /// Where the queue sends its dead letters, unless it drops them or routes them by their own keys alone.
    pub fn dead_letter_target(&self, queue: QueueId) -> Option<DeadLetterTarget> {
        // Merging a queue's settings is much slower than this check.
        if !self.has_dead_letter_exchange(queue) {
            return None;
        }
        let catalogue = self.broker.catalogue().read();
        let spec = catalogue.queue_by_id(queue)?;
        let settings = catalogue.queue_settings(spec);
        let exchange = settings.dead_letter_exchange.as_deref()?;
        DeadLetterTarget::of(&spec.name, exchange, settings.dead_letter_routing_key.as_deref())
    }

    /// Whether the exchange or queue exists.
    pub fn has_target(&self, vhost: &str, target: &DeadLetterTarget) -> bool {
        let catalogue = self.broker.catalogue().read();
        match target {
            DeadLetterTarget::Exchange(name) => catalogue.exchange_identity(vhost, name).is_some(),
            DeadLetterTarget::Queue(name) => catalogue.queue(vhost, name).is_some(),
        }
    }

    /// Lists the queues of a virtual host that have a dead letter exchange, each with that exchange and its routing key.
    pub fn dead_letter_routes(&self, vhost: &str) -> Vec<(String, String, Option<String>)> {
        let queues = self.queue_specs(Some(vhost)).into_iter();
        let routes = queues.filter(|spec| self.has_dead_letter_exchange(spec.id)).filter_map(|spec| {
            let settings = self.broker.catalogue().read().queue_settings(&spec);
            let key = settings.dead_letter_routing_key.as_deref().map(str::to_owned);
            Some((spec.name.to_string(), settings.dead_letter_exchange.as_deref()?.to_owned(), key))
        });
        routes.collect()
    }

    /// Returns the persistent MQTT sessions that have been offline for so long that they seem abandoned, the longest first.
    pub fn abandoned_sessions(&self) -> Vec<OfflineSession> {
        let now = self.broker.majority_time();
        self.broker.catalogue().read().offline_sessions(now, ABANDONED_AFTER_MS)
    }

    /// The reason why one of the queue's policies or arguments is not in effect.
    pub fn policy_conflict(&self, queue: QueueId) -> Option<String> {
        let catalogue = self.broker.catalogue().read();
        catalogue.policy_conflict(catalogue.queue_by_id(queue)?)
    }

    /// Lists the queue definitions of one virtual host, or of all. Sorted by virtual host and name.
    pub fn queue_specs(&self, vhost: Option<&str>) -> Vec<Arc<QueueSpec>> {
        let mut specs = self.queues(vhost);
        specs.sort_unstable_by(|one, other| (&one.vhost, &one.name).cmp(&(&other.vhost, &other.name)));
        specs
    }

    /// Returns the changes to the set of queues after `since`, or all queues if `since` is `None` or too old.
    pub fn queue_changes(&self, since: Option<QueueCursor>) -> QueueChanges {
        let handle = self.broker.catalogue();
        let period = Some(self.broker.serving_period()).filter(|period| !period.has_ended());
        let period = period.map(|period| period.number());
        // A node that is not serving may have had its catalogue replaced.
        let since = since.filter(|since| period.is_some() && since.period == period);
        // Everything that is read below is at least as new as this revision.
        let revision = handle.current_revision();
        let (settings_revision, next_queue, only_policies_changed) = {
            let catalogue = handle.read();
            let changed = since.and_then(|since| catalogue.settings_changed_since(since.settings_revision));
            (catalogue.settings_revision(), catalogue.next_queue_id(), changed.is_some())
        };
        // Deletions are read after `next_queue`, so a recreated queue is never added before its predecessor is
        // removed.
        let known = since.and_then(|since| Some((since, handle.deleted_since(since.deletions)?)));
        let is_complete = known.is_none();
        let (since, mut removed) = known.unwrap_or_else(|| {
            (QueueCursor { deletions: handle.deletion_count(), ..QueueCursor::default() }, Vec::new())
        });
        let deletions = since.deletions + removed.len() as u64;
        let may_have_changed = settings_revision != since.settings_revision && !only_policies_changed;
        let mut added = Vec::new();
        for host in self.hosts() {
            // Only transient queues move to another host.
            if matches!(host, QueueHost::Node(..)) && may_have_changed {
                let specs = self.queues_of_host(host, QueueId(0), next_queue);
                removed.extend(specs.iter().map(|spec| spec.id));
                added.extend(specs);
            } else {
                added.extend(self.queues_of_host(host, since.next_queue, next_queue));
            }
        }
        if may_have_changed {
            // An alteration changes a queue's type and arguments. Transient queues have been replaced above.
            let altered = Vec::from_iter(handle.read().altered_queues().filter(|id| *id < since.next_queue));
            let specs = altered.into_iter().filter_map(|id| self.spec_by_id(id));
            for spec in specs.filter(|spec| matches!(spec.host, QueueHost::Shard(_))) {
                removed.push(spec.id);
                added.push(spec);
            }
        }
        added.retain(|spec| !is_hidden(&spec.name));
        let cursor = QueueCursor { revision, settings_revision, next_queue, deletions, period };
        QueueChanges { cursor, is_complete, removed, added }
    }

    /// Lists the bindings of one virtual host, or of all, including the implicit bindings of the default
    /// exchange.
    pub fn bindings(&self, vhost: Option<&str>) -> Vec<BindingInfo> {
        let specs = self.queue_specs(vhost);
        let mut bindings: Vec<BindingInfo> = specs.iter().map(|spec| implicit_binding(spec)).collect();
        let vhosts: Vec<String> = match vhost {
            Some(vhost) => vec![vhost.to_owned()],
            None => self.broker.catalogue().read().vhosts().map(str::to_owned).collect(),
        };
        for vhost in &vhosts {
            let start = specs.partition_point(|spec| *spec.vhost < **vhost);
            let end = specs.partition_point(|spec| *spec.vhost <= **vhost);
            bindings.extend(self.explicit_bindings(vhost, specs.get(start..end).unwrap_or_default()));
        }
        bindings
    }

    /// Lists the bindings whose source is the exchange.
    pub fn bindings_from(&self, vhost: &str, exchange: &str) -> Vec<BindingInfo> {
        if exchange.is_empty() {
            return self.queue_specs(Some(vhost)).iter().map(|spec| implicit_binding(spec)).collect();
        }
        let short = if_short(self.broker.catalogue().read().bindings_of_exchange(vhost, exchange));
        if let Some(records) = short {
            return records.into_iter().map(binding_info).collect();
        }
        let mut bindings = self.explicit_bindings(vhost, &self.queues(Some(vhost)));
        bindings.retain(|binding| binding.source == exchange);
        bindings
    }

    /// Lists the bindings to a queue or an exchange. The cost depends only on their number.
    pub fn bindings_to(&self, vhost: &str, destination: &str, to_queue: bool) -> Vec<BindingInfo> {
        let catalogue = self.broker.catalogue().read();
        if !to_queue {
            return catalogue.bindings_to_exchange(vhost, destination).map(binding_info).collect();
        }
        let Some(spec) = catalogue.queue(vhost, destination) else { return Vec::new() };
        let implicit = (!is_hidden(&spec.name)).then(|| implicit_binding(spec));
        implicit.into_iter().chain(catalogue.bindings_of_queue(spec.id).map(binding_info)).collect()
    }
}

/// Collects the items, unless there are more than [`SHORT_LIST_MAX`].
fn if_short<T>(items: impl Iterator<Item = T>) -> Option<Vec<T>> {
    let items: Vec<T> = items.take(SHORT_LIST_MAX + 1).collect();
    (items.len() <= SHORT_LIST_MAX).then_some(items)
}

/// Returns the queue's binding from the default exchange.
fn implicit_binding(spec: &QueueSpec) -> BindingInfo {
    BindingInfo {
        vhost: spec.vhost.to_string(),
        source: String::new(),
        destination: spec.name.to_string(),
        to_queue: true,
        routing_key: spec.name.to_string(),
        arguments: FieldTable::default(),
    }
}

fn binding_info(record: BindingRecord) -> BindingInfo {
    let BindingRecord { vhost, source, destination, routing_key, arguments } = record;
    let (destination, to_queue) = match destination {
        Destination::Queue(name) => (name, true),
        Destination::Exchange(name) => (name, false),
    };
    BindingInfo { vhost, source, destination, to_queue, routing_key, arguments }
}
