//! `warren migrate plan`: reports what would be migrated, what would behave differently, and what blocks the
//! migration.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use warren_api::MigrationStreamOptions;
use warren_config::plugins::is_built_in;

use super::conversion::Conversion;
use super::definitions::{Definition, EVENT_EXCHANGES, document, select};
use super::hash_rings::{self, HashRings};
use super::old_broker::{Client, OldBroker};
use super::options::Options;
use super::queue::{self, Queue, QueueName, Role};
use super::retained::Topics;
use super::settings::{Checks, DROPS_REMEDY};
use super::state::MIGRATION_PATH;
use super::text::{bullet_list, flag, items, push_finding, text};
use super::{streams, users};
use crate::escape::escaped;
use crate::operator::api::{Api, Failure, WriteMethod};
use crate::operator::{Connection, Output, print_json, print_stdout};

/// Plugins that clients do not depend on, or that need no counterpart here.
const IRRELEVANT_PLUGINS: &[&str] = &[
    "rabbitmq_amqp1_0",
    "rabbitmq_amqp_client",
    "rabbitmq_aws",
    "rabbitmq_peer_discovery_aws",
    "rabbitmq_peer_discovery_common",
    "rabbitmq_peer_discovery_consul",
    "rabbitmq_peer_discovery_etcd",
    "rabbitmq_peer_discovery_k8s",
    "rabbitmq_prelaunch",
    "rabbitmq_top",
    "rabbitmq_tracing",
];

/// The data that is read from the old broker to build a plan.
#[derive(Default)]
struct Inventory {
    overview: Value,
    definitions: Value,
    nodes: Vec<Value>,
    queues: Vec<Queue>,
    /// All bindings, including those of exclusive queues, which the exported definitions omit.
    bindings: Vec<Value>,
    clients: Vec<Client>,
    /// The deprecated features with their states. Older brokers do not list them.
    deprecated_features: Vec<Value>,
    /// The effective configuration of a Warren broker.
    configuration: Option<String>,
}

/// The plan of a migration.
#[derive(Debug, Default)]
pub(super) struct Plan {
    product: String,
    version: String,
    cluster: String,
    nodes: usize,
    pub(super) definitions: Vec<Definition>,
    /// The queues whose messages are migrated.
    pub(super) queues: BTreeSet<QueueName>,
    pub(super) streams: BTreeSet<QueueName>,
    pub(super) stream_options: MigrationStreamOptions,
    pub(super) retained: Topics,
    /// The fingerprints that record the drops and conversions that the operator has accepted.
    pub(super) accepted: Vec<String>,
    /// The fingerprints that record which users are imported.
    pub(super) user_fingerprints: Vec<String>,
    /// The differences that `start` prints too, because they affect messages or access.
    pub(super) warnings: Vec<String>,
    pub(super) uses_deduplication_plugin: bool,
    /// The total number of messages in `queues`.
    messages: u64,
    clients: Vec<String>,
    differences: Vec<String>,
    pub(super) blockers: Vec<String>,
}

/// Prints the plan.
pub(super) fn show(
    connection: &Connection,
    uri: &str,
    http: Option<&str>,
    options: &Options,
) -> Result<(), Failure> {
    let plan = Plan::read(&connection.api()?, &OldBroker::new(uri, http)?, options)?;
    if connection.output == Output::Json {
        print_json(&json!({
            "version": plan.version, "cluster": plan.cluster, "queues": plan.queues.len(),
            "streams": plan.streams.len(),
            "messages": plan.messages, "clients": plan.clients, "differs": plan.differences, "blocks": plan.blockers,
        }))?;
    } else {
        print_stdout(&plan.describe());
    }
    if plan.blockers.is_empty() {
        Ok(())
    } else {
        Err(Failure::Failed("the migration cannot start".to_owned()))
    }
}

