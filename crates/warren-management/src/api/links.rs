//! The status of shovels and federation links, on whichever node they run.
//!
//! Status reports arrive as JSON from the nodes that run the links and are passed on unchanged, so that no field of
//! a newer node is lost. [`warren_api::Shovel`] and [`warren_api::FederationLink`] describe them.

mod migration;
mod migration_check;
pub(super) mod owners;
pub(super) mod passwords;

use serde_json::Value;
use warren_api::Parameter;
use warren_broker::interfaces::links::SHOVEL;
use warren_config::uri::without_credentials;

use super::ApiRequest;
use crate::error::ApiError;
use crate::response::reply::Reply;

const FEDERATION: &str = "federation";

impl ApiRequest<'_> {
    pub(crate) async fn shovels(&self, vhost: Option<&str>) -> Result<Reply, ApiError> {
        self.reports(SHOVEL, vhost, |_| true).await
    }

    pub(crate) async fn federation_links(&self, vhost: Option<&str>) -> Result<Reply, ApiError> {
        self.reports(FEDERATION, vhost, |_| true).await
    }

    pub(crate) async fn federation_links_down(&self, vhost: Option<&str>) -> Result<Reply, ApiError> {
        self.reports(FEDERATION, vhost, |status| status != "running").await
    }

    pub(crate) fn shovel(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        let definition = self.shovel_definition(vhost, name).ok_or(ApiError::ObjectNotFound)?;
        Ok(Reply::document(&Parameter {
            legacy_reach: false,
            vhost: vhost.into(),
            component: SHOVEL.into(),
            name: name.into(),
            value: without_passwords(&definition),
            owner: None,
            delegation: None,
        }))
    }

    /// Deletes a shovel. Succeeds even if the shovel does not exist.
    pub(crate) async fn delete_shovel(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        if let Some(definition) = self.shovel_definition(vhost, name) {
            check_deletable(&definition)?;
            self.admin.clear_parameter(Some(vhost), SHOVEL, name).await?;
            self.mark_inherited_passwords([SHOVEL, vhost, name], false).await?;
            self.links.wait_for_old_shovel(self.admin, SHOVEL, vhost, name).await;
        }
        Ok(Reply::NoContent)
    }

    pub(crate) async fn restart_shovel(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        let is_found = self.links.restart_shovel(self.admin, vhost, name).await?;
        is_found.then_some(Reply::NoContent).ok_or(ApiError::ObjectNotFound)
    }

    pub(crate) async fn restart_federation_link(&self, vhost: &str, id: &str) -> Result<Reply, ApiError> {
        let is_found = self.links.restart_link(self.admin, vhost, id).await?;
        is_found.then_some(Reply::NoContent).ok_or(ApiError::ObjectNotFound)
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
    ) -> Result<Reply, ApiError> {
        let mut reports = self.links.reports(self.admin).await;
        reports.retain_mut(|report| {
            let own = report.remove("component");
            let text = |key: &str| report.get(key).and_then(Value::as_str).unwrap_or_default();
            own.as_ref().and_then(Value::as_str) == Some(component)
                && self.caller.can_see(text("vhost"))
                && vhost.is_none_or(|vhost| vhost == text("vhost"))
                && is_wanted(text("status"))
        });
        Ok(Reply::List(reports.into_iter().map(Value::Object).collect()))
    }
}

/// Checks that a shovel may be deleted.
///
/// # Errors
/// Returns 405 if the shovel is internal, which means that another object owns it.
pub(super) fn check_deletable(shovel: &Value) -> Result<(), ApiError> {
    match shovel.get("internal").and_then(Value::as_bool) {
        Some(true) => Err(ApiError::Disallowed("Protected".to_owned())),
        Some(false) | None => Ok(()),
    }
}

/// Returns a parameter's value with the credentials and query strings removed from its URIs.
pub(super) fn without_passwords(value: &Value) -> Value {
    let redact =
        |uri: &Value| uri.as_str().map_or_else(|| uri.clone(), |uri| without_credentials(uri).into());
    match value {
        Value::Object(object) => {
            let fields = object.iter().map(|(key, value)| {
                let value = match value {
                    Value::Array(uris) if key.ends_with("uri") => uris.iter().map(redact).collect(),
                    uri if key.ends_with("uri") => redact(uri),
                    other => other.clone(),
                };
                (key.clone(), value)
            });
            Value::Object(fields.collect())
        }
        other => other.clone(),
    }
}
