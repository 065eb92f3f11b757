//! Records the audited changes of the HTTP API. A record's text and readers follow from the route table, so a new
//! route needs no code here. A request's body and query, which may hold secrets, are never recorded.

use axum::http::Method;
use axum::http::request::Parts;
use warren_api::timeline::{Change, ChangeKind, Origin, Readers};
use warren_broker::admin::Operator;

use super::policies::Policies;
use super::shortened;
use crate::request::body::BodyKind;
use crate::routes::{API, Effect, Params, Requirement, Resource, Role, Route, placeholder};

/// The routes that the audit log may have, but that only read, publish, or report the progress of a command.
const IGNORED: [(Method, &str); 6] = [
    (Method::POST, "/api/queues/{vhost}/{queue}/get"),
    (Method::POST, "/api/exchanges/{vhost}/{exchange}/publish"),
    (Method::POST, "/api/warren/explain-access"),
    (Method::POST, "/api/standby/verify"),
    (Method::POST, "/api/warren/migration"),
    (Method::DELETE, "/api/warren/backups/{id}"),
];
/// The broker records the purge itself, so this route has a record only for what else it has done.
const PURGE: &str = "/api/warren/queues/{vhost}/{queue}/purge";
/// A client repeats this request to poll the progress.
const COMPACTION: &str = "/api/warren/compactions/{id}";
const VHOST: &str = "/api/vhosts/{vhost}";
const POLICIES: [&str; 2] = ["/api/policies/{vhost}/{name}", "/api/operator-policies/{vhost}/{name}"];
/// Maximum number of audit details in a record. An import has one for each user.
const DETAILS_MAX: usize = 5;

/// A request that may change something.
pub(crate) struct PendingChange<'a> {
    route: &'static Route,
    params: &'a Params,
    head: &'a Parts,
    origin: Origin,
    policies: Option<Policies>,
}

impl<'a> PendingChange<'a> {
    /// Must be called before the handler. Returns `None` for a request that does not belong in the timeline.
    pub(crate) fn begin(
        admin: &Operator,
        route: &'static Route,
        params: &'a Params,
        head: &'a Parts,
        origin: impl FnOnce() -> Origin,
    ) -> Option<Self> {
        let is_ignored =
            |(method, pattern): &(Method, &str)| head.method == *method && route.patterns.contains(pattern);
        if matches!(route.effect, Effect::Read | Effect::AuditedRead) || IGNORED.iter().any(is_ignored) {
            return None;
        }
        let policies = (is_policy(route) || route.body == BodyKind::Definitions)
            .then(|| Policies::read(admin, params.get("vhost"), params.get("name")));
        Some(Self { route, params, head, origin: origin(), policies })
    }

    /// Records the change with its audit details. A failed request counts if it has any.
    pub(crate) fn record(mut self, admin: &Operator, details: &[String], is_done: bool) {
        let (route, text) = (self.route, summarize(details));
        if let Some(policies) = self.policies.take() {
            policies.record_changes(admin, Some(&self.origin), if is_policy(route) { &text } else { "" });
        }
        if is_policy(route) || (details.is_empty() && (!is_done || route.patterns.contains(&PURGE))) {
            return;
        }
        let summary = route.description.summary.trim();
        let action = summary
            .split_once([';', ','])
            .filter(|_| !summary.contains(':'))
            .map_or(summary, |parts| parts.0);
        let (vhost, queue) = (self.params.get("vhost"), self.params.get("queue"));
        let placeholders =
            route.patterns.iter().take(1).flat_map(|pattern| pattern.split('/')).filter_map(placeholder);
        let mut names =
            Vec::from_iter(placeholders.filter(|key| *key != "vhost").filter_map(|key| self.params.get(key)));
        if names.is_empty() {
            names.extend(vhost);
        }
        let kind = self.kind(action);
        let (readers, has_private_details) = self.readers(kind);
        let quoted = Vec::from_iter(names.iter().map(|name| format!("'{name}'"))).join(", ");
        let change = Change {
            kind,
            action: action.to_owned(),
            name: shortened(queue.map_or_else(|| names.join("/"), str::to_owned)),
            summary: shortened(if names.is_empty() {
                action.to_owned()
            } else {
                format!("{action}: {quoted}")
            }),
            details: text,
            has_private_details,
            readers,
            origin: Some(self.origin),
            ..Change::default()
        };
        if !(route.patterns.contains(&COMPACTION) && admin.timeline().has_recent(&change)) {
            admin.timeline().record_change(vhost, queue, change);
        }
    }

    fn kind(&self, action: &str) -> ChangeKind {
        match action.split(' ').next() {
            Some("Delete") if self.route.patterns.contains(&VHOST) => ChangeKind::VhostDeletion,
            Some("Delete" | "Erase") => ChangeKind::Deletion,
            Some("Purge") => ChangeKind::Purge,
            _ => ChangeKind::Other,
        }
    }

    /// Returns the users who may read the changed resource, or else those who may change it, and whether the details need
    /// more rights than they have.
    fn readers(&self, kind: ChangeKind) -> (Readers, bool) {
        let get = Resource::find(API, self.head.uri.path()).and_then(|resource| resource.route(&Method::GET));
        let route = get.ok().filter(|_| kind != ChangeKind::VhostDeletion).unwrap_or(self.route);
        // A connection's name has another user's address.
        let is_of_vhost = self.params.get("vhost").is_some()
            && !route.patterns.iter().any(|one| one.contains("connections"));
        let readers = match route.role {
            Role::Public | Role::Management if is_of_vhost => Readers::All,
            Role::Public
            | Role::Management
            | Role::Monitoring
            | Role::SelfOrMonitoring
            | Role::MetricTotals
            | Role::MetricObjects => Readers::Monitors,
            Role::Policymaker => Readers::Policymakers,
            Role::Administrator
            | Role::AdministratorReadingAll
            | Role::AdministratorOfAll
            | Role::SelfOrAdministrator => Readers::Administrators,
        };
        let needs_permission =
            |need: &Requirement| !matches!(need, Requirement::Vhost | Requirement::VhostOrMonitoring);
        (readers, route.requirements.iter().any(needs_permission))
    }
}

fn is_policy(route: &Route) -> bool {
    POLICIES.iter().any(|pattern| route.patterns.contains(pattern))
}

fn summarize(details: &[String]) -> String {
    let mut named = Vec::from_iter(details.iter().take(DETAILS_MAX).cloned());
    if details.len() > DETAILS_MAX {
        named.push(format!("and {} more", details.len() - DETAILS_MAX));
    }
    shortened(named.join("; "))
}