impl Plan {
    /// Reads the old broker, and checks the result against this cluster.
    pub(super) fn read(api: &Api, old: &OldBroker, options: &Options) -> Result<Self, Failure> {
        old.check_release()?;
        let overview = old.get("/api/overview")?;
        let inventory = Inventory {
            configuration: (text(&overview, "product_name") == "Warren")
                .then(|| old.configuration())
                .flatten(),
            overview,
            definitions: old.get("/api/definitions")?,
            nodes: old.list("/api/nodes")?,
            queues: old.queues()?,
            bindings: old.list("/api/bindings")?,
            clients: old.clients()?,
            deprecated_features: old.list("/api/deprecated-features").unwrap_or_default(),
        };
        let mut plan = Self::of(&inventory, old.vhost.as_deref(), &old.user);
        let local_users: Vec<Value> = api.get_as("/api/users")?;
        let selection = users::select(&mut plan.definitions, &local_users, &BTreeSet::new(), options.force);
        plan.user_fingerprints = selection.fingerprints;
        plan.warnings.extend(selection.warnings);
        plan.stream_options = options.streams.resolve(old, &MigrationStreamOptions::default())?;
        plan.differences.extend(streams::limitations(
            old,
            &Vec::from_iter(&plan.streams),
            &plan.stream_options,
        )?);
        let own_nodes = api.get("/api/nodes")?;
        if !processes(&inventory.nodes)
            .is_disjoint(&processes(own_nodes.as_array().map_or(&[], Vec::as_slice)))
        {
            plan.blockers.push("The old broker and this cluster are the same cluster.".to_owned());
        }
        if api.get(MIGRATION_PATH).is_ok() {
            plan.blockers.push("A migration is already in progress. See `warren migrate status`.".to_owned());
        }
        match api.request(
            WriteMethod::Post,
            "/api/definitions?dry_run=true&skip_dangling_bindings=true",
            &document(&plan.definitions),
        ) {
            Ok(_) => {
                let checks = Checks::read(
                    api,
                    old,
                    &plan.definitions,
                    &plan.stream_options.address,
                    &BTreeMap::new(),
                )?;
                plan.check_effective_settings(&checks, old, options)?;
            }
            Err(Failure::Refused { status: 400, reason }) => {
                let lines = reason.lines().filter(|line| !line.is_empty());
                plan.blockers.extend(lines.map(warren_api::without_terms));
            }
            Err(other) => return Err(other),
        }
        plan.retained = Topics::find(old, &options.retained, &[])?;
        plan.check_hash_exchanges(api, &inventory, options)?;
        plan.check_administrators(&local_users);
        plan.differences.extend(plan.warnings.clone());
        let local = queue::list(api, old.vhost.as_deref())?;
        let occupied = names(&local, |queue| queue.has_messages() && plan.queues.contains(&queue.name));
        push_finding(
            &mut plan.blockers,
            "Queues that already have messages on this cluster",
            &occupied,
            "Consume or purge them.",
        );
        push_finding(
            &mut plan.blockers,
            "Streams that already have messages on this cluster",
            &names(&local, |queue| queue.has_messages() && plan.streams.contains(&queue.name)),
            "Delete them here, so that the old broker's messages can keep their offsets.",
        );
        Ok(plan)
    }

    fn of(old: &Inventory, vhost: Option<&str>, user: &str) -> Self {
        let selection = select(&old.definitions, vhost);
        let product = Some(text(&old.overview, "product_name")).filter(|name| !name.is_empty());
        let mut plan = Self {
            product: product.unwrap_or("RabbitMQ").to_owned(),
            version: text(&old.overview, "rabbitmq_version").to_owned(),
            cluster: text(&old.overview, "cluster_name").to_owned(),
            nodes: old.nodes.len(),
            queues: selection.definitions.iter().filter_map(Definition::linked_queue).collect(),
            streams: selection.definitions.iter().filter_map(Definition::stream).collect(),
            definitions: selection.definitions,
            differences: selection.differences,
            clients: old.clients.iter().map(ToString::to_string).collect(),
            ..Self::default()
        };
        plan.check_queues(&old.queues);
        plan.check_queue_settings();
        plan.check_deduplication(old);
        plan.check_subscribers(old);
        plan.check_broker(old);
        plan.check_access(&old.definitions, vhost, user);
        plan.check_protocols(&old.clients);
        plan.check_amqp10(old);
        plan
    }

    fn definitions_of_kind(&self, kind: &'static str) -> impl Iterator<Item = &Value> {
        self.definitions.iter().filter(move |one| one.kind == kind).map(|one| &one.object)
    }

    fn check_queues(&mut self, queues: &[Queue]) {
        let linked = || queues.iter().filter(|queue| self.queues.contains(&queue.name));
        self.messages = linked().filter_map(|queue| queue.messages).sum();
        let unavailable = linked().filter(|queue| queue.is_unavailable());
        let unavailable: Vec<_> =
            unavailable.map(|queue| format!("{} ({})", queue.name, queue.state)).collect();
        push_finding(
            &mut self.blockers,
            "Queues that are unavailable on the old broker",
            &unavailable,
            "Recover or delete them.",
        );
        push_finding(
            &mut self.warnings,
            "Queues that are paused on the old broker",
            &names(queues, |queue| queue.is_paused() && self.queues.contains(&queue.name)),
            "Their messages move only after `warren queues resume` there, and they are not paused here.",
        );
        push_finding(
            &mut self.differences,
            "Streams keep their offsets only if no client publishes to them here until the copy is complete",
            &Vec::from_iter(&self.streams),
            "Stop a stream's publishers, wait until `warren migrate status` shows 0 left, and then move them.",
        );
        push_finding(
            &mut self.differences,
            "Exclusive, server-named and federation queues do not move, nor do their messages",
            &names(queues, |queue| queue.role == Role::Private),
            "Their clients declare them again here.",
        );
        push_finding(
            &mut self.differences,
            "Internal queues with MQTT wills, unfinished QoS 2 publishes or other broker state do not move",
            &names(queues, |queue| {
                queue.role == Role::Internal && queue.has_messages() && !queue.name.is_mqtt_retained()
            }),
            "Let their clients disconnect cleanly before they move.",
        );
    }

