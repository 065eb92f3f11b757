//! Compares two states of the catalogue, to show what a change does to queues before it is made.
//!
//! The comparison does not know which commands made the difference, and it does not know the queues' messages. It
//! reports which changes can remove data, and [`Preview::losses`] combines that with the leaders' counts.

mod alternates;
mod candidates;
mod change;
mod federation;
mod loss;
mod risk;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use warren_types::QueueSpec;

pub use self::alternates::LostAlternate;
pub use self::candidates::Action;
use self::candidates::{Candidate, Candidates};
pub use self::change::{Change, PolicyChange, SettingChange};
pub use self::federation::{FederationEnd, LostFederation};
pub use self::loss::{Backlogs, Loss, expired_entries_request};
pub use self::risk::Risk;
use crate::names::{history_exchange, holding_exchange};
use crate::policy::{SkipCause, SkippedPolicy};
use crate::setting_values::NodeDefaults;
use crate::state::Catalogue;

/// The effect of a change on queues.
#[derive(Clone, Debug, Default)]
pub struct Preview {
    /// The affected queues. Those that change in the same way share an item.
    pub changes: Vec<ChangedQueues>,
    /// The new or changed policies that unexpectedly do not apply to queues that they match.
    pub unapplied: Vec<UnappliedPolicy>,
    /// The exchanges that lose their alternate exchange.
    pub lost_alternates: Vec<LostAlternate>,
    /// The exchanges that lose federation links.
    pub lost_federations: Vec<LostFederation>,
    /// The hidden queues that are deleted with their delayed-message exchanges.
    pub deleted_holding_queues: Vec<Arc<QueueSpec>>,
    /// The hidden queues that are deleted with their recent history exchanges.
    pub deleted_history_queues: Vec<Arc<QueueSpec>>,
}

/// Queues of one virtual host that change in the same way.
#[derive(Clone, Debug)]
pub struct ChangedQueues {
    /// The virtual host.
    pub vhost: Arc<str>,
    /// What happens to each queue.
    pub change: Change,
    /// The queues, ordered by name.
    pub queues: Vec<Arc<QueueSpec>>,
}

/// Queues that a new or changed policy skips for the same reason.
#[derive(Clone, Debug)]
pub struct UnappliedPolicy {
    /// The virtual host.
    pub vhost: Arc<str>,
    /// The policy and the reason.
    pub policy: SkippedPolicy,
    /// The queues, ordered by name.
    pub queues: Vec<Arc<QueueSpec>>,
}

impl Preview {
    /// Compares the effective settings of all queues. `after` should be a copy of `before` that has applied some
    /// commands, because the records that the two share need no comparison.
    ///
    /// Cost: each queue's name is matched against the changed policies that may match it, and if one does, against the
    /// others that may.
    #[must_use]
    pub fn between(before: &Catalogue, after: &Catalogue, defaults: NodeDefaults) -> Self {
        let mut preview = Self {
            lost_alternates: alternates::lost_alternates(before, after),
            lost_federations: federation::lost_federations(before, after),
            deleted_holding_queues: deleted_own_queues(before, after, holding_exchange),
            deleted_history_queues: deleted_own_queues(before, after, history_exchange),
            ..Self::default()
        };
        for candidates in Candidates::by_vhost(before, after) {
            preview.add_vhost(before, after, defaults, &candidates);
        }
        preview
    }

    fn add_vhost(
        &mut self,
        before: &Catalogue,
        after: &Catalogue,
        defaults: NodeDefaults,
        candidates: &Candidates<'_>,
    ) {
        let mut changes = BTreeMap::<Change, Vec<Arc<QueueSpec>>>::new();
        let mut unapplied = BTreeMap::<SkippedPolicy, Vec<Arc<QueueSpec>>>::new();
        let mut applied = BTreeSet::new();
        for class in &candidates.classes {
            let Some(first) = class.first() else { continue };
            let queues = || class.iter().map(|candidate| Arc::clone(candidate.queue));
            let Candidate { action, before: old, after: new, .. } = *first;
            let old = old.map(|queue| before.in_effect(queue, defaults));
            let skipped = new.map(|queue| after.skipped_policies(queue)).unwrap_or_default();
            let new = new.map(|queue| after.in_effect(queue, defaults));
            let exists = |operator, name: &str| {
                after
                    .vhosts
                    .get(candidates.vhost)
                    .is_some_and(|vhost| vhost.policies.get(operator, name).is_some())
            };
            if let Some(change) = Change::between(action, old.as_ref(), new.as_ref(), &skipped, exists) {
                changes.entry(change).or_default().extend(queues());
            }
            let Some(new) = new.filter(|_| matches!(action, Action::Create | Action::Change)) else {
                continue;
            };
            applied.extend(new.policy.policy.map(|name| (false, name)));
            applied.extend(new.policy.operator_policy.map(|name| (true, name)));
            for policy in skipped {
                // The change itself reports a policy that the queue loses.
                let is_lost =
                    old.as_ref().is_some_and(|old| old.policy_name(policy.operator) == Some(&policy.name));
                if !is_lost && candidates.has_changed(policy.operator, &policy.name) {
                    unapplied.entry(policy).or_default().extend(queues());
                }
            }
        }
        unapplied.retain(|policy, _| match policy.cause {
            SkipCause::OutOfScope => false,
            // These are the usual ways to exempt some queues from a broad policy.
            SkipCause::QueueType | SkipCause::Priority => {
                !applied.contains(&(policy.operator, policy.name.as_str()))
            }
            SkipCause::Conflict | SkipCause::Tie => true,
        });
        let vhost = || Arc::clone(candidates.vhost);
        let changes = changes.into_iter().map(|(change, queues)| ChangedQueues {
            vhost: vhost(),
            change,
            queues: by_name(queues),
        });
        self.changes.extend(changes);
        let unapplied = unapplied.into_iter().map(|(policy, queues)| UnappliedPolicy {
            vhost: vhost(),
            policy,
            queues: by_name(queues),
        });
        self.unapplied.extend(unapplied);
    }
}

/// Returns the deleted queues of exchanges. `owner` recognizes the names of one kind.
fn deleted_own_queues(
    before: &Catalogue,
    after: &Catalogue,
    owner: fn(&str) -> Option<&str>,
) -> Vec<Arc<QueueSpec>> {
    let exchanges = before.vhosts.values().flat_map(|vhost| vhost.exchanges.values());
    let own_queues = exchanges.filter_map(|exchange| exchange.own_queue.as_ref());
    let of_kind = own_queues.filter(|queue| owner(&queue.name).is_some());
    of_kind.filter(|queue| after.queue_by_id(queue.id).is_none()).cloned().collect()
}

fn by_name(mut queues: Vec<Arc<QueueSpec>>) -> Vec<Arc<QueueSpec>> {
    queues.sort_unstable_by(|one, other| (&one.name, one.id).cmp(&(&other.name, other.id)));
    queues
}
