//! The RabbitMQ-compatible HTTP API, the management UI, the health probes and the Prometheus endpoint, all
//! built on the broker's [`Operator`](warren_broker::admin::Operator).
//!
//! A request passes through `server` (connection limits), `pages` (static files), `routes` (the route table),
//! `dispatch` (authentication, authorization, body limit, audit), `api` (one file per resource) and
//! `response` (pagination, sorting, JSON). The request and response types are in `warren-api`.

mod api;
mod audit;
mod auth;
mod credentials;
mod dispatch;
mod error;
mod external;
mod field_table;
mod grants;
mod offload;
mod pages;
mod prometheus;
mod queue_type;
mod request;
mod response;
mod routes;
mod server;
mod session;
mod sso;
mod stats;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod timeline;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use futures_util::future::BoxFuture;
use warren_broker::admin::Operator;
use warren_broker::interfaces::links::LinkAdmin;
use warren_broker::interfaces::{LocalClients, WebSocketEndpoint};
use warren_config::{MetricsLogin, ServerConfig};
use warren_tls::server::ServerTls;

use crate::api::events::OpenStreams;
use crate::error::ApiError;
use crate::prometheus::Pages;
use crate::response::outbox::Outbox;
use crate::server::listeners::{Listener, Listeners};
use crate::session::Sessions;
use crate::stats::Stats;

pub use crate::api::definitions::startup::{load_definitions, validate_definitions};
pub use crate::error::ImportError;
pub use crate::field_table::{table_from_json, to_json as table_to_json};
pub use crate::server::http::{ListenerKind, serve};
pub use crate::server::socket::serve_socket;

/// A function that changes the process's log level.
pub type LogLevelSetter = fn(&str) -> Result<(), String>;

/// The state shared by all HTTP listeners. They can start before the broker does. Until then, only the liveness
/// probe succeeds, and all other requests get 503.
#[derive(Clone, Default)]
pub struct Management {
    admin: Arc<OnceLock<Arc<Operator>>>,
    links: Arc<OnceLock<&'static dyn LinkAdmin>>,
    listeners: Listeners,
    suspension: Arc<Mutex<Option<&'static str>>>,
    metrics_login: MetricsLogin,
    path_prefix: Arc<str>,
    configuration: Arc<str>,
    node_name: Arc<str>,
    plugins: &'static [&'static str],
    partition_limit: api::PartitionLimit,
    target_cluster_size: usize,
    set_log_level: Option<LogLevelSetter>,
    stats: Arc<Stats>,
    long_calls: Arc<api::LongCalls>,
    sessions: Arc<Sessions>,
    web_sockets: Arc<OnceLock<Arc<dyn WebSocketEndpoint>>>,
    local_clients: Arc<OnceLock<Arc<dyn LocalClients>>>,
    streams: Arc<OpenStreams>,
    outbox: Arc<Outbox>,
    metrics_pages: Arc<Pages>,
}

impl Management {
    /// Creates the state without a broker. Administrators can read `printed`, so it must not contain secrets.
    #[must_use]
    pub fn new(config: &ServerConfig, printed: &str) -> Self {
        Self {
            metrics_login: config.metrics_login,
            path_prefix: config.http_path_prefix.as_str().into(),
            configuration: printed.into(),
            node_name: config.broker.node_name.as_str().into(),
            plugins: warren_config::plugins::BUILT_IN_PLUGINS,
            partition_limit: api::PartitionLimit(config.gateway.stream.max_super_stream_partitions),
            target_cluster_size: config.target_cluster_size,
            ..Self::default()
        }
    }

    /// Lets administrators change the log level.
    #[must_use]
    pub fn with_log_level_setter(self, setter: LogLevelSetter) -> Self {
        Self { set_log_level: Some(setter), ..self }
    }

    /// Sets the broker and its links. Only the first call has an effect.
    pub fn attach(&self, admin: Arc<Operator>, links: &'static dyn LinkAdmin) {
        self.stats.problems.attach(Arc::clone(&admin), Arc::clone(&self.stats.queues));
        self.report_findings(&admin);
        if self.links.set(links).is_err() || self.admin.set(admin).is_err() {
            tracing::debug!("the HTTP API is already attached to a broker");
        }
        self.report_listeners();
    }

