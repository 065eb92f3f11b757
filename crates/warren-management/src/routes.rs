//! Route declarations and path matching.
//!
//! Every HTTP route is one row in `routes/table/`. `dispatch` enforces a row's requirements before its
//! handler runs, and `tests/routes.rs` calls every route as every kind of user.

pub(crate) mod openapi;
mod query_parameters;
mod table;

use axum::http::{HeaderMap, Method};
use futures_util::future::BoxFuture;

use self::openapi::Description;
pub(crate) use self::table::{API, METRICS};
use crate::api::ApiRequest;
use crate::error::ApiError;
use crate::prometheus::View;
use crate::request::body::BodyKind;
use crate::request::query::decode_segment;
use crate::response::reply::Reply;
use crate::session::SessionAction;
use crate::sso::SignOnAction;
use crate::{Management, MetricsLogin};

/// Maximum length of a path: three fully percent-encoded names of 255 bytes, plus the fixed segments.
const PATH_MAX_BYTES: usize = 4096;
/// The wildcard that, as the last segment of a pattern, matches any number of further segments.
const WILDCARD: &str = "*";
/// Placeholders that hold an exchange name. In a path, the default exchange is written as `amq.default`.
const EXCHANGE_PLACEHOLDERS: [&str; 3] = ["exchange", "source", "destination"];
/// The previews of `/api/X` and `/api/warren/X` are below this path.
const PREVIEW_PREFIX: &str = "/api/warren/preview/";

/// The routes of one kind of listener, in sections.
pub(crate) struct RouteTable(&'static [&'static [Route]]);

/// One row of a route table.
pub(crate) struct Route {
    pub(crate) methods: &'static [&'static str],
    /// Path patterns. A segment such as `{vhost}` is a placeholder.
    pub(crate) patterns: &'static [&'static str],
    pub(crate) role: Role,
    /// The permissions that the route requires. They are checked in order, after the role.
    pub(crate) requirements: &'static [Requirement],
    pub(crate) body: BodyKind,
    pub(crate) effect: Effect,
    /// Whether the route has a preview, and takes that preview's token.
    pub(crate) is_planned: bool,
    pub(crate) handler: Handler,
    pub(crate) description: Description,
}

/// The users that may call a route. An internal administrator has every role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// No login is required.
    Public,
    /// Any of the four management tags.
    Management,
    Monitoring,
    Policymaker,
    Administrator,
    /// An administrator. An external one also needs read permission on every queue of every vhost.
    AdministratorReadingAll,
    /// An administrator. An external one also needs all permissions throughout every vhost.
    AdministratorOfAll,
    /// The user named by `{user}`, or one with the `monitoring` tag.
    SelfOrMonitoring,
    /// The user named by `{user}`, or an administrator.
    SelfOrAdministrator,
    /// Public, or `Monitoring` if `metrics_login` is `all`.
    MetricTotals,
    /// `Monitoring`, unless `metrics_login` exempts the client.
    MetricObjects,
}

/// A permission that a route requires on the objects named in its path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Requirement {
    /// `{vhost}` must exist, and the user must have permissions in it or be an administrator.
    Vhost,
    /// Like `Vhost`, but the `monitoring` tag is also sufficient.
    VhostOrMonitoring,
    /// Configure permission on `{queue}` or `{exchange}`. Internal administrators are exempt.
    Configure,
    /// Read permission on `{queue}`. Internal administrators are exempt.
    Purge,
    /// Read permission on `{source}` and write permission on `{queue}` or `{destination}`. Internal administrators are
    /// exempt.
    Bind,
    /// Read permission on `{queue}`. Administrators need it too.
    Messages,
    /// Write permission on the default exchange, as for a publish to `{queue}`. Administrators need it too.
    Publish,
}

/// The kind of change that a route makes, which determines whether a successful call is audited. Denied
/// requests are always audited. A cluster that is not a serving primary allows only reads and `Operational`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Changes nothing. Audited only if the handler adds details.
    Read,
    /// Changes nothing, but returns messages or credentials, and is audited.
    AuditedRead,
    /// Changes data other than definitions: it publishes a message, or changes the caller's own session. Not audited.
    Data,
    /// Changes messages, and is audited. The handler adds details unless the request is a dry run or is refused.
    AuditedData,
    /// Changes queues, exchanges or bindings. The broker audits these changes itself, as it does for AMQP.
    Topology,
    /// Makes an administrative change, which is audited.
    Audited,
    /// Like `Audited`, unless the query has `dry_run=true`. The handler must honour that flag.
    AuditedUnlessDryRun,
    /// Like `Audited`, but changes only this cluster's nodes or role, and nothing that a standby replicates.
    Operational,
}

