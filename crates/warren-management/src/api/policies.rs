//! Policies of users and of operators.

use serde_json::{Value, json};
use warren_broker::admin::PolicyInfo;
use warren_links::parameters::wrong_policy;

use super::{Asked, checked_name, created};
use crate::answer::Answer;
use crate::body::{Object, whole};
use crate::error::ApiError;
use crate::table;

impl Asked<'_> {
    pub(crate) fn policies(&self, vhost: Option<&str>, operator: bool) -> Result<Answer, ApiError> {
        let mut policies = self.admin.policies(vhost, operator);
        policies.retain(|policy| self.caller.sees(&policy.vhost));
        Ok(Answer::List(policies.iter().map(shape_policy).collect()))
    }

    pub(crate) fn policy(&self, vhost: &str, name: &str, operator: bool) -> Result<Answer, ApiError> {
        let policies = self.admin.policies(Some(vhost), operator);
        let policy = policies.iter().find(|policy| policy.name == name).ok_or(ApiError::ObjectNotFound)?;
        Ok(Answer::Document(shape_policy(policy)))
    }

    pub(crate) async fn put_policy(
        &self,
        vhost: &str,
        name: &str,
        operator: bool,
    ) -> Result<Answer, ApiError> {
        checked_name("policy's name", name)?;
        let policy = read_policy(self.object, vhost, name, operator)?;
        let new = self.admin.put_policy(policy).await;
        new.map(created).map_err(|error| ApiError::on_put(error, "vhost_not_found"))
    }

    pub(crate) async fn delete_policy(
        &self,
        vhost: &str,
        name: &str,
        operator: bool,
    ) -> Result<Answer, ApiError> {
        // This answers 404 if the policy does not exist.
        self.policy(vhost, name, operator)?;
        self.admin.delete_policy(vhost, name, operator).await?;
        Ok(Answer::Done)
    }
}

/// Reads a policy from a PUT or a set of definitions.
///
/// # Errors
/// 400 for a field that is absent or of the wrong kind.
pub(super) fn read_policy(
    object: &Object,
    vhost: &str,
    name: &str,
    operator: bool,
) -> Result<PolicyInfo, ApiError> {
    object.must_have(&["pattern", "definition"])?;
    let priority = match object.get("priority") {
        None => 0,
        Some(value) => {
            let bad = || ApiError::BadRequest("priority must be a whole number".to_owned());
            whole(value).ok_or_else(bad)?
        }
    };
    let definition = table::settings_from_json(object.get("definition"))?;
    if let Some(wrong) = wrong_policy(|key| definition.contains_key(key)) {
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
    })
}

pub(super) fn shape_policy(policy: &PolicyInfo) -> Value {
    json!({
        "vhost": policy.vhost,
        "name": policy.name,
        "pattern": policy.pattern,
        "apply-to": policy.apply_to,
        "priority": policy.priority,
        "definition": table::to_json(&policy.definition),
    })
}
