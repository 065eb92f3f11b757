//! The feature gate: decides which features a cluster of mixed releases may use.
//!
//! Every node announces a log format, and a feature is enabled once all members have announced the format that
//! introduced it. An upgrade hold lowers what the nodes announce, but never below the minimum format.

use std::fmt;

use warren_proto::catalogue::NodeState;
use warren_proto::standby::Role;
pub use warren_types::Feature;
pub use warren_types::log_format::LOG_FORMAT;
use warren_types::log_format::{self, MINIMUM_LOG_FORMAT, UPGRADE_STEPS};

use crate::state::Catalogue;

/// The global parameter that holds an upgrade. Its value is the log format to keep. Any other value, which
/// older releases have stored, stands for the format that is enabled.
pub const UPGRADE_HOLD: &str = "warren_upgrade_hold";

/// What a feature is waiting for. Its text completes a sentence that ends with "until".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaiting<'a> {
    /// No member has announced its format.
    ClusterStart,
    /// The named member has not announced its format.
    NodeStart(&'a str),
    /// The named member runs an older release.
    NodeUpgrade(&'a str),
    /// A node of the paired cluster runs an older release.
    PeerUpgrade,
    /// An operator holds the upgrade.
    Finalization,
}

impl fmt::Display for Awaiting<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ClusterStart => f.write_str("the cluster has started"),
            Self::NodeStart(node) => write!(f, "node {node} has started"),
            Self::NodeUpgrade(node) => write!(f, "node {node} is upgraded"),
            Self::PeerUpgrade => f.write_str("the paired cluster is upgraded"),
            Self::Finalization => f.write_str("`warren upgrade finalize` has released the hold"),
        }
    }
}

impl Catalogue {
    /// Returns whether the feature may be used.
    #[must_use]
    pub fn supports(&self, feature: Feature) -> bool {
        self.awaiting(feature.log_format(), feature.awaits_unannounced()).is_none()
    }

