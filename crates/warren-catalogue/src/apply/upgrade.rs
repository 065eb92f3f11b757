//! The steps that a cluster takes once, with the command that enables log format 12. They are part of that command, so
//! no client can see the new defaults without them, and no crash can skip them.

use warren_proto::standby::Role;

use super::Effect;
use crate::feature::{Awaiting, Feature};
use crate::state::Catalogue;

/// How far a cluster is on its way to the log format.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// The cluster is new, or does not own its definitions.
    NotStarted,
    OlderFormat,
    Enabled,
}

impl Catalogue {
    pub(super) fn upgrade_stage(&self) -> Stage {
        // A standby takes the steps when it applies its primary's commands.
        let owns_definitions = matches!(self.role(), Role::Primary | Role::Held);
        match self.require(Feature::PluginDeduplication) {
            Ok(()) if owns_definitions => Stage::Enabled,
            Ok(()) | Err(Awaiting::ClusterStart) => Stage::NotStarted,
            Err(
                Awaiting::NodeStart(_)
                | Awaiting::NodeUpgrade(_)
                | Awaiting::PeerUpgrade
                | Awaiting::Finalization,
            ) => Stage::OlderFormat,
        }
    }

    /// Takes the steps if a command has enabled the format. `before` is the stage before that command.
    pub(super) fn complete_upgrade(&mut self, before: Stage, effect: &mut Effect) {
        if before == Stage::Enabled || self.upgrade_stage() != Stage::Enabled {
            return;
        }
        self.add_holding_queues(effect);
        if before == Stage::OlderFormat {
            effect.changed = true;
            self.keep_window_default();
            self.mark_older_sessions();
            self.mark_older_requests();
        }
    }
}
