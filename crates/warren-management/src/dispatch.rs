//! Enforces the route table. A request is authenticated and authorized before its body is parsed or its
//! handler runs, and is audited afterwards.

use std::time::Duration;

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, Request, StatusCode, header};
use axum::response::Response;
use warren_broker::admin::Operator;
use warren_broker::audit::Actor;
use warren_broker::auth::Permission;

use crate::api::{ApiRequest, RouteCall, events, require_primary, tools};
use crate::audit::{self, Details};
use crate::auth::{Caller, FULL_ACCESS, Target};
use crate::error::ApiError;
use crate::request::body::{BodyKind, Object};
use crate::request::{body, query};
use crate::response::list::ListQuery;
use crate::response::{render, reply};
use crate::routes::{ApiHandler, Effect, Handler, Params, Requirement, Resource, Role, Route, RouteTable};
use crate::server::peer::Peer;
use crate::server::slots::evictable_while;
use crate::timeline::changes::PendingChange;
use crate::{Management, MetricsLogin, prometheus, session, sso};

/// An extension of a response that refuses a login: how long the connection waits before sending it.
#[derive(Clone, Copy)]
pub(crate) struct RefusalDelay(pub(crate) Duration);

/// Handles a request from `peer` using the routes in `table`.
pub(crate) async fn respond(
    management: &Management,
    table: &'static RouteTable,
    peer: Peer,
    request: Request<Body>,
) -> Response {
    let (head, body) = request.into_parts();
    let mut user = String::new();
    dispatch(management, table, peer, &head, body, &mut user).await.unwrap_or_else(|error| {
        let is_from_ui = session::is_from_ui(&head.headers);
        let error = if is_from_ui { error.for_ui() } else { error };
        let mut response = reply::error_response(&error);
        if let Some(admin) = management.admin() {
            audit::refused(admin.as_ref(), &user, peer, (&head.method, &head.uri), &error);
            if let (ApiError::LoginFailed | ApiError::TokenRefused, Some(from)) = (&error, peer.address()) {
                response.extensions_mut().insert(RefusalDelay(admin.refusal_delay(from)));
            }
        }
        // A command must not mistake a starting node for the one that it was asked to stop.
        if let (None, Peer::Operator(_)) = (management.admin(), peer)
            && let Ok(name) = header::HeaderValue::from_str(&warren_types::uri::escape(&management.node_name))
        {
            response.headers_mut().insert(warren_config::ADMIN_SOCKET_NODE_HEADER, name);
        }
        if is_from_ui {
            // The UI has its own login form. This header would make the browser prompt as well.
            response.headers_mut().remove(header::WWW_AUTHENTICATE);
        }
        response
    })
}

/// Routes, authorizes and runs a request. Sets `user` to the name that the client claims, for the audit log.
async fn dispatch(
    management: &Management,
    table: &'static RouteTable,
    peer: Peer,
    head: &Parts,
    body: Body,
    user: &mut String,
) -> Result<Response, ApiError> {
    let resource = Resource::find(table, head.uri.path())?;
    if head.method == Method::OPTIONS {
        return Ok(reply::with_allow(reply::empty(StatusCode::OK), &resource.allowed()));
    }
    let route = resource.route(&head.method)?;
    let sends_json = matches!(route.handler, Handler::Api(_) | Handler::FormLogin | Handler::Session(_));
    if sends_json && !accepts_json(&head.headers) {
        return Err(ApiError::NotAcceptable);
    }
    let mut caller = None;
    if requires_login(route, management, peer) {
        let login = authenticate(management, route, resource.params.get("vhost"), peer, head, user);
        let authenticated = evictable_while(head, login).await?;
        let admin = management.running()?.as_ref();
        let authorized = authorize(admin, route, &head.method, &resource.params, &authenticated);
        if let Err(error) = evictable_while(head, authorized).await {
            body::discard(body).await;
            return Err(error);
        }
        caller = Some(authenticated);
    }
    let object = if route.body == BodyKind::Lines {
        body::read_lines(management.running()?.as_ref(), body).await?
    } else {
        body::read(route.body, body, head.headers.get(header::CONTENT_TYPE)).await?
    };
    let query = || query::pairs(head.uri.query().unwrap_or_default());
    match (route.handler, caller) {
        (Handler::Api(handler), Some(caller)) => {
            let call = Call { route, params: &resource.params, head, peer, caller: &caller, object: &object };
            call.run(management, handler, &query()?).await
        }
        (Handler::Events, Some(caller)) => events::open(management, caller, peer, head, &query()?),
        (Handler::Configuration, Some(_)) => {
            Ok(reply::text("text/plain; charset=utf-8", management.configuration.to_string().into()))
        }
        (Handler::Api(_) | Handler::Events | Handler::Configuration, None) => Err(ApiError::NoCredentials),
        (Handler::Probe(probe), _) => {
            render::response(probe(management), ListQuery::default(), management.outbox.writer("")).await
        }
        (Handler::FormLogin, _) => tools::log_in(management.running()?.as_ref(), &object, peer, user).await,
        (Handler::SignOn(action), _) => sso::handle(management, action, head, &object, peer).await,
        (Handler::Session(action), _) => {
            management
                .sessions
                .handle(management.running()?.as_ref(), action, head, &object, peer, user)
                .await
        }
        (Handler::Metrics(select), _) => {
            if route.role == Role::MetricObjects && !head.headers.contains_key(header::AUTHORIZATION) {
                management.note_anonymous_scrape(peer);
            }
            let view = select(management.metrics_login_for(peer), query()?)?;
            let page = management.metrics_pages.page(management.running()?, &management.stats, view).await?;
            Ok(reply::text(prometheus::CONTENT_TYPE, page))
        }
    }
}

