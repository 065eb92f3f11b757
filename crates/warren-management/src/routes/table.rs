//! Every HTTP route, with its rights, body limit and audit policy. The submodules hold the API's rows. A row reads:
//!
//! ```text
//! /// Summary
//! METHOD "/pattern" [Role, Requirement…] BodyKind(RequestType) Effect ?QUERY -> Returns(ResponseType) => handler;
//! ```
//!
//! `#[planned]` after the summary marks a route that has a preview in `previews.rs`, with the same handler.
//!
//! The summary, the types and the query parameters go into the OpenAPI document and `docs/reference/http-api.md`.
//!
//! A handler checks only what the path cannot express: rights on names in the body, and which items of a
//! listing the user may see. The UI's static files and the WebSocket upgrade need no login and are served
//! before these tables are consulted.

use super::{Handler, Route, RouteTable};
use crate::api::health;
use crate::prometheus::{Selection, View};

macro_rules! optional {
    () => {
        None
    };
    ($value:expr) => {
        Some($value)
    };
}

macro_rules! is_planned {
    () => {
        false
    };
    (planned) => {
        true
    };
}

macro_rules! routes {
    ($(
        #[doc = $summary:literal]
        $(#[$planned:ident])?
        $($method:ident)|+ $($pattern:literal)|+ [$role:ident $(, $need:ident)*]
            $body:ident $(($request:ty))? $effect:ident $(?$query:ident)? -> $returns:ident $(($response:ty))?
            => $handler:expr;
    )*) => {
        &[$($crate::routes::Route {
            methods: &[$(stringify!($method)),+],
            patterns: &[$($pattern),+],
            role: $crate::routes::Role::$role,
            requirements: &[$($crate::routes::Requirement::$need),*],
            body: $crate::request::body::BodyKind::$body,
            effect: $crate::routes::Effect::$effect,
            is_planned: is_planned!($($planned)?),
            handler: $handler,
            description: $crate::routes::openapi::Description {
                summary: $summary,
                request: optional!($($crate::routes::openapi::schema::<$request>)?),
                query: optional!($($crate::routes::query_parameters::$query)?),
                returns: $crate::routes::openapi::Returns::$returns
                    $(($crate::routes::openapi::schema::<$response>))?,
            },
        }),*]
    };
}

/// Builds a [`Handler::Api`]. The parameters after the first are bound to the placeholders of the same name.
/// A parameter after `;` is bound to the request headers.
macro_rules! call {
    (|$api:tt $(, $param:ident)*| $body:expr) => { call!(|$api $(, $param)*; _headers| $body) };
    (|$api:tt $(, $param:ident)*; $headers:ident| $body:expr) => {
        $crate::routes::Handler::Api(|$api, _params, $headers| {
            Box::pin(async move {
                $(let $param = _params.require(stringify!($param))?;)*
                $body
            })
        })
    };
}

// Declared after the macros, so that the modules can use them.
mod clients;
mod cluster;
mod object_previews;
mod operations;
mod previews;
mod settings;
mod standby;
mod topology;

/// The routes of the HTTP API's listeners and of the admin socket.
pub(crate) static API: &RouteTable = &RouteTable(&[
    cluster::ROUTES,
    settings::ROUTES,
    topology::ROUTES,
    clients::ROUTES,
    standby::ROUTES,
    operations::ROUTES,
    previews::ROUTES,
    object_previews::ROUTES,
]);

/// The routes of the metrics listener.
pub(crate) static METRICS: &RouteTable = &RouteTable(&[METRICS_ROUTES]);

static METRICS_ROUTES: &[Route] = routes! {
    /// Liveness and startup probe
    GET "/health/live" | "/health/startup" [Public] Ignored Read -> Check => Handler::Probe(health::live);
    /// Readiness probe: the node has caught up and reaches a majority; also passes on a standby
    GET "/health/ready" [Public] Ignored Read -> Check => Handler::Probe(health::readiness);
    /// Check that the node is ready and its cluster serves clients; fails on a standby
    GET "/health/serving" [Public] Ignored Read -> Check => Handler::Probe(health::in_service);
    /// Totals for the node
    GET "/metrics" [MetricTotals] Ignored Read -> Metrics
        => Handler::Metrics(|login, _| Ok(View::aggregated(login)));
    /// Memory usage by category
    GET "/metrics/memory-breakdown" [MetricTotals] Ignored Read -> Metrics
        => Handler::Metrics(|_, _| Ok(View::MemoryBreakdown));
    /// Metrics of every object
    GET "/metrics/per-object" [MetricObjects] Ignored Read -> Metrics
        => Handler::Metrics(|_, _| Ok(View::PerObject));
    /// Selected metric families
    GET "/metrics/detailed" [MetricObjects] Ignored Read -> Metrics
        => Handler::Metrics(|_, query| Selection::of(query).map(View::Detailed));
};
