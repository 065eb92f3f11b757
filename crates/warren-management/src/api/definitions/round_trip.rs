//! Keeps an import from changing what an export describes, where RabbitMQ's format alone would.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use warren_broker::admin::{BindingInfo, PolicyInfo};
use warren_types::queue_arguments::QueueKind;
use warren_types::{AMQPValue, FieldTable, table};

use super::Step;
use crate::api::ApiRequest;
use crate::api::vhosts::read_metadata;
use crate::error::ApiError;
use crate::field_table::{from_json, settings_from_json, to_json};
use crate::request::body::Object;

const DEFAULT_SCOPE: &str = "x-default-deduplication-scope";

/// The product that wrote a document.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Exporter {
    Warren,
    /// A release before log format 10, which did not mark its policies and hash exchanges.
    LegacyWarren,
    /// RabbitMQ, another tool or an operator.
    Other,
}

/// The reason for an import.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    Request,
    Startup,
}

impl Exporter {
    pub(super) fn of(document: &Object) -> Self {
        match (document.text("product_name"), document.get("rabbitmq_definition_format")) {
            (Ok(Some("Warren")), Some(_)) => Self::Warren,
            (Ok(Some("Warren")), None) => Self::LegacyWarren,
            _ => Self::Other,
        }
    }

    pub(super) fn has_legacy_reach(self, policy: &Object) -> Result<bool, ApiError> {
        policy.boolean("legacy_reach", self == Self::LegacyWarren)
    }

    /// An exported vhost exceeds its queue limit if that was lowered later. Removes such limits, and returns the
    /// steps that set them once the queues exist.
    pub(super) fn lift_exceeded_limits(self, steps: &mut [Step]) -> Vec<Step> {
        let (mut counts, mut deferred) = (BTreeMap::<String, u64>::new(), Vec::new());
        // The queues follow the limits.
        for step in steps.iter_mut().rev().filter(|_| self != Self::Other) {
            match step {
                Step::Queue { vhost, .. } => *counts.entry(vhost.clone()).or_default() += 1,
                Step::Vhost { name: vhost, limits: Some(limits), .. }
                | Step::VhostLimits { vhost, limits }
                    if limits.max_queues.is_some_and(|max| counts.get(vhost.as_str()) > Some(&max)) =>
                {
                    deferred.push(Step::VhostLimits { vhost: vhost.clone(), limits: *limits });
                    limits.max_queues = None;
                }
                _ => {}
            }
        }
        deferred
    }

    /// Reads a queue's arguments. A queue that Warren has exported must not get this cluster's default scope.
    pub(super) fn queue_arguments(self, queue: &Object) -> Result<FieldTable, ApiError> {
        let mut arguments = settings_from_json(queue.get("arguments"))?;
        if self != Self::Other
            && arguments.inner().get("x-message-deduplication") == Some(&AMQPValue::Boolean(true))
            && !arguments.contains_key(DEFAULT_SCOPE)
        {
            arguments.insert(DEFAULT_SCOPE.into(), AMQPValue::LongString("window".into()));
        }
        Ok(arguments)
    }
}