    fn check_effective_settings(
        &mut self,
        checks: &Checks,
        old: &OldBroker,
        options: &Options,
    ) -> Result<(), Failure> {
        self.differences.extend(checks.differences());
        let (losses, fingerprints) = checks.losses(&BTreeSet::new());
        if options.accept_drops {
            self.warnings.extend(losses);
            self.accepted = fingerprints;
        } else {
            self.blockers.extend(losses.iter().map(|loss| format!("{loss} {DROPS_REMEDY}")));
        }
        let (queues, fingerprints) = checks.converting(&BTreeSet::new());
        if let Some(Conversion { finding, is_likely }) = Conversion::find(old, &queues, false)? {
            if is_likely && !options.accept_conversion { &mut self.blockers } else { &mut self.warnings }
                .push(finding);
            self.accepted.extend(fingerprints.into_iter().filter(|_| options.accept_conversion));
        }
        Ok(())
    }

    fn check_hash_exchanges(&mut self, api: &Api, old: &Inventory, options: &Options) -> Result<(), Failure> {
        let findings = if options.accept_key_moves { &mut self.warnings } else { &mut self.blockers };
        findings
            .extend(HashRings::read(options.hash_rings.as_deref())?.order(&mut self.definitions, |_| true)?);
        let local: Vec<Value> = api.get_as("/api/bindings")?;
        push_finding(
            findings,
            "Keys of these hash exchanges may move to other queues, because a bound queue does not move or the exchange already has bindings here",
            &hash_rings::with_other_destinations(&self.definitions, &old.bindings, &local),
            "Pass `--accept-key-moves`, and let their queues drain before their publishers move.",
        );
        Ok(())
    }

    /// Reports the queue settings that each broker enforces independently while a queue exists on both.
    fn check_queue_settings(&mut self) {
        let with = |kind, field: &str, keys: &[&str]| -> Vec<QueueName> {
            let is_set = |value: &Value| value != &Value::Bool(false);
            let has_key = |object: &&Value| {
                keys.iter().any(|key| object.get(field).and_then(|all| all.get(key)).is_some_and(is_set))
            };
            self.definitions_of_kind(kind)
                .filter(has_key)
                .map(|object| QueueName::of(object, "name"))
                .collect()
        };
        let mut limited: Vec<String> =
            with("queues", "arguments", &["x-message-ttl", "x-max-length", "x-max-length-bytes"])
                .iter()
                .map(ToString::to_string)
                .collect();
        let policies = with("policies", "definition", &["message-ttl", "max-length", "max-length-bytes"]);
        limited.extend(policies.iter().map(|policy| format!("policy {policy}")));
        let single_active = with("queues", "arguments", &["x-single-active-consumer"]);
        let auto_delete = self.definitions_of_kind("queues").filter(|queue| flag(queue, "auto_delete"));
        let auto_delete: Vec<_> = auto_delete.map(|queue| QueueName::of(queue, "name")).collect();
        let lines = &mut self.differences;
        push_finding(
            lines,
            "Message TTLs and length limits also apply to messages that wait here for a consumer to move",
            &limited,
            "Move these consumers before their publishers.",
        );
        push_finding(
            lines,
            "The old broker deletes an auto-delete queue, with its messages, when its last consumer or link disconnects",
            &auto_delete,
            "Move these publishers before their consumers.",
        );
        push_finding(
            lines,
            "Queues with a single active consumer can have one on each broker",
            &single_active,
            "Move all their consumers together.",
        );
    }

