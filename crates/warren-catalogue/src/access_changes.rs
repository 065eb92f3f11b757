//! Remembers whose permissions have changed at which revision, so that a node checks only those users' clients again.
//!
//! This is not stored. After a snapshot, the permissions of all users count as changed.

use std::collections::BTreeMap;

use warren_proto::catalogue::Command;

use crate::state::Catalogue;

#[derive(Clone, Debug, Default)]
pub(crate) struct AccessChanges {
    /// The revision of the snapshot.
    of_all: u64,
    by_user: BTreeMap<String, u64>,
    last_user_deletion: u64,
    latest: u64,
}

impl AccessChanges {
    pub(crate) fn at_snapshot(revision: u64) -> Self {
        Self { of_all: revision, latest: revision, ..Self::default() }
    }

    /// Records a command that has led to `revision`.
    pub(crate) fn record(&mut self, command: &Command, revision: u64) {
        let user = match command {
            // A node may see a deletion only after the name has been given to a new user.
            Command::PutUser(record) => &record.name,
            Command::SetPermissions(record) => &record.user,
            Command::SetTopicPermissions(record) => &record.user,
            Command::ClearPermissions { user, .. } | Command::ClearTopicPermissions { user, .. } => user,
            Command::DeleteUser { name } => {
                self.by_user.remove(name);
                (self.last_user_deletion, self.latest) = (revision, revision);
                return;
            }
            _ => return,
        };
        self.by_user.insert(user.clone(), revision);
        self.latest = revision;
    }
}

impl Catalogue {
    /// The revision of the last change of any user's permissions.
    #[must_use]
    pub fn access_revision(&self) -> u64 {
        self.access_changes.latest
    }

    /// Returns whether the user's permissions may have changed after `revision`.
    #[must_use]
    pub fn has_access_changed(&self, user: &str, revision: u64) -> bool {
        let AccessChanges { of_all, by_user, last_user_deletion, .. } = &self.access_changes;
        *of_all > revision
            || by_user.get(user).is_some_and(|changed| *changed > revision)
            || (*last_user_deletion > revision && !self.users.contains_key(user))
    }
}
