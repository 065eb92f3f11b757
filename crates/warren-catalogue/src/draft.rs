//! A private copy of the catalogue, on which commands can be tried.

use std::collections::BTreeSet;

use warren_proto::catalogue::Command;
use warren_types::AmqpError;

use crate::access::Pattern;
use crate::access_changes::AccessChanges;
use crate::state::Catalogue;
use crate::topology::Vhost;

/// A copy of a [`Catalogue`] that was cheap to make, because it lacks the large indexes.
#[derive(Debug)]
pub struct Draft(Catalogue);

impl Catalogue {
    /// Copies the state, so that the caller can release its lock before it tries commands. The cost is that of
    /// [`Self::freeze`].
    #[must_use]
    pub fn draft(&self) -> Draft {
        self.draft_of(|_| true)
    }

    /// Like [`Self::draft`], for trying only these commands. If they only set or clear policies, the copy has queues
    /// and exchanges only in the virtual hosts whose policies change, so that the others add no cost.
    #[must_use]
    pub fn draft_for(&self, commands: &[Command]) -> Draft {
        let mut affected = BTreeSet::new();
        for command in commands {
            if let Command::ClearPolicy { vhost, .. } = command {
                affected.insert(vhost.as_str());
            } else if command.policies().is_empty() {
                return self.draft();
            }
            let records = command.policies().iter();
            let changed = records.filter(|record| self.policy_replaced_by(record) != Some(*record));
            affected.extend(changed.map(|record| record.vhost.as_str()));
        }
        self.draft_of(|vhost| affected.contains(vhost))
    }

    fn draft_of(&self, is_affected: impl Fn(&str) -> bool) -> Draft {
        let vhosts = self.vhosts.iter().map(|(name, vhost)| {
            (name.clone(), if is_affected(name) { vhost.without_indexes() } else { vhost.only_policies() })
        });
        Draft(Self {
            revision: self.revision,
            settings_revision: self.settings_revision,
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
            queue_index: self.queue_index.clone(),
            deleted_queues: self.deleted_queues.clone(),
            altered_queues: self.altered_queues.clone(),
            last_seen: Default::default(),
            tables: self.tables.clone(),
            pairing: self.pairing.clone(),
            source: self.source.clone(),
            source_parts: self.source_parts.clone(),
        })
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
    /// Returns a catalogue that can apply commands and be compared, but cannot route messages. The cost is linear in
    /// the number of queues.
    #[must_use]
    pub fn open(mut self) -> Catalogue {
        self.0.vhosts.values_mut().for_each(Vhost::index_names);
        self.0
    }
}
