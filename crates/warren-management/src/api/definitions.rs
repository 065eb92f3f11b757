//! Imports and exports definitions in RabbitMQ's format.
//!
//! An import validates the whole document before it changes anything. It keeps existing exchanges, queues and
//! bindings, overwrites users, permissions and policies, and deletes nothing. It is therefore idempotent.

#![expect(
    clippy::significant_drop_in_scrutinee,
    reason = "an `Object` may hold a memory permit, which is no lock"
)]

mod apply;
mod check;
mod commands;
mod dangling;
mod document;
mod errors;
mod execute;
mod export;
mod hashing;
mod pipeline;
mod rabbitmq3;
mod round_trip;
pub(crate) mod startup;

use std::collections::{BTreeMap, BTreeSet};

use warren_api::{DryRunResult, ImportResult};
use warren_broker::admin::{
    BindingInfo, ExchangeInfo, OldDeclaration, ParameterRecord, Password, PermissionInfo, PolicyInfo,
    TopicPermissionRecord, UserInfo, UserLimits, VhostLimits, VhostMetadata, is_internal_queue,
};
use warren_broker::interfaces::links::LinkAdmin;
use warren_types::FieldTable;

pub(super) use self::dangling::SKIP_DANGLING;
use self::round_trip::{Exporter, Occasion, binding_arguments, without_implied_type};
use super::access::users::{read_password, tags};
use super::exchanges::read_exchange;
use super::limits::{read_user_limits, read_vhost_limits};
use super::links::owners;
use super::parameters::{Kind, OPERATOR_POLICY, check_global, check_link, is_internal, kind_of, record};
use super::policies::read_policy;
use super::queues::alter::read_old_declarations;
use super::vhosts::read_metadata;
use super::{ApiRequest, check_name};
use crate::error::ApiError;
use crate::request::body::Object;
use crate::response::reply::Reply;

/// The prefix of names that are reserved for the broker.
const RESERVED_PREFIX: &str = "amq.";
/// The query parameter with which Warren's own commands and the management UI use RabbitMQ's routes.
const STRICT: &str = "strict";

/// One step of an import, which creates or updates one object.
enum Step {
    User {
        name: String,
        password: Password,
        tags: Vec<String>,
        limits: Option<UserLimits>,
    },
    /// A virtual host. Its declared metadata is merged with any existing metadata.
    Vhost {
        name: String,
        declared: Object,
        limits: Option<VhostLimits>,
    },
    Permission(PermissionInfo),
    Exchange(ExchangeInfo),
    TopicPermission(TopicPermissionRecord),
    Parameter(ParameterRecord),
    VhostLimits {
        vhost: String,
        limits: VhostLimits,
    },
    Policy(PolicyInfo),
    Queue {
        vhost: String,
        name: String,
        durable: bool,
        auto_delete: bool,
        arguments: FieldTable,
        /// Whether Warren has exported the queue as a classic queue.
        was_classic: bool,
        old_declarations: Vec<OldDeclaration>,
    },
    Binding(BindingInfo),
    /// Takes a binding's destination out of the ring of a new consistent hash exchange.
    LeaveRing(BindingInfo),
}

impl ApiRequest<'_> {
    /// Imports the definitions of the whole cluster, or of one virtual host.
    pub(crate) async fn import(&self, vhost: Option<&str>) -> Result<Reply, ApiError> {
        let is_dry_run = self.flag("dry_run") && !self.is_preview();
        match (self.flag(STRICT), is_dry_run) {
            (true, true) => {
                Err(ApiError::BadRequest("strict and dry_run conflict; request a preview".to_owned()))
            }
            (true, false) => self.import_strictly(vhost).await,
            (false, _) => {
                let import = self.import_on(Occasion::Request, vhost);
                self.planned_if_asked(|| self.plan_tolerant_import(vhost), import).await
            }
        }
    }

    async fn import_on(&self, occasion: Occasion, vhost: Option<&str>) -> Result<Reply, ApiError> {
        let (steps, exceeded_limits) = self.plan_import(occasion, vhost).await?;
        if self.flag("dry_run") {
            let result = DryRunResult { dry_run: true, objects: steps.len() as u64 };
            return Ok(Reply::document(&ImportResult::DryRun(result)));
        }
        let commands = self.commands_of(&steps)?;
        self.with_report("import definitions", commands, self.run_import(steps, exceeded_limits, vhost)).await
    }

    /// Validates the document. Returns its steps, and those that set the queue limits which its queues exceed.
    async fn plan_import(
        &self,
        occasion: Occasion,
        vhost: Option<&str>,
    ) -> Result<(Vec<Step>, Vec<Step>), ApiError> {
        self.caller.require_administrator()?;
        if let Some(vhost) = vhost {
            self.require_parent_vhost(vhost)?;
        }
        let mut steps = read(self.links, self.body, vhost)
            .map_err(|first| errors::all(self.links, self.body, vhost, first))?;
        let missing = self.missing_fields(vhost);
        match occasion {
            Occasion::Request if !missing.is_empty() => return Err(errors::combine(missing)),
            // The restart may be an upgrade from a release that has accepted the file.
            Occasion::Request | Occasion::Startup => {
                for error in missing {
                    tracing::warn!(error, "using a default for a field that the definitions lack");
                }
            }
        }
        self.keep_policy_reach(occasion, &mut steps);
        self.keep_queue_types(&mut steps)?;
        let exceeded_limits = Exporter::of(self.body).lift_exceeded_limits(&mut steps);
        self.check_steps(&steps)?;
        self.check_bindings(&mut steps)?;
        self.skip_unchanged(&mut steps)?;
        let owners = self.named_owners(vhost);
        for step in &steps {
            if let Step::Parameter(record) = step {
                self.authorize_import(record, &owners).await?;
            }
        }
        Ok((steps, exceeded_limits))
    }

    /// Removes the users and permissions that would not change, so that the audit log shows only real
    /// changes.
    ///
    /// # Errors
    /// Returns 400 if the import would change a protected user.
    fn skip_unchanged(&self, steps: &mut Vec<Step>) -> Result<(), ApiError> {
        let users: BTreeMap<String, UserInfo> =
            self.admin.users().into_iter().map(|user| (user.name.clone(), user)).collect();
        let permissions: BTreeSet<[String; 5]> =
            self.admin.permissions().into_iter().map(permission_key).collect();
        let mut refused = None;
        steps.retain(|step| match step {
            Step::User { name, password, tags, limits } => {
                let Some(user) = users.get(name) else { return true };
                let is_unchanged = self.is_unchanged(user, password, tags, *limits);
                !is_unchanged.unwrap_or_else(|error| {
                    refused.get_or_insert(error);
                    false
                })
            }
            Step::Permission(permission) => !permissions.contains(&permission_key(permission.clone())),
            _ => true,
        });
        refused.map_or(Ok(()), Err)
    }
}

