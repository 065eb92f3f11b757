//! Validates definitions before anything is changed, so that an invalid document has no effect.

use std::collections::{BTreeMap, BTreeSet};

use warren_broker::admin::{self, Pattern};
use warren_types::AmqpError;

use super::Step;
use super::errors::combine;
use crate::api::ApiRequest;
use crate::api::access::permissions::permission_audit_entry;
use crate::api::access::users::user_audit_entry;
use crate::api::vhosts::read_metadata;
use crate::error::ApiError;

impl ApiRequest<'_> {
    /// Checks that each step is valid, that every object it refers to exists or is being imported, and that
    /// no vhost would exceed its queue limit.
    ///
    /// # Errors
    /// Returns 400 with a list of all errors.
    pub(super) fn check_steps(&self, steps: &[Step]) -> Result<(), ApiError> {
        let mut users: BTreeSet<String> = self.admin.users().into_iter().map(|user| user.name).collect();
        let mut vhosts: BTreeSet<String> = self.admin.vhosts().into_iter().collect();
        let mut limits: BTreeMap<&str, Option<u64>> = BTreeMap::new();
        let mut types: BTreeMap<&str, String> = BTreeMap::new();
        for step in steps {
            match step {
                Step::User { name, .. } => drop(users.insert(name.clone())),
                Step::Vhost { name, declared, limits: new_limits } => {
                    vhosts.insert(name.clone());
                    if let Some(new_limits) = new_limits {
                        limits.insert(name, new_limits.max_queues);
                    }
                    let before = self.admin.vhost_metadata(name).unwrap_or_default();
                    types.insert(name, read_metadata(declared, before)?.default_queue_type);
                }
                Step::VhostLimits { vhost, limits: declared } => {
                    limits.insert(vhost, declared.max_queues);
                }
                _ => {}
            }
        }
        let mut errors = Vec::new();
        let mut bad = |list: &str, text: String| errors.push(format!("{list}: {text}"));
        for step in steps {
            if let Some(vhost) = step.vhost().filter(|vhost| !vhosts.contains(*vhost)) {
                bad(step.list(), format!("virtual host '{vhost}' does not exist"));
                continue;
            }
            if let Some(user) = step.user().filter(|user| !users.contains(*user)) {
                bad(step.list(), format!("user '{user}' does not exist"));
                continue;
            }
            let default_type = |vhost: &str| match types.get(vhost) {
                Some(declared) => declared.clone(),
                None => self.admin.vhost_metadata(vhost).unwrap_or_default().default_queue_type,
            };
            if let Err(error) = step.check(default_type) {
                bad(step.list(), error.text);
            }
        }
        if !errors.is_empty() {
            return Err(combine(errors));
        }
        self.check_queue_limits(steps, &limits)
    }

    fn check_queue_limits(
        &self,
        steps: &[Step],
        declared: &BTreeMap<&str, Option<u64>>,
    ) -> Result<(), ApiError> {
        let mut new: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for step in steps {
            if let Step::Queue { vhost, name, .. } = step {
                new.entry(vhost).or_default().insert(name);
            }
        }
        for (vhost, mut names) in new {
            let limit = match declared.get(vhost) {
                Some(limit) => *limit,
                None => self.admin.vhost_limits(vhost).max_queues,
            };
            let Some(limit) = limit else { continue };
            names.retain(|name| self.admin.spec(vhost, name).is_none());
            if names.is_empty() {
                continue;
            }
            let (count, existing) = (names.len() as u64, self.admin.queue_specs(Some(vhost)));
            if existing.len() as u64 + count > limit {
                return Err(ApiError::BadRequest(format!(
                    "Adding {count} queue(s) to virtual host \"{vhost}\" would exceed the limit of {limit} \
                     queue(s).\n\n\
                     This virtual host currently has {} queue(s) defined.\n\nImport aborted!",
                    existing.len()
                )));
            }
        }
        Ok(())
    }
}

impl Step {
    /// Returns the name of the document's list that the step comes from.
    fn list(&self) -> &'static str {
        match self {
            Self::User { .. } => "users",
            Self::Vhost { .. } => "vhosts",
            Self::Permission(_) => "permissions",
            Self::Exchange(_) => "exchanges",
            Self::TopicPermission(_) => "topic_permissions",
            Self::Parameter(_) | Self::VhostLimits { .. } => "parameters",
            Self::Policy(policy) if policy.operator => "parameters",
            Self::Policy(_) => "policies",
            Self::Queue { .. } => "queues",
            Self::Binding(_) | Self::LeaveRing(_) => "bindings",
        }
    }

    /// Returns the step's audit log entry, if any. Changes to users and permissions are logged individually,
    /// even in a large import.
    pub(super) fn detail(&self) -> Option<String> {
        match self {
            Self::User { name, tags, .. } => Some(user_audit_entry(name, tags)),
            Self::Permission(permission) => Some(permission_audit_entry(permission)),
            _ => None,
        }
    }

    /// Returns the virtual host that must exist for this step.
    fn vhost(&self) -> Option<&str> {
        match self {
            Self::User { .. } | Self::Vhost { .. } => None,
            Self::Permission(permission) => Some(&permission.vhost),
            Self::Exchange(exchange) => Some(&exchange.vhost),
            Self::TopicPermission(topic) => Some(&topic.vhost),
            Self::Parameter(parameter) => parameter.vhost.as_deref(),
            Self::VhostLimits { vhost, .. } | Self::Queue { vhost, .. } => Some(vhost),
            Self::Policy(policy) => Some(&policy.vhost),
            Self::Binding(binding) | Self::LeaveRing(binding) => Some(&binding.vhost),
        }
    }

    /// Returns the user that must exist for this step.
    fn user(&self) -> Option<&str> {
        match self {
            Self::Permission(permission) => Some(&permission.user),
            Self::TopicPermission(topic) => Some(&topic.user),
            _ => None,
        }
    }

    /// Validates the step's patterns and arguments. `default_type` returns a vhost's default queue type after
    /// the preceding steps.
    fn check(&self, default_type: impl Fn(&str) -> String) -> Result<(), AmqpError> {
        let patterns = |patterns: &[&String]| {
            patterns.iter().try_for_each(|pattern| Pattern::compile(pattern).map(drop))
        };
        match self {
            Self::Permission(one) => patterns(&[&one.configure, &one.write, &one.read]),
            Self::TopicPermission(one) => patterns(&[&one.write, &one.read]),
            Self::Exchange(exchange) => admin::check_exchange(exchange),
            Self::Policy(policy) => admin::check_policy(policy),
            Self::Queue { vhost, name, durable, auto_delete, arguments, .. } => {
                admin::check_queue(&default_type(vhost), vhost, name, *durable, *auto_delete, arguments)
            }
            Self::User { .. }
            | Self::Vhost { .. }
            | Self::Parameter(_)
            | Self::VhostLimits { .. }
            | Self::Binding(_)
            | Self::LeaveRing(_) => Ok(()),
        }
    }
}