    fn check_deduplication(&mut self, old: &Inventory) {
        let deduplicates =
            |queue: &&Value| queue.get("arguments").is_some_and(|all| flag(all, "x-message-deduplication"));
        let queues: Vec<_> = self
            .definitions_of_kind("queues")
            .filter(deduplicates)
            .map(|queue| QueueName::of(queue, "name"))
            .collect();
        let mut plugins = old.nodes.iter().flat_map(|node| items(node, "enabled_plugins"));
        self.uses_deduplication_plugin = self.product != "Warren"
            && (!queues.is_empty() || plugins.any(|plugin| plugin == "rabbitmq_message_deduplication"));
        push_finding(
            &mut self.differences,
            "Deduplication does not compare messages across the two brokers",
            &queues,
            "Move their publishers together.",
        );
        if self.uses_deduplication_plugin {
            self.differences.push(
                "New queues on this cluster will deduplicate as RabbitMQ's plugin does, unless the global parameter \
                 default_deduplication_scope is already set."
                    .to_owned(),
            );
        }
    }

    /// Lists the users that the import makes administrators of this cluster.
    fn check_administrators(&mut self, local_users: &[Value]) {
        let existing = administrators(local_users.iter());
        let imported = administrators(self.definitions_of_kind("users"));
        let mut added: Vec<String> = imported.difference(&existing).cloned().collect();
        // A long list is truncated, and `guest` usually has its default password.
        added.sort_by_key(|name| name != "guest");
        push_finding(
            &mut self.warnings,
            "These users become administrators of this cluster, with their old passwords",
            &added,
            "Remove those that you do not need with `warren users delete`.",
        );
    }

    /// Lists the subscribers that miss messages during or after the migration.
    fn check_subscribers(&mut self, old: &Inventory) {
        let private: BTreeSet<&QueueName> =
            old.queues.iter().filter(|queue| queue.role == Role::Private).map(|queue| &queue.name).collect();
        let (mut live, mut events) = (BTreeSet::new(), BTreeSet::new());
        for binding in &old.bindings {
            let (source, destination) = (text(binding, "source"), QueueName::of(binding, "destination"));
            if EVENT_EXCHANGES.contains(&source) {
                events.insert(format!("{destination} on {source}"));
            } else if !source.is_empty() && private.contains(&destination) {
                live.insert(format!("{destination} on {source}"));
            }
        }
        push_finding(
            &mut self.differences,
            "Live subscribers with temporary queues receive only what is published on the broker that they are connected to",
            &Vec::from_iter(live),
            "Move them together with their publishers.",
        );
        push_finding(
            &mut self.differences,
            "Bindings to the event exchange and the log exchange are not imported",
            &Vec::from_iter(events),
            "Enable event_exchange and bind again after the migration. Warren has no log exchange.",
        );
    }

    fn check_broker(&mut self, old: &Inventory) {
        let mut plugins = BTreeSet::new();
        for node in &old.nodes {
            for alarm in ["mem_alarm", "disk_free_alarm"].into_iter().filter(|alarm| flag(node, alarm)) {
                let node = text(node, "name");
                self.differences
                    .push(format!("{node} has a resource alarm ({alarm}), which blocks its publishers."));
            }
            plugins.extend(items(node, "enabled_plugins").iter().filter_map(Value::as_str));
        }
        // RabbitMQ's HTTP API does not show whether there are retained messages.
        if self.product != "Warren"
            && (plugins.contains("rabbitmq_mqtt") || plugins.contains("rabbitmq_web_mqtt"))
        {
            self.differences.push("Retained MQTT messages move only for topics that a client subscribes to without wildcards, because RabbitMQ \
                 cannot list them. Name the other topics with `--retained-topics`.".to_owned());
        }
        let backends = plugins.iter().filter_map(|name| name.strip_prefix("rabbitmq_auth_backend_"));
        // Warren lists all of its built-in plugins as enabled.
        let is_used =
            |name: &str| old.configuration.as_ref().is_none_or(|settings| uses_backend(settings, name));
        push_finding(
            &mut self.differences,
            "The configuration of these authentication backends does not move",
            &backends.filter(|name| *name != "cache" && is_used(name)).collect::<Vec<_>>(),
            "Give this cluster the same auth_backends and backend keys before clients connect to it.",
        );
        plugins.retain(|name| !is_built_in(name) && !IRRELEVANT_PLUGINS.contains(name));
        push_finding(
            &mut self.differences,
            "Plugins that Warren does not support",
            &Vec::from_iter(plugins),
            "Check whether clients depend on them.",
        );
        if flag(&old.overview, "disable_stats") {
            self.differences.push(
                "The old broker's management statistics are disabled. `finish` needs them to verify that no clients \
                 or messages are left."
                    .to_owned(),
            );
        }
    }

