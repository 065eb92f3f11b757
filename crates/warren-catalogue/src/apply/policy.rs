//! Applies the commands that set and clear policies.

use std::collections::BTreeMap;
use std::sync::Arc;

use warren_proto::catalogue::{Command, PolicyRecord};
use warren_types::AmqpError;

use super::Effect;
use crate::names::{check_name, no_vhost};
use crate::policy::Policy;
use crate::state::Catalogue;

impl Catalogue {
    /// Applies a command that sets or clears policies.
    pub(super) fn change_policies(&mut self, command: &Command) -> Result<Effect, AmqpError> {
        let changed = self.changed_patterns(std::slice::from_ref(command)).unwrap_or_default();
        let effect = if let Command::ClearPolicy { vhost, name, operator } = command {
            self.clear_policy(vhost, name, *operator)
        } else {
            self.set_policies(command.policies())?
        };
        for (vhost, patterns) in &changed {
            if let Some(vhost) = self.vhosts.get_mut(*vhost) {
                vhost.apply_policies(patterns);
            }
        }
        Ok(Effect { reconfigured_queues: self.few_queues_under(&changed), ..effect })
    }

    fn set_policies(&mut self, records: &[PolicyRecord]) -> Result<Effect, AmqpError> {
        let (mut effect, mut changed) = (Effect::unchanged(), Vec::new());
        for record in records {
            self.check_nodes_support_policy(record)?;
            let vhost = self.vhosts.get(record.vhost.as_str()).ok_or_else(|| no_vhost(&record.vhost))?;
            check_name("policy name", &record.name)?;
            let known = vhost.policies.get(record.operator, &record.name);
            if known != Some(record) {
                changed.push((record.vhost.as_str(), Policy::compile(record.clone())?));
                let created = effect.created || known.is_none();
                effect = Effect { created, changed: true, ..effect }.with_topology_change(&record.vhost);
            }
        }
        for (vhost, policy) in changed {
            if let Some(vhost) = self.vhosts.get_mut(vhost) {
                Arc::make_mut(&mut vhost.policies).insert(Arc::new(policy));
            }
        }
        Ok(effect)
    }

    /// Returns the stored policy that a record would replace.
    #[must_use]
    pub fn policy_replaced_by(&self, record: &PolicyRecord) -> Option<&PolicyRecord> {
        self.policy(&record.vhost, record.operator, &record.name)
    }

    fn clear_policy(&mut self, vhost: &str, name: &str, operator: bool) -> Effect {
        let Some(state) = self.vhosts.get_mut(vhost) else { return Effect::unchanged() };
        if state.policies.get(operator, name).is_none() {
            return Effect::unchanged();
        }
        Arc::make_mut(&mut state.policies).remove(operator, name);
        Effect::changed().with_topology_change(vhost)
    }
}

/// Returns the commands that set these policies, one for each virtual host. Of two with one name, the later wins.
///
/// If they were set one by one, a queue could briefly get a policy that it has neither before nor afterwards, and
/// lose messages to its limits.
#[must_use]
pub fn policy_commands(records: Vec<PolicyRecord>) -> Vec<Command> {
    let keyed = records.into_iter().map(|one| ((one.vhost.clone(), one.operator, one.name.clone()), one));
    let records: Vec<_> = keyed.collect::<BTreeMap<_, _>>().into_values().collect();
    let vhosts = records.chunk_by(|one, next| one.vhost == next.vhost);
    vhosts.map(|records| Command::SetPolicies(records.to_vec())).collect()
}
