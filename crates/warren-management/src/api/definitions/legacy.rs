//! Refuses definitions that rely on RabbitMQ's routing while an incomplete upgrade permits only the legacy rules.

use std::collections::{BTreeMap, BTreeSet};

use warren_broker::admin::PolicyInfo;
use warren_types::Feature;

use super::Step;
use super::errors::combine;
use super::hashing::hashes;
use crate::api::ApiRequest;
use crate::error::ApiError;

impl ApiRequest<'_> {
    /// Returns 400 for each new hash exchange and each policy that would select other queues than the document means.
    pub(super) fn refuse_legacy_routing(&self, steps: &[Step]) -> Result<(), ApiError> {
        // A new cluster has format 0 until its nodes have announced theirs, and already uses RabbitMQ's rules.
        if !(1..Feature::RabbitMqRouting.log_format()).contains(&self.admin.log_formats().enabled) {
            return Ok(());
        }
        let exchanges = self.admin.exchanges(None);
        let existing: BTreeSet<_> = exchanges.iter().map(|one| (&one.vhost, &one.name)).collect();
        let stored = [false, true].map(|operator| self.admin.policies(None, operator));
        let imported =
            steps.iter().filter_map(|step| if let Step::Policy(one) = step { Some(one) } else { None });
        // A policy without an effect of its own can still displace one that has no higher priority.
        let mut lowest = BTreeMap::new();
        for one in stored.iter().flatten().chain(imported).filter(|one| affects_messages(one)) {
            let priority = lowest.entry((&one.vhost, one.operator)).or_insert(one.priority);
            *priority = one.priority.min(*priority);
        }
        let refusal = |step: &Step| {
            let (list, vhost, name, field) = match step {
                Step::Exchange(one)
                    if hashes(one)
                        && one.hashing.is_none()
                        && !existing.contains(&(&one.vhost, &one.name)) =>
                {
                    ("exchanges", &one.vhost, &one.name, r#""legacy_queue_ids": {}"#)
                }
                Step::Policy(one)
                    if !one.has_legacy_reach
                        && one.depends_on_reach()
                        && lowest
                            .get(&(&one.vhost, one.operator))
                            .is_some_and(|other| *other <= one.priority) =>
                {
                    ("policies", &one.vhost, &one.name, r#""legacy_reach": true"#)
                }
                _ => return None,
            };
            Some(format!(
                "{list}: '{name}' in vhost '{vhost}' would select other queues than in RabbitMQ, because the upgrade is not \
                 complete; run `warren upgrade finalize`, or add {field} to accept that"
            ))
        };
        let errors: Vec<_> = steps.iter().filter_map(refusal).collect();
        if errors.is_empty() { Ok(()) } else { Err(combine(errors)) }
    }
}

/// Whether the policy has a key that is not about mirroring, placement or storage.
fn affects_messages(policy: &PolicyInfo) -> bool {
    policy
        .definition
        .inner()
        .keys()
        .any(|key| !["ha-", "queue-"].iter().any(|prefix| key.as_str().starts_with(prefix)))
}
