//! The policies and settings in effect for queues and exchanges.

use warren_proto::catalogue::PolicyRecord;
use warren_types::{FieldTable, QueueHost, QueueSettings, QueueSpec};

use crate::access::Resource;
use crate::arguments::{is_stream, without};
use crate::feature::{Feature, LOG_FORMAT};
use crate::groups::arguments::GROUP_BY;
use crate::groups::conflicts::{unusable_arguments, usable_arguments};
use crate::kinds::QueueKind;
use crate::names::{is_hidden, is_internal, owning_exchange};
use crate::policy::{EffectivePolicy, SkippedPolicy};
use crate::policy_keys::with_policy;
use crate::settings::{HISTORY_TTL, queue_settings, without_parking};
use crate::state::Catalogue;

impl Catalogue {
    /// A virtual host's user policies or operator policies, ordered by name.
    pub fn policies(&self, vhost: &str, operator: bool) -> impl Iterator<Item = &PolicyRecord> {
        let vhost = self.vhosts.get(vhost).into_iter();
        vhost.flat_map(move |vhost| vhost.policies.by_kind(operator).values().map(|policy| &policy.record))
    }

    /// Looks up a user policy or an operator policy.
    #[must_use]
    pub fn policy(&self, vhost: &str, operator: bool, name: &str) -> Option<&PolicyRecord> {
        self.vhosts.get(vhost)?.policies.get(operator, name)
    }

    /// Whether any policy of the virtual host has the key `expires`.
    #[must_use]
    pub fn has_expiry_policy(&self, vhost: &str) -> bool {
        self.vhosts.get(vhost).is_some_and(|vhost| vhost.policies.sets_expiry())
    }

    /// Returns the policies in effect for a queue.
    #[must_use]
    pub fn queue_policy(&self, queue: &QueueSpec) -> EffectivePolicy<'_> {
        let vhost = self.vhosts.get(&queue.vhost);
        vhost.map(|vhost| vhost.policies.for_queue(queue)).unwrap_or_default()
    }

    /// Returns the policies in effect for an exchange.
    #[must_use]
    pub fn exchange_policy(&self, vhost: &str, name: &str) -> EffectivePolicy<'_> {
        self.vhosts.get(vhost).map(|vhost| vhost.policies.for_exchange(name)).unwrap_or_default()
    }

    /// Returns the names of all user policies that match an object, or `None` if the vhost or queue does not exist.
    #[must_use]
    pub fn matching_policies(&self, vhost: &str, object: Resource<'_>) -> Option<Vec<String>> {
        let vhost = self.vhosts.get(vhost)?;
        Some(match object {
            Resource::Queue(name) => vhost.policies.matching_queue(vhost.queue(name)?),
            Resource::Exchange(name) => vhost.policies.matching_exchange(name),
        })
    }

    /// Returns the policies whose pattern matches a queue, but which do not apply to it.
    pub(crate) fn skipped_policies(&self, queue: &QueueSpec) -> Vec<SkippedPolicy> {
        let vhost = self.vhosts.get(&queue.vhost);
        vhost.map(|vhost| vhost.policies.skipped(queue)).unwrap_or_default()
    }

    /// A queue's arguments merged with its policies. If both set a key, RabbitMQ's precedence rule
    /// for that key decides. Arguments that cannot take effect are left out; see [`Self::policy_conflict`].
    #[must_use]
    pub fn effective_arguments(&self, queue: &QueueSpec) -> FieldTable {
        let merged = self.merged_arguments(queue);
        let mut suspended: Vec<&str> = self.gated_arguments(&merged).map(|(key, _)| key).collect();
        if merged.contains_key(GROUP_BY) && self.awaits_backlog(queue).is_some() {
            suspended.push(GROUP_BY);
        }
        if suspended.is_empty() { merged } else { without(&suspended, &merged) }
    }

    /// Returns the settings that a queue's leader acts on.
    #[must_use]
    pub fn queue_settings(&self, queue: &QueueSpec) -> QueueSettings {
        self.settings_from(queue, &self.effective_arguments(queue))
    }

    /// Like [`Self::queue_settings`], for a caller that has the effective arguments.
    pub(crate) fn settings_from(&self, queue: &QueueSpec, effective: &FieldTable) -> QueueSettings {
        let awaits = self.awaits_backlog(queue);
        let (settings, parks) = (queue_settings(effective), self.parks(queue));
        let settings = if parks { settings } else { without_parking(settings, effective) };
        QueueSettings {
            parks,
            supports_early_delivery: self.supports(Feature::EarlyDelivery),
            history: settings.history.filter(|_| may_keep_history(queue)),
            awaits_backlog: awaits == Some(true),
            is_linked: awaits.is_some(),
            conversions: self.altered_queues.get(&queue.id).map_or(0, |altered| altered.conversions),
            is_mqtt_subscription: queue.name.starts_with("mqtt-subscription-"),
            holds_records: is_internal(&queue.name) || owning_exchange(&queue.name).is_some(),
            ..settings
        }
    }

    /// Returns whether a queue parks the messages that it can neither deliver nor forward.
    #[must_use]
    pub fn parks(&self, queue: &QueueSpec) -> bool {
        may_keep_history(queue) && !is_stream(&queue.arguments) && self.supports(Feature::Parking)
    }

    /// Returns a sentence that explains why a policy or an argument of the queue is not in effect, or `None` if
    /// there is no conflict. Of several conflicts, it describes the first.
    #[must_use]
    pub fn policy_conflict(&self, queue: &QueueSpec) -> Option<String> {
        if let Some(conflict) = self.vhosts.get(&queue.vhost)?.policies.conflict(queue) {
            return Some(conflict);
        }
        if let Some((key, cause)) = unusable_arguments(&queue.arguments).next() {
            return Some(format!("The argument {key} is ignored: {cause}."));
        }
        if queue.arguments.contains_key(HISTORY_TTL) && !may_keep_history(queue) {
            return Some(format!(
                "The argument {HISTORY_TTL} is ignored: only durable queues keep a history."
            ));
        }
        // Listings call this for every queue, so the arguments are merged only during an upgrade.
        if self.usable_log_format() < LOG_FORMAT
            && let Some((key, awaiting)) = self.gated_arguments(&self.merged_arguments(queue)).next()
        {
            return Some(format!("The setting {key} has no effect until {awaiting}."));
        }
        (self.awaits_backlog(queue).is_some() && self.merged_arguments(queue).contains_key(GROUP_BY))
            .then(|| "Message groups are not applied until the queue's migration has finished.".to_owned())
    }

    pub(crate) fn merged_arguments(&self, queue: &QueueSpec) -> FieldTable {
        let vhost = self.vhosts.get(&queue.vhost);
        let policy = vhost.map(|vhost| vhost.policies.definition_in_effect(queue)).unwrap_or_default();
        with_policy(&usable_arguments(&queue.arguments), &policy, QueueKind::of(&queue.arguments))
    }
}

/// The broker's own queues hold other users' wills and retained messages, whatever a policy matches.
pub(crate) fn may_keep_history(queue: &QueueSpec) -> bool {
    matches!(queue.host, QueueHost::Shard(_)) && !is_internal(&queue.name) && !is_hidden(&queue.name)
}
