//! A private copy of the catalogue, on which commands can be tried.

use std::collections::BTreeMap;
use std::sync::Arc;

use warren_proto::catalogue::Command;
use warren_types::AmqpError;

use crate::access::Pattern;
use crate::access_changes::AccessChanges;
use crate::placement::QueueIndex;
use crate::policy::{Literals, Policies};
use crate::settings_changes::SettingsChanges;
use crate::state::Catalogue;
use crate::topology::{Queues, Vhost};

/// A copy of a [`Catalogue`] that was cheap to make, because it lacks the large indexes.
#[derive(Debug)]
pub struct Draft {
    catalogue: Catalogue,
    /// The virtual hosts that are yet to be reduced to what a change of policies can affect.
    scopes: BTreeMap<String, Scope>,
}

/// The policies that commands set or clear in one virtual host.
#[derive(Debug)]
struct Scope {
    /// The old and the new patterns of those that change.
    patterns: Vec<Literals>,
    /// Whether each is an operator policy, and its name.
    policies: Vec<(bool, String)>,
}

impl Catalogue {
    /// Copies the state, so that the caller can release its lock before it tries commands. The cost is that of
    /// [`Self::freeze`].
    #[must_use]
    pub fn draft(&self) -> Draft {
        let catalogue = self.copy(self.queue_index.clone(), |_, vhost| vhost.without_indexes());
        Draft { catalogue, scopes: BTreeMap::new() }
    }

    /// Like [`Self::draft`], for trying only these commands. If they only set or clear policies, the copy lists only the
    /// queues and exchanges that those can match, so that the others add no cost.
    #[must_use]
    pub fn draft_for(&self, commands: &[Command]) -> Draft {
        let Some(changed) = self.changed_patterns(commands) else { return self.draft() };
        let catalogue = self.copy(self.queue_index.without_owners(), |name, vhost| {
            changed
                .get(name)
                .map_or_else(|| vhost.only_policies(), |patterns| vhost.for_policy_change(patterns))
        });
        let scope =
            |(vhost, patterns): (&str, _)| (vhost.to_owned(), Scope { patterns, policies: Vec::new() });
        let mut scopes: BTreeMap<String, Scope> = changed.into_iter().map(scope).collect();
        for (vhost, operator, name) in commands.iter().flat_map(named_policies) {
            if let Some(scope) = scopes.get_mut(vhost) {
                scope.policies.push((operator, name.clone()));
            }
        }
        Draft { catalogue, scopes }
    }

    fn copy(&self, queue_index: QueueIndex, copy_vhost: impl Fn(&str, &Vhost) -> Vhost) -> Self {
        let vhosts = self.vhosts.iter().map(|(name, vhost)| (Arc::clone(name), copy_vhost(name, vhost)));
        Self {
            revision: self.revision,
            settings_revision: self.settings_revision,
            settings_changes: SettingsChanges::default(),
            last_queue_id: self.last_queue_id,
            cluster: self.cluster.clone(),
            nodes: self.nodes.clone(),
            removed: self.removed.clone(),
            shards: self.shards.clone(),
            vhosts: vhosts.collect(),
            users: self.users.clone(),
            grants: self.grants.clone(),
            user_limits: self.user_limits.clone(),
            topic_grants: self.topic_grants.clone(),
            access_changes: AccessChanges::at_snapshot(self.revision),
            parameters: self.parameters.clone(),
            linked_queues: self.linked_queues.clone(),
            queue_index,
            deleted_queues: self.deleted_queues.clone(),
            altered_queues: self.altered_queues.clone(),
            last_seen: Default::default(),
            queue_copies: Default::default(),
            older_requests: self.older_requests.clone(),
            tables: self.tables.clone(),
            pairing: self.pairing.clone(),
            source: self.source.clone(),
            source_parts: self.source_parts.clone(),
        }
    }

    /// Applies a command to a copy, after the checks that a node makes before it proposes one.
    ///
    /// # Errors
    /// Returns the error with which the cluster would refuse the command.
    pub fn rehearse(&mut self, command: &Command) -> Result<(), AmqpError> {
        Pattern::check_command(command)?;
        self.check_nodes_support(command)?;
        self.apply(command).map(drop)
    }
}

impl Draft {
    /// Returns a catalogue that can apply commands and be compared, but cannot route messages. The cost can be linear in
    /// the number of queues.
    #[must_use]
    pub fn open(self) -> Catalogue {
        let Self { mut catalogue, scopes } = self;
        for (name, scope) in scopes {
            let Some(vhost) = catalogue.vhosts.get_mut(name.as_str()) else { continue };
            let deleted = catalogue.deleted_queues.values().map(|deleted| &deleted.spec);
            scope
                .reduce(vhost, deleted.filter(|spec| *spec.vhost == *name).map(|spec| &*spec.name).collect());
        }
        catalogue
    }
}

impl Scope {
    /// Keeps the queues that the change can affect, and the policies that can apply to them, to the exchanges or to the
    /// `deleted` queues.
    fn reduce(&self, vhost: &mut Vhost, deleted: Vec<&str>) {
        let mut queues = Queues::default();
        for spec in vhost.queues_under(&self.patterns) {
            queues.insert(spec.id, Arc::clone(spec));
        }
        vhost.queues = queues;
        // Selecting policies is worthwhile only if that takes less than copying all of them.
        if vhost.queues.len() + vhost.exchanges.len() + deleted.len() > vhost.policies.len() {
            return;
        }
        let names =
            vhost.queues.values().map(|spec| &*spec.name).chain(vhost.exchanges.keys().map(|name| &**name));
        let relevant = names.chain(deleted).flat_map(|name| vhost.policies.all_candidates(name));
        let named =
            self.policies.iter().filter_map(|(operator, name)| vhost.policies.by_kind(*operator).get(name));
        let mut policies = Policies::default();
        for policy in relevant.chain(named) {
            if policies.get(policy.record.operator, &policy.record.name).is_none() {
                policies.insert(Arc::clone(policy));
            }
        }
        vhost.policies = Arc::new(policies);
    }
}

/// Returns each policy that a command sets or clears: its virtual host, whether it is an operator policy, and its name.
fn named_policies(command: &Command) -> Vec<(&String, bool, &String)> {
    if let Command::ClearPolicy { vhost, name, operator } = command {
        return vec![(vhost, *operator, name)];
    }
    command.policies().iter().map(|policy| (&policy.vhost, policy.operator, &policy.name)).collect()
}
