//! Recognizes commands whose effect is already in place, so that a node need not propose them.

use warren_proto::catalogue::{Command, ParameterRecord};

use crate::state::Catalogue;

impl Catalogue {
    /// Whether the command would succeed without a change. It is false for the commands that an import does not use,
    /// and for those that depend on more than the stored record.
    #[must_use]
    pub fn is_unchanged_by(&self, command: &Command) -> bool {
        let vhost = |name: &str| self.vhosts.get(name);
        match command {
            Command::CreateVhost { name } => vhost(name).is_some(),
            Command::SetVhostLimits { vhost: name, limits } => {
                vhost(name).is_some_and(|vhost| vhost.limits == *limits)
            }
            Command::SetUserLimits { user, limits } => {
                self.users.contains_key(user) && self.user_limits(user) == *limits
            }
            Command::SetPermissions(record) => {
                self.grant(&record.user, &record.vhost).is_some_and(|grant| grant.record == *record)
            }
            Command::SetTopicPermissions(record) => {
                let key = (record.user.clone(), record.vhost.clone(), record.exchange.clone());
                self.topic_grants.get(&key).is_some_and(|grant| grant.record == *record)
            }
            Command::SetParameter(record) => {
                self.stored_parameter(record.vhost.as_deref(), &record.component, &record.name)
                    == Some(record)
            }
            Command::SetPolicies(records) => {
                records.iter().all(|record| self.policy_replaced_by(record) == Some(record))
            }
            Command::Bind(binding) => self.has_binding(binding),
            _ => false,
        }
    }

    /// Looks up a parameter. A global one has no vhost and an empty component.
    #[must_use]
    pub fn stored_parameter(
        &self,
        vhost: Option<&str>,
        component: &str,
        name: &str,
    ) -> Option<&ParameterRecord> {
        self.parameters.get(&(vhost.map(str::to_owned), component.to_owned(), name.to_owned()))
    }
}
