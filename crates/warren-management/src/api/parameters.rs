//! Runtime parameters. As in RabbitMQ, vhost limits and operator policies are listed as parameters too, although
//! Warren stores them separately.

use serde_json::Value;
use warren_api::{GlobalParameter, Parameter, PolicyRequest};
use warren_broker::admin::ParameterRecord;
use warren_broker::interfaces::links::{RECORD_PREFIX, SHOVEL, UPSTREAM, UPSTREAM_SET};
use warren_types::MIGRATION_PARAMETER;

use super::limits::{describe_vhost_limits, read_vhost_limits};
use super::links::check_deletable;
use super::{ApiRequest, check_name, created};
use crate::auth::FULL_ACCESS;
use crate::error::ApiError;
use crate::field_table;
use crate::response::reply::{Reply, to_value};

pub(super) const VHOST_LIMITS: &str = "vhost-limits";
pub(super) const OPERATOR_POLICY: &str = "operator_policy";
/// The name of the only parameter in the [`VHOST_LIMITS`] component.
pub(super) const LIMITS_PARAMETER: &str = "limits";
/// The prefix of global parameters that the cluster uses internally.
const INTERNAL_PREFIX: &str = "internal";
/// The global parameter that holds the cluster's name.
const CLUSTER_NAME: &str = "cluster_name";

/// How a component's parameter is stored.
pub(super) enum Kind {
    /// Limits of a vhost.
    VhostLimits,
    /// The definition of a shovel or a federation upstream.
    Link,
}

/// Returns how a component's parameter is stored.
///
/// # Errors
/// Returns 400 for an unknown component, and for policies, which have their own routes.
pub(super) fn kind_of(component: &str, name: &str) -> Result<Kind, ApiError> {
    match component {
        VHOST_LIMITS if name == LIMITS_PARAMETER => Ok(Kind::VhostLimits),
        "policy" | OPERATOR_POLICY => {
            Err(ApiError::BadRequest("policies may not be set using this method".to_owned()))
        }
        SHOVEL | UPSTREAM | UPSTREAM_SET => Ok(Kind::Link),
        other => Err(ApiError::BadRequest(format!("Validation failed\n\ncomponent {other} not found\n"))),
    }
}