    /// Records the cluster's problems in this node's timeline and retries postponed logouts, until the future is dropped.
    /// Returns at once if no broker is attached.
    pub fn run_background_tasks(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            if let Some(admin) = self.admin() {
                let problems = timeline::problems::watch(Arc::clone(admin), &self.stats);
                tokio::join!(problems, self.sessions.replicate_logouts(admin));
            }
        })
    }

    /// Enables messaging protocols over WebSocket on the HTTP API's port. Only the first call has an effect.
    pub fn attach_web_sockets(&self, web_sockets: Arc<dyn WebSocketEndpoint>) {
        if self.web_sockets.set(web_sockets).is_err() {
            tracing::debug!("the HTTP API already serves WebSocket");
        }
    }

    /// Enables AMQP on the admin socket. Only the first call has an effect.
    pub fn attach_local_clients(&self, clients: Arc<dyn LocalClients>) {
        if self.local_clients.set(clients).is_err() {
            tracing::debug!("the admin socket already serves AMQP");
        }
    }

    /// Registers a listener of this node, so that the API reports it. `protocol` is RabbitMQ's name for the
    /// protocol, such as `amqp`, `amqp/ssl`, `http`, `https`, `http/prometheus` or `clustering`.
    pub fn add_listener(&self, protocol: &'static str, address: SocketAddr, tls: Option<ServerTls>) {
        self.listeners.add(Listener { protocol, address, tls });
        self.report_listeners();
    }

    /// Unregisters the listeners of a protocol.
    pub fn remove_listeners(&self, protocol: &str) {
        self.listeners.remove(protocol);
        self.report_listeners();
    }

    /// Sets or clears the reason why the node is not accepting clients. While it is set, readiness checks
    /// fail and the HTTP API's port rejects WebSocket clients.
    pub fn set_suspension(&self, reason: Option<&'static str>) {
        *self.suspension.lock().unwrap_or_else(PoisonError::into_inner) = reason;
    }

    fn suspension(&self) -> Option<&'static str> {
        *self.suspension.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Imports definitions like a POST to `/api/definitions`, unless they are the same as the last ones that
    /// any node imported through this method. Returns whether they were imported.
    ///
    /// # Errors
    /// Returns [`ImportError`] if the definitions are invalid or the cluster is unavailable. Nothing is
    /// imported in that case, unless the cluster became unavailable midway.
    pub fn import_if_changed<'a>(&'a self, document: &'a [u8]) -> BoxFuture<'a, Result<bool, ImportError>> {
        Box::pin(async move {
            let Some(admin) = self.admin() else {
                return Err(ImportError::Unavailable("the node is starting".to_owned()));
            };
            // Until the node is ready, its catalogue may be out of date.
            admin.ready().map_err(ImportError::Unavailable)?;
            api::definitions::startup::import_if_changed(admin.as_ref(), self.links()?, document)
                .await
                .map_err(ImportError::from)
        })
    }

    /// Reports this node's listeners to the broker. Other nodes derive this node's enabled plugins from them.
    fn report_listeners(&self) {
        if let Some(admin) = self.admin() {
            admin.set_listener_protocols(
                self.listeners().iter().map(|listener| listener.protocol.into()).collect(),
            );
        }
    }

    /// Lets the broker include this node's findings in its status, where other nodes read them.
    fn report_findings(&self, admin: &Arc<Operator>) {
        // The broker owns the callback, so a strong reference would keep it alive.
        let weak = Arc::downgrade(admin);
        let (listeners, suspension) = (self.listeners.clone(), Arc::clone(&self.suspension));
        admin.report_findings(Box::new(move || {
            let Some(admin) = weak.upgrade() else { return Vec::new() };
            let is_suspended = suspension.lock().unwrap_or_else(PoisonError::into_inner).is_some();
            let findings = stats::local_findings(admin.as_ref(), &listeners.all(), is_suspended);
            findings.iter().filter_map(|finding| serde_json::to_string(finding).ok()).collect()
        }));
    }

    fn stats(&self) -> &Stats {
        &self.stats
    }

    fn listeners(&self) -> Vec<Listener> {
        self.listeners.all()
    }

    fn web_sockets(&self) -> Option<&Arc<dyn WebSocketEndpoint>> {
        self.web_sockets.get().filter(|_| self.suspension().is_none())
    }

    /// Returns the broker, or a 503 error while the node is starting.
    fn running(&self) -> Result<&Arc<Operator>, ApiError> {
        self.admin().ok_or_else(|| ApiError::Unavailable("the node is starting".to_owned()))
    }

    fn links(&self) -> Result<&'static dyn LinkAdmin, ApiError> {
        self.links.get().copied().ok_or_else(|| ApiError::Unavailable("the node is starting".to_owned()))
    }

    fn admin(&self) -> Option<&Arc<Operator>> {
        self.admin.get()
    }
}
