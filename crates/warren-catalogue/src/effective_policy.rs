//! The policies in effect for queues and exchanges.

use warren_proto::catalogue::PolicyRecord;
use warren_types::{FieldTable, QueueSpec};

use crate::arguments::queue_type;
use crate::policy::EffectivePolicy;
use crate::policy_keys::with_policy;
use crate::state::Catalogue;

impl Catalogue {
    /// A virtual host's user policies or operator policies, ordered by name.
    pub fn policies(&self, vhost: &str, operator: bool) -> impl Iterator<Item = &PolicyRecord> {
        let vhost = self.vhosts.get(vhost).into_iter();
        vhost.flat_map(move |vhost| vhost.policies.by_kind(operator).values().map(|policy| &policy.record))
    }

    /// Returns the policies in effect for a queue. Each call matches the queue's name against every policy of
    /// the virtual host.
    #[must_use]
    pub fn queue_policy(&self, queue: &QueueSpec) -> EffectivePolicy<'_> {
        self.vhosts.get(&queue.vhost).map(|vhost| vhost.policies.for_queue(queue)).unwrap_or_default()
    }

    /// Returns the policies in effect for an exchange. Each call matches the name against every policy of the
    /// virtual host.
    #[must_use]
    pub fn exchange_policy(&self, vhost: &str, name: &str) -> EffectivePolicy<'_> {
        self.vhosts.get(vhost).map(|vhost| vhost.policies.for_exchange(name)).unwrap_or_default()
    }

    /// A queue's arguments merged with its policies. If both set a key, RabbitMQ's precedence rule
    /// for that key decides.
    #[must_use]
    pub fn effective_arguments(&self, queue: &QueueSpec) -> FieldTable {
        with_policy(&queue.arguments, &self.queue_policy(queue).definition, queue_type(&queue.arguments))
    }
}
