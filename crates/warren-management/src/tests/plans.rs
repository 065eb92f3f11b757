//! Tests generated from the route table: every destructive route of Warren's own has a plan.

use crate::routes::{API, Effect, Route};

/// The resources that RabbitMQ's API has too, by the first segment of their paths. Their routes keep RabbitMQ's
/// behaviour, and may have a preview.
const RABBITMQ_RESOURCES: &[&str] = &[
    "all-configuration",
    "auth",
    "bindings",
    "cluster-name",
    "connections",
    "definitions",
    "exchanges",
    "federation-links",
    "global-parameters",
    "login",
    "operator-policies",
    "parameters",
    "permissions",
    "policies",
    "shovels",
    "stream",
    "topic-permissions",
    "user-limits",
    "users",
    "vhost-limits",
    "vhosts",
];
/// RabbitMQ's routes below `/api/queues`, where Warren has routes too.
const RABBITMQ_QUEUE_ROUTES: &[&str] =
    &["queues/{vhost}/{queue}", "queues/{vhost}/{queue}/contents", "queues/{vhost}/{queue}/get"];

/// Warren's changes that remove no messages, access or redundancy, and overwrite no definition.
const HARMLESS: &[(&str, &[&str])] = &[
    (
        "it concerns only the caller's session",
        &["POST session", "PUT session", "DELETE session", "POST session/challenge", "POST session/token"],
    ),
    (
        "it only reads, or clears a cache",
        &[
            "POST explain-access",
            "DELETE auth-cache",
            "POST backups",
            "DELETE backups/{id}",
            "POST standby/verify",
        ],
    ),
    ("it frees only data that has been deleted", &["POST compactions/{id}"]),
    (
        "it adds capacity, trust or a copy",
        &[
            "PUT shards",
            "PUT admitted-hosts/{host}",
            "POST nodes/{node}/undrain",
            "POST standby/offer",
            "POST standby/accept",
            "POST standby/release",
        ],
    ),
    (
        "it can be reverted, and keeps every message and replica",
        &[
            "PUT upgrade/hold",
            "PUT nodes/{node}/settings",
            "POST nodes/{node}/maintenance",
            "PUT queues/{vhost}/{queue}/pause",
            "PUT queues/{vhost}/{queue}/resume",
            "PUT queues/{vhost}/{queue}/groups/pause",
            "PUT queues/{vhost}/{queue}/groups/resume",
        ],
    ),
    (
        "it is a publish of the messages that the request names",
        &[
            "POST standby/replay",
            "POST queues/{vhost}/{queue}/import",
            "POST queues/{vhost}/{queue}/scheduled/{position}/deliver",
        ],
    ),
    ("it is a step of `warren migrate`, which has its own plan", &["PUT migration", "POST migration"]),
];

fn names(route: &Route) -> impl Iterator<Item = String> {
    route.methods.iter().map(|method| format!("{method} {}", route.plan_path()))
}

fn is_warrens(route: &Route) -> bool {
    let path = route.plan_path();
    let resource = path.trim_start_matches('/').split('/').next().unwrap();
    route.patterns[0].starts_with("/api/warren/")
        || !(RABBITMQ_RESOURCES.contains(&resource) || RABBITMQ_QUEUE_ROUTES.contains(&path))
}

#[test]
fn every_change_of_warrens_own_has_a_plan_or_is_harmless() {
    let changes = API.iter().filter(|route| !matches!(route.effect, Effect::Read | Effect::AuditedRead));
    let unplanned: Vec<String> =
        changes.filter(|route| is_warrens(route) && !route.is_planned).flat_map(names).collect();
    let harmless: Vec<&str> = HARMLESS.iter().flat_map(|(_, routes)| routes.iter().copied()).collect();
    let missing: Vec<_> = unplanned.iter().filter(|name| !harmless.contains(&name.as_str())).collect();
    assert!(missing.is_empty(), "these routes need a plan, or a reason in HARMLESS: {missing:?}");
    let stale: Vec<_> = harmless.iter().filter(|name| !unplanned.iter().any(|one| one == **name)).collect();
    assert!(stale.is_empty(), "these routes are gone or have a plan: {stale:?}");
}

#[test]
fn a_planned_route_and_its_preview_differ_only_in_their_effect() {
    let twin = |route: &Route, is_twin: fn(&Route) -> bool| {
        let mut candidates = API.iter().filter(|other| is_twin(other));
        candidates.find(|other| (other.methods, other.plan_path()) == (route.methods, route.plan_path()))
    };
    for route in API.iter() {
        let context = format!("{:?} {:?}", route.methods, route.patterns);
        if route.is_preview() {
            assert!(twin(route, |other| other.is_planned).is_some(), "{context} previews no planned route");
            assert!(matches!(route.effect, Effect::Read | Effect::AuditedRead), "{context}");
        }
        if route.is_planned {
            let preview =
                twin(route, Route::is_preview).unwrap_or_else(|| panic!("{context} has no preview"));
            let rights = |route: &Route| (route.role, route.requirements, route.body);
            assert_eq!(rights(preview), rights(route), "{context}");
        }
    }
}