/// The handler of a route.
#[derive(Clone, Copy)]
pub(crate) enum Handler {
    /// An API handler, which serves an authenticated user.
    Api(ApiHandler),
    /// A health probe, which also responds while the node is starting.
    Probe(fn(&Management) -> Reply),
    /// RabbitMQ's login form.
    FormLogin,
    /// An operation on the management UI's session.
    Session(SessionAction),
    /// A step of single sign-on.
    SignOn(SignOnAction),
    /// The node's configuration, as text.
    Configuration,
    /// The server-sent event stream.
    Events,
    /// A function that selects the Prometheus page to render, given the rule for the client.
    Metrics(fn(MetricsLogin, Query) -> Result<View, ApiError>),
}

/// The decoded pairs of a query string.
pub(crate) type Query = Vec<(String, String)>;

pub(crate) type ApiHandler =
    for<'a> fn(&'a ApiRequest<'a>, &'a Params, &'a HeaderMap) -> BoxFuture<'a, Result<Reply, ApiError>>;

/// The decoded values of a path's placeholders.
#[derive(Debug, Default)]
pub(crate) struct Params(Vec<(&'static str, String)>);

/// The routes whose pattern matches a request path, and the values of the placeholders.
pub(crate) struct Resource {
    routes: Vec<&'static Route>,
    pub(crate) params: Params,
}

impl RouteTable {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &'static Route> {
        self.0.iter().copied().flatten()
    }
}

impl Route {
    /// Returns whether the response may depend on the vhosts that the user can access. Finding them costs an
    /// external backend one request per vhost, which frequently polled routes avoid.
    pub(crate) fn may_depend_on_vhosts(&self) -> bool {
        let is_independent = |pattern: &&str| *pattern == "/api/whoami" || pattern.starts_with("/api/health");
        matches!(self.handler, Handler::Api(_)) && !self.patterns.iter().all(is_independent)
    }

    /// Returns whether the route shows the plan of another route.
    pub(crate) fn is_preview(&self) -> bool {
        self.patterns.iter().all(|pattern| pattern.starts_with(PREVIEW_PREFIX))
    }

    /// Returns the part of the first pattern that a planned route shares with its preview.
    pub(crate) fn plan_path(&self) -> &'static str {
        let pattern = self.patterns.first().copied().unwrap_or_default();
        let prefixes = [PREVIEW_PREFIX, "/api/warren/", "/api/"];
        prefixes.into_iter().find_map(|prefix| pattern.strip_prefix(prefix)).unwrap_or(pattern)
    }

    fn accepts(&self, method: &str) -> bool {
        let answers_head = matches!(self.handler, Handler::Api(_) | Handler::Probe(_) | Handler::Metrics(_));
        self.methods.contains(&if method == "HEAD" && answers_head { "GET" } else { method })
    }
}

impl Params {
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(placeholder, _)| *placeholder == name).map(|(_, value)| value.as_str())
    }

    pub(crate) fn values(&self) -> Vec<&str> {
        self.0.iter().map(|(_, value)| value.as_str()).collect()
    }

    /// Returns the value of a placeholder.
    ///
    /// # Errors
    /// Returns 503 if the pattern has no such placeholder, so that a misdeclared route rejects every request.
    pub(crate) fn require(&self, name: &str) -> Result<&str, ApiError> {
        self.get(name).ok_or_else(|| ApiError::Unavailable(format!("the route has no placeholder {name}")))
    }
}