    /// Checks that the links can connect to every virtual host that moves.
    fn check_access(&mut self, exported: &Value, only: Option<&str>, user: &str) {
        if let Some(only) = only
            && self.definitions_of_kind("vhosts").next().is_none()
        {
            self.blockers.push(format!("The old broker has no virtual host '{only}'."));
        }
        // The definitions do not show the permissions of a user from LDAP or another backend.
        if !items(exported, "users").iter().any(|one| text(one, "name") == user) {
            return;
        }
        let granted = items(exported, "permissions").iter().filter(|one| text(one, "user") == user);
        let granted: BTreeSet<&str> = granted.map(|one| text(one, "vhost")).collect();
        let vhosts: BTreeSet<&str> =
            self.queues.iter().chain(&self.streams).map(|queue| queue.vhost.as_str()).collect();
        let denied: Vec<_> = vhosts.difference(&granted).collect();
        let what = format!("User '{user}' has no permissions in these virtual hosts of the old broker");
        push_finding(&mut self.blockers, &what, &denied, "Grant them there.");
    }

    fn check_protocols(&mut self, clients: &[Client]) {
        let mut unsupported: BTreeMap<&str, Vec<&Client>> = BTreeMap::new();
        for client in clients.iter().filter(|client| !client.protocol.is_empty()) {
            if !["0-9", "AMQP", "MQTT", "STOMP", "stream"].iter().any(|known| client.protocol.contains(known))
            {
                unsupported.entry(&client.protocol).or_default().push(client);
            }
        }
        for (protocol, clients) in unsupported {
            let what = format!("Clients that use {protocol}");
            push_finding(&mut self.blockers, &what, &clients, "Warren does not support this protocol.");
        }
    }

    fn check_amqp10(&mut self, old: &Inventory) {
        let clients: Vec<_> = old.clients.iter().filter(|client| client.uses_amqp10()).collect();
        // The HTTP API does not show which addresses a client uses.
        let denies_v1 = |feature: &Value| {
            text(feature, "name") == "amqp_address_v1" && text(feature, "state") == "denied"
        };
        if !old.deprecated_features.iter().any(denies_v1) {
            push_finding(
                &mut self.differences,
                "These AMQP 1.0 clients may use version 1 addresses, such as /queue/NAME or a plain queue name",
                &clients,
                "If they do, set `amqp10_address_v1 = true` on every node before they move.",
            );
        }
    }

    /// Formats the plan as text.
    pub(super) fn describe(&self) -> String {
        let mut out = format!(
            "{} runs {} (RabbitMQ version {}) on {} node(s).\n\n\
             To migrate: {} queues with {} messages, {} streams, {} exchanges, {} bindings, {} users\n",
            escaped(&self.cluster),
            escaped(&self.product),
            escaped(&self.version),
            self.nodes,
            self.queues.len(),
            self.messages,
            self.streams.len(),
            self.definitions_of_kind("exchanges").count(),
            self.definitions_of_kind("bindings").count(),
            self.definitions_of_kind("users").count(),
        );
        for (heading, lines) in [
            ("Differs", &self.differences),
            ("Blocking issues", &self.blockers),
            ("Connected clients", &self.clients),
        ] {
            out += &format!(
                "\n{heading}:{}\n{}",
                if lines.is_empty() { " nothing" } else { "" },
                bullet_list(lines)
            );
        }
        out
    }
}

fn names(queues: &[Queue], is_wanted: impl Fn(&Queue) -> bool) -> Vec<&QueueName> {
    queues.iter().filter(|queue| is_wanted(queue)).map(|queue| &queue.name).collect()
}

/// Returns the names of the users that have the `administrator` tag.
fn administrators<'a>(users: impl Iterator<Item = &'a Value>) -> BTreeSet<String> {
    let is_administrator = |user: &&Value| users::tags(user).contains("administrator");
    users.filter(is_administrator).map(|user| text(user, "name").to_owned()).collect()
}

/// Whether Warren's effective configuration selects a backend, with a line such as `# auth_backends.1 = "ldap"`.
fn uses_backend(configuration: &str, backend: &str) -> bool {
    // `oauth` is another name of `oauth2`.
    let backend = backend.trim_end_matches('2');
    configuration.lines().filter_map(|line| line.split_once(" = ")).any(|(key, value)| {
        (key.contains("auth_backends.") || key.ends_with("cached_backend"))
            && value.split('"').nth(1).is_some_and(|name| name.contains(backend))
    })
}

/// Returns the name and process ID of each node. Names alone are not unique across clusters.
fn processes(nodes: &[Value]) -> BTreeSet<(&str, &str)> {
    nodes.iter().map(|node| (text(node, "name"), text(node, "os_pid"))).collect()
}

#[cfg(test)]
mod tests;