fn permission_key(permission: PermissionInfo) -> [String; 5] {
    let PermissionInfo { user, vhost, configure, write, read } = permission;
    [user, vhost, configure, write, read]
}

fn is_system_exchange(exchange: &str) -> bool {
    exchange.is_empty() || exchange.starts_with(RESERVED_PREFIX)
}

/// Validates a definitions document, using only the checks that do not need a running cluster.
///
/// # Errors
/// Returns 400 with a list of all errors.
pub(super) fn validate(links: &dyn LinkAdmin, document: &Object) -> Result<(), ApiError> {
    read(links, document, None).map(drop).map_err(|first| errors::all(links, document, None, first))
}

/// Returns the policies and operator policies that an import of the document would set.
pub(super) fn policies_in(links: &dyn LinkAdmin, document: &Object) -> Result<Vec<PolicyInfo>, ApiError> {
    Ok(policies_of(&read(links, document, None)?))
}

fn policies_of(steps: &[Step]) -> Vec<PolicyInfo> {
    steps
        .iter()
        .filter_map(|step| if let Step::Policy(one) = step { Some(one.clone()) } else { None })
        .collect()
}

/// Parses a definitions document into import steps.
///
/// # Errors
/// Returns 400 for the first error.
fn read(links: &dyn LinkAdmin, document: &Object, vhost: Option<&str>) -> Result<Vec<Step>, ApiError> {
    let (mut steps, exporter) = (Vec::new(), Exporter::of(document));
    if vhost.is_none() {
        for user in items(document, "users")? {
            steps.push(Step::User {
                name: required_field(&user, "users", "name")?,
                password: read_password(&user)?,
                tags: tags(user.get("tags"))?,
                limits: user.get("limits").map(read_user_limits).transpose()?,
            });
        }
        for vhost in items(document, "vhosts")? {
            let name = required_field(&vhost, "vhosts", "name")?;
            check_name("vhost name", &name)?;
            // Reject invalid metadata before anything is changed.
            read_metadata(&vhost, VhostMetadata::default())?;
            let limits = vhost.get("limits").map(read_vhost_limits).transpose()?;
            steps.push(Step::Vhost { name, declared: without_implied_type(vhost), limits });
        }
        for permission in items(document, "permissions")? {
            let field = |key: &str| required_field(&permission, "permissions", key);
            steps.push(Step::Permission(PermissionInfo {
                user: field("user")?,
                vhost: field("vhost")?,
                configure: field("configure")?,
                write: field("write")?,
                read: field("read")?,
            }));
        }
    }
    let vhost_of = |item: &Object, list: &str| match vhost {
        Some(vhost) => Ok(vhost.to_owned()),
        None => required_field(item, list, "vhost"),
    };
    for exchange in items(document, "exchanges")? {
        let name = required_field(&exchange, "exchanges", "name")?;
        if is_system_exchange(&name) {
            tracing::warn!(exchange = name, "skipping a system exchange in the definitions");
            continue;
        }
        let info = read_exchange(&exchange, &vhost_of(&exchange, "exchanges")?, &name, true)?;
        steps.push(Step::Exchange(ExchangeInfo { hashing: hashing::read(&exchange, exporter)?, ..info }));
    }
    if vhost.is_none() {
        for topic in items(document, "topic_permissions")? {
            let field = |key: &str| required_field(&topic, "topic_permissions", key);
            steps.push(Step::TopicPermission(TopicPermissionRecord {
                user: field("user")?,
                vhost: field("vhost")?,
                exchange: field("exchange")?,
                write: field("write")?,
                read: field("read")?,
            }));
        }
        for parameter in items(document, "global_parameters")? {
            let name = required_field(&parameter, "global_parameters", "name")?;
            if is_internal(&name) {
                // RabbitMQ exports its internal parameters, which are meaningless in another cluster.
                tracing::debug!(name, "skipping an internal parameter in the definitions");
                continue;
            }
            let value = parameter.get("value").cloned().unwrap_or_default();
            check_global(&name, &value)?;
            steps.push(Step::Parameter(record(None, "", &name, &value)));
        }
    }
    for policy in items(document, "policies")? {
        let (name, vhost) = (required_field(&policy, "policies", "name")?, vhost_of(&policy, "policies")?);
        steps.push(Step::Policy(PolicyInfo {
            has_legacy_reach: exporter.has_legacy_reach(&policy)?,
            ..read_policy(&policy, &vhost, &name, false)?
        }));
    }
    for parameter in items(document, "parameters")? {
        let field = |key: &str| required_field(&parameter, "parameters", key);
        let (component, name) = (field("component")?, field("name")?);
        let vhost = vhost_of(&parameter, "parameters")?;
        let value = parameter.get("value").cloned().unwrap_or_default();
        if component == OPERATOR_POLICY {
            let policy = value.as_object().cloned().unwrap_or_default();
            steps.push(Step::Policy(PolicyInfo {
                has_legacy_reach: exporter.has_legacy_reach(&parameter)?,
                ..read_policy(&Object::new(policy), &vhost, &name, true)?
            }));
            continue;
        }
        // An unknown component stops the import, since its parameters would otherwise be lost silently.
        steps.push(match kind_of(&component, &name)? {
            Kind::VhostLimits => Step::VhostLimits { limits: read_vhost_limits(&value)?, vhost },
            Kind::Link => {
                parameter.text(owners::OWNER)?;
                parameter.get(owners::DELEGATION).map(owners::read_delegation).transpose()?;
                check_link(links.validate_definition(&component, &name, &value))?;
                Step::Parameter(record(Some(&vhost), &component, &name, &value))
            }
        });
    }
    for queue in items(document, "queues")? {
        let name = required_field(&queue, "queues", "name")?;
        if name.starts_with(RESERVED_PREFIX) || is_internal_queue(&name) {
            tracing::warn!(queue = name, "skipping a queue with a reserved name in the definitions");
            continue;
        }
        steps.push(Step::Queue {
            vhost: vhost_of(&queue, "queues")?,
            name,
            durable: queue.boolean("durable", true)?,
            auto_delete: queue.boolean("auto_delete", false)?,
            arguments: exporter.queue_arguments(&queue)?,
            old_declarations: read_old_declarations(&queue)?,
            was_classic: exporter != Exporter::Other && queue.text("type")? == Some("classic"),
        });
    }
    for binding in items(document, "bindings")? {
        let field = |key: &str| required_field(&binding, "bindings", key);
        let (source, destination) = (field("source")?, field("destination")?);
        let to_queue = match field("destination_type")?.as_str() {
            "queue" => true,
            "exchange" => false,
            other => {
                return Err(ApiError::BadRequest(format!("bindings: invalid destination_type '{other}'")));
            }
        };
        let is_reserved = destination.starts_with(RESERVED_PREFIX) || is_internal_queue(&destination);
        if source.is_empty() || (to_queue && is_reserved) {
            continue;
        }
        let info = BindingInfo {
            vhost: vhost_of(&binding, "bindings")?,
            source,
            destination,
            to_queue,
            routing_key: binding.text("routing_key")?.unwrap_or_default().to_owned(),
            arguments: binding_arguments(&binding)?,
        };
        let leave = binding.boolean("inactive", false)?.then(|| Step::LeaveRing(info.clone()));
        steps.push(Step::Binding(info));
        steps.extend(leave);
    }
    rabbitmq3::adapt(&mut steps);
    if exporter == Exporter::LegacyWarren {
        hashing::infer_queue_order(&mut steps);
    }
    Ok(steps)
}

/// Returns the objects in one of the document's lists. A missing list is empty.
fn items(document: &Object, list: &str) -> Result<Vec<Object>, ApiError> {
    let bad = || ApiError::BadRequest(format!("{list} must be a list of objects"));
    let Some(value) = document.get(list) else { return Ok(Vec::new()) };
    let items = value.as_array().ok_or_else(bad)?.iter();
    items.map(|item| item.as_object().map(|object| Object::new(object.clone())).ok_or_else(bad)).collect()
}

fn required_field(item: &Object, list: &str, key: &str) -> Result<String, ApiError> {
    let missing = || ApiError::BadRequest(format!("{list}: missing: {key}"));
    item.text(key)?.map(str::to_owned).ok_or_else(missing)
}
