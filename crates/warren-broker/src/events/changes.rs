//! Builds the events for a change to the catalogue.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};
use warren_catalogue::{
    AWAITS_BACKLOG, Catalogue, ExchangeRecord, ParameterRecord, PolicyRecord, UserLimits, UserRecord,
    VhostLimits, erlang_term,
};
use warren_proto::catalogue::Command;
use warren_types::{AMQPValue, FieldTable, NodeId, QueueHost, QueueSpec};

use super::cascade::{Candidates, binding_event, queue_event};
use super::connection::pid;
use super::event::{Event, text};
use super::redact;
use crate::cluster::Cluster;

/// The name prefix of the global parameters in which the broker keeps its own state.
const INTERNAL_PARAMETER_PREFIX: &str = "internal";
const QUEUE_TYPE: &str = "x-queue-type";

/// A command that is about to be applied, with the parts of the current state that its events depend on.
pub(super) struct PendingChange<'a> {
    command: &'a Command,
    /// The events that are known in advance. They lack only the user.
    events: Vec<Event>,
    deletions: Candidates,
    changed_policies: BTreeSet<(&'a str, bool, &'a str)>,
    /// Each queue that a changed policy may affect, whether that is an operator policy, and its current one of that kind.
    policies: Vec<(Arc<QueueSpec>, bool, Option<String>)>,
}

impl<'a> PendingChange<'a> {
    pub(super) fn new(catalogue: &Catalogue, command: &'a Command) -> Self {
        let changed_policies = changed_policies(catalogue, command);
        let kinds: BTreeSet<_> =
            changed_policies.iter().map(|&(vhost, operator, _)| (vhost, operator)).collect();
        let queues = catalogue.queues_under_changed_policies(command);
        let policies = kinds.into_iter().flat_map(|(vhost, operator)| {
            let with_policy = move |spec: &&Arc<QueueSpec>| {
                (Arc::clone(spec), operator, policy_of(catalogue, spec, operator).map(str::to_owned))
            };
            queues.iter().filter(move |spec| *spec.vhost == *vhost).map(with_policy)
        });
        Self {
            command,
            events: direct_events(catalogue, command),
            deletions: Candidates::of(catalogue, command),
            changed_policies,
            policies: policies.collect(),
        }
    }

    /// Returns the events, given that the command has changed the catalogue.
    pub(super) fn into_events(self, cluster: &Cluster, catalogue: &Catalogue, user: &str) -> Vec<Event> {
        let mut own = self.queue_policy_events(catalogue);
        own.extend(self.events);
        match self.command {
            Command::DeclareQueue(declare) => {
                let spec = catalogue.queue(&declare.vhost, &declare.name);
                own.extend(spec.and_then(|spec| queue_created(cluster, catalogue, spec)));
            }
            Command::CreateVhost { name } => {
                own.extend(
                    catalogue.exchanges(name).map(|exchange| exchange_created(catalogue, name, exchange)),
                );
                own.extend(vhost_event("vhost.created", cluster, catalogue, name));
            }
            Command::SetVhostMetadata { vhost, .. } => {
                let event = vhost_event("vhost.updated", cluster, catalogue, vhost);
                let is_protected = catalogue.vhost_metadata(vhost).is_some_and(|metadata| metadata.protected);
                own.extend(event.map(|event| event.flag("deletion_protection", is_protected)));
            }
            _ => {}
        }
        let own = own.into_iter().map(|event| event.by(user));
        let deletions = self.deletions.into_events(catalogue, self.command, user);
        match self.command {
            Command::DeleteVhost { .. } => deletions.into_iter().chain(own).collect(),
            _ => own.chain(deletions).collect(),
        }
    }

    fn queue_policy_events(&self, catalogue: &Catalogue) -> Vec<Event> {
        let events = self.policies.iter().filter_map(|(spec, operator, before)| {
            let (vhost, operator) = (&*spec.vhost, *operator);
            let now = policy_of(catalogue, spec, operator);
            let has_changed = |name| self.changed_policies.contains(&(vhost, operator, name));
            if now == before.as_deref() && !now.is_some_and(has_changed) {
                return None;
            }
            // The queue may still have a policy of the other kind.
            let find = |operator| catalogue.policy(vhost, operator, policy_of(catalogue, spec, operator)?);
            match find(operator).or_else(|| find(!operator)) {
                Some(policy) => Some(with_policy(queue_event("queue.policy.updated", spec)?, policy)),
                None => queue_event("queue.policy.cleared", spec),
            }
        });
        events.collect()
    }
}