/// Returns whether a route requires valid credentials.
pub(crate) fn requires_login(route: &Route, management: &Management, peer: Peer) -> bool {
    match route.role {
        Role::Public => false,
        Role::MetricTotals => management.metrics_login == MetricsLogin::All,
        Role::MetricObjects => management.metrics_login_for(peer) != MetricsLogin::None,
        Role::Management
        | Role::Monitoring
        | Role::Policymaker
        | Role::Administrator
        | Role::AdministratorReadingAll
        | Role::AdministratorOfAll
        | Role::SelfOrMonitoring
        | Role::SelfOrAdministrator => true,
    }
}

async fn authenticate(
    management: &Management,
    route: &Route,
    vhost: Option<&str>,
    peer: Peer,
    head: &Parts,
    user: &mut String,
) -> Result<Caller, ApiError> {
    let admin = management.running()?.as_ref();
    if matches!(route.handler, Handler::Metrics(_)) {
        // Browsers send a cookie to every port of a host, but a UI session is valid only for the API.
        let caller = Caller::of(admin, &head.headers, vhost, peer, user).await;
        let is_anonymous = !head.headers.contains_key(header::AUTHORIZATION);
        if caller.is_err() && is_anonymous && route.role == Role::MetricObjects {
            return Err(ApiError::LoginRequired(prometheus::LOGIN_REQUIRED));
        }
        return caller;
    }
    management.sessions.caller(admin, head, vhost, peer, user).await.map_err(|error| {
        match (error, admin.ready()) {
            // A starting or partitioned node may not know the session yet, so the UI should retry.
            (ApiError::NoCredentials, Err(reason)) if session::has_credentials(&head.headers) => {
                ApiError::Unavailable(reason)
            }
            (error, _) => error,
        }
    })
}

/// Checks that an authenticated user has the permissions that a route requires.
///
/// # Errors
/// Returns 401 if a permission is missing, or 404 if the vhost does not exist.
pub(crate) async fn authorize(
    admin: &Operator,
    route: &Route,
    method: &Method,
    params: &Params,
    caller: &Caller,
) -> Result<(), ApiError> {
    let is_self = params.get("user").is_some_and(|user| caller.is_user(user));
    match route.role {
        // Authentication has already required a management tag.
        Role::Public | Role::Management => {}
        Role::SelfOrMonitoring | Role::SelfOrAdministrator if is_self => {}
        Role::SelfOrMonitoring => {
            caller.require_monitoring().map_err(|_| ApiError::not_authorised_for_object())?
        }
        Role::Monitoring | Role::MetricTotals | Role::MetricObjects => caller.require_monitoring()?,
        Role::Policymaker => caller.require_policymaker()?,
        Role::Administrator | Role::SelfOrAdministrator => caller.require_administrator()?,
        Role::AdministratorReadingAll => caller.require_all_messages(admin, &[Permission::Read]).await?,
        Role::AdministratorOfAll => caller.require_all_messages(admin, &FULL_ACCESS).await?,
    }
    if route.may_depend_on_vhosts() {
        caller.check_vhosts(admin, params.get("vhost")).await;
    }
    for need in route.requirements {
        let vhost = params.require("vhost")?;
        let queue = || params.require("queue").map(|name| Target::queue(vhost, name));
        let exchange = |placeholder| params.require(placeholder).map(|name| Target::exchange(vhost, name));
        match need {
            Requirement::Vhost | Requirement::VhostOrMonitoring => match caller.require_vhost(admin, vhost) {
                Err(ApiError::NotAuthorised(_))
                    if *need == Requirement::VhostOrMonitoring && caller.is_monitor() => {}
                Err(ApiError::ObjectNotFound) if matches!(*method, Method::PUT | Method::POST) => {
                    return Err(ApiError::ParentNotFound("vhost_not_found".to_owned()));
                }
                result => result?,
            },
            Requirement::Configure => {
                let target = queue().or_else(|_| exchange("exchange"))?;
                caller.require_access(admin, Permission::Configure, target).await?;
            }
            Requirement::Purge => caller.require_access(admin, Permission::Read, queue()?).await?,
            Requirement::Bind => {
                let destination = queue().or_else(|_| exchange("destination"))?;
                caller.require_access(admin, Permission::Write, destination).await?;
                caller.require_access(admin, Permission::Read, exchange("source")?).await?;
            }
            Requirement::Messages => caller.require_permission(admin, Permission::Read, queue()?).await?,
            Requirement::Publish => {
                caller
                    .require_permission(admin, Permission::Write, Target::exchange(vhost, "amq.default"))
                    .await?;
            }
        }
    }
    Ok(())
}

