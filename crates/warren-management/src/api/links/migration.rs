//! The migration of queues from another broker, which `warren migrate` controls.

use serde::de::DeserializeOwned;
use serde_json::Value;
use warren_api::{MigratingQueue, MigratingStream, MigrationStreamOptions};
use warren_links::migration::{self, Migration, Mode, StreamOptions, Tracking};
use warren_links::parameters;

use crate::api::ApiRequest;
use crate::error::ApiError;
use crate::response::reply::{Reply, to_value};

impl ApiRequest<'_> {
    /// Returns the migration in progress, including the status of each queue's link.
    pub(crate) async fn migration(&self) -> Result<Reply, ApiError> {
        self.caller.require_administrator()?;
        let records = self.admin.parameters();
        let Some(current) = Migration::current(&records) else { return Err(ApiError::ObjectNotFound) };
        let mut links = parameters::reports(self.admin).await;
        links.retain(|link| link.get("component").and_then(Value::as_str) == Some("migration"));
        let queues = migration::queues(&records).into_iter();
        // `warren migrate` requests the credentials in order to list the old broker's clients.
        let uri = if self.flag("credentials") { current.uri.clone() } else { current.redacted_uri() };
        let imported = if self.flag("imported") { migration::imported(&records) } else { Vec::new() };
        let mut document = to_value(&warren_api::Migration {
            uri,
            http: if self.flag("credentials") { current.http.clone() } else { String::new() },
            mode: current.mode.name().into(),
            queues: queues.map(|(vhost, name, waits)| MigratingQueue { vhost, name, waits }).collect(),
            stream_options: MigrationStreamOptions {
                address: current.streams.address,
                filter_property: current.streams.filter_property,
            },
            links: Vec::new(),
            imported,
        });
        // As for shovels, the status reports are passed on unchanged.
        if let Some(field) = document.get_mut("links") {
            *field = links.into_iter().map(Value::Object).collect();
        }
        Ok(Reply::Document(document))
    }

    /// Starts a migration by linking local queues to the queues of another broker.
    pub(crate) async fn begin_migration(&self) -> Result<Reply, ApiError> {
        self.caller.require_administrator()?;
        self.body.require_keys(&["uri", "queues"])?;
        if Migration::current(&self.admin.parameters()).is_some() {
            return Err(ApiError::BadRequest("a migration is already in progress".to_owned()));
        }
        let uri = self.body.text("uri")?.unwrap_or_default();
        migration::parse_uri(uri).map_err(ApiError::BadRequest)?;
        let queues = queue_names("queues", self.body.get("queues").unwrap_or(&Value::Null))?;
        if let Some((vhost, name)) =
            queues.iter().find(|(vhost, name)| self.admin.spec(vhost, name).is_none())
        {
            return Err(ApiError::BadRequest(format!(
                "queue '{name}' does not exist in virtual host '{vhost}'"
            )));
        }
        let http = self.body.text("http")?.unwrap_or_default();
        migration::begin(self.admin, uri, http, &queues).await?;
        Ok(Reply::Created)
    }

    /// Changes the mode, links more queues or a stream, sets the stream options, records imported definitions, or releases one queue.
    pub(crate) async fn update_migration(&self) -> Result<Reply, ApiError> {
        self.caller.require_administrator()?;
        if let Some(queue) = self.body.get("release") {
            let text = |key: &str| queue.get(key).and_then(Value::as_str).unwrap_or_default();
            migration::release(self.admin, text("vhost"), text("name")).await?;
            return Ok(Reply::NoContent);
        }
        if let Some(queues) = self.body.get("link") {
            migration::link(self.admin, &queue_names("link", queues)?).await?;
            return Ok(Reply::NoContent);
        }
        if let Some(stream) = self.body.get("stream") {
            let MigratingStream { vhost, name, offsets, sequences } = parse("stream", stream)?;
            if vhost.is_empty() || name.is_empty() {
                return Err(ApiError::BadRequest("stream must have a vhost and a name".to_owned()));
            }
            migration::link_stream(self.admin, &vhost, &name, &Tracking { offsets, sequences }).await?;
            return Ok(Reply::NoContent);
        }
        if let Some(options) = self.body.get("stream_options") {
            let MigrationStreamOptions { address, filter_property } = parse("stream_options", options)?;
            let options = StreamOptions { address, filter_property };
            options.listener().map_err(ApiError::BadRequest)?;
            migration::set_stream_options(self.admin, options).await?;
            return Ok(Reply::NoContent);
        }
        if let Some(imported) = self.body.get("imported") {
            let is_fingerprint =
                |text: &&str| text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
            let read = |one: &Value| one.as_str().filter(is_fingerprint).map(str::to_owned);
            let fingerprints: Option<Vec<String>> =
                imported.as_array().and_then(|all| all.iter().map(read).collect());
            let bad =
                || ApiError::BadRequest("imported must be a list of strings of 16 hex digits".to_owned());
            migration::record_imported(self.admin, &fingerprints.ok_or_else(bad)?).await?;
            return Ok(Reply::NoContent);
        }
        let mode = self.body.text("mode")?.and_then(Mode::named);
        let unknown = || ApiError::BadRequest("mode must be following, finishing or returning".to_owned());
        migration::set_mode(self.admin, mode.ok_or_else(unknown)?).await?;
        Ok(Reply::NoContent)
    }

    /// Ends the migration.
    pub(crate) async fn end_migration(&self) -> Result<Reply, ApiError> {
        self.caller.require_administrator()?;
        migration::end(self.admin).await?;
        Ok(Reply::NoContent)
    }
}

fn parse<T: DeserializeOwned>(field: &str, value: &Value) -> Result<T, ApiError> {
    T::deserialize(value).map_err(|error| ApiError::BadRequest(format!("invalid {field}: {error}")))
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