impl ApiRequest<'_> {
    pub(crate) fn parameters(&self, component: Option<&str>, vhost: Option<&str>) -> Result<Reply, ApiError> {
        let mut parameters = self.vhost_parameters(vhost);
        parameters.retain(|parameter| component.is_none_or(|component| parameter.component == component));
        self.mask_passwords(&mut parameters);
        Ok(Reply::list(parameters))
    }

    pub(crate) fn parameter(&self, component: &str, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        Ok(Reply::document(&self.shown_parameter(component, vhost, name)?))
    }

    /// Returns a parameter without the passwords that the caller may not read.
    pub(super) fn shown_parameter(
        &self,
        component: &str,
        vhost: &str,
        name: &str,
    ) -> Result<Parameter, ApiError> {
        let mut parameter = self.find_parameter(component, vhost, name)?;
        self.mask_passwords(std::slice::from_mut(&mut parameter));
        Ok(parameter)
    }

    fn find_parameter(&self, component: &str, vhost: &str, name: &str) -> Result<Parameter, ApiError> {
        let is_match = |parameter: &Parameter| parameter.component == component && parameter.name == name;
        self.vhost_parameters(Some(vhost)).into_iter().find(is_match).ok_or(ApiError::ObjectNotFound)
    }

    pub(crate) async fn put_parameter(
        &self,
        component: &str,
        vhost: &str,
        name: &str,
    ) -> Result<Reply, ApiError> {
        check_name("parameter name", name)?;
        self.body.require_keys(&["value"])?;
        let mut value = self.body.get("value").cloned().unwrap_or_default();
        match kind_of(component, name)? {
            Kind::VhostLimits => {
                self.caller.require_administrator()?;
                self.admin.set_vhost_limits(vhost, read_vhost_limits(&value)?).await?;
                Ok(Reply::NoContent)
            }
            Kind::Link => {
                let link = [component, vhost, name];
                let is_inherited = self.restore_passwords(link, &mut value).map_err(invalid_link)?;
                // A tool that writes back what it has read must not take over the link.
                if is_inherited && self.find_parameter(component, vhost, name)?.value == value {
                    return Ok(Reply::NoContent);
                }
                check_link(self.links.validate_definition(component, name, &value))?;
                let owner = &self.new_link_owner(component, vhost, &value).await.map_err(invalid_link)?;
                if let Some(refusal) = self.links.refusal(self.admin, owner, component, vhost, &value) {
                    return Err(invalid_link(refusal));
                }
                // The mark covers the whole time in which the new owner's link has another user's passwords.
                if is_inherited {
                    self.mark_inherited_passwords(link, true).await?;
                }
                let new = self.set_link(record(Some(vhost), component, name, &value), owner).await;
                if new.is_ok() && !is_inherited {
                    self.mark_inherited_passwords(link, false).await?;
                }
                if matches!(new, Ok(false)) {
                    self.links.wait_for_old_shovel(self.admin, component, vhost, name).await;
                }
                new.map(created).map_err(|error| ApiError::from_put_error(error, "vhost_not_found"))
            }
        }
    }

    pub(crate) async fn delete_parameter(
        &self,
        component: &str,
        vhost: &str,
        name: &str,
    ) -> Result<Reply, ApiError> {
        let parameter = self.find_parameter(component, vhost, name)?;
        match kind_of(component, name)? {
            Kind::VhostLimits => {
                self.caller.require_administrator()?;
                self.admin.set_vhost_limits(vhost, Default::default()).await?;
            }
            Kind::Link => {
                check_deletable(&parameter.value)?;
                self.admin.clear_parameter(Some(vhost), component, name).await?;
                self.mark_inherited_passwords([component, vhost, name], false).await?;
                self.links.wait_for_old_shovel(self.admin, component, vhost, name).await;
            }
        }
        Ok(Reply::NoContent)
    }

    pub(crate) fn global_parameters(&self) -> Result<Reply, ApiError> {
        Ok(Reply::list(self.all_global_parameters()))
    }

    pub(crate) async fn global_parameter(&self, name: &str) -> Result<Reply, ApiError> {
        // These records name objects of every vhost, and a migration's contains the old broker's password.
        if name.starts_with(MIGRATION_PARAMETER) || name.starts_with(RECORD_PREFIX) {
            self.caller.require_all_messages(self.admin, &FULL_ACCESS).await?;
        }
        // Includes internal parameters, which listings and definitions leave out.
        let all = self.admin.parameters();
        let found = all.iter().find(|one| one.vhost.is_none() && one.name == name);
        // Together with its cookie, a session would reveal an external user's password.
        let found = found.filter(|_| !name.starts_with(crate::session::PARAMETER_PREFIX));
        found.map(|one| Reply::document(&describe_global(one))).ok_or(ApiError::ObjectNotFound)
    }

    pub(crate) async fn put_global_parameter(&self, name: &str) -> Result<Reply, ApiError> {
        check_name("parameter name", name)?;
        self.body.require_keys(&["value"])?;
        let value = self.body.get("value").cloned().unwrap_or_default();
        check_not_internal(name)?;
        check_global(name, &value)?;
        let new = self.admin.set_parameter(record(None, "", name, &value)).await;
        new.map(created).map_err(|error| ApiError::from_put_error(error, "not_found"))
    }

    pub(crate) async fn delete_global_parameter(&self, name: &str) -> Result<Reply, ApiError> {
        // Returns 404 if the parameter does not exist.
        self.global_parameter(name).await?;
        check_not_internal(name)?;
        self.admin.clear_parameter(None, "", name).await?;
        Ok(Reply::NoContent)
    }

    pub(crate) async fn put_cluster_name(&self) -> Result<Reply, ApiError> {
        self.body.require_keys(&["name"])?;
        let name = self.body.text("name")?.unwrap_or_default();
        check_name("cluster name", name)?;
        self.admin.set_parameter(record(None, "", CLUSTER_NAME, &name.into())).await?;
        Ok(Reply::NoContent)
    }

    /// Returns the parameters of one vhost, or of all vhosts that the caller can see. Regular policies are
    /// not included.
    pub(super) fn vhost_parameters(&self, vhost: Option<&str>) -> Vec<Parameter> {
        let vhosts = self.admin.vhosts().into_iter();
        let vhosts =
            vhosts.filter(|name| self.caller.can_see(name) && vhost.is_none_or(|vhost| vhost == name));
        let stored = self.admin.parameters();
        let mut found = Vec::new();
        for vhost in vhosts {
            for policy in self.admin.policies(Some(&vhost), true) {
                let value = PolicyRequest {
                    pattern: policy.pattern,
                    definition: field_table::to_map(&policy.definition),
                    apply_to: Some(policy.apply_to),
                    priority: Some(policy.priority),
                };
                let parameter = describe(&vhost, OPERATOR_POLICY, &policy.name, to_value(&value));
                found.push(Parameter { legacy_reach: policy.has_legacy_reach, ..parameter });
            }
            let limits = describe_vhost_limits(self.admin.vhost_limits(&vhost));
            if !limits.is_empty() {
                found.push(describe(&vhost, VHOST_LIMITS, LIMITS_PARAMETER, to_value(&limits)));
            }
            let shown = |record: &&ParameterRecord| {
                record.vhost.as_deref() == Some(&*vhost) && record.component != warren_broker::AWAITS_BACKLOG
            };
            for record in stored.iter().filter(shown) {
                found.push(describe(&vhost, &record.component, &record.name, value_of(record)));
            }
        }
        found
    }

    /// Returns all global parameters except the internal ones.
    pub(super) fn all_global_parameters(&self) -> Vec<GlobalParameter> {
        let all = self.admin.parameters();
        let global = all.iter().filter(|one| one.vhost.is_none() && !is_internal(&one.name));
        global.map(describe_global).collect()
    }
}

