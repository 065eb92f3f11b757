//! Validates and authorizes the request that creates a super stream.

use std::collections::BTreeSet;

use warren_broker::admin::{SuperStreamError, is_internal_queue};
use warren_broker::auth::Permission;
use warren_types::{AMQPValue, FieldTable};

use crate::api::{ApiRequest, check_name};
use crate::auth::Target;
use crate::error::ApiError;
use crate::field_table;
use crate::request::body::{Object, integer};
use crate::response::reply::Reply;

const INTEGER_ARGUMENTS: [&str; 4] =
    ["max-length-bytes", "stream-max-segment-size-bytes", "stream-filter-size-bytes", "initial-cluster-size"];
const TEXT_ARGUMENTS: [&str; 2] = ["max-age", "queue-leader-locator"];

/// Maximum number of partitions in a new super stream.
#[derive(Clone, Copy)]
pub(crate) struct PartitionLimit(pub(crate) u32);

impl Default for PartitionLimit {
    fn default() -> Self {
        Self(1000)
    }
}

impl ApiRequest<'_> {
    pub(crate) async fn put_super_stream(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        check_name("super stream name", name)?;
        let partition = |binding_key| (format!("{name}-{binding_key}"), binding_key);
        let partitions: Vec<(String, String)> =
            read_binding_keys(self.body, self.partition_limit)?.into_iter().map(partition).collect();
        let arguments = read_arguments(self.body)?;
        self.caller.require_access(self.admin, Permission::Read, Target::exchange(vhost, name)).await?;
        for (stream, _) in &partitions {
            check_name("partition name", stream)?;
            self.caller
                .require_access(self.admin, Permission::Configure, Target::queue(vhost, stream))
                .await?;
            self.caller.require_access(self.admin, Permission::Write, Target::queue(vhost, stream)).await?;
        }
        if let Some((stream, _)) = partitions.iter().find(|(stream, _)| is_internal_queue(stream)) {
            return Err(ApiError::BadRequest(format!("the queue name '{stream}' is reserved")));
        }
        match self.admin.create_super_stream(vhost, name, &partitions, &arguments).await {
            Ok(()) => Ok(Reply::NoContent),
            Err(SuperStreamError::Exists(reason)) => Err(ApiError::BadRequest(reason)),
            Err(SuperStreamError::Failed(error)) => {
                Err(ApiError::from_put_error(error.into(), "vhost_not_found"))
            }
        }
    }
}

/// Returns the binding key of each partition. The errors that RabbitMQ also has use its texts.
fn read_binding_keys(body: &Object, PartitionLimit(max): PartitionLimit) -> Result<Vec<String>, ApiError> {
    let invalid = |reason: &str| Err(ApiError::BadRequest(reason.to_owned()));
    match (body.get("partitions").map(integer), body.text("binding-keys")?) {
        (None, None) => invalid("Must specify partitions or binding keys"),
        (Some(_), Some(_)) => invalid("Specify partitions or binding keys, not both"),
        (Some(None), None) => invalid("The partitions must be a number"),
        (Some(Some(..=0)), None) => invalid("The partition number must be greater than 0"),
        (Some(Some(count)), None) if count > max.into() => {
            invalid(&format!("The partition number must not exceed {max}"))
        }
        (Some(Some(count)), None) => Ok((0..count).map(|index| index.to_string()).collect()),
        (None, Some(keys)) => {
            let keys = keys.split(',').map(str::trim).filter(|key| !key.is_empty());
            let keys: Vec<&str> = keys.take((max as usize).saturating_add(1)).collect();
            if keys.is_empty() {
                invalid("The number of binding keys must be greater than 0")
            } else if keys.len() > max as usize {
                invalid(&format!("The number of binding keys must not exceed {max}"))
            } else if keys.iter().collect::<BTreeSet<_>>().len() < keys.len() {
                invalid("the binding keys must be distinct")
            } else {
                Ok(keys.into_iter().map(str::to_owned).collect())
            }
        }
    }
}

/// Converts the request's arguments to queue arguments. As in RabbitMQ, unknown ones are ignored.
fn read_arguments(body: &Object) -> Result<FieldTable, ApiError> {
    let given = Object::new(field_table::to_map(&field_table::from_json(body.get("arguments"))?));
    let mut arguments = FieldTable::default();
    for key in INTEGER_ARGUMENTS {
        let invalid = || ApiError::BadRequest(format!("{key} must be an integer"));
        if let Some(number) = given.get(key).map(|value| integer(value).ok_or_else(invalid)).transpose()? {
            arguments.insert(format!("x-{key}").into(), AMQPValue::LongLongInt(number));
        }
    }
    for key in TEXT_ARGUMENTS {
        if let Some(text) = given.text(key)? {
            arguments.insert(format!("x-{key}").into(), AMQPValue::LongString(text.into()));
        }
    }
    Ok(arguments)
}
