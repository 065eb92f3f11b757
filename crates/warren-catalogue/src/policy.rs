//! Selects the policies that apply to a queue or exchange.
//!
//! Of the policies that match an object's name and kind, only the one with the highest priority
//! applies. Ties go to the first by name. Operator policies are selected separately, in the same
//! way. A policy that does not fit a queue's type or arguments is skipped, and the next one applies.

mod index;
mod literals;

use std::collections::BTreeMap;
use std::sync::Arc;

use warren_proto::catalogue::{ApplyTo, Command, PolicyReach, PolicyRecord};
use warren_types::queue_arguments::{PolicyKey, QueueKind};
use warren_types::{AmqpError, FieldTable, QueueSpec, ReplyCode};

use self::index::PolicyIndex;
pub(crate) use self::literals::Literals;
use crate::access::Pattern;
use crate::arguments::without;
use crate::digest::of_command;
use crate::groups::arguments::{CONCURRENCY, has_extension_key, is_linear_retry, policy_key};
use crate::groups::conflicts::{self, usable_arguments};
use crate::names::{amqp_error, is_hidden};
use crate::policy_keys::{check_definition, merge};
use crate::policy_reach::{excluding_key, retries_on_classic_queues, selects};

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

/// A policy whose pattern matches a queue, but which does not apply to it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SkippedPolicy {
    /// Whether it is an operator policy.
    pub operator: bool,
    /// The policy's name.
    pub name: String,
    /// The rule that excludes it.
    pub cause: SkipCause,
    /// The same as a clause, such as `classic queues do not support delivery-limit`.
    pub reason: String,
}

/// The rule that keeps a policy off a queue that its pattern matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SkipCause {
    /// The policy's `apply-to` excludes the queue, or the queue is internal.
    OutOfScope,
    /// One of the policy's keys is for other queue types.
    QueueType,
    /// The policy seems to be meant for the queue, but does not fit its type or arguments.
    Conflict,
    /// Another policy has a higher priority.
    Priority,
    /// Another policy has the same priority and an earlier name.
    Tie,
}

/// The reason why a policy does not apply to a queue.
enum Mismatch {
    /// The policy is meant for other queues.
    OtherQueues,
    /// The policy seems to be meant for the queue, so the queue reports this cause.
    Conflict(String),
}

/// A policy with its compiled pattern.
#[derive(Clone, Debug)]
pub(crate) struct Policy {
    pub(crate) record: PolicyRecord,
    pattern: Pattern,
    /// The queue types that the policy's keys exclude, each with one such key.
    excluded: Vec<(QueueKind, &'static str)>,
    may_conflict: bool,
    digest: u64,
}

impl Policy {
    /// Validates and compiles a policy.
    ///
    /// # Errors
    /// Returns a 406 error (`Validation failed`, followed by the reason) if the pattern or the definition is
    /// invalid.
    pub(crate) fn compile(record: PolicyRecord) -> Result<Self, AmqpError> {
        check_definition(&record.definition, |key| match record.reach {
            _ if !record.operator => true,
            PolicyReach::Legacy => key.legacy_operator,
            PolicyReach::RabbitMq => key.operator.is_some(),
        })?;
        Self::without_checking_keys(record)
    }

    fn without_checking_keys(record: PolicyRecord) -> Result<Self, AmqpError> {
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
        let is_legacy = record.reach == PolicyReach::Legacy;
        let pattern = Pattern::for_policy(&record.pattern, is_legacy).map_err(|error| {
            amqp_error(ReplyCode::PreconditionFailed, format!("Validation failed\n\n{}\n", error.text))
        })?;
        let exclusion = |kind| Some((kind, excluding_key(&record, record.reach, kind)?));
        let excluded = QueueKind::ALL.into_iter().filter_map(exclusion).collect();
        let digest = of_command(&Command::SetPolicy(record.clone()));
        Ok(Self {
            may_conflict: conflicts::may_conflict(&record.definition),
            record,
            pattern,
            excluded,
            digest,
        })
    }