/// Returns the events that follow from the command and the state before it.
fn direct_events(catalogue: &Catalogue, command: &Command) -> Vec<Event> {
    match command {
        Command::DeclareExchange { vhost, exchange } => vec![exchange_created(catalogue, vhost, exchange)],
        Command::Bind(binding) => Vec::from_iter(binding_event("binding.created", binding)),
        Command::Unbind(binding) => Vec::from_iter(binding_event("binding.deleted", binding)),
        Command::DeleteVhost { name } => vhost_deleted(catalogue, name),
        Command::PutUser(user) => user_events(catalogue.user(&user.name), user),
        Command::DeleteUser { name } => vec![Event::new("user.deleted").text("name", name)],
        Command::SetPermissions(record) => {
            let event = permission_event("permission.created", &record.vhost, &record.user);
            let event = event.text("configure", &record.configure);
            vec![event.text("write", &record.write).text("read", &record.read)]
        }
        Command::ClearPermissions { user, vhost } => {
            vec![permission_event("permission.deleted", vhost, user)]
        }
        Command::SetTopicPermissions(record) => {
            let event = permission_event("topic.permission.created", &record.vhost, &record.user);
            let event = event.text("exchange", &record.exchange);
            vec![event.text("write", &record.write).text("read", &record.read)]
        }
        Command::ClearTopicPermissions { user, vhost, .. } => {
            vec![permission_event("topic.permission.deleted", vhost, user)]
        }
        Command::SetPolicy(_) | Command::SetPolicies(_) => {
            new_policies(catalogue, command).flat_map(policy_set).collect()
        }
        Command::ClearPolicy { vhost, name, operator } => policy_cleared(vhost, name, *operator),
        Command::SetVhostLimits { vhost, limits } => vhost_limits_events(vhost, *limits),
        Command::SetUserLimits { user, limits } => vec![user_limits_event(user, *limits)],
        Command::SetParameter(ParameterRecord { vhost, component, name, value }) => {
            let value: Value = serde_json::from_str(value).unwrap_or_default();
            let event = parameter_event("parameter.set", vhost.as_deref(), component, name);
            Vec::from_iter(event.map(|event| event.json("value", &value)))
        }
        Command::ClearParameter { vhost, component, name } => {
            Vec::from_iter(parameter_event("parameter.cleared", vhost.as_deref(), component, name))
        }
        // These commands have no events, or their events depend on the state after them.
        Command::DeclareQueue(_)
        | Command::DeleteQueue { .. }
        | Command::ForgetQueues(_)
        | Command::AlterQueue(_)
        | Command::RecordDeclarationUses(_)
        | Command::RecordSeenQueues(_)
        | Command::SetCopies { .. }
        | Command::SetQueueCopies(_)
        | Command::ApproveOlderRequests
        | Command::RecordPlacement(_)
        | Command::AdoptQueues { .. }
        | Command::RecordOldPasswordLogin { .. }
        | Command::DeleteExchange { .. }
        | Command::ReleaseOwner { .. }
        | Command::CreateVhost { .. }
        | Command::SetVhostMetadata { .. }
        | Command::Form(_)
        | Command::NodeUp(_)
        | Command::AddNode(_)
        | Command::RemoveNode { .. }
        | Command::SetDuty { .. }
        | Command::SetShardReplicas(_)
        | Command::AddShards(_)
        | Command::SetShardRecovery(_)
        | Command::Standby(_)
        | Command::Conditional { .. }
        | Command::MoveTransient { .. } => Vec::new(),
    }
}

fn queue_created(cluster: &Cluster, catalogue: &Catalogue, spec: &QueueSpec) -> Option<Event> {
    let name_of = |node: NodeId| catalogue.node(node).map(|node| &node.name);
    let members = match spec.host {
        QueueHost::Node(node, _) => vec![node],
        QueueHost::Shard(shard) => {
            catalogue.shard(shard).map(|shard| shard.replicas.clone()).unwrap_or_default()
        }
    };
    let owner = spec
        .exclusive
        .and_then(|owner| Some(pid(name_of(owner.node)?, owner.incarnation, owner.connection, 0)));
    let mut arguments = (*spec.arguments).clone();
    if !arguments.contains_key(QUEUE_TYPE) {
        arguments.insert(QUEUE_TYPE.into(), text("classic"));
    }
    let event = queue_event("queue.created", spec)?
        .flag("durable", spec.durable)
        .flag("auto_delete", spec.auto_delete)
        .flag("exclusive", spec.exclusive.is_some())
        .text("owner_pid", &owner.unwrap_or_default())
        .arguments("arguments", &arguments)
        .text("leader", cluster.queue_leader(spec.host).and_then(name_of).map_or("", String::as_str))
        .texts("members", members.into_iter().filter_map(name_of));
    Some(event)
}

