//! The handlers of the HTTP API, one file per resource. `routes/table.rs` maps requests to them.

mod backups;
mod bindings;
mod browse;
mod channels;
pub(crate) mod checks;
mod connections;
mod definitions;
pub(crate) mod events;
mod exchanges;
pub(crate) mod features;
pub(crate) mod health;
mod limits;
mod link_owners;
mod links;
mod listening;
mod memory;
mod message_stats;
mod messages;
mod migration;
mod node_names;
mod nodes;
mod overview;
mod parameters;
mod permissions;
mod policies;
mod queue_figures;
mod queue_search;
mod queues;
mod quorum;
mod rates;
mod shards;
pub(crate) mod startup_import;
pub(crate) mod tools;
mod topic_permissions;
mod users;
mod verdict;
mod vhosts;

use std::time::Duration;

use warren_broker::admin::Admin;

pub(crate) use self::bindings::End;
pub(crate) use self::memory::{PARTS as MEMORY_PARTS, WHOLE as MEMORY_WHOLE};
pub(crate) use self::node_names::{NodeNames, find_node};
pub(crate) use self::overview::RABBITMQ_VERSION;
pub(crate) use self::queues::queue_type;

use crate::answer::Answer;
use crate::auth::Caller;
use crate::body::Object;
use crate::error::ApiError;
use crate::figures::{Figures, Of, Ranges};
use crate::listeners::Listener;
use crate::trail::Details;

/// Longest name of anything: AMQP's short string.
const NAME_MAX_BYTES: usize = 255;

/// An authenticated request that has passed the checks of its route.
pub(crate) struct Asked<'a> {
    pub(crate) admin: &'a dyn Admin,
    pub(crate) caller: &'a Caller,
    pub(crate) query: &'a [(String, String)],
    /// The request body.
    pub(crate) object: &'a Object,
    /// This node's listeners.
    pub(crate) listeners: &'a [Listener],
    pub(crate) figures: &'a Figures,
    /// Maximum age of the cached queue statistics.
    pub(crate) age: Duration,
    /// Details of a change for the audit log.
    pub(crate) details: Details,
}

impl Asked<'_> {
    pub(crate) async fn overview_with_history(&self) -> Result<Answer, ApiError> {
        self.with_history(self.overview().await?, &Of::Cluster)
    }

    pub(crate) async fn node_with_history(&self, name: &str) -> Result<Answer, ApiError> {
        self.with_history(self.node(name).await?, &Of::Node(name))
    }

    pub(crate) async fn queue_with_history(&self, vhost: &str, name: &str) -> Result<Answer, ApiError> {
        let answer = self.queue(vhost, name).await?;
        match self.admin.spec(vhost, name) {
            Some(spec) => self.with_history(answer, &Of::Queue(spec.id)),
            None => Ok(answer),
        }
    }

    /// Adds the samples that `lengths_age` and the like ask for.
    fn with_history(&self, mut answer: Answer, of: &Of<'_>) -> Result<Answer, ApiError> {
        let ranges = Ranges::read(self.query)?;
        if let Answer::Document(document) = &mut answer
            && (self.caller.is_monitor() || matches!(of, Of::Queue(_)))
        {
            self.figures.history.put(document, of, ranges);
        }
        Ok(answer)
    }

    /// Whether a query parameter is `true`.
    pub(crate) fn flag(&self, key: &str) -> bool {
        self.query.iter().any(|(name, value)| name == key && value == "true")
    }

    fn node_names(&self) -> NodeNames {
        NodeNames::of(self.admin)
    }
}

/// A name from a path that becomes a name in the catalogue.
fn checked_name(what: &str, name: &str) -> Result<(), ApiError> {
    match name.len() {
        0 => Err(ApiError::BadRequest(format!("the {what} is empty"))),
        1..=NAME_MAX_BYTES => Ok(()),
        length => {
            Err(ApiError::BadRequest(format!("the {what} has {length} bytes, {NAME_MAX_BYTES} are allowed")))
        }
    }
}

fn created(new: bool) -> Answer {
    if new { Answer::Created } else { Answer::Done }
}