    /// Returns why the policy does not apply to a queue, or `None` if it does.
    fn mismatch(&self, queue: &QueueSpec) -> Option<Mismatch> {
        let (kind, definition) = (QueueKind::of(&queue.arguments), &self.record.definition);
        if !selects(self.record.apply_to, kind) || !self.pattern.matches(&queue.name) {
            return Some(Mismatch::OtherQueues);
        }
        if let Some(key) = self.excluding_key(kind) {
            return Some(match has_extension_key(definition) {
                true => Mismatch::Conflict(unsupported(kind, key)),
                false => Mismatch::OtherQueues,
            });
        }
        // An operator policy only sets limits, which a queue must not be able to evade through a conflict.
        if self.record.operator || !self.may_conflict {
            return None;
        }
        conflicts::with_arguments(definition, &queue.arguments).map(Mismatch::Conflict)
    }

    fn excluding_key(&self, kind: QueueKind) -> Option<&'static str> {
        self.excluded.iter().find(|(excluded, _)| *excluded == kind).map(|(_, key)| *key)
    }

    /// Explains why the policy does not apply to a queue that its pattern matches. `winner` is the one that does.
    fn skip_reason(&self, queue: &QueueSpec, winner: Option<&PolicyRecord>) -> Option<(SkipCause, String)> {
        let (kind, PolicyRecord { name, apply_to, priority, .. }) =
            (QueueKind::of(&queue.arguments), &self.record);
        if is_exempt(queue) {
            return Some((SkipCause::OutOfScope, "policies do not apply to internal queues".to_owned()));
        }
        if !selects(*apply_to, kind) {
            return Some((SkipCause::OutOfScope, format!("its apply-to is {}", apply_to.as_str())));
        }
        Some(match self.mismatch(queue) {
            Some(Mismatch::Conflict(cause)) => (SkipCause::Conflict, cause),
            Some(Mismatch::OtherQueues) => {
                (SkipCause::QueueType, unsupported(kind, self.excluding_key(kind)?))
            }
            None => match winner.filter(|winner| winner.name != *name)? {
                winner if winner.priority > *priority => {
                    (SkipCause::Priority, format!("'{}' has a higher priority", winner.name))
                }
                winner => (
                    SkipCause::Tie,
                    format!("'{}' has the same priority and comes first by name", winner.name),
                ),
            },
        })
    }

    pub(crate) fn matches_name(&self, name: &str) -> bool {
        self.pattern.matches(name)
    }

