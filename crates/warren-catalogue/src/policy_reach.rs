//! The queue types that a policy matches.
//!
//! Earlier releases matched other types than RabbitMQ for some keys. A policy that starts or stops matching a queue
//! can delete its messages, so each stored policy records which of the two rules it follows. The same
//! record decides whether its pattern is read as PCRE.

use warren_proto::catalogue::{ApplyTo, PolicyReach, PolicyRecord};
use warren_types::queue_arguments::{Argument, PolicyKey, QueueKind};

use crate::groups::arguments::{has_extension_key, is_linear_retry};
use crate::{Catalogue, pcre};

impl Catalogue {
    /// Returns the reach to propose for a policy that an operator sets. A policy for which the rules agree keeps the legacy
    /// one, so that setting it again changes nothing.
    #[must_use]
    pub fn reach_for(&self, policy: &PolicyRecord) -> PolicyReach {
        let has_new_key = policy.operator
            && PolicyKey::all_in(&policy.definition)
                .any(|(_, key)| key.operator.is_some() && !key.legacy_operator);
        if has_new_key || rules_differ(policy) { PolicyReach::RabbitMq } else { PolicyReach::Legacy }
    }
}

/// Returns whether a policy may match other queues than it would in RabbitMQ.
#[must_use]
pub fn has_legacy_reach(policy: &PolicyRecord) -> bool {
    policy.reach == PolicyReach::Legacy && rules_differ(policy)
}

fn rules_differ(policy: &PolicyRecord) -> bool {
    if pcre::translate(&policy.pattern) != policy.pattern {
        return true;
    }
    QueueKind::ALL.into_iter().filter(|kind| selects(policy.apply_to, *kind)).any(|kind| {
        let matches = |reach| excluding_key(policy, reach, kind).is_none();
        matches(PolicyReach::Legacy) != matches(PolicyReach::RabbitMq)
    })
}

pub(crate) fn selects(apply_to: ApplyTo, kind: QueueKind) -> bool {
    match apply_to {
        ApplyTo::All | ApplyTo::Queues => true,
        ApplyTo::Exchanges => false,
        ApplyTo::ClassicQueues => kind == QueueKind::Classic,
        ApplyTo::QuorumQueues => kind == QueueKind::Quorum,
        ApplyTo::Streams => kind == QueueKind::Stream,
    }
}

/// Returns the first key that keeps a policy from matching a queue type.
pub(crate) fn excluding_key(
    policy: &PolicyRecord,
    reach: PolicyReach,
    kind: QueueKind,
) -> Option<&'static str> {
    let matches = |row: &Argument, key: &PolicyKey| match reach {
        PolicyReach::RabbitMq => key.reach.contains(&kind),
        PolicyReach::Legacy => {
            key.legacy_reach.contains(&kind)
                || (kind == QueueKind::Classic && is_linear_retry(row) && retries_on_classic_queues(policy))
        }
    };
    PolicyKey::all_in(&policy.definition).find(|(row, key)| !matches(row, key)).map(|(_, key)| key.name)
}

/// RabbitMQ never delays a classic queue's retries, so a policy does that only if it shows that it is meant to.
pub(crate) fn retries_on_classic_queues(policy: &PolicyRecord) -> bool {
    policy.apply_to == ApplyTo::ClassicQueues || has_extension_key(&policy.definition)
}
