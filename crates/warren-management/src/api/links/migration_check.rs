//! Compares the effective settings of the old broker's queues with those that they would have on this cluster.

use futures_util::{StreamExt as _, TryStreamExt as _};
use serde_json::{Map, Value};
use warren_api::migrate::CONCURRENT_SURVEYS;
use warren_api::{MigrationCheck, OldQueue, QueueCheck};
use warren_broker::admin::{PlannedQueue, settings_under_policy};
use warren_broker::interfaces::links::QueueToMigrate;
use warren_types::{FieldTable, QueueSettings};

use super::migration::parse;
use crate::api::ApiRequest;
use crate::api::definitions::policies_in;
use crate::error::ApiError;
use crate::field_table;
use crate::request::body::Object;
use crate::response::reply::Reply;

impl ApiRequest<'_> {
    /// Reports the settings that differ, and those that would remove messages.
    pub(crate) async fn check_migration(&self) -> Result<Reply, ApiError> {
        self.caller.require_administrator()?;
        self.body.require_keys(&["uri", "queues"])?;
        let queues: Vec<OldQueue> = parse("queues", self.body.get("queues").unwrap_or(&Value::Null))?;
        let mut planned = Vec::new();
        for OldQueue { vhost, name, arguments, .. } in &queues {
            planned.push(PlannedQueue {
                vhost: vhost.clone(),
                name: name.clone(),
                arguments: table(arguments)?,
            });
        }
        let definitions =
            self.body.get("definitions").and_then(Value::as_object).cloned().unwrap_or_default();
        let settings =
            self.admin.preview_settings(policies_in(self.links, &Object::new(definitions))?, &planned)?;
        let checks: Vec<_> =
            queues.iter().zip(&settings).map(|(old, here)| self.check_old_queue(old, here)).collect();
        let queues = futures_util::stream::iter(checks).buffered(CONCURRENT_SURVEYS).try_collect().await?;
        Ok(Reply::document(&MigrationCheck { queues }))
    }

    async fn check_old_queue(&self, old: &OldQueue, here: &QueueSettings) -> Result<QueueCheck, ApiError> {
        let text = |key| self.body.text(key).map(Option::unwrap_or_default);
        let there = settings_under_policy(&table(&old.arguments)?, &table(&old.effective_policy_definition)?);
        let source = [text("uri")?, text("stream_address")?, text("version")?];
        Ok(self.links.check_queue(self.admin, QueueToMigrate { source, old, there: &there, here }).await)
    }
}

fn table(members: &Map<String, Value>) -> Result<FieldTable, ApiError> {
    field_table::settings_from_json(Some(&Value::Object(members.clone())))
}
