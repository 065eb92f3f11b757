//! The handlers of the HTTP API, one file per resource. `routes/table/` maps requests to them.

mod access;
mod bindings;
mod clients;
mod cluster;
mod creation;
pub(crate) mod definitions;
pub(crate) mod events;
mod exchanges;
pub(crate) mod features;
pub(crate) mod health;
mod limits;
mod links;
mod message_stats;
mod object_plans;
mod parameters;
pub(crate) mod plan;
mod policies;
mod preview;
mod queues;
mod rates;
mod saved_messages;
mod standby;
mod streams;
pub(crate) mod tools;
mod vhosts;

use std::sync::Arc;
use std::time::Duration;

use warren_broker::admin::{Operator, Partial, StreamActivity, StreamFilter};
use warren_broker::interfaces::links::LinkAdmin;
use warren_types::scalar::parse_boolean;

pub(crate) use self::bindings::End;
pub(crate) use self::cluster::memory::{
    CATEGORIES as MEMORY_CATEGORIES, USED_CATEGORY as MEMORY_USED_CATEGORY,
};
pub(crate) use self::cluster::node_names::{NodeNames, find_node};
pub(crate) use self::standby::{LongCalls, require_primary};
pub(crate) use self::streams::PartitionLimit;

use crate::LogLevelSetter;
use crate::audit::Details;
use crate::auth::Caller;
use crate::error::ApiError;
use crate::request::body::Object;
use crate::response::reply::Reply;
use crate::server::listeners::Listener;
use crate::stats::{Ranges, Snapshot, Stats, Subject};

/// Maximum length of a name, which must fit an AMQP short string.
const NAME_MAX_BYTES: usize = 255;

/// The route that a request has called.
pub(crate) struct RouteCall<'a> {
    pub(crate) is_preview: bool,
    pub(crate) methods: &'static [&'static str],
    /// The pattern that a change shares with its preview.
    pub(crate) plan_path: &'static str,
    /// The values of the pattern's placeholders.
    pub(crate) values: Vec<&'a str>,
}

/// An authenticated request that has passed the checks of its route.
pub(crate) struct ApiRequest<'a> {
    pub(crate) admin: &'a Operator,
    pub(crate) links: &'a dyn LinkAdmin,
    pub(crate) caller: &'a Caller,
    /// The route and its placeholders, which identify the request's plan. `None` if the node makes the request itself.
    pub(crate) route: Option<&'a RouteCall<'a>>,
    pub(crate) query: &'a [(String, String)],
    /// The request body.
    pub(crate) body: &'a Object,
    /// This node's listeners.
    pub(crate) listeners: &'a [Listener],
    /// The built-in plugins.
    pub(crate) plugins: &'a [&'a str],
    pub(crate) partition_limit: PartitionLimit,
    pub(crate) stats: &'a Stats,
    pub(crate) long_calls: &'a LongCalls,
    pub(crate) set_log_level: Option<LogLevelSetter>,
    /// Maximum age of the cached queue statistics.
    pub(crate) age: Duration,
    /// Details of a change for the audit log.
    pub(crate) details: Details,
}

impl ApiRequest<'_> {
    pub(crate) async fn overview_with_history(&self) -> Result<Reply, ApiError> {
        self.with_history(self.overview().await?, &Subject::Cluster)
    }

    pub(crate) async fn node_with_history(&self, name: &str) -> Result<Reply, ApiError> {
        self.with_history(self.node(name).await?, &Subject::Node(name))
    }

    pub(crate) async fn queue_with_history(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        let reply = self.queue(vhost, name).await?;
        match self.admin.spec(vhost, name) {
            Some(spec) => self.with_history(reply, &Subject::Queue(spec.id)),
            None => Ok(reply),
        }
    }

    /// Adds the historical samples requested by query parameters such as `lengths_age`.
    fn with_history(&self, mut reply: Reply, subject: &Subject<'_>) -> Result<Reply, ApiError> {
        let ranges = Ranges::read(self.query)?;
        if let Reply::Document(document) = &mut reply
            && (self.caller.is_monitor() || matches!(subject, Subject::Queue(_)))
        {
            self.stats.history.put(document, subject, ranges);
        }
        Ok(reply)
    }

    /// Returns whether a query parameter is `true`.
    pub(crate) fn flag(&self, key: &str) -> bool {
        self.query.iter().any(|(name, value)| name == key && parse_boolean(value) == Some(true))
    }

    async fn snapshot(&self) -> Result<Arc<Snapshot>, ApiError> {
        self.stats.queues.snapshot(self.admin, self.age).await
    }

    /// Returns a snapshot for sums over many queues, which callers share if it is expensive.
    async fn totals(&self) -> Result<Arc<Snapshot>, ApiError> {
        self.stats.queues.totals(self.admin, self.age).await
    }

    /// Lists the stream protocol's clients on all nodes, unless `vhost`, or the cluster, has no streams.
    async fn stream_activity(&self, vhost: Option<&str>) -> Partial<StreamActivity> {
        match self.stats.queues.directory(self.admin).await {
            Ok(directory) if !directory.has_streams(vhost) => Partial::default(),
            Ok(_) | Err(_) => self.admin.stream_listing(StreamFilter::default()).await,
        }
    }

    /// Lists the clients of the streams with this name. Others may be included.
    async fn activity_of_stream(&self, name: &str) -> Partial<StreamActivity> {
        self.admin.stream_listing(StreamFilter { stream: name.to_owned(), ..StreamFilter::default() }).await
    }

    fn node_names(&self) -> NodeNames {
        NodeNames::of(self.admin)
    }
}

/// Checks the length of a name before it is stored in the catalogue.
fn check_name(what: &str, name: &str) -> Result<(), ApiError> {
    match name.len() {
        0 => Err(ApiError::BadRequest(format!("the {what} is empty"))),
        1..=NAME_MAX_BYTES => Ok(()),
        length => Err(ApiError::BadRequest(format!(
            "the {what} is {length} bytes long; the maximum is {NAME_MAX_BYTES}"
        ))),
    }
}

fn created(new: bool) -> Reply {
    if new { Reply::Created } else { Reply::NoContent }
}
