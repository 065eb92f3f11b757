//! Applies the commands that set and clear policies.

use warren_proto::catalogue::PolicyRecord;
use warren_types::AmqpError;

use super::Effect;
use crate::DEDUPLICATION_POLICIES_FORMAT;
use crate::names::{check_name, no_vhost};
use crate::policy::Policy;
use crate::policy_keys::{deduplication_key, validation_error};
use crate::state::Catalogue;

impl Catalogue {
    pub(super) fn set_policy(&mut self, record: &PolicyRecord) -> Result<Effect, AmqpError> {
        self.check_all_nodes_accept(record)?;
        self.check_nodes_support_policy(record)?;
        let vhost = self.vhosts.get_mut(record.vhost.as_str()).ok_or_else(|| no_vhost(&record.vhost))?;
        check_name("policy name", &record.name)?;
        let known = vhost.policies.get(record.operator, &record.name);
        if known == Some(record) {
            return Ok(Effect::unchanged());
        }
        let created = known.is_none();
        vhost.policies.insert(Policy::compile(record.clone())?);
        vhost.apply_policies();
        Ok(Effect { created, ..Effect::changed() }.with_topology_change(&record.vhost))
    }

    /// Refuses a policy with deduplication keys if a member runs a release that does not support them.
    ///
    /// Older releases refuse unknown keys when they apply the command. This release must do the same while
    /// such a node is a member, and when it replays their logs, or the catalogues would diverge.
    fn check_all_nodes_accept(&self, record: &PolicyRecord) -> Result<(), AmqpError> {
        let Some(key) = deduplication_key(&record.definition) else { return Ok(()) };
        // A member that has not started yet has not reported its format.
        let mut started = self.nodes().filter(|node| node.incarnation > 0);
        let Some(old) = started.find(|node| node.log_format < DEDUPLICATION_POLICIES_FORMAT) else {
            return Ok(());
        };
        Err(validation_error(&format!("{key} cannot be used until node {} is upgraded", old.name)))
    }

    pub(super) fn clear_policy(&mut self, vhost: &str, name: &str, operator: bool) -> Effect {
        let Some(state) = self.vhosts.get_mut(vhost) else { return Effect::unchanged() };
        if !state.policies.remove(operator, name) {
            return Effect::unchanged();
        }
        state.apply_policies();
        Effect::changed().with_topology_change(vhost)
    }
}