fn exchange_created(catalogue: &Catalogue, vhost: &str, exchange: &ExchangeRecord) -> Event {
    Event::new("exchange.created")
        .about(vhost, &exchange.name)
        .text("type", exchange.kind.as_str())
        .flag("durable", exchange.durable)
        .flag("auto_delete", exchange.auto_delete)
        .flag("internal", exchange.internal)
        .arguments("arguments", &exchange.arguments)
        .text("policy", catalogue.exchange_policy(vhost, &exchange.name).policy.unwrap_or_default())
}

fn vhost_event(key: &'static str, cluster: &Cluster, catalogue: &Catalogue, name: &str) -> Option<Event> {
    let metadata = catalogue.vhost_metadata(name)?;
    let queue_type = match metadata.default_queue_type.as_str() {
        "" => cluster.config().default_queue_type.unwrap_or("classic"),
        own => own,
    };
    let state = |node| if cluster.is_reachable(node) { "running" } else { "nodedown" };
    let nodes = catalogue.nodes().map(|node| (node.name.clone(), Value::from(state(node.id))));
    let summary = format!(
        "#{{description => {},tags => [{}],default_queue_type => <<\"{queue_type}\">>}}",
        erlang_term(&text(&metadata.description)),
        metadata.tags.join(",")
    );
    let event = Event::new(key)
        .text("name", name)
        .text("description", &metadata.description)
        .texts("tags", &metadata.tags)
        .text("default_queue_type", queue_type)
        .text("metadata", &summary)
        .flag("protected_from_deletion", metadata.protected)
        .flag("tracing", metadata.traced)
        .json("cluster_state", &Value::Object(nodes.collect()));
    Some(event)
}

/// Returns the events for a virtual host and its settings. [`Candidates`] covers its queues and exchanges.
fn vhost_deleted(catalogue: &Catalogue, vhost: &str) -> Vec<Event> {
    let mut events = Vec::new();
    let topics = catalogue.topic_permissions().filter(|record| record.vhost == vhost);
    events.extend(topics.map(|record| permission_event("topic.permission.deleted", vhost, &record.user)));
    let permissions = catalogue.permissions().filter(|record| record.vhost == vhost);
    events.extend(permissions.map(|record| permission_event("permission.deleted", vhost, &record.user)));
    for record in catalogue.parameters().filter(|record| record.vhost.as_deref() == Some(vhost)) {
        events.extend(parameter_event("parameter.cleared", Some(vhost), &record.component, &record.name));
    }
    if catalogue.vhost_limits(vhost) != VhostLimits::default() {
        events.extend(vhost_limits_events(vhost, VhostLimits::default()));
    }
    for policy in catalogue.policies(vhost, false).chain(catalogue.policies(vhost, true)) {
        events.extend(policy_cleared(vhost, &policy.name, policy.operator));
    }
    events.push(Event::new("vhost.deleted").text("name", vhost));
    events
}

fn user_events(before: Option<&UserRecord>, now: &UserRecord) -> Vec<Event> {
    let event = |key| Event::new(key).text("name", &now.name);
    let mut events = match before {
        None => vec![event("user.created")],
        Some(before) if before.password_hash == now.password_hash => Vec::new(),
        Some(_) if now.password_hash.is_empty() => vec![event("user.password.cleared")],
        Some(_) => vec![event("user.password.changed")],
    };
    if before.map_or(&[][..], |before| &before.tags) != now.tags {
        events.push(event("user.tags.set").texts("tags", &now.tags));
    }
    events
}

fn permission_event(key: &'static str, vhost: &str, user: &str) -> Event {
    Event::new(key).text("user", user).text("vhost", vhost)
}

fn new_policies<'a>(catalogue: &Catalogue, command: &'a Command) -> impl Iterator<Item = &'a PolicyRecord> {
    command.policies().iter().filter(|policy| catalogue.policy_replaced_by(policy) != Some(policy))
}

