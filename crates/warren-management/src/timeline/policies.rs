//! Records how a request has changed policies. The audit log has only the request, and an import may change many.

use std::collections::BTreeMap;

use warren_api::timeline::{Change, ChangeKind, Origin, Readers};
use warren_broker::admin::{Operator, PolicyInfo};

use super::{TEXT_MAX_BYTES, shortened};
use crate::field_table;

/// The policies that a request may change, as they were before it.
pub(crate) struct Policies {
    vhost: Option<String>,
    name: Option<String>,
    before: BTreeMap<(String, bool, String), PolicyInfo>,
}

impl Policies {
    /// Reads the policies and operator policies, optionally only those of a virtual host, and with a name in it.
    pub(crate) fn read(admin: &Operator, vhost: Option<&str>, name: Option<&str>) -> Self {
        let selected = [false, true].into_iter().flat_map(|operator| match vhost.zip(name) {
            Some((vhost, name)) => Vec::from_iter(admin.policy(vhost, name, operator)),
            None => admin.policies(vhost, operator),
        });
        Self {
            vhost: vhost.map(str::to_owned),
            name: name.map(str::to_owned),
            before: selected.map(|one| ((one.vhost.clone(), one.operator, one.name.clone()), one)).collect(),
        }
    }

    /// Records each policy that differs now.
    pub(crate) fn record_changes(mut self, admin: &Operator, origin: Option<&Origin>, details: &str) {
        let record = |policy: &PolicyInfo, verb: &str, text: String, versions: [Option<&PolicyInfo>; 2]| {
            let noun = if policy.operator { "Operator policy" } else { "Policy" };
            let for_queues = versions.into_iter().flatten().filter(|one| one.apply_to != "exchanges");
            let patterns =
                for_queues.map(|one| one.pattern.clone()).filter(|text| text.len() <= TEXT_MAX_BYTES);
            let change = Change {
                kind: ChangeKind::Policy,
                action: format!("{noun} {verb}"),
                name: policy.name.clone(),
                summary: format!("{noun} '{}' {verb}: {text}", policy.name),
                details: details.to_owned(),
                readers: Readers::All,
                patterns: patterns.collect(),
                origin: origin.cloned(),
                ..Change::default()
            };
            admin.timeline().record_change(Some(&policy.vhost), None, change);
        };
        for (key, now) in Self::read(admin, self.vhost.as_deref(), self.name.as_deref()).before {
            let (before, text) = (self.before.remove(&key), describe(&now));
            let versions = [before.as_ref(), Some(&now)];
            match &before {
                None => record(&now, "created", text, versions),
                // Deployment tools set the same policies again and again.
                Some(before) if is_same(before, &now) => {}
                Some(before) => {
                    record(&now, "changed", format!("{text}; it was {}", describe(before)), versions)
                }
            }
        }
        for gone in self.before.values() {
            record(gone, "deleted", format!("it was {}", describe(gone)), [Some(gone), None]);
        }
    }
}

fn is_same(one: &PolicyInfo, other: &PolicyInfo) -> bool {
    (&one.pattern, &one.apply_to, one.priority, &one.definition)
        == (&other.pattern, &other.apply_to, other.priority, &other.definition)
}

fn describe(policy: &PolicyInfo) -> String {
    let PolicyInfo { pattern, apply_to, priority, definition, .. } = policy;
    let definition = serde_json::to_string(&field_table::to_map(definition)).unwrap_or_default();
    let priority = if *priority == 0 { String::new() } else { format!(" with priority {priority}") };
    shortened(format!("{definition} for {apply_to} matching '{pattern}'{priority}"))
}
