//! Exports definitions.

use std::collections::{BTreeMap, BTreeSet};

use warren_api::{
    Binding, Definitions, ExchangeDefinition, Parameter, Policy, QueueDefinition, VhostDefinition,
};
use warren_broker::RABBITMQ_VERSION;
use warren_broker::admin::{BindingInfo, Hashing, is_internal_queue};
use warren_broker::interfaces::links::is_shovel_queue;

use super::document::belongs_to_client;
use super::hashing::order_by_ring;
use super::round_trip::{encode_if_lossy, keep_classic};
use super::{STRICT, is_system_exchange};
use crate::api::ApiRequest;
use crate::api::access::permissions::describe_permission;
use crate::api::access::topic_permissions::describe_topic_permission;
use crate::api::bindings::describe_route;
use crate::api::limits::describe_vhost_limits;
use crate::api::policies::describe_policy;
use crate::api::queues::alter::describe_old_declarations;
use crate::api::vhosts::describe_metadata;
use crate::error::ApiError;
use crate::field_table;
use crate::queue_type::queue_type;
use crate::response::reply::{Deferred, Reply, to_value};

impl ApiRequest<'_> {
    /// Exports all definitions, or those of one virtual host. A single-vhost export omits the vhost's name.
    pub(crate) fn definitions(&self, vhost: Option<&str>) -> Result<Reply, ApiError> {
        self.caller.require_administrator()?;
        let mut definitions = match vhost {
            Some(vhost) => {
                self.caller.require_vhost(self.admin, vhost).map(|()| self.single_vhost_definitions(vhost))?
            }
            None => self.cluster_definitions(),
        };
        definitions.rabbit_version = RABBITMQ_VERSION.into();
        definitions.rabbitmq_version = RABBITMQ_VERSION.into();
        definitions.product_name = "Warren".into();
        definitions.product_version = self.admin.version().into();

        let is_scoped = vhost.is_some();
        let exported = move |vhost: &str| if is_scoped { String::new() } else { vhost.to_owned() };
        let mut parameters = self.vhost_parameters(vhost);
        self.export_link_owners(&mut parameters);
        definitions.parameters = parameters
            .into_iter()
            .map(|parameter| Parameter { vhost: exported(&parameter.vhost), ..parameter })
            .collect();
        let policies = self.admin.policies(vhost, false);
        definitions.policies = policies
            .iter()
            .map(|policy| Policy { vhost: exported(&policy.vhost), ..describe_policy(policy) })
            .collect();

        let (reader, exchanges) = (self.admin.reader(), self.admin.exchanges(vhost));
        let vhost = vhost.map(str::to_owned);
        let vhosts = vhost.clone().map_or_else(|| self.admin.vhosts(), |vhost| vec![vhost]);
        let default_types: BTreeMap<String, String> = vhosts
            .into_iter()
            .filter_map(|name| {
                self.admin.vhost_metadata(&name).map(|metadata| (name, metadata.default_queue_type))
            })
            .collect();
        let is_strict = self.flag(STRICT);
        // Defer building these lists, because they can be very long.
        let build = move || {
            let bindings = reader.bindings(vhost.as_deref());
            let specs = reader.queue_specs(vhost.as_deref());
            // Internal queues hold state, not definitions. Importing a stale MQTT timer would end a session.
            let shared: Vec<_> = specs
                .iter()
                .filter(|spec| spec.exclusive.is_none() && !is_internal_queue(&spec.name))
                // No shovel would consume from the imported copy of its queue, which would grow without limit.
                .filter(|spec| !is_shovel_queue(&spec.name, &spec.arguments))
                .filter(|spec| !(is_strict && belongs_to_client(spec)))
                .collect();
            definitions.queues.extend(shared.iter().map(|spec| QueueDefinition {
                vhost: exported(&spec.vhost),
                name: spec.name.to_string(),
                kind: queue_type(spec),
                durable: spec.durable,
                auto_delete: spec.auto_delete,
                old_declarations: describe_old_declarations(&reader.old_declarations(spec.id)),
                arguments: {
                    // RabbitMQ and earlier releases ignore `type` in an import.
                    let mut arguments = (*spec.arguments).clone();
                    keep_classic(default_types.get(&*spec.vhost).map_or("", String::as_str), &mut arguments);
                    field_table::to_map(&arguments)
                },
            }));
            let declared = exchanges.iter().filter(|exchange| !is_system_exchange(&exchange.name));
            definitions.exchanges.extend(declared.map(|exchange| ExchangeDefinition {
                vhost: exported(&exchange.vhost),
                name: exchange.name.clone(),
                kind: exchange.kind.clone(),
                durable: exchange.durable,
                auto_delete: exchange.auto_delete,
                internal: exchange.internal,
                arguments: field_table::to_map(&exchange.arguments),
                legacy_queue_ids: match &exchange.hashing {
                    Some(Hashing::Legacy { queue_ids }) => Some(queue_ids.clone()),
                    Some(Hashing::RabbitMq { .. }) | None => None,
                },
            }));
            // The lists are not read atomically, and a binding without both of its ends could not be imported.
            let queues: BTreeSet<_> = shared.iter().map(|spec| (&*spec.vhost, &*spec.name)).collect();
            let sources: BTreeMap<_, _> =
                exchanges.iter().map(|one| ((&*one.vhost, &*one.name), one)).collect();
            let exchanges: BTreeSet<_> = sources.keys().copied().collect();
            let is_exported = |binding: &&BindingInfo| {
                let destinations = if binding.to_queue { &queues } else { &exchanges };
                !binding.source.is_empty()
                    && exchanges.contains(&(&*binding.vhost, &*binding.source))
                    && destinations.contains(&(&*binding.vhost, &*binding.destination))
            };
            let describe = |binding: &BindingInfo| Binding {
                vhost: exported(&binding.vhost),
                encoded_arguments: encode_if_lossy(&binding.arguments),
                ..describe_route(binding)
            };
            for group in
                bindings.chunk_by(|one, next| (&one.vhost, &one.source) == (&next.vhost, &next.source))
            {
                let mut described: Vec<Binding> = group.iter().filter(is_exported).map(describe).collect();
                if let Some(source) =
                    group.first().and_then(|first| sources.get(&(&*first.vhost, &*first.source)))
                {
                    order_by_ring(source, &mut described);
                }
                definitions.bindings.append(&mut described);
            }
            to_value(&definitions)
        };
        Ok(Reply::DeferredDocument(Deferred::new(build)))
    }

    /// Returns the definitions that appear only in a cluster-wide export.
    fn cluster_definitions(&self) -> Definitions {
        let name = self.admin.cluster_name();
        Definitions {
            rabbitmq_definition_format: "cluster".into(),
            explanation: format!("Definitions of cluster '{name}'"),
            original_cluster_name: Some(name),
            users: Some(self.admin.users().iter().map(|user| self.describe_user(user)).collect()),
            vhosts: Some(self.admin.vhosts().into_iter().map(|name| self.vhost_definition(name)).collect()),
            permissions: Some(self.admin.permissions().iter().map(describe_permission).collect()),
            topic_permissions: Some(
                self.admin.topic_permissions().iter().map(describe_topic_permission).collect(),
            ),
            global_parameters: Some(self.all_global_parameters()),
            ..Definitions::default()
        }
    }

    fn single_vhost_definitions(&self, name: &str) -> Definitions {
        let vhost = self.vhost_definition(name.to_owned());
        Definitions {
            rabbitmq_definition_format: "single_virtual_host".into(),
            explanation: format!("Definitions of virtual host '{name}'"),
            original_vhost_name: Some(vhost.name),
            description: Some(vhost.description),
            metadata: Some(vhost.metadata),
            limits: Some(vhost.limits),
            ..Definitions::default()
        }
    }

    fn vhost_definition(&self, name: String) -> VhostDefinition {
        let mut metadata = self.admin.vhost_metadata(&name).unwrap_or_default();
        let has_no_type = metadata.default_queue_type.is_empty();
        if has_no_type {
            metadata.default_queue_type = "classic".into();
        }
        VhostDefinition {
            inherits_queue_type: has_no_type,
            limits: describe_vhost_limits(self.admin.vhost_limits(&name)),
            name,
            metadata: describe_metadata(&metadata),
            description: metadata.description,
            tags: metadata.tags,
            protected_from_deletion: metadata.protected,
            tracing: metadata.traced,
        }
    }
}
