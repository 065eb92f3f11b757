//! Finds the exchanges whose federation policy is displaced by a policy without upstreams.

use std::sync::Arc;

use crate::policy::EffectivePolicy;
use crate::setting_values::FEDERATION_KEYS;
use crate::state::Catalogue;

/// An exchange that no longer receives its upstreams' messages, although its federation policy still exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostFederation {
    /// The virtual host.
    pub vhost: Arc<str>,
    /// The exchange.
    pub exchange: Arc<str>,
    /// The policy that federated it.
    pub policy: String,
    /// The policy that applies instead.
    pub successor: String,
}

pub(super) fn lost_federations(before: &Catalogue, after: &Catalogue) -> Vec<LostFederation> {
    let federates = |policy: &EffectivePolicy<'_>| {
        FEDERATION_KEYS.into_iter().any(|key| policy.definition.contains_key(key))
    };
    let mut lost = Vec::new();
    for (vhost, old) in &before.vhosts {
        let Some(new) = after.vhosts.get(vhost) else { continue };
        let mut records = old.policies.by_kind(false).keys().filter_map(|name| old.policies.get(false, name));
        // Most virtual hosts have no such policy, and matching all of their exchanges is expensive.
        if !records.any(|record| FEDERATION_KEYS.into_iter().any(|key| record.definition.contains_key(key))) {
            continue;
        }
        for name in old.exchanges.keys().filter(|name| !name.is_empty() && new.exchanges.contains_key(*name))
        {
            let (was, is) = (old.policies.for_exchange(name), new.policies.for_exchange(name));
            if let (Some(policy), Some(successor)) = (was.policy, is.policy)
                && federates(&was)
                && !federates(&is)
                && policy != successor
                && new.policies.get(false, policy).is_some()
            {
                let (vhost, exchange) = (Arc::clone(vhost), Arc::clone(name));
                lost.push(LostFederation {
                    vhost,
                    exchange,
                    policy: policy.to_owned(),
                    successor: successor.to_owned(),
                });
            }
        }
    }
    lost
}
