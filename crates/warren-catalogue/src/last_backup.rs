//! The time of the last complete backup, which the catalogue keeps in global parameters.

use warren_proto::catalogue::{Command, ParameterRecord};
use warren_proto::standby::Role;

use crate::names::LAST_LOCAL_BACKUP;
use crate::state::Catalogue;

/// The time of the primary's last backup, in Unix seconds. Its standby has a copy.
const LAST_BACKUP: &str = "internal_last_backup";
pub(crate) const PARAMETERS: [&str; 2] = [LAST_BACKUP, LAST_LOCAL_BACKUP];

impl Catalogue {
    /// Returns when the last backup of this cluster's data was completed, in Unix seconds.
    #[must_use]
    pub fn last_backup_unix_s(&self) -> Option<u64> {
        PARAMETERS.iter().filter_map(|name| self.global_parameter(name)?.parse().ok()).max()
    }

    /// Returns the command that records a complete backup.
    #[must_use]
    pub fn record_backup(&self, unix_s: u64) -> Command {
        let name = if self.role() == Role::Primary { LAST_BACKUP } else { LAST_LOCAL_BACKUP };
        let (name, value) = (name.to_owned(), unix_s.to_string());
        Command::SetParameter(ParameterRecord { vhost: None, component: String::new(), name, value })
    }
}
