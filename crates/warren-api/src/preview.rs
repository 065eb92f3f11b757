//! The effect of a change on queues, and the explanation of a queue's settings.

use std::fmt;

use serde_json::Value;

use crate::alterations::OldDeclaration;

objects! {
    /// The plan of a change: what it selects, overwrites and loses, and its effect on queues.
    #[derive(PartialEq, Eq)]
    pub struct Preview {
        /// An opaque token. With the query parameter `plan` set to it, the change runs only if this plan still holds.
        pub plan: String,
        /// Number of objects or messages that the change selects.
        pub selected_count: u64,
        /// The first 20 of them, or a description of the selection.
        pub selected: Vec<String>,
        /// For messages, which have no names: the words that follow `selected_count`, such as `messages to move`.
        pub selected_description?: String,
        /// For a change of the number of replicas: sentences about the moves and their result.
        pub steps?: Vec<String>,
        /// For a change of the cluster's number of replicas: the estimated size of the new replicas, in bytes.
        pub bytes_copied?: u64,
        /// For a change of the cluster's number of replicas: the number of node failures that it then tolerates.
        pub tolerated_failures?: u64,
        /// Sentences about what the change replaces.
        pub overwrites: Vec<String>,
        /// Sentences about the messages, access or redundancy that the change removes. `warnings` repeats them.
        pub losses: Vec<String>,
        /// Number of queues that are created, changed or deleted.
        pub queue_count: u64,
        /// The affected queues, grouped by their change. At most 100 groups are listed.
        pub groups: Vec<PreviewGroup>,
        /// Whether the change removes data or access, or may do so. A lost safeguard, such as a dead letter exchange, is
        /// only listed in `losses`. It is also true if a leader did not
        /// report the counts of a queue that is at risk.
        pub removes_data: bool,
        /// Number of messages that are known to be removed. For a limit in bytes, it is an estimate.
        pub messages_removed: u64,
        /// Number of history entries that are known to be erased. For a limit in bytes, it is an estimate.
        pub history_entries_removed: u64,
        /// Sentences about removed data, lost policies and policies that do not apply, most serious first.
        pub warnings: Vec<String>,
    }

    /// Queues of one virtual host that change in the same way.
    #[derive(PartialEq, Eq)]
    pub struct PreviewGroup {
        /// The virtual host.
        pub vhost: String,
        /// `create`, `change` or `delete`, or `limit_history` for queues that were deleted earlier and can be restored.
        pub action: String,
        /// Number of queues.
        pub queue_count: u64,
        /// The names of the first 20 queues.
        pub queues: Vec<String>,
        /// The policies that start or stop applying.
        pub policies: Vec<PolicyChange>,
        /// The effective settings that change.
        pub settings: Vec<SettingChange>,
    }

    /// A queue's switch from one policy to another.
    #[derive(PartialEq, Eq)]
    pub struct PolicyChange {
        /// Whether these are operator policies.
        pub operator: bool,
        /// The policy that applied, if any.
        pub before: Option<String>,
        /// The policy that applies afterwards, if any.
        pub after: Option<String>,
        /// Why `before` no longer applies.
        pub reason?: String,
    }

    /// The old and the new value of an effective setting.
    #[derive(PartialEq, Eq)]
    pub struct SettingChange {
        /// The policy key, or else the argument's name without `x-`.
        pub name: String,
        /// The old value; null if the setting was off.
        pub before: Value,
        /// The new value; null if the setting is off afterwards.
        pub after: Value,
    }

    /// A queue's effective settings and their sources.
    pub struct QueueExplanation {
        /// The virtual host.
        pub vhost: String,
        /// The queue's name.
        pub name: String,
        /// The settings in effect, including defaults, ordered by name.
        pub settings: Vec<ExplainedSetting>,
        /// The arguments, and the keys of the queue's policies, that have no effect.
        pub ignored: Vec<IgnoredSetting>,
        /// The policies whose pattern matches the queue. Those that apply come first.
        pub policies: Vec<MatchingPolicy>,
        /// The earlier declarations that clients may still use after an alteration, oldest first.
        pub old_declarations: Vec<OldDeclaration>,
    }

    /// An effective setting.
    pub struct ExplainedSetting {
        /// The policy key, or else the argument's name without `x-`.
        pub name: String,
        /// The value in effect.
        pub value: Value,
        /// `argument`, `policy`, `operator_policy` or `default`.
        pub source: String,
        /// The name of the policy or operator policy that sets the value.
        pub policy?: String,
        /// The other values that are set for this setting.
        pub overridden: Vec<OverriddenValue>,
    }

    /// A value over which another one takes precedence.
    pub struct OverriddenValue {
        /// The value.
        pub value: Value,
        /// `argument`, `policy` or `operator_policy`.
        pub source: String,
        /// The name of the policy or operator policy that sets the value.
        pub policy?: String,
    }

    /// An argument or a policy key that has no effect.
    pub struct IgnoredSetting {
        /// The setting's name.
        pub name: String,
        /// The value that is set.
        pub value: Value,
        /// `argument`, `policy` or `operator_policy`.
        pub source: String,
        /// The name of the policy or operator policy that sets the value.
        pub policy?: String,
        /// Why it has no effect.
        pub reason: String,
    }

    /// A policy whose pattern matches a queue.
    pub struct MatchingPolicy {
        /// The policy's name.
        pub name: String,
        /// Whether it is an operator policy.
        pub operator: bool,
        /// Whether it applies to the queue.
        pub applies: bool,
        /// Why it does not apply.
        pub reason?: String,
    }
}

/// Returns the term for a user policy or an operator policy.
#[must_use]
pub fn policy_kind(operator: bool) -> &'static str {
    if operator { "operator policy" } else { "policy" }
}

/// Lists some of `total` queues: `'a', 'b' and 7 more`.
#[must_use]
pub fn list_names<'a>(names: impl IntoIterator<Item = &'a str>, total: u64) -> String {
    let names: Vec<String> = names.into_iter().map(|name| format!("'{name}'")).collect();
    match total.saturating_sub(names.len() as u64) {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

/// Formats as `max-length: 5 -> none`.
impl fmt::Display for SettingChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A policy's text values have no length limit.
        write!(f, "{}: {:.300} -> {:.300}", self.name, setting_text(&self.before), setting_text(&self.after))
    }
}

/// Formats as `policy: 'old' -> 'new'`.
impl fmt::Display for PolicyChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |name: &Option<String>| {
            name.as_ref().map_or_else(|| "none".to_owned(), |name| format!("'{name}'"))
        };
        write!(f, "{}: {} -> {}", policy_kind(self.operator), name(&self.before), name(&self.after))
    }
}

/// Formats a setting's value. Text is quoted only where it could be misread.
#[must_use]
pub fn setting_text(value: &Value) -> String {
    match value {
        Value::Null => "none".to_owned(),
        Value::String(text) if !text.is_empty() && text != "none" && !text.contains(' ') => text.clone(),
        other => other.to_string(),
    }
}
