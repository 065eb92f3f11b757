//! Finds the federation policies that select an upstream that is not defined. Such a policy starts no link, so no link's
//! status reports it.

use serde_json::Value;
use warren_api::problems::Findings;
use warren_broker::admin::{Operator, ParameterRecord, PolicyInfo};
use warren_broker::interfaces::links::{ALL_UPSTREAMS_SET, UPSTREAM, UPSTREAM_SET};
use warren_types::AMQPValue;

pub(super) fn check_upstreams(admin: &Operator, findings: &mut Findings) {
    let mut policies = admin.policies(None, false);
    policies.retain(|policy| [UPSTREAM, UPSTREAM_SET].iter().any(|key| selected(policy, key).is_some()));
    if policies.is_empty() {
        return;
    }
    let mut parameters = admin.parameters();
    parameters.retain(|parameter| [UPSTREAM, UPSTREAM_SET].contains(&parameter.component.as_str()));
    for policy in &policies {
        for upstream in missing(policy, &parameters) {
            findings.add_missing_upstream(&policy.vhost, &policy.name, &upstream);
        }
    }
}

fn selected(policy: &PolicyInfo, key: &str) -> Option<String> {
    match policy.definition.inner().get(key) {
        Some(AMQPValue::LongString(name)) => Some(name.to_string()),
        Some(_) | None => None,
    }
}

/// Describes the upstreams and the set that the policy names, and that its virtual host lacks.
fn missing(policy: &PolicyInfo, parameters: &[ParameterRecord]) -> Vec<String> {
    let find = |component: &str, name: &str| {
        parameters.iter().find(|one| {
            one.vhost.as_deref() == Some(policy.vhost.as_str())
                && one.component == component
                && one.name == name
        })
    };
    let mut names = Vec::from_iter(selected(policy, UPSTREAM));
    if let Some(set) = selected(policy, UPSTREAM_SET).filter(|set| set != ALL_UPSTREAMS_SET) {
        let Some(parameter) = find(UPSTREAM_SET, &set) else { return vec![format!("upstream set '{set}'")] };
        let members: Vec<Value> = serde_json::from_str(&parameter.value).unwrap_or_default();
        names.extend(members.iter().filter_map(|member| Some(member.get("upstream")?.as_str()?.to_owned())));
    }
    names.retain(|name| find(UPSTREAM, name).is_none());
    names.iter().map(|name| format!("upstream '{name}'")).collect()
}
