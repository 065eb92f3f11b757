//! What a node records. Records are stored and exchanged as JSON, and a node skips those that it cannot parse, so a
//! later release may add variants and optional fields.

use serde::{Deserialize, Serialize};
use warren_types::server_named;

use crate::problems::Finding;

/// One fact that a node has observed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// When it happened or began, in Unix milliseconds.
    pub at: u64,
    /// The virtual host that a user needs access to in order to see the record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vhost: Option<String>,
    /// The queue that the record is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    /// What happened.
    pub event: Event,
}

/// What happened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    /// The node started.
    Started {
        /// Its release.
        version: String,
        /// How its previous run ended.
        previous: PreviousRun,
    },
    /// The node began a graceful shutdown, and completed it.
    Stopped,
    /// The node exited because of this error.
    Failed(String),
    /// The node became the leader of Raft groups.
    Elected {
        /// Their previous leader.
        from: String,
        /// The groups. 0 is the metadata group.
        groups: Vec<u32>,
    },
    /// A problem began.
    Problem {
        /// Its findings, which have the same kind, virtual host, node and queue.
        findings: Vec<Finding>,
        /// Whether it has ended.
        end: End,
    },
    /// A user or the broker changed something.
    Change(Box<Change>),
    /// The node has dropped records up to this time.
    Dropped,
}

/// How a node's previous run ended. The times are Unix milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PreviousRun {
    /// The node has not run before.
    None,
    /// It has left no record, for example because it was an older release.
    Unknown,
    /// It stopped gracefully at this time.
    Stopped(u64),
    /// It exited with an error at this time.
    Failed(u64),
    /// It ended without a record, and was last known to run at this time.
    Crashed(u64),
}

/// The end of a problem. The times are Unix milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum End {
    /// The problem persists.
    Ongoing,
    /// The node could not observe the problem after this time.
    LastSeen(u64),
    /// The problem was gone at this time.
    Cleared(u64),
}

/// A change to the cluster's definitions, settings or messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Change {
    /// The kind of change.
    pub kind: ChangeKind,
    /// The operation, without names. Similar changes have the same one.
    pub action: String,
    /// The name of the changed object.
    pub name: String,
    /// A description.
    pub summary: String,
    /// What the audit log adds to the request.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub details: String,
    /// Whether only the change's own user and administrators may see `details`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_private_details: bool,
    /// The users who may see the change.
    pub readers: Readers,
    /// The patterns of a policy for queues, before and after the change.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub patterns: Vec<String>,
    /// The number of messages that the change removed, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages: Option<u64>,
    /// The user, unless the broker made the change itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
}

/// The kind of a [`Change`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeKind {
    /// A policy was set or deleted.
    Policy,
    /// Messages were purged.
    Purge,
    /// An object was deleted.
    Deletion,
    /// A virtual host was deleted, which ends its timeline.
    VhostDeletion,
    /// Any other change.
    #[default]
    #[serde(other)]
    Other,
}

/// The users who may see a [`Change`], provided that they have access to its virtual host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Readers {
    /// Users with any management tag.
    All,
    /// Users with the `policymaker` tag.
    Policymakers,
    /// Users with the `monitoring` tag.
    Monitors,
    /// Only administrators.
    #[default]
    #[serde(other)]
    Administrators,
}

/// The user who made a [`Change`], as the audit log identifies them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Origin {
    /// The user's name.
    pub user: String,
    /// The protocol of the request.
    pub protocol: String,
    /// The client's address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The name of the client's connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connection: Option<String>,
}

/// The number of parts of [`Record::source`].
pub(super) const SOURCE_PARTS: usize = 6;

impl Record {
    /// Returns the first and the last time that the record covers.
    pub(super) fn span(&self) -> (u64, u64) {
        match &self.event {
            Event::Problem { end, .. } => (self.at, end.time().max(self.at)),
            // A node that was down has no other record of that period.
            Event::Started { previous, .. } => (previous.ended_at().unwrap_or(self.at).min(self.at), self.at),
            Event::Stopped | Event::Failed(_) | Event::Elected { .. } | Event::Change(_) | Event::Dropped => {
                (self.at, self.at)
            }
        }
    }

    pub(super) fn is_vhost_deletion(&self) -> bool {
        matches!(&self.event, Event::Change(change) if change.kind == ChangeKind::VhostDeletion)
    }

    /// Returns where the record comes from, from the general to the specific: whether it belongs to a virtual host, that
    /// virtual host, the action, its variant, the user, and the object. Records with the same source are similar.
    pub(super) fn source(&self) -> [&str; SOURCE_PARTS] {
        let (action, variant, user, object) = match &self.event {
            Event::Started { previous: PreviousRun::Crashed(_), .. } => ("started", "crashed", "", ""),
            Event::Started { .. } => ("started", "", "", ""),
            Event::Stopped => ("stopped", "", "", ""),
            Event::Failed(_) => ("failed", "", "", ""),
            Event::Elected { .. } => ("elected", "", "", ""),
            Event::Dropped => ("dropped", "", "", ""),
            Event::Problem { findings, .. } => {
                let (kind, node) =
                    findings.first().map(|one| (one.kind().name, one.node())).unwrap_or_default();
                (kind, node.unwrap_or_default(), "", self.queue.as_deref().unwrap_or_default())
            }
            Event::Change(change) => {
                let variant = if change.messages.is_some_and(|count| count > 0) { "messages" } else { "" };
                let user = change.origin.as_ref().map_or("", |origin| origin.user.as_str());
                (change.action.as_str(), variant, user, change.name.as_str())
            }
        };
        let (scope, vhost) = self.vhost.as_deref().map_or(("cluster", ""), |vhost| ("vhost", vhost));
        [scope, vhost, action, variant, user, stem(object)]
    }
}

impl PreviousRun {
    pub(super) fn ended_at(self) -> Option<u64> {
        match self {
            Self::None | Self::Unknown => None,
            Self::Stopped(at) | Self::Failed(at) | Self::Crashed(at) => Some(at),
        }
    }
}

impl End {
    pub(super) fn time(self) -> u64 {
        match self {
            Self::Ongoing => u64::MAX,
            Self::LastSeen(at) | Self::Cleared(at) => at,
        }
    }
}

/// Returns the part of a name before its first word with a digit, so that generated names have the same stem.
fn stem(name: &str) -> &str {
    if let Some(start) = server_named::start_of(name) {
        return start;
    }
    let before_digit = name.split_once(|character: char| character.is_ascii_digit());
    before_digit.map_or(name, |(before, _)| before.trim_end_matches(char::is_alphabetic))
}
