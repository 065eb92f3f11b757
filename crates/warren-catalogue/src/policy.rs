//! Selects the policies that apply to a queue or exchange.
//!
//! Of the policies that match an object's name and kind, only the one with the highest priority
//! applies. Ties go to the first by name. Operator policies are selected separately, in the same
//! way.

use std::collections::BTreeMap;

use warren_proto::catalogue::{ApplyTo, PolicyRecord};
use warren_types::{AmqpError, FieldTable, QueueSpec, ReplyCode};

use crate::access::Pattern;
use crate::arguments::queue_type;
use crate::names::{amqp_error, is_hidden};
use crate::policy_keys::{check_definition, merge, supports_all_keys};

/// The policies that apply to one queue or exchange.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct EffectivePolicy<'a> {
    /// The name of the user policy that applies.
    pub policy: Option<&'a str>,
    /// The name of the operator policy that applies.
    pub operator_policy: Option<&'a str>,
    /// The merged definition of both policies.
    pub definition: FieldTable,
}

/// A policy with its compiled pattern.
#[derive(Clone, Debug)]
pub(crate) struct Policy {
    pub(crate) record: PolicyRecord,
    pattern: Pattern,
}

impl Policy {
    /// Validates and compiles a policy.
    ///
    /// # Errors
    /// Returns a 406 error (`Validation failed`, followed by the reason) if the pattern or the definition is
    /// invalid.
    pub(crate) fn compile(record: PolicyRecord) -> Result<Self, AmqpError> {
        check_definition(&record.definition, record.operator)?;
        let for_queues = match record.apply_to {
            ApplyTo::Queues | ApplyTo::ClassicQueues | ApplyTo::QuorumQueues | ApplyTo::Streams => true,
            ApplyTo::All | ApplyTo::Exchanges => false,
        };
        if record.operator && !for_queues && record.apply_to != ApplyTo::All {
            return Err(amqp_error(
                ReplyCode::PreconditionFailed,
                "Validation failed\n\noperator policies are for queues\n",
            ));
        }
        // An empty policy pattern matches everything, unlike an empty permission pattern.
        let pattern = if record.pattern.is_empty() { ".*" } else { record.pattern.as_str() };
        let pattern = Pattern::compile(pattern).map_err(|error| {
            amqp_error(ReplyCode::PreconditionFailed, format!("Validation failed\n\n{}\n", error.text))
        })?;
        Ok(Self { record, pattern })
    }

    fn applies_to_queue(&self, name: &str, queue_type: &str) -> bool {
        let kind = match self.record.apply_to {
            ApplyTo::All | ApplyTo::Queues => true,
            ApplyTo::Exchanges => false,
            ApplyTo::ClassicQueues => queue_type == "classic",
            ApplyTo::QuorumQueues => queue_type == "quorum",
            ApplyTo::Streams => queue_type == "stream",
        };
        kind && self.pattern.matches(name) && supports_all_keys(&self.record.definition, queue_type)
    }

    fn applies_to_exchange(&self, name: &str) -> bool {
        matches!(self.record.apply_to, ApplyTo::All | ApplyTo::Exchanges) && self.pattern.matches(name)
    }
}

/// Validates a policy without setting it.
///
/// # Errors
/// Returns a 406 error (`Validation failed`, followed by the reason) if the pattern or the definition is
/// invalid.
pub fn check_policy(record: PolicyRecord) -> Result<(), AmqpError> {
    Policy::compile(record).map(drop)
}

/// A virtual host's policies.
#[derive(Clone, Debug, Default)]
pub(crate) struct Policies {
    users: BTreeMap<String, Policy>,
    operators: BTreeMap<String, Policy>,
}

impl Policies {
    pub(crate) fn by_kind(&self, operator: bool) -> &BTreeMap<String, Policy> {
        if operator { &self.operators } else { &self.users }
    }

    fn by_kind_mut(&mut self, operator: bool) -> &mut BTreeMap<String, Policy> {
        if operator { &mut self.operators } else { &mut self.users }
    }

    pub(crate) fn get(&self, operator: bool, name: &str) -> Option<&PolicyRecord> {
        self.by_kind(operator).get(name).map(|policy| &policy.record)
    }

    pub(crate) fn insert(&mut self, policy: Policy) {
        self.by_kind_mut(policy.record.operator).insert(policy.record.name.clone(), policy);
    }

    /// Removes a policy. Returns false if it does not exist.
    pub(crate) fn remove(&mut self, operator: bool, name: &str) -> bool {
        self.by_kind_mut(operator).remove(name).is_some()
    }

    pub(crate) fn for_exchange(&self, name: &str) -> EffectivePolicy<'_> {
        self.matching(|policy| policy.applies_to_exchange(name))
    }

    pub(crate) fn for_queue(&self, queue: &QueueSpec) -> EffectivePolicy<'_> {
        // Policies do not apply to the queues in which the broker keeps its own state.
        if is_hidden(&queue.name) || crate::is_internal(&queue.name) {
            return EffectivePolicy::default();
        }
        let queue_type = queue_type(&queue.arguments);
        self.matching(|policy| policy.applies_to_queue(&queue.name, queue_type))
    }

    fn matching(&self, matches: impl Fn(&Policy) -> bool) -> EffectivePolicy<'_> {
        let first = |operator: bool| {
            let matching = self.by_kind(operator).values().filter(|policy| matches(policy));
            let mut found: Option<&PolicyRecord> = None;
            for policy in matching {
                if found.is_none_or(|found| policy.record.priority > found.priority) {
                    found = Some(&policy.record);
                }
            }
            found
        };
        let (user, operator) = (first(false), first(true));
        EffectivePolicy {
            policy: user.map(|policy| policy.name.as_str()),
            operator_policy: operator.map(|policy| policy.name.as_str()),
            definition: merge(
                user.map(|policy| &policy.definition),
                operator.map(|policy| &policy.definition),
            ),
        }
    }
}
