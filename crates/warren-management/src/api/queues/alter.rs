//! Alters a queue, and converts its old declarations to and from JSON.

use serde_json::Value;
use warren_api::AlterQueueResult;
use warren_broker::admin::{AlterQueue, Alteration, Command, OLD_DECLARATIONS_MAX, OldDeclaration, Subject};
use warren_types::queue_arguments::QueueKind;
use warren_types::{AMQPValue, UnixMillis, table};

use crate::api::ApiRequest;
use crate::api::plan::Plan;
use crate::auth::Target;
use crate::error::ApiError;
use crate::field_table;
use crate::request::body::Object;
use crate::response::reply::Reply;

const QUEUE_TYPE: &str = "x-queue-type";

impl ApiRequest<'_> {
    pub(crate) async fn alter_queue(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        self.refuse_dry_run()?;
        self.planned(|| self.plan_alteration(vhost, name), |plan| self.run_alteration(name, plan)).await
    }

    async fn run_alteration(&self, name: &str, plan: Plan<AlterQueue>) -> Result<Reply, ApiError> {
        if plan.preview.removes_data {
            self.require_force(&plan)?;
        }
        let (command, preview) = (plan.work, plan.preview);
        let (reader, retired) = (self.admin.reader(), self.retired_by(&command));
        let result = self.admin.alter_queue(command.clone()).await.map_err(ApiError::from);
        self.log_effect(&preview, &format!("alter queue '{name}'"), &result);
        result?;
        self.details.add(audit_entry(&command, retired.len()));
        Ok(Reply::document(&AlterQueueResult {
            altered: !command.old.is_empty(),
            kind: QueueKind::of(&command.to).as_str().to_owned(),
            arguments: field_table::to_map(&command.to),
            old_declarations: describe_old_declarations(&reader.old_declarations(command.queue))
                .unwrap_or_default(),
            retired: describe_old_declarations(&retired).unwrap_or_default(),
            preview,
        }))
    }

    /// Validates and authorizes the request. Returns its command and that command's effect.
    async fn plan_alteration(&self, vhost: &str, name: &str) -> Result<Plan<AlterQueue>, ApiError> {
        let alteration = read_alteration(self.body)?;
        let mut plan = self.plan([Subject::queue(vhost, name), Subject::Policies(vhost.to_owned())]).await?;
        let command = self.admin.plan_alteration(vhost, name, &alteration).await?;
        if !command.old.is_empty() {
            // Any limit can send messages to the dead-letter exchange, so it is checked even if it stays the same.
            let dead_letters = command.to.inner().get("x-dead-letter-exchange");
            self.caller.require_forwarding(self.admin, Target::queue(vhost, name), dead_letters).await?;
            self.add_effects(&mut plan, vec![Command::AlterQueue(command.clone())]).await?;
        }
        let retired = self.retired_by(&command).len();
        plan.depend_on(&retired);
        // The result of the change lists the retired declarations instead.
        if retired > 0 && self.is_preview() {
            plan.warn(format!(
                "queue '{name}' in vhost '{vhost}': old declarations are retired ({retired}); a client that uses one gets 406"
            ));
        }
        Ok(plan.with(command))
    }

    fn retired_by(&self, command: &AlterQueue) -> Vec<OldDeclaration> {
        match command.finish {
            true => [self.admin.reader().old_declarations(command.queue), command.old.clone()].concat(),
            false => Vec::new(),
        }
    }
}

fn read_alteration(body: &Object) -> Result<Alteration, ApiError> {
    let bad = |text: &str| ApiError::BadRequest(text.to_owned());
    if body.get("durable").or(body.get("auto_delete")).or(body.get("exclusive")).is_some() {
        return Err(bad("a queue's durable, auto_delete and exclusive flags cannot be altered"));
    }
    body.deny_unknown_keys(&["set", "unset", "type", "finish"])?;
    let mut set = field_table::settings_from_json(body.get("set"))?;
    if let Some(kind) = body.text("type")? {
        if set.inner().get(QUEUE_TYPE).is_some_and(|other| table::bytes(other) != Some(kind.as_bytes())) {
            return Err(bad("type contradicts x-queue-type"));
        }
        set.insert(QUEUE_TYPE.into(), AMQPValue::LongString(kind.into()));
    }
    let names = |list: &Value| list.as_array()?.iter().map(|name| name.as_str().map(str::to_owned)).collect();
    let unset: Option<Vec<String>> = body.get("unset").map_or(Some(Vec::new()), names);
    let unset = unset.ok_or_else(|| bad("unset must be a list of argument names"))?;
    let alteration = Alteration { set, unset, finish: body.boolean("finish", false)? };
    if alteration == Alteration::default() {
        return Err(bad("nothing to alter: give set, unset, type or finish"));
    }
    Ok(alteration)
}

pub(crate) fn audit_entry(command: &AlterQueue, retired: usize) -> String {
    let [from, to] = [&command.from, &command.to].map(field_table::to_json);
    let change = if from == to {
        "arguments unchanged".to_owned()
    } else {
        format!("arguments {from} replaced by {to}")
    };
    if command.finish { format!("{change}; old declarations retired: {retired}") } else { change }
}

/// Returns `None` if there are no old declarations.
pub(crate) fn describe_old_declarations(all: &[OldDeclaration]) -> Option<Vec<warren_api::OldDeclaration>> {
    let describe = |old: &OldDeclaration| warren_api::OldDeclaration {
        kind: QueueKind::of(&old.arguments).as_str().to_owned(),
        arguments: field_table::to_map(&old.arguments),
        replaced_at: old.replaced_at.0,
        last_used_at: old.last_used_at.map(|time| time.0),
    };
    (!all.is_empty()).then(|| all.iter().map(describe).collect())
}

/// Reads the old declarations of a queue in a definitions document. Their arguments are only ever compared, so they
/// need no validation.
///
/// # Errors
/// Returns 400 if the list is malformed or too long.
pub(crate) fn read_old_declarations(queue: &Object) -> Result<Vec<OldDeclaration>, ApiError> {
    let bad = |text: &str| ApiError::BadRequest(format!("queues: old_declarations {text}"));
    let Some(list) = queue.get("old_declarations") else { return Ok(Vec::new()) };
    let items = list.as_array().filter(|items| items.iter().all(Value::is_object));
    let items = items.ok_or_else(|| bad("must be a list of objects"))?;
    if items.len() > OLD_DECLARATIONS_MAX {
        return Err(bad(&format!("may have at most {OLD_DECLARATIONS_MAX} entries")));
    }
    let read = |item: &Value| {
        let time = |key: &str| {
            let given = item.get(key).filter(|value| !value.is_null());
            let invalid = || bad(&format!("has a {key} that is not a time in milliseconds"));
            given.map(|value| value.as_u64().map(UnixMillis).ok_or_else(invalid)).transpose()
        };
        Ok(OldDeclaration {
            arguments: field_table::settings_from_json(item.get("arguments"))?,
            replaced_at: time("replaced_at")?.unwrap_or(UnixMillis(0)),
            last_used_at: time("last_used_at")?,
        })
    };
    items.iter().map(read).collect()
}