    /// Checks that the feature may be used.
    ///
    /// # Errors
    /// Returns what must happen first.
    pub fn require(&self, feature: Feature) -> Result<(), Awaiting<'_>> {
        self.require_format(feature.log_format(), feature.awaits_unannounced())
    }

    /// Checks that the members and the paired cluster have announced a format.
    pub(crate) fn require_format(&self, format: u32, awaits_unannounced: bool) -> Result<(), Awaiting<'_>> {
        match self.awaiting(format, awaits_unannounced) {
            None => Ok(()),
            Some(Awaiting::NodeUpgrade(_)) if self.log_format_to_announce() < format => {
                Err(Awaiting::Finalization)
            }
            Some(awaiting) => Err(awaiting),
        }
    }

    pub(crate) fn awaiting(&self, format: u32, awaits_unannounced: bool) -> Option<Awaiting<'_>> {
        let mut members = self.nodes().filter(|node| awaits_unannounced || has_announced(node)).peekable();
        if members.peek().is_none() {
            return Some(Awaiting::ClusterStart);
        }
        match members.find(|node| node.log_format < format) {
            Some(node) if node.incarnation == 0 => Some(Awaiting::NodeStart(&node.name)),
            Some(node) => Some(Awaiting::NodeUpgrade(&node.name)),
            None => (self.peer_log_format() < format).then_some(Awaiting::PeerUpgrade),
        }
    }

    /// Returns the newest log format that every node of this cluster and of the paired cluster has announced.
    #[must_use]
    pub fn usable_log_format(&self) -> u32 {
        self.common_log_format().min(self.peer_log_format())
    }

    /// Returns the log format that a release must support to run this cluster. A paired cluster that is below the
    /// minimum format does not count, because this one does not wait for it.
    #[must_use]
    pub fn enabled_log_format(&self) -> u32 {
        self.common_log_format().min(self.peer_log_format().max(MINIMUM_LOG_FORMAT))
    }

    /// Returns the log format below which a node refuses its peers, given the one that it has `stored`. The result is 0
    /// until the cluster has committed the minimum format. It only rises, except in a new cluster that becomes the
    /// standby of an older one.
    #[must_use]
    pub fn minimum_log_format(&self, stored: u32) -> u32 {
        let enabled = self.enabled_log_format();
        // A founding member that has not started yet may run the previous release.
        let reached = match enabled {
            ..MINIMUM_LOG_FORMAT => 0,
            _ if self.nodes().all(has_announced) => enabled,
            _ => MINIMUM_LOG_FORMAT,
        };
        stored.min(self.peer_log_format().max(MINIMUM_LOG_FORMAT)).max(reached)
    }

    /// Returns the members whose last start was below a format.
    fn members_below(&self, format: u32) -> impl Iterator<Item = &NodeState> {
        self.nodes().filter(move |node| has_announced(node) && node.log_format < format)
    }

    /// Lists the members that keep the cluster below the minimum format, if any do.
    fn outdated_members(&self) -> Option<String> {
        let names: Vec<&str> =
            self.members_below(MINIMUM_LOG_FORMAT).map(|node| node.name.as_str()).collect();
        (!names.is_empty()).then(|| names.join(", "))
    }

    /// Explains why a node of this build must exit, if the cluster is below the minimum format and a running member has
    /// announced less than `expected`. That member runs an older release and serves clients, which this node cannot.
    pub fn rolling_upgrade_refusal(
        &self,
        expected: u32,
        is_running: impl Fn(&NodeState) -> bool,
    ) -> Option<String> {
        let outdated = self.outdated_members()?;
        let running = self.members_below(expected).find(|node| is_running(node))?;
        Some(format!(
            "node {} runs an older version, and a rolling upgrade needs log format {MINIMUM_LOG_FORMAT}, which these \
             nodes have not announced: {outdated}; {UPGRADE_STEPS}",
            running.name
        ))
    }

    /// Explains which members keep the cluster below the minimum format, if any do.
    #[must_use]
    pub fn upgrade_obstacle(&self) -> Option<String> {
        self.outdated_members().map(|names| {
            format!(
                "the cluster serves no clients until it has log format {MINIMUM_LOG_FORMAT}; start the new version on \
                 these nodes, or remove them with `warren nodes remove`: {names}"
            )
        })
    }

    /// Returns the newest log format that every node of this cluster has announced.
    #[must_use]
    pub fn common_log_format(&self) -> u32 {
        lowest_format(self.nodes()).unwrap_or(0)
    }

    /// Returns the log format that a node of this build must announce.
    #[must_use]
    pub fn log_format_to_announce(&self) -> u32 {
        // A primary that has enabled a format ships nothing to a standby below it, not even the end of the hold.
        let standby = self.pairing.as_ref().filter(|pairing| pairing.role() == Role::Standby);
        let enabled = self.enabled_log_format().max(standby.map_or(0, |pairing| pairing.peer_log_format));
        let current = || lowest_format(self.nodes()).map(|own| own.min(self.peer_log_format()));
        let held = self.upgrade_hold().and_then(|format| format.parse().ok().or_else(current));
        // A hold never disables a format, whatever an operator has written to the parameter.
        held.map_or(LOG_FORMAT, |held| held.max(enabled).clamp(MINIMUM_LOG_FORMAT, LOG_FORMAT))
    }

    /// Returns the value of the upgrade hold, if one applies to this cluster.
    #[must_use]
    pub fn upgrade_hold(&self) -> Option<&str> {
        self.global_parameter(UPGRADE_HOLD).filter(|_| !self.has_obsolete_definitions())
    }

    /// A standby that starts or rejoins has its former definitions until it copies the primary's. A hold among them
    /// cannot be released, and would make a finalized primary refuse the copy. After a planned swap, they are current.
    fn has_obsolete_definitions(&self) -> bool {
        let is_swapped = self.pairing.as_ref().is_some_and(|pairing| pairing.succession.is_some());
        self.role() == Role::Standby && self.source.is_none() && !is_swapped
    }

    /// A primary learns its standby's format from its requests, and a standby has a copy of the primary's members.
    pub(crate) fn peer_log_format(&self) -> u32 {
        let Some(pairing) = self.pairing.as_ref().filter(|pairing| pairing.peer.is_some()) else {
            return u32::MAX;
        };
        let primary = self.source.as_ref().filter(|_| pairing.role() == Role::Standby);
        let copied = primary.and_then(|primary| lowest_format(primary.nodes.values()));
        copied.unwrap_or(pairing.peer_log_format).max(log_format::STANDBY)
    }
}

/// A member announces its format when it starts. The node of a restored backup inherits it.
fn has_announced(node: &NodeState) -> bool {
    node.incarnation > 0 || node.log_format > 0
}

fn lowest_format<'a>(nodes: impl Iterator<Item = &'a NodeState>) -> Option<u32> {
    nodes.filter(|node| has_announced(node)).map(|node| node.log_format).min()
}
