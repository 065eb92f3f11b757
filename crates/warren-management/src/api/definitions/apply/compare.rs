//! Compares the steps of an import with the cluster, and keeps those that change something.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use warren_api::{Difference, SettingChange, Table};
use warren_broker::admin::{
    ParameterRecord, Password, UserInfo, UserLimits, VhostMetadata, desired_arguments, is_default_password,
};

use super::objects::{self, BindingKey, Described, Identity, table};
use super::{Changes, Mode};
use crate::api::definitions::Step;
use crate::api::limits::{describe_user_limits, describe_vhost_limits};
use crate::api::links::owners::NamedOwners;
use crate::api::vhosts::read_metadata;
use crate::api::{ApiRequest, check_name};
use crate::error::ApiError;

/// The arguments that affect an exchange.
const EXCHANGE_ARGUMENTS: [&str; 5] =
    ["alternate-exchange", "hash-header", "hash-property", "x-delayed-type", "x-recent-history-length"];

impl ApiRequest<'_> {
    /// Adds the differences, steps and alterations to the changes.
    pub(super) async fn compare(
        &self,
        steps: Vec<Step>,
        scope: Option<&str>,
        mode: Mode,
        changes: &mut Changes,
    ) -> Result<(), ApiError> {
        let (stored, reader) = (self.stored_objects(scope), self.admin.reader());
        let compare = |(identity, fields): Described| {
            let before = stored.get(&identity);
            identity.compare(before, &fields)
        };
        let users: BTreeMap<String, UserInfo> =
            self.admin.users().into_iter().map(|user| (user.name.clone(), user)).collect();
        let (mut default_types, mut bindings) = (BTreeMap::new(), BTreeMap::<_, BTreeSet<BindingKey>>::new());
        let owners = self.named_owners(scope);
        let limits = self.compare_limits(steps.iter().chain(&changes.exceeded_limits));
        for step in steps {
            let difference = match &step {
                Step::User { name, password, tags, limits } => {
                    check_name("user name", name)?;
                    let stored = users.get(name);
                    if let Some(user) = stored.filter(|user| self.replaces_password(user, password)) {
                        changes.losses.push(format!("the password of user '{name}' is replaced"));
                        changes.replaced.push(user.password_hash.clone());
                    }
                    self.compare_user(name, stored, password, tags, *limits)
                }
                Step::Vhost { name, declared, .. } => {
                    let before = self.admin.vhost_metadata(name);
                    let after = read_metadata(declared, before.clone().unwrap_or_default())?;
                    default_types.insert(name.clone(), after.default_queue_type.clone());
                    let before = before.as_ref().map(vhost_fields);
                    Identity::new("vhost", None, name).compare(before.as_ref(), &vhost_fields(&after))
                }
                Step::Permission(one) => compare(objects::permission(one)),
                Step::TopicPermission(one) => compare(objects::topic_permission(one)),
                Step::Policy(one) => compare(objects::policy(one)),
                Step::Exchange(one) => {
                    compare(objects::exchange(one)).and_then(|found| refuse_change(found, mode, changes))
                }
                Step::Parameter(one) => {
                    let (identity, fields) = objects::parameter(one);
                    let replaced = stored.get(&identity).filter(|before| **before != fields);
                    changes.replaced.extend(replaced.map(|before| json!(before).to_string()));
                    self.with_owner(one, &owners, compare((identity, fields)))?
                }
                Step::Queue { vhost, name, durable, auto_delete, arguments, .. } => {
                    let Some(queue) = self.admin.spec(vhost, name) else {
                        changes
                            .differences
                            .push(Identity::new("queue", Some(vhost), name).difference("create", Vec::new()));
                        changes.steps.push(step);
                        continue;
                    };
                    let stored_type =
                        || self.admin.vhost_metadata(vhost).unwrap_or_default().default_queue_type;
                    let default_type = default_types.entry(vhost.clone()).or_insert_with(stored_type);
                    let desired = desired_arguments(&queue, arguments, default_type);
                    self.compare_queue(&queue, [*durable, *auto_delete], &desired, mode, changes).await?;
                    continue;
                }
                Step::Binding(one) => {
                    let read = || {
                        let existing = reader.bindings_to(&one.vhost, &one.destination, one.to_queue);
                        existing.iter().map(objects::binding_key).collect()
                    };
                    let known = bindings.entry((one.vhost.clone(), one.destination.clone(), one.to_queue));
                    let is_new = known.or_insert_with(read).insert(objects::binding_key(one));
                    is_new.then(|| objects::binding(one).difference("create", Vec::new()))
                }
                Step::VhostLimits { .. } | Step::LeaveRing(_) => None,
            };
            // The steps that set a vhost's limits work only together. A ring is left only in a new exchange.
            let is_needed =
                matches!(step, Step::Vhost { .. } | Step::VhostLimits { .. } | Step::LeaveRing(_));
            if is_needed || difference.as_ref().is_some_and(|one| one.conflict.is_none()) {
                changes.steps.push(step);
            }
            changes.differences.extend(difference);
        }
        changes.differences.extend(limits);
        Ok(())
    }

    fn stored_objects(&self, scope: Option<&str>) -> BTreeMap<Identity, Table> {
        let mut stored = BTreeMap::new();
        stored.extend(self.admin.permissions().iter().map(objects::permission));
        stored.extend(self.admin.topic_permissions().iter().map(objects::topic_permission));
        stored.extend(self.admin.exchanges(scope).iter().map(objects::exchange));
        stored.extend(self.admin.parameters().iter().map(objects::parameter));
        for operator in [false, true] {
            stored.extend(self.admin.policies(scope, operator).iter().map(objects::policy));
        }
        stored
    }

    /// A document can give a virtual host's limits twice, and the last step decides.
    fn compare_limits<'a>(&self, steps: impl Iterator<Item = &'a Step>) -> Vec<Difference> {
        let mut desired = BTreeMap::new();
        for step in steps {
            if let Step::Vhost { name: vhost, limits: Some(limits), .. }
            | Step::VhostLimits { vhost, limits } = step
            {
                desired.insert(vhost, *limits);
            }
        }
        let fields = |limits| table(json!(describe_vhost_limits(limits)));
        let compare = |(vhost, limits): (&String, _)| {
            let identity = Identity::labelled("limits", Some(vhost), "limits", "limits".to_owned());
            identity.compare(Some(&fields(self.admin.vhost_limits(vhost))), &fields(limits))
        };
        desired.into_iter().filter_map(compare).collect()
    }

    /// Every cluster salts the default password differently, which must not stop an import into a new one.
    fn replaces_password(&self, user: &UserInfo, password: &Password) -> bool {
        let stays_default = matches!(password, Password::Hash(hash) if is_default_password(hash) && is_default_password(&user.password_hash));
        !stays_default && !self.has_password(user, password)
    }

    fn compare_user(
        &self,
        name: &str,
        stored: Option<&UserInfo>,
        password: &Password,
        tags: &[String],
        limits: Option<UserLimits>,
    ) -> Option<Difference> {
        let fields = |tags: &[String], limits: UserLimits, has_this_password: bool| {
            let mut fields = table(json!(describe_user_limits(limits)));
            fields.extend(table(json!({ "tags": tags, "password": has_this_password })));
            fields
        };
        let stored_limits = self.admin.user_limits(name);
        let before = stored.map(|user| fields(&user.tags, stored_limits, self.has_password(user, password)));
        let after = fields(tags, limits.unwrap_or(stored_limits), true);
        let mut difference = Identity::new("user", None, name).compare(before.as_ref(), &after)?;
        objects::hide(&mut difference.fields, |name, _| name == "password");
        Some(difference)
    }

    /// Hides the secrets in a parameter's difference, and adds a change of its owner.
    fn with_owner(
        &self,
        record: &ParameterRecord,
        owners: &NamedOwners,
        mut difference: Option<Difference>,
    ) -> Result<Option<Difference>, ApiError> {
        check_name("parameter name", &record.name)?;
        if let Some(difference) = &mut difference {
            objects::hide(&mut difference.fields, objects::may_be_secret);
        }
        if let Some((before, after)) = self.owner_change(record, owners)? {
            let unchanged = || objects::parameter(record).0.difference("change", Vec::new());
            let owner =
                SettingChange { name: "owner".to_owned(), before: json!(before), after: after.into() };
            difference.get_or_insert_with(unchanged).fields.push(owner);
        }
        Ok(difference)
    }
}