/// Returns each policy that a command changes: its virtual host, whether it is an operator policy, and its name.
fn changed_policies<'a>(catalogue: &Catalogue, command: &'a Command) -> BTreeSet<(&'a str, bool, &'a str)> {
    match command {
        Command::ClearPolicy { vhost, name, operator } => [(vhost.as_str(), *operator, name.as_str())].into(),
        _ => new_policies(catalogue, command)
            .map(|one| (one.vhost.as_str(), one.operator, one.name.as_str()))
            .collect(),
    }
}

fn policy_of<'a>(catalogue: &'a Catalogue, spec: &QueueSpec, operator: bool) -> Option<&'a str> {
    let effective = catalogue.queue_policy(spec);
    if operator { effective.operator_policy } else { effective.policy }
}

fn policy_fields(policy: &PolicyRecord) -> [(&'static str, AMQPValue); 4] {
    [
        ("pattern", text(&policy.pattern)),
        ("definition", AMQPValue::FieldTable(redact::table(&policy.definition))),
        ("priority", AMQPValue::LongLongInt(policy.priority)),
        ("apply-to", text(policy.apply_to.as_str())),
    ]
}

fn with_policy(event: Event, policy: &PolicyRecord) -> Event {
    policy_fields(policy).into_iter().fold(event, |event, (name, value)| event.value(name, value))
}

/// RabbitMQ stores operator policies and limits as parameters, so they have parameter events too.
fn policy_set(policy: &PolicyRecord) -> Vec<Event> {
    let mut events = Vec::new();
    if policy.operator {
        let mut value = FieldTable::default();
        for (name, field) in policy_fields(policy) {
            value.insert(name.into(), field);
        }
        let event = parameter_event("parameter.set", Some(&policy.vhost), "operator_policy", &policy.name);
        events.extend(event.map(|event| event.value("value", AMQPValue::FieldTable(value))));
    }
    events.push(with_policy(Event::new("policy.set").about(&policy.vhost, &policy.name), policy));
    events
}

fn policy_cleared(vhost: &str, name: &str, operator: bool) -> Vec<Event> {
    if !operator {
        return vec![Event::new("policy.cleared").about(vhost, name)];
    }
    let parameter = parameter_event("parameter.cleared", Some(vhost), "operator_policy", name);
    parameter.into_iter().chain([Event::new("operator.policy.cleared").about(vhost, name)]).collect()
}

fn vhost_limits_events(vhost: &str, limits: VhostLimits) -> Vec<Event> {
    let parameter = |key| parameter_event(key, Some(vhost), "vhost-limits", "limits");
    if limits == VhostLimits::default() {
        let cleared = Event::new("vhost.limits.cleared").about(vhost, "limits");
        return parameter("parameter.cleared").into_iter().chain([cleared]).collect();
    }
    let limits = [
        ("max-connections", limits.max_connections),
        ("max-queues", limits.max_queues),
        ("max-bytes", limits.max_bytes),
        ("max-publish-rate", limits.max_publish_rate),
    ];
    let value = limits.iter().filter_map(|(name, limit)| Some(((*name).to_owned(), json!((*limit)?))));
    let parameter =
        parameter("parameter.set").map(|event| event.json("value", &Value::Object(value.collect())));
    parameter
        .into_iter()
        .chain([with_limits(Event::new("vhost.limits.set").about(vhost, "limits"), limits)])
        .collect()
}

fn user_limits_event(user: &str, limits: UserLimits) -> Event {
    let key = if limits == UserLimits::default() { "user.limits.cleared" } else { "user.limits.set" };
    let limits = [("max-connections", limits.max_connections), ("max-channels", limits.max_channels)];
    with_limits(Event::new(key).text("name", "limits").text("username", user), limits)
}

fn with_limits<const N: usize>(event: Event, limits: [(&str, Option<u64>); N]) -> Event {
    limits
        .into_iter()
        .fold(event, |event, (name, limit)| event.optional(limit, |event, limit| event.number(name, limit)))
}

/// Returns `None` for the parameters in which the broker keeps its own state.
fn parameter_event(key: &'static str, vhost: Option<&str>, component: &str, name: &str) -> Option<Event> {
    match vhost {
        Some(_) if component == AWAITS_BACKLOG => None,
        Some(vhost) => Some(Event::new(key).about(vhost, name).text("component", component)),
        None if name.starts_with(INTERNAL_PARAMETER_PREFIX) => None,
        None => Some(Event::new(key).text("name", name).text("component", "global")),
    }
}