    fn sets_expiry(&self) -> bool {
        self.record.definition.contains_key("expires")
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

/// The objects that a policy matches, whatever other policies exist.
#[derive(Clone, Debug)]
pub struct PolicyScope(Policy);

impl PolicyScope {
    /// Compiles a policy that is still being written, so its definition may be empty or invalid.
    ///
    /// # Errors
    /// Returns a 406 error if the pattern or `apply_to` is invalid.
    pub fn new(
        pattern: &str,
        apply_to: &str,
        operator: bool,
        definition: FieldTable,
    ) -> Result<Self, AmqpError> {
        let is_valid = check_definition(&definition, |_| true).is_ok();
        let record = PolicyRecord {
            vhost: String::new(),
            name: String::new(),
            operator,
            pattern: pattern.to_owned(),
            apply_to: ApplyTo::parse(apply_to)?,
            priority: 0,
            definition: if is_valid { definition } else { FieldTable::default() },
            reach: PolicyReach::RabbitMq,
        };
        Policy::without_checking_keys(record).map(Self)
    }

    /// Whether the policy matches a queue's name, type and arguments.
    #[must_use]
    pub fn has_queue(&self, queue: &QueueSpec) -> bool {
        !is_exempt(queue) && self.0.mismatch(queue).is_none()
    }

    /// Whether the policy matches an exchange.
    #[must_use]
    pub fn has_exchange(&self, name: &str) -> bool {
        self.0.applies_to_exchange(name)
    }
}

/// A virtual host's policies.
#[derive(Clone, Debug, Default)]
pub(crate) struct Policies {
    users: BTreeMap<String, Arc<Policy>>,
    operators: BTreeMap<String, Arc<Policy>>,
    user_index: PolicyIndex,
    operator_index: PolicyIndex,
    /// The sum of the policies' digests.
    digest: u64,
    /// The number of policies with the key `expires`.
    with_expiry: usize,
}

impl Policies {
    pub(crate) fn by_kind(&self, operator: bool) -> &BTreeMap<String, Arc<Policy>> {
        if operator { &self.operators } else { &self.users }
    }

    fn by_kind_mut(&mut self, operator: bool) -> (&mut BTreeMap<String, Arc<Policy>>, &mut PolicyIndex) {
        if operator {
            (&mut self.operators, &mut self.operator_index)
        } else {
            (&mut self.users, &mut self.user_index)
        }
    }

    pub(crate) fn get(&self, operator: bool, name: &str) -> Option<&PolicyRecord> {
        self.by_kind(operator).get(name).map(|policy| &policy.record)
    }

    pub(crate) fn len(&self) -> usize {
        self.users.len() + self.operators.len()
    }

    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    pub(crate) fn sets_expiry(&self) -> bool {
        self.with_expiry > 0
    }

    pub(crate) fn insert(&mut self, policy: Arc<Policy>) {
        self.remove(policy.record.operator, &policy.record.name);
        self.digest = self.digest.wrapping_add(policy.digest);
        self.with_expiry += usize::from(policy.sets_expiry());
        let (policies, index) = self.by_kind_mut(policy.record.operator);
        index.insert(&policy.record.pattern, &policy.record.name);
        policies.insert(policy.record.name.clone(), policy);
    }

    pub(crate) fn remove(&mut self, operator: bool, name: &str) {
        let (policies, index) = self.by_kind_mut(operator);
        let Some(policy) = policies.remove(name) else { return };
        index.remove(&policy.record.pattern, name);
        self.digest = self.digest.wrapping_sub(policy.digest);
        self.with_expiry = self.with_expiry.saturating_sub(policy.sets_expiry().into());
    }

    /// Returns the policies of both kinds whose patterns may match a name.
    pub(crate) fn all_candidates(&self, name: &str) -> Vec<&Arc<Policy>> {
        [self.candidates(false, name), self.candidates(true, name)].concat()
    }

    pub(crate) fn for_exchange(&self, name: &str) -> EffectivePolicy<'_> {
        let applies = |policy: &Policy| policy.applies_to_exchange(name);
        combine(self.select(false, name, applies), self.select(true, name, applies))
    }

    pub(crate) fn for_queue(&self, queue: &QueueSpec) -> EffectivePolicy<'_> {
        if is_exempt(queue) {
            return EffectivePolicy::default();
        }
        let applies = |policy: &Policy| policy.mismatch(queue).is_none();
        let user = self.select(false, &queue.name, applies);
        let mut effective = combine(user, self.select(true, &queue.name, applies));
        // The default concurrency of 1 is the strictest, so an operator's limit must not replace it.
        let concurrency = policy_key(CONCURRENCY);
        if effective.definition.contains_key(concurrency)
            && user.is_none_or(|user| !user.definition.contains_key(concurrency))
            && !usable_arguments(&queue.arguments).contains_key(CONCURRENCY)
        {
            effective.definition = without(&[concurrency], &effective.definition);
        }
        effective
    }

    /// Returns the merged definition for a queue, without the delayed retries that are not meant for its type.
    pub(crate) fn definition_in_effect(&self, queue: &QueueSpec) -> FieldTable {
        let EffectivePolicy { policy, operator_policy, definition } = self.for_queue(queue);
        let retries = PolicyKey::all_in(&definition).filter(|(row, _)| is_linear_retry(row));
        let retries: Vec<&str> = retries.map(|(_, key)| key.name).collect();
        if retries.is_empty() || QueueKind::of(&queue.arguments) != QueueKind::Classic {
            return definition;
        }
        let intended = |operator, name: Option<&str>| {
            let policy = self.get(operator, name?)?;
            retries_on_classic_queues(policy).then_some(&policy.definition)
        };
        let intended = merge(intended(false, policy), intended(true, operator_policy));
        let mut definition = without(&retries, &definition);
        for (key, value) in intended.inner().iter().filter(|(key, _)| retries.contains(&key.as_str())) {
            definition.insert(key.clone(), value.clone());
        }
        definition
    }