/// An authorized call of an API route.
struct Call<'a> {
    route: &'static Route,
    params: &'a Params,
    head: &'a Parts,
    peer: Peer,
    caller: &'a Caller,
    object: &'a Object,
}

impl Call<'_> {
    async fn run(
        self,
        management: &Management,
        handler: ApiHandler,
        query: &[(String, String)],
    ) -> Result<Response, ApiError> {
        let Self { route, params, head, peer, caller, object } = self;
        let admin = management.running()?.as_ref();
        if !matches!(route.effect, Effect::Read | Effect::AuditedRead | Effect::Operational) {
            require_primary(admin)?;
        }
        if !route.is_planned && route.effect != Effect::Read && query.iter().any(|(name, _)| name == "plan") {
            return Err(ApiError::BadRequest("this route takes no plan".to_owned()));
        }
        let list = ListQuery::read(query)?;
        let call = RouteCall {
            is_preview: route.is_preview(),
            methods: route.methods,
            plan_path: route.plan_path(),
            values: params.values(),
        };
        let request = ApiRequest {
            admin,
            caller,
            route: Some(&call),
            query,
            body: object,
            listeners: &management.listeners(),
            links: management.links()?,
            plugins: management.plugins,
            partition_limit: management.partition_limit,
            stats: management.stats(),
            long_calls: &management.long_calls,
            set_log_level: management.set_log_level,
            age: Duration::ZERO,
            details: Details::default(),
        };
        let requester = peer.requester(&caller.name);
        let actor = Actor::new(&requester);
        let change = PendingChange::begin(admin, route, params, head, || actor.origin());
        let result =
            actor.perform(request.run_unless_existing((route, handler), params, &head.headers)).await;
        let (is_audited, changes_definitions) = match route.effect {
            Effect::Read | Effect::AuditedData => (!request.details.is_empty(), false),
            Effect::Data | Effect::AuditedRead => (false, false),
            Effect::AuditedUnlessDryRun if request.flag("dry_run") => (false, false),
            Effect::Topology => (false, true),
            Effect::Audited | Effect::AuditedUnlessDryRun | Effect::Operational => (true, true),
        };
        if is_audited {
            if let Some(change) = change {
                change.record(admin, &request.details.to_vec(), result.is_ok());
            }
            // A failed change is logged too if part of it took effect.
            let line = audit::line(&head.method, &head.uri);
            request.details.write(admin, &requester, &line, result.is_ok());
        }
        let reply = result?;
        if route.effect == Effect::AuditedRead {
            request.details.write_read(admin, &requester, &audit::line(&head.method, &head.uri));
        }
        if changes_definitions {
            // Wait until all nodes have the change, because the client's next request may go to another node.
            admin.wait_for_catalogue_sync().await;
        }
        render::response(reply, list, management.outbox.writer(&caller.qualified_name())).await
    }
}

fn accepts_json(headers: &HeaderMap) -> bool {
    let values = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let mut media_types = values.flat_map(|value| value.split(',')).peekable();
    media_types.peek().is_none()
        || media_types.any(|media_type| {
            let essence = media_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
            matches!(
                essence.as_str(),
                "" | "*/*" | "*" | "application/*" | "application/json" | reply::JSON_LINES
            )
        })
}
