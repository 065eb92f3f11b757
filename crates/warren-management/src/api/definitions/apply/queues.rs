//! Plans the alteration that makes an existing queue match its definition.

use serde_json::json;
use warren_api::{SettingChange, Table};
use warren_broker::admin::{AdminError, Alteration};
use warren_config::suggestion;
use warren_types::queue_arguments::{ARGUMENTS, Argument, PolicyKey, QueueKind};
use warren_types::{FieldTable, QueueSpec, ReplyCode};

use super::objects::{Identity, changed_fields, inert_warning, kept_warning, settings, table};
use super::{Changes, Mode};
use crate::api::ApiRequest;
use crate::error::ApiError;

impl ApiRequest<'_> {
    /// Adds the queue's difference and its alteration to the changes.
    pub(super) async fn compare_queue(
        &self,
        queue: &QueueSpec,
        [durable, auto_delete]: [bool; 2],
        desired: &FieldTable,
        mode: Mode,
        changes: &mut Changes,
    ) -> Result<(), ApiError> {
        let flags = |values: [bool; 3]| {
            let [durable, auto_delete, exclusive] = values;
            table(json!({ "durable": durable, "auto_delete": auto_delete, "exclusive": exclusive }))
        };
        let stored_flags = flags([queue.durable, queue.auto_delete, queue.exclusive.is_some()]);
        let mut fields = changed_fields(&stored_flags, &flags([durable, auto_delete, false]));
        let (inert, altered): (Vec<_>, Vec<_>) =
            changed_fields(&arguments(&queue.arguments), &arguments(desired))
                .into_iter()
                .partition(|field| is_inert(&field.name, &queue.arguments, desired));
        let identity = Identity::new("queue", Some(&*queue.vhost), &queue.name);
        let description = identity.description.clone();
        changes.warnings.extend(inert.iter().map(|field| inert_warning(&description, &field.name)));
        if fields.is_empty() && altered.is_empty() {
            return Ok(());
        }
        if mode == Mode::Import {
            changes.warnings.push(kept_warning(&description));
            return Ok(());
        }
        let conflict = if let Some(flag) = fields.first() {
            Some(format!("cannot alter {description}: {} is fixed when a queue is declared", flag.name))
        } else {
            match self.admin.plan_alteration(&queue.vhost, &queue.name, &alteration(&altered, desired)).await
            {
                Ok(command) => {
                    changes.alterations.push((description, command));
                    None
                }
                Err(AdminError::Refused(error)) if error.code == ReplyCode::PreconditionFailed => {
                    Some(error.text)
                }
                Err(AdminError::NotFound) => {
                    return Err(ApiError::Unavailable(format!(
                        "{description} has just been deleted; try again"
                    )));
                }
                Err(error) => return Err(error.into()),
            }
        };
        fields.extend(altered);
        let mut difference = identity.difference("change", fields);
        difference.conflict = conflict;
        changes.differences.push(difference);
        Ok(())
    }
}

/// Whether an argument has no effect and cannot be altered. One that the file adds does not count if it looks like a
/// mistake for a real argument, whose value the queue would then lose or never get.
fn is_inert(name: &str, current: &FieldTable, desired: &FieldTable) -> bool {
    if let Some(row) = Argument::named(name) {
        // An initial number of replicas has had its effect.
        return (row.is_ignored() || row.sets_replicas())
            && row.policy.is_none()
            && QueueKind::of(current) == QueueKind::of(desired);
    }
    let absent = ARGUMENTS.iter().filter_map(|row| Argument::named(row.name)).map(|row| row.name);
    let absent = absent.filter(|known| !desired.contains_key(known));
    current.contains_key(name) || (PolicyKey::named(name).is_none() && suggestion(name, absent).is_none())
}

fn arguments(stored: &FieldTable) -> Table {
    let mut arguments = settings(stored);
    arguments.insert("x-queue-type".to_owned(), QueueKind::of(stored).as_str().into());
    arguments
}

fn alteration(changes: &[SettingChange], desired: &FieldTable) -> Alteration {
    let mut alteration = Alteration::default();
    for change in changes {
        match desired.inner().get_key_value(change.name.as_str()) {
            Some((name, value)) => {
                alteration.set.insert(name.clone(), value.clone());
            }
            None => alteration.unset.push(change.name.clone()),
        }
    }
    alteration
}
