//! The migration in progress, as this cluster reports it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use warren_links::migration::Mode;

use super::old_broker::OldBroker;
use super::queue::QueueName;
use super::text::{items, text};
use crate::operator::api::{Api, Change, Failure};

pub(super) const PATH: &str = "/api/warren/migration";

/// The migration in progress.
pub(super) struct State {
    pub(super) mode: Mode,
    pub(super) old: OldBroker,
    /// The status of each link, by queue.
    pub(super) links: BTreeMap<QueueName, Value>,
    /// Fingerprints of the imported definitions, and of the queues that existed on this cluster before the
    /// migration. Empty if the migration was started by an earlier release or through the HTTP API.
    pub(super) imported: BTreeSet<String>,
}

impl State {
    pub(super) fn read(api: &Api) -> Result<Self, Failure> {
        let current = api.get(&format!("{PATH}?credentials=true&imported=true")).map_err(no_migration)?;
        let mode = text(&current, "mode");
        let links = items(&current, "links").iter().map(|link| (QueueName::of(link, "queue"), link.clone()));
        let imported = items(&current, "imported").iter().filter_map(Value::as_str);
        Ok(Self {
            mode: Mode::named(mode)
                .ok_or_else(|| Failure::InvalidResponse(format!("unknown mode '{mode}'")))?,
            old: OldBroker::new(text(&current, "uri"), Some(text(&current, "http")))?,
            links: links.collect(),
            imported: imported.map(str::to_owned).collect(),
        })
    }
}

pub(super) fn is_running(link: &Value) -> bool {
    text(link, "state") == "running"
}

/// Formats a queue's name with the reason why its link is not moving messages.
pub(super) fn with_reason(queue: &QueueName, link: &Value) -> String {
    let reason = Some(text(link, "reason")).filter(|reason| !reason.is_empty());
    format!("{queue} ({})", reason.unwrap_or_else(|| text(link, "state")))
}

pub(super) fn set_mode(api: &Api, mode: Mode) -> Result<(), Failure> {
    api.change(Change::Post, PATH, &json!({ "mode": mode.name() })).map_err(no_migration)
}

/// Converts a 404 response to a "no migration is in progress" error.
pub(super) fn no_migration(failure: Failure) -> Failure {
    match failure {
        Failure::NotFound { .. } => Failure::Failed("no migration is in progress".to_owned()),
        other => other,
    }
}
