//! Policies and operator policies.

use std::collections::BTreeSet;

use serde_json::Value;
use warren_api::{Policy, SettingChange, policy_kind};
use warren_broker::admin::{Command, PolicyInfo, Resource, Subject};
use warren_broker::interfaces::links::validate_policy;

use super::plan::Plan;
use super::{ApiRequest, check_name, created};
use crate::error::ApiError;
use crate::field_table;
use crate::request::body::{Object, integer};
use crate::response::reply::Reply;

impl ApiRequest<'_> {
    pub(crate) fn policies(&self, vhost: Option<&str>, operator: bool) -> Result<Reply, ApiError> {
        let mut policies = self.admin.policies(vhost, operator);
        policies.retain(|policy| self.caller.can_see(&policy.vhost));
        Ok(Reply::list(policies.iter().map(describe_policy)))
    }

    /// Lists a vhost's policies. If the query names an object, it lists those that match it, by descending priority.
    pub(crate) fn vhost_policies(&self, vhost: &str) -> Result<Reply, ApiError> {
        let object = self.query.iter().find_map(|(key, name)| match key.as_str() {
            "matching_queue" => Some(Resource::Queue(name)),
            "matching_exchange" => Some(Resource::Exchange(name)),
            _ => None,
        });
        let Some(object) = object else { return self.policies(Some(vhost), false) };
        self.caller.require_vhost(self.admin, vhost)?;
        let names = self.admin.matching_policies(vhost, object).ok_or(ApiError::ObjectNotFound)?;
        let mut policies =
            Vec::from_iter(names.iter().filter_map(|name| self.admin.policy(vhost, name, false)));
        policies.sort_by_key(|policy| std::cmp::Reverse(policy.priority));
        Ok(Reply::list(policies.iter().map(describe_policy)))
    }

    pub(crate) fn policy(&self, vhost: &str, name: &str, operator: bool) -> Result<Reply, ApiError> {
        let policy = self.admin.policy(vhost, name, operator).ok_or(ApiError::ObjectNotFound)?;
        Ok(Reply::document(&describe_policy(&policy)))
    }

    pub(crate) async fn put_policy(
        &self,
        vhost: &str,
        name: &str,
        operator: bool,
    ) -> Result<Reply, ApiError> {
        self.refuse_dry_run()?;
        let (policy, command) = self.requested_policy(vhost, name, operator)?;
        let (change, command) = (&format!("set {} '{name}'", policy_kind(operator)), &command);
        let new = &describe_policy(&policy);
        let plan = || async move {
            let mut plan = self.plan_policy_change(vhost, command.clone()).await?;
            if let Some(old) = self.admin.policy(vhost, name, operator) {
                let changes = differences(&describe_policy(&old), new);
                if !changes.is_empty() {
                    let kind = policy_kind(operator);
                    plan.overwrite(format!("{kind} '{name}' in vhost '{vhost}' ({})", changes.join(", ")));
                }
            }
            Ok(plan)
        };
        let put = async {
            let new = self.admin.put_policy(policy).await;
            new.map(created).map_err(|error| ApiError::from_put_error(error, "vhost_not_found"))
        };
        self.planned_if_asked(plan, self.with_report(change, vec![command.clone()], put)).await
    }

    pub(crate) async fn delete_policy(
        &self,
        vhost: &str,
        name: &str,
        operator: bool,
    ) -> Result<Reply, ApiError> {
        self.refuse_dry_run()?;
        let command = &self.policy_deletion(vhost, name, operator)?;
        let change = &format!("delete {} '{name}'", policy_kind(operator));
        let plan = || self.plan_policy_change(vhost, command.clone());
        let delete = async {
            self.admin.delete_policy(vhost, name, operator).await?;
            Ok(Reply::NoContent)
        };
        self.planned_if_asked(plan, self.with_report(change, vec![command.clone()], delete)).await
    }

    async fn plan_policy_change(&self, vhost: &str, command: Command) -> Result<Plan, ApiError> {
        self.plan_commands([Subject::Policies(vhost.to_owned())], vec![command]).await
    }

    fn requested_policy(
        &self,
        vhost: &str,
        name: &str,
        operator: bool,
    ) -> Result<(PolicyInfo, Command), ApiError> {
        check_name("policy name", name)?;
        let policy = read_policy(self.body, vhost, name, operator)?;
        let command = self.admin.policy_command(vec![policy.clone()])?;
        Ok((policy, command))
    }

    fn policy_deletion(&self, vhost: &str, name: &str, operator: bool) -> Result<Command, ApiError> {
        // Returns 404 if the policy does not exist.
        self.policy(vhost, name, operator)?;
        Ok(Command::ClearPolicy { vhost: vhost.to_owned(), name: name.to_owned(), operator })
    }

    /// Other routes take `dry_run`, so a client that tries it here must not make the change by accident.
    pub(super) fn refuse_dry_run(&self) -> Result<(), ApiError> {
        if self.flag("dry_run") && !self.is_preview() {
            let text =
                "dry_run is not supported here; send the request to its route below /api/warren/preview";
            return Err(ApiError::BadRequest(text.to_owned()));
        }
        Ok(())
    }
}

/// Lists the fields and keys in which two versions of a policy differ.
fn differences(old: &Policy, new: &Policy) -> Vec<String> {
    let fields = [
        ("pattern", Value::from(old.pattern.as_str()), Value::from(new.pattern.as_str())),
        ("apply-to", old.apply_to.as_str().into(), new.apply_to.as_str().into()),
        ("priority", old.priority.into(), new.priority.into()),
    ];
    let keys: BTreeSet<&String> = old.definition.keys().chain(new.definition.keys()).collect();
    let value = |policy: &Policy, key: &str| policy.definition.get(key).cloned().unwrap_or_default();
    let keys = keys.into_iter().map(|key| (key.as_str(), value(old, key), value(new, key)));
    let changed = fields.into_iter().chain(keys).filter(|(_, before, after)| before != after);
    changed
        .map(|(name, before, after)| SettingChange { name: name.to_owned(), before, after }.to_string())
        .collect()
}

/// Parses a policy from a PUT or from definitions.
///
/// # Errors
/// Returns 400 for a field that is missing or has the wrong type.
pub(super) fn read_policy(
    object: &Object,
    vhost: &str,
    name: &str,
    operator: bool,
) -> Result<PolicyInfo, ApiError> {
    object.require_keys(&["pattern", "definition"])?;
    let priority = match object.get("priority") {
        None => 0,
        Some(value) => {
            let bad = || ApiError::BadRequest("priority must be an integer".to_owned());
            integer(value).ok_or_else(bad)?
        }
    };
    let definition = field_table::settings_from_json(object.get("definition"))?;
    if let Some(wrong) = validate_policy(|key| definition.contains_key(key)) {
        return Err(ApiError::BadRequest(format!("Validation failed\n\n{wrong}\n")));
    }
    Ok(PolicyInfo {
        vhost: vhost.to_owned(),
        name: name.to_owned(),
        operator,
        pattern: object.text("pattern")?.unwrap_or_default().to_owned(),
        apply_to: object.text("apply-to")?.unwrap_or(if operator { "queues" } else { "all" }).to_owned(),
        priority,
        definition,
        has_legacy_reach: false,
    })
}

pub(super) fn describe_policy(policy: &PolicyInfo) -> Policy {
    Policy {
        vhost: policy.vhost.clone(),
        name: policy.name.clone(),
        pattern: policy.pattern.clone(),
        apply_to: policy.apply_to.clone(),
        priority: policy.priority,
        definition: field_table::to_map(&policy.definition),
        legacy_reach: policy.has_legacy_reach,
    }
}
