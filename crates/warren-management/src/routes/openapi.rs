//! Generates the OpenAPI 3.1 document from the route table and the types of `warren-api`.

use std::collections::BTreeMap;

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Map, Value, json};
use warren_api::{ErrorResponse, Event, HealthCheck, Page};

use super::query_parameters::{COLUMNS, LIST, PLAN, QueryParameter};
use super::{Handler, Requirement, Role, Route, RouteTable, placeholder};
use crate::request::body::BodyKind;
use crate::response::reply::JSON_LINES;

/// A function that registers a type's schema and returns a reference to it.
type SchemaFn = fn(&mut SchemaGenerator) -> Value;

/// A route's documentation for the OpenAPI document.
pub(crate) struct Description {
    pub(crate) summary: &'static str,
    pub(crate) request: Option<SchemaFn>,
    pub(crate) query: Option<&'static [QueryParameter]>,
    pub(crate) returns: Returns,
}

/// The responses of a route, apart from errors.
#[derive(Clone, Copy)]
pub(crate) enum Returns {
    /// 200 with an object.
    Object(SchemaFn),
    /// 200 with an object, or 204.
    ObjectOrEmpty(SchemaFn),
    /// 200 with an object, or 503 with a failed check.
    ObjectOrFailure(SchemaFn),
    /// 200 with a list, or with one page of it.
    List(SchemaFn),
    /// 200 or 503 with the result of a health check.
    Check,
    /// 201 without a body.
    Created,
    /// 201 for a new object, 204 for an existing one.
    Upserted,
    /// Like `Upserted`, or 200 with an object.
    UpsertedOrObject(SchemaFn),
    /// 204 without a body.
    NoContent,
    /// 302 to the management UI.
    Redirect,
    /// 200 with JSON Lines.
    Lines(SchemaFn),
    /// A stream of server-sent events.
    Events,
    /// Prometheus metrics.
    Metrics,
    /// Plain text.
    Text,
    /// The route always fails.
    Refused,
}

pub(super) fn schema<T: JsonSchema>(generator: &mut SchemaGenerator) -> Value {
    generator.subschema_for::<T>().to_value()
}

impl Route {
    /// Describes the permissions that the route requires, using the terms of `docs/reference/http-api.md`.
    pub(crate) fn required_permissions(&self) -> String {
        let role = match self.role {
            Role::Public => "none",
            Role::Management => "management",
            Role::Monitoring => "monitoring",
            Role::Policymaker => "policymaker",
            Role::Administrator => "administrator",
            Role::AdministratorReadingAll => "administrator, read everywhere",
            Role::AdministratorOfAll => "administrator, full access",
            Role::SelfOrMonitoring => "self or monitoring",
            Role::SelfOrAdministrator => "self or administrator",
            Role::MetricTotals | Role::MetricObjects => "set by metrics_login",
        };
        let requirements =
            self.requirements.iter().filter(|_| self.role != Role::Administrator).map(|need| match need {
                Requirement::Vhost => "vhost",
                Requirement::VhostOrMonitoring => "vhost or monitoring",
                Requirement::Configure => "configure",
                Requirement::Purge | Requirement::Messages => "read",
                Requirement::Publish => "write",
                Requirement::Bind => "read, write",
            });
        std::iter::once(role).chain(requirements).collect::<Vec<_>>().join(", ")
    }
}

pub(crate) fn document(table: &RouteTable) -> Value {
    let mut settings = SchemaSettings::draft2020_12().for_serialize();
    settings.definitions_path = "/components/schemas".into();
    let mut generator = settings.into_generator();
    let mut paths: BTreeMap<&str, Map<String, Value>> = BTreeMap::new();
    for route in table.iter() {
        for pattern in route.patterns {
            let path = pattern.trim_end_matches("/*");
            for method in route.methods.iter().map(|method| method.to_lowercase()) {
                let operation = operation(&mut generator, route, &method, path);
                paths.entry(path).or_default().insert(method, operation);
            }
        }
    }
    json!({
    "openapi": "3.1.0",
    "info": {
    "title": "Warren HTTP API",
    "version": env!("CARGO_PKG_VERSION"),
    "description": "Compatible with RabbitMQ's management API. Routes below /api/warren are extensions.",
    },
    // Relative to the document's own URL, so that it also works below a path prefix.
    "servers": [{ "url": "../.." }],
    "security": [{ "basic": [] }, { "bearer": [] }],
    "paths": paths,
    "components": {
    "schemas": generator.take_definitions(true),
    "securitySchemes": {
    "basic": { "type": "http", "scheme": "basic" },
    "bearer": { "type": "http", "scheme": "bearer" },
    },
    },
    })
}

