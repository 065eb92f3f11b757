//! The migration of another broker's queues, which `warren migrate` begins and ends.

use serde_json::{Value, json};
use warren_links::migration::{self, Migration, Mode};
use warren_links::parameters;

use super::Asked;
use crate::answer::Answer;
use crate::error::ApiError;

impl Asked<'_> {
    /// The migration in progress, with the links of its queues.
    pub(crate) async fn migration(&self) -> Result<Answer, ApiError> {
        self.caller.must_administrate()?;
        let records = self.admin.parameters();
        let Some(current) = Migration::current(&records) else { return Err(ApiError::ObjectNotFound) };
        let mut links = parameters::reports(self.admin).await;
        links.retain(|link| link.get("component").and_then(Value::as_str) == Some("migration"));
        let waiting: Vec<Value> = migration::queues(&records)
            .into_iter()
            .map(|(vhost, name, waits)| json!({ "vhost": vhost, "name": name, "waits": waits }))
            .collect();
        // `warren migrate` asks the other broker for its clients with the same login.
        let uri = if self.flag("credentials") { current.uri.clone() } else { current.place() };
        let imported = if self.flag("imported") { migration::imported(&records) } else { Vec::new() };
        Ok(Answer::Document(json!({
            "uri": uri,
            "http": if self.flag("credentials") { current.http.as_str() } else { "" },
            "mode": current.mode.name(),
            "queues": waiting,
            "links": links,
            "imported": imported,
        })))
    }

    /// Links queues to those of another broker.
    pub(crate) async fn begin_migration(&self) -> Result<Answer, ApiError> {
        self.caller.must_administrate()?;
        self.object.must_have(&["uri", "queues"])?;
        if Migration::current(&self.admin.parameters()).is_some() {
            return Err(ApiError::BadRequest("a migration is already in progress".to_owned()));
        }
        let uri = self.object.text("uri")?.unwrap_or_default();
        migration::read_uri(uri).map_err(ApiError::BadRequest)?;
        let queues = queue_names("queues", self.object.get("queues").unwrap_or(&Value::Null))?;
        if let Some((vhost, name)) =
            queues.iter().find(|(vhost, name)| self.admin.spec(vhost, name).is_none())
        {
            return Err(ApiError::BadRequest(format!(
                "there is no queue '{name}' in virtual host '{vhost}'"
            )));
        }
        let http = self.object.text("http")?.unwrap_or_default();
        migration::begin(self.admin, uri, http, &queues).await?;
        Ok(Answer::Created)
    }

    /// Changes the mode, links more queues, records imported definitions, or releases one queue.
    pub(crate) async fn turn_migration(&self) -> Result<Answer, ApiError> {
        self.caller.must_administrate()?;
        if let Some(queue) = self.object.get("release") {
            let text = |key: &str| queue.get(key).and_then(Value::as_str).unwrap_or_default();
            migration::release(self.admin, text("vhost"), text("name")).await?;
            return Ok(Answer::Done);
        }
        if let Some(queues) = self.object.get("link") {
            migration::link(self.admin, &queue_names("link", queues)?).await?;
            return Ok(Answer::Done);
        }
        if let Some(imported) = self.object.get("imported") {
            let is_fingerprint =
                |text: &&str| text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
            let read = |one: &Value| one.as_str().filter(is_fingerprint).map(str::to_owned);
            let fingerprints: Option<Vec<String>> =
                imported.as_array().and_then(|all| all.iter().map(read).collect());
            let bad =
                || ApiError::BadRequest("imported must be a list of strings of 16 hex digits".to_owned());
            migration::record_imported(self.admin, &fingerprints.ok_or_else(bad)?).await?;
            return Ok(Answer::Done);
        }
        let mode = self.object.text("mode")?.and_then(Mode::named);
        let unknown = || ApiError::BadRequest("mode must be following, finishing or returning".to_owned());
        migration::turn(self.admin, mode.ok_or_else(unknown)?).await?;
        Ok(Answer::Done)
    }

    /// Ends the migration.
    pub(crate) async fn end_migration(&self) -> Result<Answer, ApiError> {
        self.caller.must_administrate()?;
        migration::end(self.admin).await?;
        Ok(Answer::Done)
    }
}

/// Reads the list of queues in a request's field.
fn queue_names(field: &str, list: &Value) -> Result<Vec<(String, String)>, ApiError> {
    let read = |queue: &Value| {
        let text = |key: &str| queue.get(key).and_then(Value::as_str).map(str::to_owned);
        text("vhost").zip(text("name"))
    };
    let names = list.as_array().and_then(|queues| queues.iter().map(read).collect());
    names
        .ok_or_else(|| ApiError::BadRequest(format!("{field} must be a list of objects with vhost and name")))
}