impl ApiRequest<'_> {
    /// Keeps the reach of the policies that the import repeats. At startup, a changed policy keeps a legacy reach
    /// too: the restart may be an upgrade, which must not delete messages.
    pub(super) fn keep_policy_reach(&self, occasion: Occasion, steps: &mut [Step]) {
        let key = |policy: &PolicyInfo| (policy.vhost.clone(), policy.name.clone(), policy.operator);
        let stored = [false, true].into_iter().flat_map(|operator| self.admin.policies(None, operator));
        let stored: BTreeMap<_, _> = stored.map(|policy| (key(&policy), policy)).collect();
        for step in steps {
            let Step::Policy(new) = step else { continue };
            let Some(old) = stored.get(&key(new)) else { continue };
            let is_repeated = (&old.pattern, &old.apply_to, old.priority, &old.definition)
                == (&new.pattern, &new.apply_to, new.priority, &new.definition);
            if is_repeated || (occasion == Occasion::Startup && old.has_legacy_reach) {
                new.has_legacy_reach = old.has_legacy_reach;
            }
        }
    }

    /// Names the type of each exported classic queue that would otherwise get its vhost's default type.
    pub(super) fn keep_queue_types(&self, steps: &mut [Step]) -> Result<(), ApiError> {
        let mut defaults = BTreeMap::new();
        for step in steps {
            match step {
                Step::Vhost { name, declared, .. } => {
                    let before = self.admin.vhost_metadata(name).unwrap_or_default();
                    defaults.insert(name.clone(), read_metadata(declared, before)?.default_queue_type);
                }
                Step::Queue { vhost, arguments, was_classic: true, .. } => {
                    let stored = || self.admin.vhost_metadata(vhost).unwrap_or_default().default_queue_type;
                    keep_classic(defaults.entry(vhost.clone()).or_insert_with(stored), arguments);
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Removes the bindings that exist with integers of another width, which JSON does not record.
    pub(super) fn skip_existing_bindings(&self, steps: &mut Vec<Step>) {
        let key = |one: &BindingInfo| {
            let arguments = (to_json(&one.arguments).to_string(), encode_if_lossy(&one.arguments));
            (one.source.clone(), one.routing_key.clone(), arguments)
        };
        let (reader, mut existing) = (self.admin.reader(), BTreeMap::<_, BTreeSet<_>>::new());
        steps.retain(|step| match step {
            Step::Binding(new) if !new.arguments.inner().is_empty() => {
                let read = || {
                    reader.bindings_to(&new.vhost, &new.destination, new.to_queue).iter().map(key).collect()
                };
                let destination = (new.vhost.clone(), new.destination.clone(), new.to_queue);
                !existing.entry(destination).or_insert_with(read).contains(&key(new))
            }
            _ => true,
        });
    }
}

/// Removes the default queue type that an export shows for a vhost that has none.
pub(super) fn without_implied_type(mut vhost: Object) -> Object {
    if vhost.get("inherits_queue_type") == Some(&Value::Bool(true))
        && let Some(Value::Object(metadata)) = vhost.get_mut("metadata")
    {
        metadata.retain(|key, value| key != "default_queue_type" || value.as_str() != Some("classic"));
    }
    vhost
}

/// Adds `x-queue-type` to a classic queue's arguments if its vhost has a default type.
pub(super) fn keep_classic(default_type: &str, arguments: &mut FieldTable) {
    if !default_type.is_empty() && QueueKind::of(arguments) == QueueKind::Classic {
        arguments.insert("x-queue-type".into(), AMQPValue::LongString("classic".into()));
    }
}

/// Encodes a binding's arguments if they would come back from JSON as other values, and so match other headers.
pub(super) fn encode_if_lossy(arguments: &FieldTable) -> Option<String> {
    let read = from_json(Some(&to_json(arguments))).unwrap_or_default();
    let mut entries = arguments.inner().iter();
    entries.any(|(key, value)| table::integer(value).is_none() && read.inner().get(key) != Some(value)).then(
        || {
            let mut bytes = Vec::new();
            table::encode(arguments, &mut bytes);
            STANDARD.encode(bytes)
        },
    )
}

/// Reads a binding's arguments. The encoded form counts unless an operator has edited the readable one.
pub(super) fn binding_arguments(binding: &Object) -> Result<FieldTable, ApiError> {
    let readable = binding.get("arguments");
    let Some(encoded) = binding.text("encoded_arguments")? else { return from_json(readable) };
    match STANDARD.decode(encoded).ok().and_then(|bytes| table::decode(&bytes).ok()) {
        Some(exact) if Some(&to_json(&exact)) == readable => Ok(exact),
        Some(_) => from_json(readable),
        None => {
            Err(ApiError::BadRequest("bindings: encoded_arguments is not a field table in Base64".to_owned()))
        }
    }
}