fn operation(generator: &mut SchemaGenerator, route: &Route, method: &str, path: &str) -> Value {
    // `/login` would otherwise get the same ID as `/api/login`.
    let name = if path == "/login" { "/ui/login" } else { path };
    let words = name.split(|c: char| !c.is_alphanumeric()).filter(|word| !["", "api"].contains(word));
    let tag = path.split('/').find(|segment| !["", "api", "warren"].contains(segment));
    let mut operation = Map::from_iter([
        ("operationId".into(), std::iter::once(method).chain(words).collect::<Vec<_>>().join("_").into()),
        ("tags".into(), json!([tag])),
        ("summary".into(), route.description.summary.trim().into()),
        ("description".into(), format!("Required rights: {}.", route.required_permissions()).into()),
        ("parameters".into(), parameters(route, method, path)),
        ("responses".into(), responses(generator, route.description.returns)),
    ]);
    if route.role == Role::Public {
        operation.insert("security".into(), json!([]));
    }
    if let Some(request) = route.description.request {
        let is_form = matches!(route.body, BodyKind::LoginForm | BodyKind::TokenForm);
        let media_type = if is_form {
            "application/x-www-form-urlencoded"
        } else if route.body == BodyKind::Lines {
            JSON_LINES
        } else {
            "application/json"
        };
        operation.insert(
            "requestBody".into(),
            json!({ "content": { media_type: { "schema": request(generator) } } }),
        );
    }
    operation.into()
}

fn parameters(route: &Route, method: &str, path: &str) -> Value {
    let string = json!({ "type": "string" });
    let in_path = path
        .split('/')
        .filter_map(placeholder)
        .map(|name| json!({ "name": name, "in": "path", "required": true, "schema": string }));
    let common = match (route.handler, route.description.returns) {
        (_, Returns::List(_)) => LIST,
        (Handler::Api(_), Returns::Object(_)) if method == "get" => &[COLUMNS],
        _ if route.is_planned => &[PLAN],
        _ => &[],
    };
    let in_query =
        route.description.query.unwrap_or_default().iter().chain(common).map(|&(name, kind, description)| {
            let schema = if kind == "array" {
                json!({ "type": kind, "items": string })
            } else {
                json!({ "type": kind })
            };
            json!({ "name": name, "in": "query", "description": description, "schema": schema })
        });
    let is_session = matches!(route.handler, Handler::Session(_));
    let header = is_session
        .then(|| json!({ "name": "x-warren-pages", "in": "header", "required": true, "schema": string }));
    in_path.chain(in_query).chain(header).collect()
}

fn responses(generator: &mut SchemaGenerator, returns: Returns) -> Value {
    let body = |description: &str, media_type: &str, schema: Value| json!({ "description": description, "content": { media_type: { "schema": schema } } });
    let ok = |schema| ("200", body("Success", "application/json", schema));
    let error = schema::<ErrorResponse>(generator);
    let check = schema::<HealthCheck>(generator);
    let failure = (
        "503",
        body(
            "The check failed, or the node is unavailable",
            "application/json",
            json!({ "anyOf": [check, error] }),
        ),
    );
    let created = ("201", json!({ "description": "Created" }));
    let no_content = ("204", json!({ "description": "Success, without a body" }));
    let responses = match returns {
        Returns::Object(object) => vec![ok(object(generator))],
        Returns::ObjectOrEmpty(object) => vec![ok(object(generator)), no_content],
        Returns::ObjectOrFailure(object) => vec![ok(object(generator)), failure],
        Returns::List(item) => {
            let list = json!({ "type": "array", "items": item(generator) });
            let page =
                json!({ "allOf": [schema::<Page<Value>>(generator), { "properties": { "items": list } }] });
            let description = "A list. With `page`, one page of it; `name` and `search` apply only then";
            vec![("200", body(description, "application/json", json!({ "oneOf": [list, page] })))]
        }
        Returns::Check => vec![ok(check), failure],
        Returns::Created => vec![created],
        Returns::Upserted => vec![created, no_content],
        Returns::UpsertedOrObject(object) => vec![ok(object(generator)), created, no_content],
        Returns::NoContent => vec![no_content],
        Returns::Redirect => vec![("302", json!({ "description": "A redirect to the management UI" }))],
        Returns::Events => {
            let description = "Server-sent events. The schema describes the data of one event";
            vec![("200", body(description, "text/event-stream", schema::<Event>(generator)))]
        }
        Returns::Lines(line) => {
            vec![("200", body("JSON Lines. The schema describes one line", JSON_LINES, line(generator)))]
        }
        Returns::Metrics => vec![("200", body("Metrics", "text/plain", json!({ "type": "string" })))],
        Returns::Text => vec![("200", body("Success", "text/plain", json!({ "type": "string" })))],
        Returns::Refused => Vec::new(),
    };
    let default = ("default", body("An error. Some errors have no body", "application/json", error));
    responses.into_iter().chain([default]).collect()
}
