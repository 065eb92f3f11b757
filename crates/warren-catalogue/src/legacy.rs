//! The rules of log formats up to 11. This module is frozen.
//!
//! A node that has crashed replays its log, and must reach the catalogue that its former release had. A command's effect
//! therefore still depends on the formats that the members had announced when it was logged. Code that serves clients
//! never needs these rules, because it runs only from the minimum format on.
//!
//! Two kinds of old definitions cannot be converted, because that would delete messages or move keys. `policy_reach` and
//! `routing::hash::legacy` interpret them.

use warren_proto::catalogue::{PolicyReach, PolicyRecord};
use warren_types::AmqpError;
use warren_types::log_format::{
    ADDED_SHARDS, DEDUPLICATION_POLICIES, EVENT_EXCHANGE, RELEASE_0_3, RELEASE_0_4,
};
use warren_types::queue_arguments::PolicyKey;

use crate::feature::Awaiting;
use crate::policy_keys::validation_error;
use crate::role::refusal;
use crate::state::Catalogue;

impl Catalogue {
    fn has_format(&self, format: u32) -> bool {
        self.awaiting(format, false).is_none()
    }

    /// Whether a command may declare the event exchange, whose name is otherwise reserved.
    pub(crate) fn accepts_event_exchange(&self) -> bool {
        self.has_format(EVENT_EXCHANGE)
    }

    /// Whether the broker's own queues are left out of `max-queues`.
    pub(crate) fn exempts_internal_queues(&self) -> bool {
        self.has_format(RELEASE_0_4)
    }

    /// Whether a primary that yields refuses to delete durable auto-delete queues.
    pub(crate) fn keeps_auto_delete_queues(&self) -> bool {
        self.has_format(RELEASE_0_3)
    }

    /// Whether a promoted standby records the format of its former primary.
    pub(crate) fn keeps_peer_format(&self) -> bool {
        self.has_format(RELEASE_0_3)
    }

    /// Whether the cuts of promotions are kept. The peer's format does not matter, because its definitions do not depend
    /// on them.
    pub(crate) fn keeps_cuts(&self) -> bool {
        self.common_log_format() >= RELEASE_0_3
    }

    /// Returns the format of a standby that has not reported its own. No feature may pause until it does, because
    /// some protect messages. Before format 10, it was 0.
    pub(crate) fn assumed_peer_format(&self) -> u32 {
        if !self.has_format(RELEASE_0_3) && !self.stores_history() {
            return 0;
        }
        let stored = if self.queue_index.uses_further_slots() || !self.altered_queues.is_empty() {
            RELEASE_0_4
        } else if self.stores_new_definitions() {
            RELEASE_0_3
        } else {
            0
        };
        self.usable_log_format().max(stored)
    }

    /// Checks that a command may add shards, for which every member must have started.
    pub(crate) fn check_nodes_support_new_shards(&self) -> Result<(), AmqpError> {
        self.require_format(ADDED_SHARDS, true)
            .map_err(|awaiting| refusal(format!("cannot add shards until {awaiting}")))
    }

    /// Refuses the keys of a policy that a member does not know, as that member does.
    pub(crate) fn check_nodes_support_policy(&self, policy: &PolicyRecord) -> Result<(), AmqpError> {
        for (_, key) in PolicyKey::all_in(&policy.definition).filter(|(_, key)| key.log_format > 0) {
            match self.require_format(key.log_format, false) {
                Ok(()) => {}
                // Releases have accepted these keys before any node's start was recorded.
                Err(Awaiting::ClusterStart) if key.log_format == DEDUPLICATION_POLICIES => {}
                Err(awaiting) => {
                    return Err(validation_error(&format!("{} cannot be used until {awaiting}", key.name)));
                }
            }
        }
        Ok(())
    }

    /// Whether a policy, an exchange, a limit or a deleted queue needs format 10.
    pub(crate) fn stores_new_definitions(&self) -> bool {
        let mut exchanges = self.vhosts.values().flat_map(|vhost| vhost.exchanges.values());
        self.all_policies().any(|policy| policy.reach == PolicyReach::RabbitMq)
            || exchanges.any(|exchange| exchange.record.hashing.is_new_format())
            || self.publish_limits().next().is_some()
            || self.stores_history()
    }

    /// Whether there is a deleted queue, or a queue or policy that sets up a history.
    fn stores_history(&self) -> bool {
        // Before format 10, the argument was stored as an unknown one.
        !self.deleted_queues.is_empty()
            || (self.queue_index.has_history_argument() && self.common_log_format() >= RELEASE_0_3)
            || self.all_policies().any(|policy| {
                PolicyKey::all_in(&policy.definition).any(|(_, key)| key.log_format == RELEASE_0_3)
            })
    }

    fn all_policies(&self) -> impl Iterator<Item = &PolicyRecord> {
        self.vhosts.keys().flat_map(|name| self.policies(name, false).chain(self.policies(name, true)))
    }
}
