//! Explains a queue's effective settings: the source of each, and why other values and policies have no effect.

use warren_types::queue_arguments::{ARGUMENTS, Argument, Origin, QueueKind, Value};
use warren_types::{AMQPValue, QueueSpec};

use crate::arguments::{ALTERNATE_EXCHANGE, DEAD_LETTER_EXCHANGE, bytes, integer, same_value};
use crate::deduplication::{DEFAULT_SCOPE, ENABLE_ARGUMENT};
use crate::effective_policy::may_keep_history;
use crate::groups::arguments::{CONCURRENCY, GROUP_BY, is_linear_retry, policy_key};
use crate::groups::conflicts::unusable_arguments;
use crate::policy::{SkippedPolicy, unsupported};
use crate::setting_values::{InEffect, NodeDefaults, SettingValue, setting_name};
use crate::settings::HISTORY_TTL;
use crate::state::Catalogue;

/// A queue's effective settings and their sources.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Explanation {
    /// The user policy that applies.
    pub policy: Option<String>,
    /// The operator policy that applies.
    pub operator_policy: Option<String>,
    /// The settings in effect, ordered by name.
    pub settings: Vec<ExplainedSetting>,
    /// The arguments, and the keys of those two policies, that have no effect.
    pub ignored: Vec<IgnoredSetting>,
    /// The other policies whose pattern matches the queue.
    pub skipped: Vec<SkippedPolicy>,
}

/// One effective setting.
#[derive(Clone, Debug, PartialEq)]
pub struct ExplainedSetting {
    /// The policy key, or else the argument's name without `x-`.
    pub name: &'static str,
    /// The value that applies.
    pub in_effect: SourcedValue,
    /// The other values that are set for it.
    pub overridden: Vec<SourcedValue>,
}

/// An argument or a policy key that has no effect.
#[derive(Clone, Debug, PartialEq)]
pub struct IgnoredSetting {
    /// The setting's name.
    pub name: String,
    /// The value that is set.
    pub given: SourcedValue,
    /// The reason, as a clause.
    pub reason: String,
}

/// A value and where it is set.
#[derive(Clone, Debug, PartialEq)]
pub struct SourcedValue {
    /// The value.
    pub value: AMQPValue,
    /// Where it is set.
    pub source: SettingSource,
}

/// The place that sets a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingSource {
    /// The queue's argument.
    Argument,
    /// The user policy with this name.
    Policy(String),
    /// The operator policy with this name.
    OperatorPolicy(String),
    /// Nothing sets the value.
    Default,
}

impl Catalogue {
    /// Explains a queue's settings.
    #[must_use]
    pub fn explain_queue(&self, queue: &QueueSpec, defaults: NodeDefaults) -> Explanation {
        let in_effect = self.in_effect(queue, defaults);
        let (mut settings, mut ignored) = (Vec::new(), Vec::new());
        // The broker adds the default scope to the arguments itself, so it is shown as a default.
        for row in ARGUMENTS.iter().filter(|row| row.name != DEFAULT_SCOPE) {
            let (name, mut given) = (setting_name(row), self.given_values(row, queue, &in_effect));
            let is_only_in_policy = row.origin == Origin::PolicyOnly && row.sets_replicas();
            let merged = if is_only_in_policy { &in_effect.policy.definition } else { &in_effect.arguments };
            let honoured = merged.inner().get(row.name).filter(|value| is_honoured(row, value, &in_effect));
            let winner = honoured.and_then(|value| given.iter().find(|one| same_value(&one.value, value)));
            if let Some(winner) = winner.cloned() {
                given.retain(|one| !same_value(&one.value, &winner.value));
                settings.push(ExplainedSetting { name, in_effect: winner, overridden: given });
                continue;
            }
            if let Some(value) = in_effect.values.get(name) {
                let in_effect = SourcedValue { value: value.to_amqp(), source: SettingSource::Default };
                settings.push(ExplainedSetting { name, in_effect, overridden: Vec::new() });
            }
            ignored.extend(given.into_iter().map(|given| {
                let reason = self.ignore_reason(row, &given.source, queue, &in_effect);
                IgnoredSetting { name: name.to_owned(), given, reason }
            }));
        }
        let unknown =
            queue.arguments.inner().iter().filter(|(name, _)| Argument::named(name.as_str()).is_none());
        ignored.extend(unknown.map(|(name, value)| IgnoredSetting {
            name: name.to_string(),
            given: SourcedValue { value: value.clone(), source: SettingSource::Argument },
            reason: "it is not a known queue argument".to_owned(),
        }));
        settings.sort_by_key(|setting| setting.name);
        Explanation {
            policy: in_effect.policy.policy.map(str::to_owned),
            operator_policy: in_effect.policy.operator_policy.map(str::to_owned),
            settings,
            ignored,
            skipped: self.skipped_policies(queue),
        }
    }

