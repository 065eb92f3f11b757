//! The migration of queues from another broker, which `warren migrate` controls.

use serde::de::DeserializeOwned;
use serde_json::Value;
use warren_api::migrate::{Mode, parse_address};
use warren_api::{MigratingStream, MigrationStreamOptions, RetainedTopics};
use warren_broker::interfaces::links::MigrationChange;
use warren_config::uri::{parse_migration_source, without_credentials};
use warren_types::MIGRATION_PARAMETER;

use crate::api::ApiRequest;
use crate::auth::FULL_ACCESS;
use crate::error::ApiError;
use crate::response::reply::{Reply, to_value};

impl ApiRequest<'_> {
    /// Returns the migration in progress, including the status of each queue's link.
    pub(crate) async fn migration(&self) -> Result<Reply, ApiError> {
        self.caller.require_administrator()?;
        // Collecting the reports takes a request to every node.
        self.admin.global_parameter(MIGRATION_PARAMETER).ok_or(ApiError::ObjectNotFound)?;
        let mut links = self.links.reports(self.admin).await;
        let current = self.links.migration(self.admin, &links, self.flag("imported"));
        let mut current = current.ok_or(ApiError::ObjectNotFound)?;
        links.retain(|link| link.get("component").and_then(Value::as_str) == Some("migration"));
        // `warren migrate` requests the credentials in order to list the old broker's clients.
        if self.flag("credentials") {
            self.caller.require_all_messages(self.admin, &FULL_ACCESS).await?;
        } else {
            (current.uri, current.http) = (without_credentials(&current.uri), String::new());
        }
        let mut document = to_value(&current);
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
        if self.admin.global_parameter(MIGRATION_PARAMETER).is_some() {
            return Err(ApiError::BadRequest("a migration is already in progress".to_owned()));
        }
        let uri = self.body.text("uri")?.unwrap_or_default();
        parse_migration_source(uri).map_err(ApiError::BadRequest)?;
        let queues = queue_names("queues", self.body.get("queues").unwrap_or(&Value::Null))?;
        if let Some((vhost, name)) =
            queues.iter().find(|(vhost, name)| self.admin.spec(vhost, name).is_none())
        {
            return Err(ApiError::BadRequest(format!(
                "queue '{name}' does not exist in virtual host '{vhost}'"
            )));
        }
        let http = self.body.text("http")?.unwrap_or_default();
        self.links.migrate(self.admin, MigrationChange::Begin(uri, http, queues)).await?;
        Ok(Reply::Created)
    }

    /// Changes the mode, links more queues or a stream, sets the stream options, records imported definitions, or releases one queue.
    pub(crate) async fn update_migration(&self) -> Result<Reply, ApiError> {
        self.caller.require_administrator()?;
        self.links.migrate(self.admin, self.migration_change()?).await?;
        Ok(Reply::NoContent)
    }

    fn migration_change(&self) -> Result<MigrationChange<'_>, ApiError> {
        if let Some(queue) = self.body.get("release") {
            let text = |key: &str| queue.get(key).and_then(Value::as_str).unwrap_or_default();
            return Ok(MigrationChange::Release(text("vhost"), text("name")));
        }
        if let Some(queues) = self.body.get("link") {
            return Ok(MigrationChange::Link(queue_names("link", queues)?));
        }
        if let Some(stream) = self.body.get("stream") {
            let stream: MigratingStream = parse("stream", stream)?;
            if stream.vhost.is_empty() || stream.name.is_empty() {
                return Err(ApiError::BadRequest("stream must have a vhost and a name".to_owned()));
            }
            return Ok(MigrationChange::Stream(stream));
        }
        if let Some(options) = self.body.get("stream_options") {
            let options: MigrationStreamOptions = parse("stream_options", options)?;
            options.listener().map_err(ApiError::BadRequest)?;
            return Ok(MigrationChange::StreamOptions(options));
        }
        if let Some(retained) = self.body.get("retained") {
            let retained: RetainedTopics = parse("retained", retained)?;
            parse_address(&retained.address).map_err(ApiError::BadRequest)?;
            self.require_parent_vhost(&retained.vhost)?;
            return Ok(MigrationChange::Retained(retained));
        }
        if let Some(imported) = self.body.get("imported") {
            let is_fingerprint =
                |text: &&str| text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
            let read = |one: &Value| one.as_str().filter(is_fingerprint).map(str::to_owned);
            let fingerprints: Option<Vec<String>> =
                imported.as_array().and_then(|all| all.iter().map(read).collect());
            let bad =
                || ApiError::BadRequest("imported must be a list of strings of 16 hex digits".to_owned());
            return Ok(MigrationChange::Imported(fingerprints.ok_or_else(bad)?));
        }
        let mode = self.body.text("mode")?.and_then(Mode::named);
        let unknown = || ApiError::BadRequest("mode must be following, finishing or returning".to_owned());
        Ok(MigrationChange::Mode(mode.ok_or_else(unknown)?, self.body.boolean("accept_conversion", false)?))
    }

    /// Ends the migration.
    pub(crate) async fn end_migration(&self) -> Result<Reply, ApiError> {
        self.caller.require_administrator()?;
        let plan = || async move {
            let mut plan = self.plan([]).await?;
            let migration = self.links.migration(self.admin, &[], false).ok_or(ApiError::ObjectNotFound)?;
            let queues = migration
                .queues
                .iter()
                .map(|queue| format!("queue '{}' in vhost '{}'", queue.name, queue.vhost));
            let queues: Vec<String> = queues.collect();
            plan.depend_on(&queues);
            plan.select(queues);
            plan.lose("the links to the old broker stop, and the messages that it still has stay there");
            Ok(plan)
        };
        let end = async {
            self.links.migrate(self.admin, MigrationChange::End).await?;
            Ok(Reply::NoContent)
        };
        self.planned_if_asked(plan, end).await
    }
}

pub(super) fn parse<T: DeserializeOwned>(field: &str, value: &Value) -> Result<T, ApiError> {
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
