//! The migration in progress, as this cluster reports it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use warren_api::migrate::Mode;
use warren_api::{Migration, MigrationLink, MigrationStreamOptions, RetainedCopy, UpdateMigrationRequest};

use super::definitions::Definition;
use super::old_broker::OldBroker;
use super::queue::QueueName;
use crate::operator::api::{Api, Failure, WriteMethod};

pub(super) const MIGRATION_PATH: &str = "/api/warren/migration";

/// The migration in progress.
pub(super) struct State {
    pub(super) mode: Mode,
    pub(super) old: OldBroker,
    pub(super) stream_options: MigrationStreamOptions,
    /// The status of each link, by queue or stream.
    pub(super) links: BTreeMap<QueueName, MigrationLink>,
    pub(super) retained: Vec<RetainedCopy>,
    /// Fingerprints of the imported definitions, and of the queues that existed on this cluster before the
    /// migration. Empty if the migration was started by an earlier release or through the HTTP API.
    pub(super) imported: BTreeSet<String>,
}

impl State {
    /// Whether a definition is known to have appeared on the old broker since the last import.
    pub(super) fn is_new(&self, definition: &Definition) -> bool {
        !self.imported.is_empty() && !definition.is_in(&self.imported)
    }

    pub(super) fn read(api: &Api) -> Result<Self, Failure> {
        let Migration { uri, http, mode, stream_options, links, retained, imported, .. } =
            api.get_as(&format!("{MIGRATION_PATH}?credentials=true&imported=true")).map_err(no_migration)?;
        let name = |link: &MigrationLink| QueueName { vhost: link.vhost.clone(), name: link.queue.clone() };
        Ok(Self {
            mode: Mode::named(&mode)
                .ok_or_else(|| Failure::InvalidResponse(format!("unknown mode '{mode}'")))?,
            old: OldBroker::new(&uri, Some(&http))?,
            stream_options,
            retained,
            links: links.into_iter().map(|link| (name(&link), link)).collect(),
            imported: imported.into_iter().collect(),
        })
    }
}

pub(super) fn is_running(link: &MigrationLink) -> bool {
    link.state == "running"
}

/// Returns the reason why a link is not moving messages, if it reports one.
pub(super) fn stall_reason(link: &MigrationLink) -> Option<&str> {
    link.reason.as_deref().filter(|reason| !reason.is_empty())
}

/// Formats a queue's name with the reason why its link is not moving messages.
pub(super) fn format_stalled_link(queue: &QueueName, link: &MigrationLink) -> String {
    format!("{queue} ({})", stall_reason(link).unwrap_or(&link.state))
}

pub(super) fn set_mode(api: &Api, mode: Mode) -> Result<(), Failure> {
    update(api, &UpdateMigrationRequest { mode: Some(mode.name().to_owned()), ..Default::default() })
        .map_err(no_migration)
}

pub(super) fn update(api: &Api, request: &UpdateMigrationRequest) -> Result<(), Failure> {
    api.change(WriteMethod::Post, MIGRATION_PATH, &json!(request))
}

/// Converts a 404 response to a "no migration is in progress" error.
pub(super) fn no_migration(failure: Failure) -> Failure {
    match failure {
        Failure::NotFound { .. } => Failure::Failed("no migration is in progress".to_owned()),
        other => other,
    }
}