    /// Returns the values that the queue's argument, its policy and its operator policy set for a row, in this order.
    fn given_values(&self, row: &Argument, queue: &QueueSpec, in_effect: &InEffect<'_>) -> Vec<SourcedValue> {
        let argument = queue.arguments.inner().get(row.name).filter(|_| row.origin != Origin::PolicyOnly);
        let argument =
            argument.map(|value| SourcedValue { value: value.clone(), source: SettingSource::Argument });
        let from_policy = |operator: bool| {
            let policy =
                self.vhosts.get(&queue.vhost)?.policies.get(operator, in_effect.policy_name(operator)?)?;
            let value = policy.definition.inner().get(row.policy?.name)?.clone();
            let source = if operator { SettingSource::OperatorPolicy } else { SettingSource::Policy };
            Some(SourcedValue { value, source: source(policy.name.clone()) })
        };
        [argument, from_policy(false), from_policy(true)].into_iter().flatten().collect()
    }

    fn ignore_reason(
        &self,
        row: &Argument,
        source: &SettingSource,
        queue: &QueueSpec,
        in_effect: &InEffect<'_>,
    ) -> String {
        let (kind, merged) = (QueueKind::of(&queue.arguments), self.merged_arguments(queue));
        let is_argument = *source == SettingSource::Argument;
        let lacks = |argument: &str| !in_effect.values.contains_key(policy_key(argument));
        let requires = |argument: &str| format!("it requires {}", policy_key(argument));
        if let Some((_, cause)) =
            unusable_arguments(&queue.arguments).find(|(key, _)| is_argument && *key == row.name)
        {
            return cause;
        }
        if let Some((_, awaiting)) = self.gated_arguments(&merged).find(|(key, _)| *key == row.name) {
            return format!("it has no effect until {awaiting}");
        }
        let reason = match row.name {
            // A policy applies only if the queue's type supports all its keys.
            _ if row.origin != Origin::PolicyOnly && !row.kinds.contains(&kind) => {
                return unsupported(kind, "it");
            }
            _ if row.origin == Origin::PluginOption && lacks(ENABLE_ARGUMENT) => {
                return requires(ENABLE_ARGUMENT);
            }
            _ if row.effect.is_empty() => "it is accepted only for compatibility with RabbitMQ",
            ALTERNATE_EXCHANGE => "it applies only to exchanges",
            GROUP_BY if self.awaits_backlog(queue).is_some() => {
                "it has no effect until the queue's migration has finished"
            }
            CONCURRENCY if !lacks(GROUP_BY) => "the default of 1 is stricter",
            HISTORY_TTL | "x-history-max-bytes" if !may_keep_history(queue) => {
                "only durable queues keep a history"
            }
            "x-history-max-bytes" => return requires(HISTORY_TTL),
            "x-overflow" if kind == QueueKind::Quorum => return unsupported(kind, "reject-publish-dlx"),
            "x-dead-letter-strategy" if lacks(DEAD_LETTER_EXCHANGE) => return requires(DEAD_LETTER_EXCHANGE),
            "x-dead-letter-strategy" => "at-least-once requires overflow reject-publish until log format 12",
            "x-parked-ttl" | "x-parked-max-bytes" if !self.parks(queue) => {
                "only durable queues park messages"
            }
            _ if is_linear_retry(row) && !merged.contains_key(row.name) => {
                "it affects a classic queue only if the policy's apply-to is classic_queues"
            }
            _ if row.name.starts_with("x-delayed-retry-") => {
                "delayed retries need a delayed-retry-type other than disabled, and delays above 0"
            }
            _ => return row.requires.map_or_else(|| "its value is not valid".to_owned(), requires),
        };
        reason.to_owned()
    }
}

/// Returns whether the queue acts on the value that its merged arguments have for a row.
fn is_honoured(row: &Argument, value: &AMQPValue, in_effect: &InEffect<'_>) -> bool {
    match (in_effect.values.get(setting_name(row)), row.value) {
        (Some(SettingValue::Text(text)), Value::OneOf(..) | Value::QueueType) => {
            bytes(value) == Some(text.as_bytes())
        }
        (Some(SettingValue::Integer(_)), _) => integer(value).is_some(),
        (Some(_), _) => true,
        // A value that switches a feature off is honoured too, and may override one that switches it on.
        (None, _) => {
            let is_off = *value == AMQPValue::Boolean(false)
                || integer(value) == Some(0)
                || bytes(value) == Some(b"disabled");
            let is_supported =
                !row.effect.is_empty() && row.kinds.contains(&QueueKind::of(&in_effect.arguments));
            is_off && is_supported && row.requires.is_none_or(|other| in_effect.arguments.contains_key(other))
        }
    }
}