/// Returns whether a global parameter is internal to the cluster. Users cannot change internal parameters.
pub(super) fn is_internal(name: &str) -> bool {
    name.starts_with(INTERNAL_PREFIX) || name == warren_broker::admin::UPGRADE_HOLD
}

/// Checks that users may change a global parameter.
///
/// # Errors
/// Returns 400 if the parameter is internal.
pub(super) fn check_not_internal(name: &str) -> Result<(), ApiError> {
    match is_internal(name) {
        true => {
            let text =
                format!("Global parameter '{name}' is internal: it cannot be changed via the HTTP API");
            Err(ApiError::BadRequest(text))
        }
        false => Ok(()),
    }
}

/// Converts the validation errors of a link's definition to an API error.
///
/// # Errors
/// Returns 400 with all of the `errors`, unless the list is empty.
pub(super) fn check_link(errors: Vec<String>) -> Result<(), ApiError> {
    if errors.is_empty() {
        return Ok(());
    }
    Err(invalid_link(errors.join("\n")))
}

fn invalid_link(reason: String) -> ApiError {
    ApiError::BadRequest(format!("Validation failed\n\n{reason}\n"))
}

/// Validates the value of a well-known global parameter.
///
/// # Errors
/// Returns 400 if `cluster_name` is not a string, or if `default_deduplication_scope` is neither `window` nor
/// `queue`.
pub(super) fn check_global(name: &str, value: &Value) -> Result<(), ApiError> {
    if name == CLUSTER_NAME && !value.is_string() {
        return Err(ApiError::BadRequest("cluster_name must be a string".to_owned()));
    }
    if name == "default_deduplication_scope" && !matches!(value.as_str(), Some("window" | "queue")) {
        return Err(ApiError::BadRequest(format!("{name} must be \"window\" or \"queue\"")));
    }
    Ok(())
}

pub(super) fn record(vhost: Option<&str>, component: &str, name: &str, value: &Value) -> ParameterRecord {
    ParameterRecord {
        vhost: vhost.map(str::to_owned),
        component: component.to_owned(),
        name: name.to_owned(),
        value: value.to_string(),
    }
}

/// Parses the parameter's value, which was valid JSON when it was stored.
fn value_of(record: &ParameterRecord) -> Value {
    serde_json::from_str(&record.value).unwrap_or_default()
}

fn describe_global(record: &ParameterRecord) -> GlobalParameter {
    GlobalParameter { name: record.name.clone(), value: value_of(record) }
}

fn describe(vhost: &str, component: &str, name: &str, value: Value) -> Parameter {
    Parameter {
        vhost: vhost.into(),
        component: component.into(),
        name: name.into(),
        value,
        owner: None,
        delegation: None,
        legacy_reach: false,
    }
}