/// Leaves out empty values, so that a new virtual host shows only what it sets.
fn vhost_fields(metadata: &VhostMetadata) -> Table {
    let mut fields = table(json!({
        "description": metadata.description,
        "tags": metadata.tags,
        "default_queue_type": metadata.default_queue_type,
        "protected_from_deletion": metadata.protected,
        "tracing": metadata.traced,
    }));
    let empty = [json!(""), json!([]), json!(false)];
    fields.retain(|_, value| !empty.contains(value));
    fields
}

/// Turns a change of an exchange into a conflict, unless it is harmless or the mode keeps exchanges anyway.
fn refuse_change(mut difference: Difference, mode: Mode, changes: &mut Changes) -> Option<Difference> {
    if difference.action != "change" {
        return Some(difference);
    }
    let exchange = &difference.description;
    difference.fields.retain(|field| match field.name.strip_prefix("arguments.") {
        Some(argument) if !EXCHANGE_ARGUMENTS.contains(&argument) => {
            changes.warnings.push(objects::inert_warning(exchange, argument));
            false
        }
        Some(_) | None => true,
    });
    if difference.fields.is_empty() {
        return None;
    }
    if mode == Mode::Import {
        changes.warnings.push(objects::kept_warning(exchange));
        return None;
    }
    difference.conflict = Some(format!("cannot alter {exchange}: exchanges are fixed; delete it first"));
    Some(difference)
}
