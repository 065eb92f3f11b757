//! Finds the queues that a change of policies can affect, without visiting the others.

use std::collections::BTreeMap;
use std::sync::Arc;

use warren_proto::catalogue::Command;
use warren_types::{QueueId, QueueSpec};

use crate::policy::Literals;
use crate::settings_changes::QUEUES_MAX;
use crate::state::Catalogue;

/// Maximum number of names that are checked while a command is applied, which blocks all readers.
const VISITS_MAX: usize = 4096;

/// The old and the new patterns of the policies that change, by virtual host.
pub(crate) type ChangedPatterns<'a> = BTreeMap<&'a str, Vec<Literals>>;

impl Catalogue {
    /// Returns the queues whose policies a command may change, in the order of their declaration in each virtual host.
    #[must_use]
    pub fn queues_under_changed_policies(&self, command: &Command) -> Vec<&Arc<QueueSpec>> {
        let changed = self.changed_patterns(std::slice::from_ref(command)).unwrap_or_default();
        let vhosts =
            changed.iter().filter_map(|(vhost, patterns)| Some((self.vhosts.get(*vhost)?, patterns)));
        vhosts.flat_map(|(vhost, patterns)| vhost.queues_under(patterns)).collect()
    }

    /// Returns the sorted queues whose settings may have changed since an earlier
    /// [`settings_revision`](Self::settings_revision). If the result is `None`, any queue may have changed or moved.
    #[must_use]
    pub fn settings_changed_since(&self, settings_revision: u64) -> Option<Vec<QueueId>> {
        self.settings_changes.between(settings_revision, self.settings_revision)
    }

    /// Returns `None` unless all commands set or clear policies.
    pub(crate) fn changed_patterns<'a>(&self, commands: &'a [Command]) -> Option<ChangedPatterns<'a>> {
        let mut changed = ChangedPatterns::new();
        for command in commands {
            if let Command::ClearPolicy { vhost, name, operator } = command {
                let old = self.policy(vhost, *operator, name);
                changed.entry(vhost).or_default().extend(old.map(|old| Literals::of(&old.pattern)));
            } else if command.policies().is_empty() {
                return None;
            }
            for new in command.policies() {
                let old = self.policy(&new.vhost, new.operator, &new.name);
                if old != Some(new) {
                    let versions = old.filter(|old| old.pattern != new.pattern).into_iter().chain([new]);
                    changed
                        .entry(&new.vhost)
                        .or_default()
                        .extend(versions.map(|one| Literals::of(&one.pattern)));
                }
            }
        }
        Some(changed)
    }

    /// Returns the queues that the patterns may match, unless there are many or they take long to find.
    pub(crate) fn few_queues_under(&self, changed: &ChangedPatterns<'_>) -> Option<Vec<QueueId>> {
        let mut queues = Vec::new();
        for (vhost, patterns) in changed {
            queues.extend(
                self.vhosts.get(*vhost)?.find_queues(patterns, VISITS_MAX)?.iter().map(|spec| spec.id),
            );
            if queues.len() > QUEUES_MAX {
                return None;
            }
        }
        Some(queues)
    }
}
