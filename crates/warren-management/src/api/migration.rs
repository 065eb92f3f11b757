//! The migration of another broker's queues, which `warren migrate` begins and ends.

use serde_json::{Value, json};
use warren_links::migration::{self, Migration, Mode};
use warren_links::parameters;

use super::Asked;
use crate::answer::Answer;
use crate::error::ApiError;

impl Asked<'_> {
    /// The migration that is under way, with the links of its queues.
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
        Ok(Answer::Document(json!({
            "uri": uri,
            "http": if self.flag("credentials") { current.http.as_str() } else { "" },
            "mode": current.mode.name(),
            "queues": waiting,
            "links": links,
        })))
    }

    /// Links queues to those of another broker.
    pub(crate) async fn begin_migration(&self) -> Result<Answer, ApiError> {
        self.caller.must_administrate()?;
        self.object.must_have(&["uri", "queues"])?;
        if Migration::current(&self.admin.parameters()).is_some() {
            return Err(ApiError::BadRequest("a migration is under way".to_owned()));
        }
        let uri = self.object.text("uri")?.unwrap_or_default();
        migration::read_uri(uri).map_err(ApiError::BadRequest)?;
        let bad = || ApiError::BadRequest("queues must be a list of objects with vhost and name".to_owned());
        let listed = self.object.get("queues").and_then(Value::as_array).ok_or_else(bad)?;
        let mut queues = Vec::new();
        for queue in listed {
            let text = |key: &str| queue.get(key).and_then(Value::as_str).ok_or_else(bad);
            let (vhost, name) = (text("vhost")?, text("name")?);
            if self.admin.spec(vhost, name).is_none() {
                let text = format!("there is no queue '{name}' in virtual host '{vhost}'");
                return Err(ApiError::BadRequest(text));
            }
            queues.push((vhost.to_owned(), name.to_owned()));
        }
        let http = self.object.text("http")?.unwrap_or_default();
        migration::begin(self.admin, uri, http, &queues).await?;
        Ok(Answer::Created)
    }

    /// Turns the migration, or gives up the order in one queue.
    pub(crate) async fn turn_migration(&self) -> Result<Answer, ApiError> {
        self.caller.must_administrate()?;
        if let Some(queue) = self.object.get("release") {
            let text = |key: &str| queue.get(key).and_then(Value::as_str).unwrap_or_default();
            migration::release(self.admin, text("vhost"), text("name")).await?;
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