impl Resource {
    /// Matches a path (percent-encoded, without its query) against a table. If several patterns match, the
    /// one with the earlier literal segment wins.
    ///
    /// # Errors
    /// Returns 404 for an unknown path, or 400 for a path that is too long or is not percent-encoded UTF-8.
    pub(crate) fn find(table: &RouteTable, path: &str) -> Result<Self, ApiError> {
        if path.len() > PATH_MAX_BYTES {
            return Err(ApiError::BadRequest(format!("the path is longer than {PATH_MAX_BYTES} bytes")));
        }
        let path = path.strip_suffix('/').unwrap_or(path);
        let segments: Vec<String> = path.split('/').map(decode_segment).collect::<Result<_, _>>()?;
        let pattern = table
            .iter()
            .flat_map(|route| route.patterns)
            .filter(|pattern| is_match(pattern, &segments))
            .min_by_key(|pattern| {
                pattern.split('/').map(|part| placeholder(part).is_some()).collect::<Vec<_>>()
            })
            .ok_or(ApiError::ObjectNotFound)?;
        let params = pattern.split('/').zip(segments).filter_map(|(part, value)| {
            let name = placeholder(part)?;
            let is_default_exchange = value == "amq.default" && EXCHANGE_PLACEHOLDERS.contains(&name);
            Some((name, if is_default_exchange { String::new() } else { value }))
        });
        Ok(Self {
            routes: table.iter().filter(|route| route.patterns.contains(pattern)).collect(),
            params: Params(params.collect()),
        })
    }

    /// Returns the route for an HTTP method.
    ///
    /// # Errors
    /// Returns 405 if the resource has no route for the method.
    pub(crate) fn route(&self, method: &Method) -> Result<&'static Route, ApiError> {
        let route = self.routes.iter().find(|route| route.accepts(method.as_str()));
        route.copied().ok_or_else(|| ApiError::MethodNotAllowed(self.allowed()))
    }

    /// Returns the value of the `allow` header.
    pub(crate) fn allowed(&self) -> String {
        let methods = ["HEAD", "GET", "PUT", "POST", "DELETE"].into_iter();
        let methods = methods.filter(|method| self.routes.iter().any(|route| route.accepts(method)));
        methods.chain(["OPTIONS"]).collect::<Vec<_>>().join(", ")
    }
}

/// Returns the placeholder's name if this pattern segment is a placeholder.
pub(crate) fn placeholder(part: &str) -> Option<&str> {
    part.strip_prefix('{')?.strip_suffix('}')
}

fn is_match(pattern: &str, segments: &[String]) -> bool {
    let mut segments = segments.iter();
    for part in pattern.split('/') {
        if part == WILDCARD {
            return true;
        }
        if !segments.next().is_some_and(|segment| part == segment || placeholder(part).is_some()) {
            return false;
        }
    }
    segments.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_decoded_and_literals_take_precedence() {
        for (path, expected) in [
            ("/api/queues/%2F/hello", &[("vhost", "/"), ("queue", "hello")][..]),
            ("/api/queues/%2f/a%2Fb%20c", &[("vhost", "/"), ("queue", "a/b c")]),
            ("/api/queues/v/bindings", &[("vhost", "v"), ("queue", "bindings")]),
            ("/api/queues/v/%C3%BC+", &[("vhost", "v"), ("queue", "ü+")]),
            ("/api/queues/", &[]),
            ("/api/queues//", &[("vhost", "")]),
            ("/api/queues/detailed", &[]),
            ("/api/users/bulk-delete", &[]),
            ("/api/users/bulk-delete/permissions", &[("user", "bulk-delete")]),
            ("/api/exchanges/%2F/amq.default", &[("vhost", "/"), ("exchange", "")]),
            (
                "/api/bindings/v/e/amq.default/q/amq.default",
                &[("vhost", "v"), ("source", ""), ("queue", "amq.default")],
            ),
            ("/api/health/checks/quorum-queues-without-elected-leaders", &[]),
            ("/api/health/checks/quorum-queues-without-elected-leaders/vhost/v/pattern/p", &[]),
        ] {
            let Params(params) = Resource::find(API, path).unwrap().params;
            let params: Vec<_> = params.iter().map(|(name, value)| (*name, value.as_str())).collect();
            assert_eq!(params, expected, "{path}");
        }
    }

    #[test]
    fn unknown_paths_are_not_found_and_malformed_ones_are_refused() {
        let status = |path: &str| Resource::find(API, path).err().map(|error| error.status().as_u16());
        for path in ["", "/", "/api", "/api/", "api/overview", "/api/queues/a/b/c", "/health", "/metrics"] {
            assert_eq!(status(path), Some(404), "{path}");
        }
        for path in ["/api/queues/%", "/api/queues/%FF", &format!("/api/queues/{}", "a".repeat(5000))] {
            assert_eq!(status(path), Some(400), "{path}");
        }
    }
}
