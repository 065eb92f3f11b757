//! The status of shovels and federation links, on whichever node they run.

use serde_json::{Value, json};
use warren_links::parameters::{self, without_passwords};

use super::Asked;
use crate::answer::Answer;
use crate::error::ApiError;

const SHOVEL: &str = "shovel";
const FEDERATION: &str = "federation";

impl Asked<'_> {
    pub(crate) async fn shovels(&self, vhost: Option<&str>) -> Result<Answer, ApiError> {
        self.reports(SHOVEL, vhost, |_| true).await
    }

    pub(crate) async fn federation_links(&self, vhost: Option<&str>) -> Result<Answer, ApiError> {
        self.reports(FEDERATION, vhost, |_| true).await
    }

    pub(crate) async fn federation_links_down(&self, vhost: Option<&str>) -> Result<Answer, ApiError> {
        self.reports(FEDERATION, vhost, |status| status != "running").await
    }

    pub(crate) fn shovel(&self, vhost: &str, name: &str) -> Result<Answer, ApiError> {
        let definition = self.shovel_definition(vhost, name).ok_or(ApiError::ObjectNotFound)?;
        Ok(Answer::Document(json!({
            "value": without_passwords(&definition),
            "vhost": vhost,
            "component": SHOVEL,
            "name": name,
        })))
    }

    /// Deleting a shovel that does not exist succeeds.
    pub(crate) async fn delete_shovel(&self, vhost: &str, name: &str) -> Result<Answer, ApiError> {
        if let Some(definition) = self.shovel_definition(vhost, name) {
            must_not_be_internal(&definition)?;
            self.admin.clear_parameter(Some(vhost), SHOVEL, name).await?;
        }
        Ok(Answer::Done)
    }

    pub(crate) async fn restart_shovel(&self, vhost: &str, name: &str) -> Result<Answer, ApiError> {
        let is_found = parameters::restart_shovel(self.admin, vhost, name).await?;
        is_found.then_some(Answer::Done).ok_or(ApiError::ObjectNotFound)
    }

    pub(crate) async fn restart_federation_link(&self, vhost: &str, id: &str) -> Result<Answer, ApiError> {
        let is_found = parameters::restart_link(self.admin, vhost, id).await?;
        is_found.then_some(Answer::Done).ok_or(ApiError::ObjectNotFound)
    }

    fn shovel_definition(&self, vhost: &str, name: &str) -> Option<Value> {
        let record = self.stored_parameter(SHOVEL, vhost, name)?;
        Some(serde_json::from_str(&record.value).unwrap_or_default())
    }

    async fn reports(
        &self,
        component: &str,
        vhost: Option<&str>,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Answer, ApiError> {
        let mut reports = parameters::reports(self.admin).await;
        reports.retain_mut(|report| {
            let own = report.remove("component");
            let text = |key: &str| report.get(key).and_then(Value::as_str).unwrap_or_default();
            own.as_ref().and_then(Value::as_str) == Some(component)
                && self.caller.sees(text("vhost"))
                && vhost.is_none_or(|vhost| vhost == text("vhost"))
                && is_wanted(text("status"))
        });
        Ok(Answer::List(reports.into_iter().map(Value::Object).collect()))
    }
}

/// # Errors
/// 405 for a shovel that another object owns.
pub(super) fn must_not_be_internal(shovel: &Value) -> Result<(), ApiError> {
    match shovel.get("internal").and_then(Value::as_bool) {
        Some(true) => Err(ApiError::Disallowed("Protected".to_owned())),
        Some(false) | None => Ok(()),
    }
}
