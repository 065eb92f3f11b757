//! Finds the exchanges that lose federation links because of a change of policies.

use std::sync::Arc;

use crate::arguments::format_value;
use crate::policy::EffectivePolicy;
use crate::setting_values::FEDERATION_KEYS;
use crate::state::Catalogue;

/// An exchange that no longer receives the messages of its upstreams, or of some of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostFederation {
    /// The virtual host.
    pub vhost: Arc<str>,
    /// The exchange.
    pub exchange: Arc<str>,
    /// The policy that federated it.
    pub policy: String,
    /// Why the links end.
    pub cause: FederationEnd,
}

/// The way in which a policy stops federating an exchange.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FederationEnd {
    /// The policy is deleted.
    Deleted,
    /// This policy applies instead.
    Displaced(String),
    /// The policy no longer matches the exchange, or no longer has an upstream.
    Changed,
    /// The exchange is still federated, but its upstreams are selected differently.
    OtherUpstreams,
}

pub(super) fn lost_federations(before: &Catalogue, after: &Catalogue) -> Vec<LostFederation> {
    let federates = |policy: &EffectivePolicy<'_>| {
        FEDERATION_KEYS.into_iter().any(|key| policy.definition.contains_key(key))
    };
    let mut lost = Vec::new();
    for (vhost, old) in &before.vhosts {
        let Some(new) = after.vhosts.get(vhost).filter(|new| !Arc::ptr_eq(&old.policies, &new.policies))
        else {
            continue;
        };
        let mut records = old.policies.by_kind(false).keys().filter_map(|name| old.policies.get(false, name));
        // Most virtual hosts have no such policy, and matching all of their exchanges is expensive.
        if !records.any(|record| FEDERATION_KEYS.into_iter().any(|key| record.definition.contains_key(key))) {
            continue;
        }
        for name in old.exchanges.keys().filter(|name| !name.is_empty() && new.exchanges.contains_key(*name))
        {
            let (was, is) = (old.policies.for_exchange(name), new.policies.for_exchange(name));
            let Some(policy) = was.policy.filter(|_| federates(&was)) else { continue };
            let cause = match is.policy {
                _ if keeps_upstreams(&was, &is) => continue,
                _ if federates(&is) => FederationEnd::OtherUpstreams,
                _ if new.policies.get(false, policy).is_none() => FederationEnd::Deleted,
                Some(successor) if successor != policy => FederationEnd::Displaced(successor.to_owned()),
                Some(_) | None => FederationEnd::Changed,
            };
            let (vhost, exchange) = (Arc::clone(vhost), Arc::clone(name));
            lost.push(LostFederation { vhost, exchange, policy: policy.to_owned(), cause });
        }
    }
    lost
}

fn keeps_upstreams(was: &EffectivePolicy<'_>, is: &EffectivePolicy<'_>) -> bool {
    let value =
        |policy: &EffectivePolicy<'_>, key: &str| policy.definition.inner().get(key).map(format_value);
    value(is, "federation-upstream-set").as_deref() == Some("all")
        || FEDERATION_KEYS.into_iter().all(|key| value(was, key) == value(is, key))
}