    /// Returns the names of all user policies that match a queue.
    pub(crate) fn matching_queue(&self, queue: &QueueSpec) -> Vec<String> {
        self.matching(&queue.name, |policy| !is_exempt(queue) && policy.mismatch(queue).is_none())
    }

    /// Returns the names of all user policies that match an exchange.
    pub(crate) fn matching_exchange(&self, name: &str) -> Vec<String> {
        self.matching(name, |policy| policy.applies_to_exchange(name))
    }

    fn matching(&self, name: &str, matches: impl Fn(&Policy) -> bool) -> Vec<String> {
        let candidates = self.candidates(false, name).into_iter();
        candidates.filter(|policy| matches(policy)).map(|policy| policy.record.name.clone()).collect()
    }

    /// Returns a sentence about the policy that would apply to a queue if it did not conflict with it.
    pub(crate) fn conflict(&self, queue: &QueueSpec) -> Option<String> {
        if is_exempt(queue) {
            return None;
        }
        let mismatch = |policy: &Policy| policy.mismatch(queue);
        [(false, "Policy"), (true, "Operator policy")].into_iter().find_map(|(operator, kind)| {
            let best = self.select(operator, &queue.name, |policy| {
                !matches!(mismatch(policy), Some(Mismatch::OtherQueues))
            })?;
            let Mismatch::Conflict(cause) = mismatch(self.by_kind(operator).get(&best.name)?)? else {
                return None;
            };
            Some(format!("{kind} '{}' is not applied: {cause}.", best.name))
        })
    }

    /// Returns the policies whose pattern matches a queue, but which do not apply to it.
    pub(crate) fn skipped(&self, queue: &QueueSpec) -> Vec<SkippedPolicy> {
        let mut skipped = Vec::new();
        for operator in [false, true] {
            let winner = self.select(operator, &queue.name, |policy| policy.mismatch(queue).is_none());
            for policy in self.candidates(operator, &queue.name) {
                if policy.matches_name(&queue.name)
                    && let Some((cause, reason)) = policy.skip_reason(queue, winner)
                {
                    skipped.push(SkippedPolicy { operator, name: policy.record.name.clone(), cause, reason });
                }
            }
        }
        skipped
    }

    /// Returns the policies whose patterns may match a name, ordered by their own names.
    fn candidates(&self, operator: bool, name: &str) -> Vec<&Arc<Policy>> {
        let index = if operator { &self.operator_index } else { &self.user_index };
        index.candidates(name).into_iter().filter_map(|policy| self.by_kind(operator).get(policy)).collect()
    }

    /// Returns the matching policy with the highest priority.
    fn select(&self, operator: bool, name: &str, matches: impl Fn(&Policy) -> bool) -> Option<&PolicyRecord> {
        let mut found: Option<&PolicyRecord> = None;
        for policy in self.candidates(operator, name).into_iter().filter(|policy| matches(policy)) {
            if found.is_none_or(|found| policy.record.priority > found.priority) {
                found = Some(&policy.record);
            }
        }
        found
    }
}

/// Policies do not apply to the queues in which the broker keeps its own state.
fn is_exempt(queue: &QueueSpec) -> bool {
    is_hidden(&queue.name) || crate::is_internal(&queue.name)
}

pub(crate) fn unsupported(kind: QueueKind, what: &str) -> String {
    format!("{} queues do not support {what}", kind.as_str())
}

fn combine<'a>(user: Option<&'a PolicyRecord>, operator: Option<&'a PolicyRecord>) -> EffectivePolicy<'a> {
    EffectivePolicy {
        policy: user.map(|policy| policy.name.as_str()),
        operator_policy: operator.map(|policy| policy.name.as_str()),
        definition: merge(user.map(|policy| &policy.definition), operator.map(|policy| &policy.definition)),
    }
}
