//! Every HTTP route, with its rights, body limit and audit policy. A row reads:
//!
//! ```text
//! /// Summary
//! METHOD "/pattern" [Role, Requirement…] BodyKind(RequestType) Effect ?QUERY -> Returns(ResponseType) => handler;
//! ```
//!
//! The summary, the types and the query parameters go into the OpenAPI document and `docs/http-api.md`.
//!
//! A handler checks only what the path cannot express: rights on names in the body, and which items of a
//! listing the user may see. The UI's static files and the WebSocket upgrade need no login and are served
//! before these tables are consulted.

use warren_api::*;
use warren_broker::admin::NodeChange;

use super::openapi::{self, Description, Returns, schema};
use super::{Effect, Handler, Requirement, Role, Route, query_parameters};
use crate::api::{End, features, health, tools};
use crate::prometheus::{Selection, View};
use crate::request::body::BodyKind;
use crate::response::reply::{Deferred, Reply};
use crate::session::SessionAction;
use crate::sso::SignOnAction;

macro_rules! optional {
    () => {
        None
    };
    ($value:expr) => {
        Some($value)
    };
}

macro_rules! routes {
    ($(
        #[doc = $summary:literal]
        $($method:ident)|+ $($pattern:literal)|+ [$role:ident $(, $need:ident)*]
            $body:ident $(($request:ty))? $effect:ident $(?$query:ident)? -> $returns:ident $(($response:ty))?
            => $handler:expr;
    )*) => {
        &[$(Route {
            methods: &[$(stringify!($method)),+],
            patterns: &[$($pattern),+],
            role: Role::$role,
            requirements: &[$(Requirement::$need),*],
            body: BodyKind::$body,
            effect: Effect::$effect,
            handler: $handler,
            description: Description {
                summary: $summary,
                request: optional!($(schema::<$request>)?),
                query: optional!($(query_parameters::$query)?),
                returns: Returns::$returns $((schema::<$response>))?,
            },
        }),*]
    };
}

/// Builds a [`Handler::Api`]. The parameters after the first are bound to the placeholders of the same name.
/// A parameter after `;` is bound to the request headers.
macro_rules! call {
    (|$api:tt $(, $param:ident)*| $body:expr) => { call!(|$api $(, $param)*; _headers| $body) };
    (|$api:tt $(, $param:ident)*; $headers:ident| $body:expr) => {
        Handler::Api(|$api, _params, $headers| {
            Box::pin(async move {
                $(let $param = _params.require(stringify!($param))?;)*
                $body
            })
        })
    };
}

/// The routes of the metrics listener.
pub(crate) static METRICS: &[Route] = routes! {
    /// Liveness and startup probe
    GET "/health/live" | "/health/startup" [Public] Ignored Read -> Check => Handler::Probe(health::live);
    /// Readiness probe: the node serves clients and reaches a majority
    GET "/health/ready" [Public] Ignored Read -> Check => Handler::Probe(health::in_service);
    /// Totals for the node
    GET "/metrics" [MetricTotals] Ignored Read -> Metrics
        => Handler::Metrics(|node, _| Ok(View::aggregated(node.metrics_login)));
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

/// The routes of the HTTP API's listeners and of the admin socket.
pub(crate) static API: &[Route] = routes! {
    // Probes and health checks
    /// Liveness and startup probe
    GET "/health/live" | "/health/startup" [Public] Ignored Read -> Check => Handler::Probe(health::live);
    /// Readiness probe: the node serves clients and reaches a majority
    GET "/health/ready" | "/api/health/checks/is-in-service" | "/api/healthchecks/node" [Public] Ignored Read
        -> Check => Handler::Probe(health::in_service);
    /// Check that the node is below its connection limit
    GET "/api/health/checks/below-node-connection-limit" [Public] Ignored Read -> Check
        => Handler::Probe(|node| health::probe(node, health::below_connection_limit));
    /// Check that the node is ready and below its connection limit
    GET "/api/health/checks/ready-to-serve-clients" [Public] Ignored Read -> Check
        => Handler::Probe(health::accepts_clients);
    /// Check that all nodes are running
    GET "/api/health/checks/reached-target-cluster-size" [Public] Ignored Read -> Check
        => Handler::Probe(|node| health::probe(node, health::cluster::cluster_size));
    /// Check that no node has a resource alarm
    GET "/api/health/checks/alarms" [Management] Ignored Read -> Check => call!(|api| Ok(api.alarms(false)));
    /// Check that this node has no resource alarm
    GET "/api/health/checks/local-alarms" [Management] Ignored Read -> Check
        => call!(|api| Ok(api.alarms(true)));
    // A vhost cannot be down on a running node.
    /// Check the virtual hosts; always passes
    GET "/api/health/checks/virtual-hosts" [Management] Ignored Read -> Check
        => call!(|_| Ok(health::passed()));
    /// Check that this node can stop without a loss of quorum
    GET "/api/health/checks/node-is-quorum-critical" | "/api/health/checks/node-is-mirror-sync-critical"
        [Management] Ignored Read -> Check => call!(|api| Ok(api.quorum_critical()));
    /// Check that every shard has a leader; further path segments are ignored
    GET "/api/health/checks/quorum-queues-without-elected-leaders/*" [Management] Ignored Read -> Check
        => call!(|api| Ok(api.leaders()));
    /// Check that the cluster has formed
    GET "/api/health/checks/metadata-store/initialized"
        | "/api/health/checks/metadata-store/initialized/with-data" [Management] Ignored Read -> Check
        => call!(|api| Ok(api.metadata_store()));
    /// Check that the node listens on a port
    GET "/api/health/checks/port-listener/{port}" [Management] Ignored Read -> Check
        => call!(|api, port| api.port_listener(port));
    /// Check that the node listens for the comma-separated protocols
    GET "/api/health/checks/protocol-listener/{protocols}" [Management] Ignored Read -> Check
        => call!(|api, protocols| Ok(api.protocol_listener(protocols)));
    /// Check that no certificate expires within a number of `days`, `weeks`, `months` or `years`
    GET "/api/health/checks/certificate-expiration/{within}/{unit}" [Management] Ignored Read -> Check
        => call!(|api, within, unit| api.certificates(within, unit));
    /// Check that the node is ready
    GET "/api/aliveness-test/{vhost}" [Management, Vhost] Ignored Read -> Check
        => call!(|api| Ok(api.aliveness()));
    /// Check that a node is running
    GET "/api/healthchecks/node/{node}" [Management] Ignored Read -> Check
        => call!(|api, node| api.node_health(node));

    // Logins and sessions. The session handlers check the password or the cookie themselves.
    /// Exchange a login form for a token
    POST "/api/login" [Public] LoginForm(LoginRequest) Data -> Object(LoginResult) => Handler::FormLogin;
    // The token of a form login is the credentials themselves, so there is no session to end.
    /// End a form login; has no effect
    DELETE "/api/login" [Public] Ignored Data -> NoContent => Handler::Probe(|_| Reply::NoContent);
    /// Get the user of the management UI session
    GET "/api/session" [Public] Ignored Read -> ObjectOrEmpty(CurrentUser)
        => Handler::Session(SessionAction::Show);
    /// Start a management UI session with a password or a bearer token
    POST "/api/session" [Public] LoginJson(SessionRequest) Data -> Object(CurrentUser)
        => Handler::Session(SessionAction::LogIn);
    /// Renew the management UI session, optionally with a new bearer token
    PUT "/api/session" [Public] Ignored Data -> ObjectOrEmpty(CurrentUser)
        => Handler::Session(SessionAction::Renew);
    /// End the management UI session
    DELETE "/api/session" [Public] Ignored Data -> NoContent => Handler::Session(SessionAction::LogOut);
    /// Get the ways to log in to the management UI
    GET "/api/session/methods" [Public] Ignored Read -> Object(LoginMethods)
        => Handler::SignOn(SignOnAction::Methods);
    /// Generate the state and the PKCE challenge for a single sign-on
    POST "/api/session/challenge" [Public] Ignored Data -> Object(LoginChallenge)
        => Handler::SignOn(SignOnAction::Challenge);
    /// Request tokens from the provider with the UI's client secret
    POST "/api/session/token" [Public] LoginJson(ProviderTokenRequest) Data -> Object(ProviderTokens)
        => Handler::SignOn(SignOnAction::RequestTokens);
    /// Start a management UI session with a token that the provider posts
    POST "/login" [Public] TokenForm(TokenLoginRequest) Data -> Redirect
        => Handler::SignOn(SignOnAction::PostedToken);
    /// Get the authenticated user
    GET "/api/whoami" [Management] Ignored Read -> Object(CurrentUser) => call!(|api| Ok(api.who_am_i()));
    /// Get the login methods
    GET "/api/auth" [Management] Ignored Read -> Object(AuthSettings)
        => call!(|api| Ok(api.auth_settings()));
    /// Explain how the backends decide a login and its permission checks
    POST "/api/warren/explain-access" [Administrator] Json(ExplainAccessRequest) Audited
        -> Object(AccessExplanation) => call!(|api| api.explain_access().await);
    /// Clear the cache of the authentication backends on all nodes
    DELETE "/api/warren/auth-cache" [Administrator] Ignored Audited -> Object(ClearedAuthCache)
        => call!(|api| api.clear_auth_cache().await);
    /// Hash a password
    GET "/api/auth/hash_password/{password}" [Administrator] Ignored Read -> Object(PasswordHash)
        => call!(|api, password| api.hash_password(password));
    /// List login counters by protocol
    GET "/api/auth/attempts/{node}" [Monitoring] Ignored Read -> List(AuthAttempts)
        => call!(|api, node| api.login_attempts(node, false).await);
    /// List login counters by address and user
    GET "/api/auth/attempts/{node}/source" [Monitoring] Ignored Read -> List(AuthAttempts)
        => call!(|api, node| api.login_attempts(node, true).await);
    /// Reset the login counters
    DELETE "/api/auth/attempts/{node}" | "/api/auth/attempts/{node}/source" [Administrator] Ignored Audited
        -> NoContent => call!(|api, node| api.reset_login_attempts(node).await);

    // The cluster and its nodes
    /// Get the OpenAPI document of this API
    GET "/api/warren/openapi.json" [Management] Ignored Read -> Object(Table)
        => call!(|_| Ok(Reply::DeferredDocument(Deferred::new(|| openapi::document(API)))));
    /// Get the cluster overview
    GET "/api/overview" [Management] Ignored Read ?MESSAGE_HISTORY -> Object(Overview)
        => call!(|api| api.overview_with_history().await);
    /// Get the compatible RabbitMQ version
    GET "/api/version" [Management] Ignored Read -> Object(String) => call!(|_| Ok(tools::version()));
    /// Get a summary of the cluster's health
    GET "/api/warren/verdict" [Management] Ignored Read -> Object(ClusterHealth)
        => call!(|api| Ok(api.health_summary().await));
    // Each resource of a stream is authorized by its own row, every time it is read.
    /// Watch resources as server-sent events
    GET "/api/warren/events" [Management] Ignored Read ?WATCH -> Events => Handler::Events;
    /// Get the cluster name
    GET "/api/cluster-name" [Management] Ignored Read -> Object(ClusterName)
        => call!(|api| Ok(api.cluster_name()));
    /// Set the cluster name
    PUT "/api/cluster-name" [Administrator] Json(ClusterName) Audited -> NoContent
        => call!(|api| api.put_cluster_name().await);
    /// List nodes
    GET "/api/nodes" [Monitoring] Ignored Read -> List(Node) => call!(|api| api.nodes().await);
    /// Get a node
    GET "/api/nodes/{node}" [Monitoring] Ignored Read ?NODE_HISTORY -> Object(Node)
        => call!(|api, node| api.node_with_history(node).await);
    /// Get a node's memory usage in bytes
    GET "/api/nodes/{node}/memory" [Monitoring] Ignored Read -> Object(NodeMemory)
        => call!(|api, node| api.memory(node, false).await);
    /// Get a node's memory usage in percent
    GET "/api/nodes/{node}/memory/relative" [Monitoring] Ignored Read -> Object(NodeMemory)
        => call!(|api, node| api.memory(node, true).await);
    /// List the Raft groups and their replication lag
    GET "/api/warren/shards" [Monitoring] Ignored Read -> List(Shard) => call!(|api| api.shards().await);
    /// Drain a node
    POST "/api/warren/nodes/{node}/drain" [Administrator] Json Audited -> NoContent
        => call!(|api, node| api.change_node(node, NodeChange::Drain).await);
    /// Return a drained node to service
    POST "/api/warren/nodes/{node}/undrain" [Administrator] Json Audited -> NoContent
        => call!(|api, node| api.change_node(node, NodeChange::Undrain).await);
    /// Remove a node from the cluster
    POST "/api/warren/nodes/{node}/remove" [Administrator] Json Audited -> NoContent
        => call!(|api, node| api.change_node(node, NodeChange::Remove).await);
    /// Replace a node
    POST "/api/warren/nodes/{node}/replace" [Administrator] Json Audited -> NoContent
        => call!(|api, node| api.change_node(node, NodeChange::Replace).await);

    // Virtual hosts
    /// List virtual hosts
    GET "/api/vhosts" [Management] Ignored Read -> List(Vhost) => call!(|api| Ok(api.vhosts().await));
    /// Get a virtual host
    GET "/api/vhosts/{vhost}" [Management, Vhost] Ignored Read -> Object(Vhost)
        => call!(|api, vhost| api.vhost(vhost).await);
    /// Create or update a virtual host
    PUT "/api/vhosts/{vhost}" [Administrator] Json(VhostRequest) Audited -> Upserted
        => call!(|api, vhost| api.put_vhost(vhost).await);
    /// Delete a virtual host
    DELETE "/api/vhosts/{vhost}" [Administrator] Ignored Audited -> NoContent
        => call!(|api, vhost| api.delete_vhost(vhost).await);
    /// Enable deletion protection
    POST "/api/vhosts/{vhost}/deletion/protection" [Administrator] Json Audited -> NoContent
        => call!(|api, vhost| api.set_deletion_protection(vhost, true).await);
    /// Disable deletion protection
    DELETE "/api/vhosts/{vhost}/deletion/protection" [Administrator] Ignored Audited -> NoContent
        => call!(|api, vhost| api.set_deletion_protection(vhost, false).await);

    // Users
    /// List users
    GET "/api/users" [Administrator] Ignored Read -> List(User) => call!(|api| api.users());
    /// List users without permissions
    GET "/api/users/without-permissions" [Administrator] Ignored Read -> List(User)
        => call!(|api| api.users_without_permissions());
    /// Delete several users
    POST "/api/users/bulk-delete" [Administrator] Json(BulkDeleteRequest) Audited -> NoContent
        => call!(|api| api.bulk_delete().await);
    /// Get a user
    GET "/api/users/{user}" [Administrator] Ignored Read -> Object(User) => call!(|api, user| api.user(user));
    /// Create or update a user
    PUT "/api/users/{user}" [Administrator] Json(UserRequest) Audited -> Upserted
        => call!(|api, user| api.put_user(user).await);
    /// Delete a user
    DELETE "/api/users/{user}" [Administrator] Ignored Audited -> NoContent
        => call!(|api, user| api.delete_user(user).await);

    // Permissions
    /// List permissions
    GET "/api/permissions" [Administrator] Ignored Read -> List(Permission) => call!(|api| api.permissions());
    /// List the permissions in a vhost
    GET "/api/vhosts/{vhost}/permissions" [Administrator, Vhost] Ignored Read -> List(Permission)
        => call!(|api, vhost| api.permissions_of_vhost(vhost));
    /// List a user's permissions
    GET "/api/users/{user}/permissions" [Administrator] Ignored Read -> List(Permission)
        => call!(|api, user| api.permissions_of_user(user));
    /// Get a user's permissions in a vhost
    GET "/api/permissions/{vhost}/{user}" [Administrator] Ignored Read -> Object(Permission)
        => call!(|api, vhost, user| api.permission(vhost, user));
    /// Set a user's permissions in a vhost
    PUT "/api/permissions/{vhost}/{user}" [Administrator] Json(PermissionRequest) Audited -> Upserted
        => call!(|api, vhost, user| api.put_permission(vhost, user).await);
    /// Revoke a user's permissions in a vhost
    DELETE "/api/permissions/{vhost}/{user}" [Administrator] Ignored Audited -> NoContent
        => call!(|api, vhost, user| api.delete_permission(vhost, user).await);
    /// List topic permissions
    GET "/api/topic-permissions" [Administrator] Ignored Read -> List(TopicPermission)
        => call!(|api| api.topic_permissions(None, None));
    /// List the topic permissions in a vhost
    GET "/api/vhosts/{vhost}/topic-permissions" [Administrator, Vhost] Ignored Read -> List(TopicPermission)
        => call!(|api, vhost| api.topic_permissions(Some(vhost), None));
    /// List a user's topic permissions
    GET "/api/users/{user}/topic-permissions" [Administrator] Ignored Read -> List(TopicPermission)
        => call!(|api, user| api.topic_permissions(None, Some(user)));
    /// List a user's topic permissions in a vhost
    GET "/api/topic-permissions/{vhost}/{user}" [Administrator] Ignored Read -> List(TopicPermission)
        => call!(|api, vhost, user| api.topic_permission(vhost, user, None));
    /// Set a user's topic permissions
    PUT "/api/topic-permissions/{vhost}/{user}" [Administrator] Json(TopicPermissionRequest) Audited
        -> Upserted => call!(|api, vhost, user| api.put_topic_permission(vhost, user, None).await);
    /// Revoke a user's topic permissions in a vhost
    DELETE "/api/topic-permissions/{vhost}/{user}" [Administrator] Ignored Audited -> NoContent
        => call!(|api, vhost, user| api.delete_topic_permission(vhost, user, None).await);
    /// List a user's permissions on one topic exchange
    GET "/api/topic-permissions/{vhost}/{user}/{name}" [Administrator] Ignored Read -> List(TopicPermission)
        => call!(|api, vhost, user, name| api.topic_permission(vhost, user, Some(name)));
    /// Set a user's permissions on one topic exchange
    PUT "/api/topic-permissions/{vhost}/{user}/{name}" [Administrator] Json(TopicPermissionRequest) Audited
        -> Upserted
        => call!(|api, vhost, user, name| api.put_topic_permission(vhost, user, Some(name)).await);
    /// Revoke a user's permissions on one topic exchange
    DELETE "/api/topic-permissions/{vhost}/{user}/{name}" [Administrator] Ignored Audited -> NoContent
        => call!(|api, vhost, user, name| api.delete_topic_permission(vhost, user, Some(name)).await);

    // Limits
    /// List vhost limits
    GET "/api/vhost-limits" [Management] Ignored Read -> List(VhostLimits)
        => call!(|api| api.vhost_limits(None));
    /// List the limits of a vhost
    GET "/api/vhost-limits/{vhost}" [Management, VhostOrMonitoring] Ignored Read -> List(VhostLimits)
        => call!(|api, vhost| api.vhost_limits(Some(vhost)));
    /// Set a vhost limit
    PUT "/api/vhost-limits/{vhost}/{name}" [Administrator] Json(LimitRequest) Audited -> NoContent
        => call!(|api, vhost, name| api.set_vhost_limit(vhost, name, true).await);
    /// Remove a vhost limit
    DELETE "/api/vhost-limits/{vhost}/{name}" [Administrator] Ignored Audited -> NoContent
        => call!(|api, vhost, name| api.set_vhost_limit(vhost, name, false).await);
    /// List user limits
    GET "/api/user-limits" [Administrator] Ignored Read -> List(UserLimits)
        => call!(|api| api.user_limits(None));
    /// List the limits of a user
    GET "/api/user-limits/{user}" [SelfOrMonitoring] Ignored Read -> List(UserLimits)
        => call!(|api, user| api.user_limits(Some(user)));
    /// Set a user limit
    PUT "/api/user-limits/{user}/{name}" [Administrator] Json(LimitRequest) Audited -> NoContent
        => call!(|api, user, name| api.set_user_limit(user, name, true).await);
    /// Remove a user limit
    DELETE "/api/user-limits/{user}/{name}" [Administrator] Ignored Audited -> NoContent
        => call!(|api, user, name| api.set_user_limit(user, name, false).await);

    // Policies
    /// List policies
    GET "/api/policies" [Management] Ignored Read -> List(Policy) => call!(|api| api.policies(None, false));
    /// List the policies in a vhost
    GET "/api/policies/{vhost}" [Management, Vhost] Ignored Read -> List(Policy)
        => call!(|api, vhost| api.policies(Some(vhost), false));
    /// Get a policy
    GET "/api/policies/{vhost}/{name}" [Policymaker, Vhost] Ignored Read -> Object(Policy)
        => call!(|api, vhost, name| api.policy(vhost, name, false));
    /// Create or update a policy
    PUT "/api/policies/{vhost}/{name}" [Policymaker, Vhost] Json(PolicyRequest) Audited -> Upserted
        => call!(|api, vhost, name| api.put_policy(vhost, name, false).await);
    /// Delete a policy
    DELETE "/api/policies/{vhost}/{name}" [Policymaker, Vhost] Ignored Audited -> NoContent
        => call!(|api, vhost, name| api.delete_policy(vhost, name, false).await);
    /// List operator policies
    GET "/api/operator-policies" [Management] Ignored Read -> List(Policy)
        => call!(|api| api.policies(None, true));
    /// List the operator policies in a vhost
    GET "/api/operator-policies/{vhost}" [Management, Vhost] Ignored Read -> List(Policy)
        => call!(|api, vhost| api.policies(Some(vhost), true));
    /// Get an operator policy
    GET "/api/operator-policies/{vhost}/{name}" [Policymaker, Vhost] Ignored Read -> Object(Policy)
        => call!(|api, vhost, name| api.policy(vhost, name, true));
    /// Create or update an operator policy
    PUT "/api/operator-policies/{vhost}/{name}" [Administrator, Vhost] Json(PolicyRequest) Audited -> Upserted
        => call!(|api, vhost, name| api.put_policy(vhost, name, true).await);
    /// Delete an operator policy
    DELETE "/api/operator-policies/{vhost}/{name}" [Administrator, Vhost] Ignored Audited -> NoContent
        => call!(|api, vhost, name| api.delete_policy(vhost, name, true).await);

    // Parameters. The handlers reserve the component `vhost-limits` for administrators.
    /// List runtime parameters
    GET "/api/parameters" [Policymaker] Ignored Read -> List(Parameter)
        => call!(|api| api.parameters(None, None));
    /// List a component's parameters
    GET "/api/parameters/{component}" [Policymaker] Ignored Read -> List(Parameter)
        => call!(|api, component| api.parameters(Some(component), None));
    /// List a component's parameters in a vhost
    GET "/api/parameters/{component}/{vhost}" [Policymaker, Vhost] Ignored Read -> List(Parameter)
        => call!(|api, component, vhost| api.parameters(Some(component), Some(vhost)));
    /// Get a parameter
    GET "/api/parameters/{component}/{vhost}/{name}" [Policymaker, Vhost] Ignored Read -> Object(Parameter)
        => call!(|api, component, vhost, name| api.parameter(component, vhost, name));
    /// Set a parameter
    PUT "/api/parameters/{component}/{vhost}/{name}" [Policymaker, Vhost] Json(ParameterRequest) Audited
        -> Upserted => call!(|api, component, vhost, name| api.put_parameter(component, vhost, name).await);
    /// Delete a parameter
    DELETE "/api/parameters/{component}/{vhost}/{name}" [Policymaker, Vhost] Ignored Audited -> NoContent
        => call!(|api, component, vhost, name| api.delete_parameter(component, vhost, name).await);
    /// List global parameters
    GET "/api/global-parameters" [Policymaker] Ignored Read -> List(GlobalParameter)
        => call!(|api| api.global_parameters());
    /// Get a global parameter
    GET "/api/global-parameters/{name}" [Policymaker] Ignored Read -> Object(GlobalParameter)
        => call!(|api, name| api.global_parameter(name));
    /// Set a global parameter
    PUT "/api/global-parameters/{name}" [Policymaker] Json(ParameterRequest) Audited -> Upserted
        => call!(|api, name| api.put_global_parameter(name).await);
    /// Delete a global parameter
    DELETE "/api/global-parameters/{name}" [Policymaker] Ignored Audited -> NoContent
        => call!(|api, name| api.delete_global_parameter(name).await);

    // Queues
    /// List queues
    GET "/api/queues" | "/api/queues/detailed" [Management] Ignored Read -> List(Queue)
        => call!(|api| api.queues(None).await);
    /// Search queues
    GET "/api/warren/queues" [Management] Ignored Read ?SEARCH_QUEUES -> Object(QueueSearchResult)
        => call!(|api| api.search_queues().await);
    /// List the queues in a vhost
    GET "/api/queues/{vhost}" [Management, Vhost] Ignored Read -> List(Queue)
        => call!(|api, vhost| api.queues(Some(vhost)).await);
    /// Get a queue
    GET "/api/queues/{vhost}/{queue}" [Management, Vhost] Ignored Read ?MESSAGE_HISTORY -> Object(Queue)
        => call!(|api, vhost, queue| api.queue_with_history(vhost, queue).await);
    /// Declare a queue
    PUT "/api/queues/{vhost}/{queue}" [Management, Vhost, Configure] Json(QueueRequest) Topology -> Upserted
        => call!(|api, vhost, queue| api.put_queue(vhost, queue).await);
    /// Delete a queue
    DELETE "/api/queues/{vhost}/{queue}" [Management, Vhost, Configure] Ignored Topology ?DELETE_QUEUE
        -> NoContent => call!(|api, vhost, queue| api.delete_queue(vhost, queue).await);
    /// Purge a queue
    DELETE "/api/queues/{vhost}/{queue}/contents" [Management, Vhost, Purge] Ignored Topology -> NoContent
        => call!(|api, vhost, queue| api.purge_queue(vhost, queue).await);
    /// Synchronize a queue; has no effect
    POST "/api/queues/{vhost}/{queue}/actions" [Management, Vhost] Json(QueueActionRequest) Read -> NoContent
        => call!(|api, vhost, queue| api.queue_action(vhost, queue).await);
    /// Get the status of a queue's replicas
    GET "/api/queues/quorum/{vhost}/{queue}/status" [Management, Vhost] Ignored Read
        -> ObjectOrFailure(Vec<ReplicaStatus>)
        => call!(|api, vhost, queue| api.quorum_status(vhost, queue).await);

    // Messages. The broker checks write permissions when it routes a message.
    /// Fetch messages
    POST "/api/queues/{vhost}/{queue}/get" [Management, Vhost, Messages] Json(GetRequest) Data
        -> List(FetchedMessage) => call!(|api, vhost, queue| api.get_messages(vhost, queue).await);
    /// Publish a message; requires write permission on the exchange
    POST "/api/exchanges/{vhost}/{exchange}/publish" [Management, Vhost] Message(PublishRequest) Data
        -> Object(PublishResult) => call!(|api, vhost, exchange| api.publish(vhost, exchange).await);
    /// Browse messages without consuming them
    GET "/api/warren/queues/{vhost}/{queue}/messages" [Management, Vhost, Messages] Ignored Read ?BROWSE
        -> Object(BrowseResult) => call!(|api, vhost, queue| api.browse(vhost, queue).await);
    /// Delete a message
    DELETE "/api/warren/queues/{vhost}/{queue}/messages/{position}" [Management, Vhost, Messages] Ignored Data
        -> NoContent => call!(|api, vhost, queue, position| api.remove_message(vhost, queue, position).await);
    /// Move or copy messages; requires write permission on the target
    POST "/api/warren/queues/{vhost}/{queue}/move" [Management, Vhost, Messages] Json(MoveRequest) Data
        -> Object(MoveResult) => call!(|api, vhost, queue| api.move_messages(vhost, queue).await);
    // The vhost is in the body, so the handler checks it.
    /// Show how a message would be routed; requires access to the vhost
    POST "/api/warren/route" [Management] Json(RouteRequest) Read -> Object(RouteResult)
        => call!(|api| api.route());

    // Exchanges
    /// List exchanges
    GET "/api/exchanges" [Management] Ignored Read -> List(Exchange)
        => call!(|api| api.exchanges(None).await);
    /// List the exchanges in a vhost
    GET "/api/exchanges/{vhost}" [Management, Vhost] Ignored Read -> List(Exchange)
        => call!(|api, vhost| api.exchanges(Some(vhost)).await);
    /// Get an exchange
    GET "/api/exchanges/{vhost}/{exchange}" [Management, Vhost] Ignored Read -> Object(Exchange)
        => call!(|api, vhost, exchange| api.exchange_with_stats(vhost, exchange).await);
    /// Declare an exchange
    PUT "/api/exchanges/{vhost}/{exchange}" [Management, Vhost, Configure] Json(ExchangeRequest) Topology
        -> Upserted => call!(|api, vhost, exchange| api.put_exchange(vhost, exchange).await);
    /// Delete an exchange
    DELETE "/api/exchanges/{vhost}/{exchange}"
        [Management, Vhost, Configure] Ignored Topology ?DELETE_EXCHANGE -> NoContent
        => call!(|api, vhost, exchange| api.delete_exchange(vhost, exchange).await);

    // Bindings. The handlers check topic permissions, which depend on the routing key.
    /// List bindings
    GET "/api/bindings" [Management] Ignored Read -> List(Binding) => call!(|api| api.bindings(None));
    /// List the bindings in a vhost
    GET "/api/bindings/{vhost}" [Management, Vhost] Ignored Read -> List(Binding)
        => call!(|api, vhost| api.bindings(Some(vhost)));
    /// List a queue's bindings
    GET "/api/queues/{vhost}/{queue}/bindings" [Management, Vhost] Ignored Read -> List(Binding)
        => call!(|api, vhost, queue| api.bindings_of_queue(vhost, queue).await);
    /// List the bindings from an exchange
    GET "/api/exchanges/{vhost}/{exchange}/bindings/source" [Management, Vhost] Ignored Read -> List(Binding)
        => call!(|api, vhost, exchange| api.bindings_of_exchange(vhost, exchange, End::Source));
    /// List the bindings to an exchange
    GET "/api/exchanges/{vhost}/{exchange}/bindings/destination" [Management, Vhost] Ignored Read
        -> List(Binding)
        => call!(|api, vhost, exchange| api.bindings_of_exchange(vhost, exchange, End::Destination));
    /// List the bindings between an exchange and a queue
    GET "/api/bindings/{vhost}/e/{source}/q/{queue}" [Management, Vhost] Ignored Read -> List(Binding)
        => call!(|api, vhost, source, queue| api.bindings_between(vhost, source, queue, true));
    /// Bind a queue
    POST "/api/bindings/{vhost}/e/{source}/q/{queue}" [Management, Vhost, Bind] Json(BindingRequest) Topology
        -> Created => call!(|api, vhost, source, queue| api.post_binding(vhost, source, queue, true).await);
    /// Get a queue binding by its `properties_key`
    GET "/api/bindings/{vhost}/e/{source}/q/{queue}/{key}" [Management, Vhost] Ignored Read -> Object(Binding)
        => call!(|api, vhost, source, queue, key| api.binding(vhost, source, queue, true, key));
    /// Unbind a queue
    DELETE "/api/bindings/{vhost}/e/{source}/q/{queue}/{key}" [Management, Vhost, Bind] Ignored Topology
        -> NoContent
        => call!(|api, vhost, source, queue, key| api.delete_binding(vhost, source, queue, true, key).await);
    /// List the bindings between two exchanges
    GET "/api/bindings/{vhost}/e/{source}/e/{destination}" [Management, Vhost] Ignored Read -> List(Binding)
        => call!(|api, vhost, source, destination| api.bindings_between(vhost, source, destination, false));
    /// Bind an exchange
    POST "/api/bindings/{vhost}/e/{source}/e/{destination}"
        [Management, Vhost, Bind] Json(BindingRequest) Topology -> Created
        => call!(|api, vhost, source, destination| api.post_binding(vhost, source, destination, false).await);
    /// Get an exchange binding by its `properties_key`
    GET "/api/bindings/{vhost}/e/{source}/e/{destination}/{key}" [Management, Vhost] Ignored Read
        -> Object(Binding)
        => call!(|api, vhost, source, destination, key| api.binding(vhost, source, destination, false, key));
    /// Unbind an exchange
    DELETE "/api/bindings/{vhost}/e/{source}/e/{destination}/{key}" [Management, Vhost, Bind] Ignored Topology
        -> NoContent => call!(|api, vhost, source, destination, key| {
            api.delete_binding(vhost, source, destination, false, key).await
        });

    // Connections, channels and consumers. Users without the `monitoring` tag see only their own, and only
    // administrators may close those of others.
    /// List connections
    GET "/api/connections" [Management] Ignored Read -> List(Connection)
        => call!(|api| Ok(api.connections(None).await));
    /// List the connections in a vhost
    GET "/api/vhosts/{vhost}/connections" [Management, Vhost] Ignored Read -> List(Connection)
        => call!(|api, vhost| Ok(api.connections(Some(vhost)).await));
    /// Get a connection
    GET "/api/connections/{name}" [Management] Ignored Read -> Object(Connection)
        => call!(|api, name| api.connection(name).await);
    /// Close a connection; the `X-Reason` header sets the reason
    DELETE "/api/connections/{name}" [Management] Ignored Audited -> NoContent
        => call!(|api, name; headers| api.close_connection(name, headers).await);
    /// List a user's connections
    GET "/api/connections/username/{user}" [Management] Ignored Read -> List(UserConnection)
        => call!(|api, user| api.connections_of_user(user).await);
    /// Close a user's connections
    DELETE "/api/connections/username/{user}" [SelfOrAdministrator] Ignored Audited -> NoContent
        => call!(|api, user; headers| api.close_connections_of_user(user, headers).await);
    /// List channels
    GET "/api/channels" [Management] Ignored Read -> List(Channel)
        => call!(|api| api.channels(None, None).await);
    /// List the channels in a vhost
    GET "/api/vhosts/{vhost}/channels" [Management, Vhost] Ignored Read -> List(Channel)
        => call!(|api, vhost| api.channels(Some(vhost), None).await);
    /// List a connection's channels
    GET "/api/connections/{name}/channels" [Management] Ignored Read -> List(Channel)
        => call!(|api, name| api.channels(None, Some(name)).await);
    /// Get a channel
    GET "/api/channels/{name}" [Management] Ignored Read -> Object(Channel)
        => call!(|api, name| api.channel(name).await);
    /// List consumers
    GET "/api/consumers" [Management] Ignored Read -> List(Consumer)
        => call!(|api| api.consumers(None).await);
    /// List the consumers in a vhost
    GET "/api/consumers/{vhost}" [Management, Vhost] Ignored Read -> List(Consumer)
        => call!(|api, vhost| api.consumers(Some(vhost)).await);

    // Streams. Users see and close the same stream connections as other connections.
    /// List stream connections
    GET "/api/stream/connections" [Management] Ignored Read -> List(Connection)
        => call!(|api| Ok(api.stream_connections(None).await));
    /// List the stream connections in a vhost
    GET "/api/stream/connections/{vhost}" [Management, VhostOrMonitoring] Ignored Read -> List(Connection)
        => call!(|api, vhost| Ok(api.stream_connections(Some(vhost)).await));
    /// Get a stream connection
    GET "/api/stream/connections/{vhost}/{name}" [Management, VhostOrMonitoring] Ignored Read
        -> Object(Connection) => call!(|api, vhost, name| api.stream_connection(vhost, name).await);
    /// Close a stream connection; the `X-Reason` header sets the reason
    DELETE "/api/stream/connections/{vhost}/{name}" [Management, Vhost] Ignored Audited -> NoContent
        => call!(|api, vhost, name; headers| api.close_stream_connection(vhost, name, headers).await);
    /// List a stream connection's publishers
    GET "/api/stream/connections/{vhost}/{name}/publishers" [Management, VhostOrMonitoring] Ignored Read
        -> List(StreamPublisher) => call!(|api, vhost, name| api.publishers_of_connection(vhost, name).await);
    /// List a stream connection's consumers
    GET "/api/stream/connections/{vhost}/{name}/consumers" [Management, VhostOrMonitoring] Ignored Read
        -> List(StreamConsumer) => call!(|api, vhost, name| api.consumers_of_connection(vhost, name).await);
    /// List stream publishers
    GET "/api/stream/publishers" [Management] Ignored Read -> List(StreamPublisher)
        => call!(|api| Ok(api.stream_publishers(None).await));
    /// List the stream publishers in a vhost
    GET "/api/stream/publishers/{vhost}" [Management, VhostOrMonitoring] Ignored Read -> List(StreamPublisher)
        => call!(|api, vhost| Ok(api.stream_publishers(Some(vhost)).await));
    /// List a stream's publishers
    GET "/api/stream/publishers/{vhost}/{queue}" [Management, VhostOrMonitoring] Ignored Read
        -> List(StreamPublisher) => call!(|api, vhost, queue| api.publishers_of_stream(vhost, queue).await);
    /// List stream consumers with their lag
    GET "/api/stream/consumers" [Management] Ignored Read -> List(StreamConsumer)
        => call!(|api| Ok(api.stream_consumers(None).await));
    /// List the stream consumers in a vhost
    GET "/api/stream/consumers/{vhost}" [Management, VhostOrMonitoring] Ignored Read -> List(StreamConsumer)
        => call!(|api, vhost| Ok(api.stream_consumers(Some(vhost)).await));
    /// List a stream's consumers (a Warren extension)
    GET "/api/stream/consumers/{vhost}/{queue}" [Management, VhostOrMonitoring] Ignored Read
        -> List(StreamConsumer) => call!(|api, vhost, queue| api.consumers_of_stream(vhost, queue).await);
    /// Get a stream's offsets and size (a Warren extension)
    GET "/api/stream/{vhost}/{queue}/status" [Management, Vhost] Ignored Read -> Object(StreamStatus)
        => call!(|api, vhost, queue| api.stream_status(vhost, queue).await);
    /// Get a stream's stored offsets and publishing IDs
    GET "/api/stream/{vhost}/{queue}/tracking" [Management, Vhost, Messages] Ignored Read ?TRACKING
        -> Object(StreamTracking) => call!(|api, vhost, queue| api.stream_tracking(vhost, queue).await);
    /// Create a super stream; also requires read on it, and configure and write on its partitions
    PUT "/api/stream/super-streams/{vhost}/{exchange}" [Management, Vhost, Configure] Json(SuperStreamRequest)
        Topology -> NoContent => call!(|api, vhost, exchange| api.put_super_stream(vhost, exchange).await);

    // Shovels and federation
    /// List the status of shovels
    GET "/api/shovels" [Monitoring] Ignored Read -> List(Shovel) => call!(|api| api.shovels(None).await);
    /// List the status of the shovels in a vhost
    GET "/api/shovels/{vhost}" [Monitoring, Vhost] Ignored Read -> List(Shovel)
        => call!(|api, vhost| api.shovels(Some(vhost)).await);
    /// Get a shovel's definition
    GET "/api/shovels/vhost/{vhost}/{name}" [Monitoring, Vhost] Ignored Read -> Object(Parameter)
        => call!(|api, vhost, name| api.shovel(vhost, name));
    /// Delete a shovel
    DELETE "/api/shovels/vhost/{vhost}/{name}" [Policymaker, Vhost] Ignored Audited -> NoContent
        => call!(|api, vhost, name| api.delete_shovel(vhost, name).await);
    /// Restart a shovel
    DELETE "/api/shovels/vhost/{vhost}/{name}/restart" [Policymaker, Vhost] Ignored Audited -> NoContent
        => call!(|api, vhost, name| api.restart_shovel(vhost, name).await);
    /// List federation links
    GET "/api/federation-links" [Monitoring] Ignored Read -> List(FederationLink)
        => call!(|api| api.federation_links(None).await);
    /// List the federation links that are not running
    GET "/api/federation-links/state/down" [Monitoring] Ignored Read -> List(FederationLink)
        => call!(|api| api.federation_links_down(None).await);
    /// List the federation links in a vhost
    GET "/api/federation-links/{vhost}" [Monitoring, Vhost] Ignored Read -> List(FederationLink)
        => call!(|api, vhost| api.federation_links(Some(vhost)).await);
    /// List a vhost's federation links that are not running
    GET "/api/federation-links/{vhost}/state/down" [Monitoring, Vhost] Ignored Read -> List(FederationLink)
        => call!(|api, vhost| api.federation_links_down(Some(vhost)).await);
    // The node is ignored, because the link may have moved since it was listed.
    /// Restart a federation link
    DELETE "/api/federation-links/vhost/{vhost}/{id}/{node}/restart" [Policymaker, Vhost] Ignored Audited
        -> NoContent => call!(|api, vhost, id| api.restart_federation_link(vhost, id).await);

    // Definitions, backups and migration
    /// Export definitions
    GET "/api/definitions" | "/api/all-configuration" [Administrator] Ignored Read -> Object(Definitions)
        => call!(|api| api.definitions(None));
    /// Import definitions
    POST "/api/definitions" | "/api/all-configuration"
        [Administrator] Definitions(ImportRequest) AuditedUnlessDryRun ?IMPORT -> ObjectOrEmpty(DryRunResult)
        => call!(|api| api.import(None).await);
    /// Export a vhost's definitions
    GET "/api/definitions/{vhost}" | "/api/all-configuration/{vhost}" [Administrator, Vhost] Ignored Read
        -> Object(Definitions) => call!(|api, vhost| api.definitions(Some(vhost)));
    /// Import definitions into a vhost
    POST "/api/definitions/{vhost}" | "/api/all-configuration/{vhost}"
        [Administrator, Vhost] Definitions(ImportRequest) AuditedUnlessDryRun ?IMPORT
        -> ObjectOrEmpty(DryRunResult) => call!(|api, vhost| api.import(Some(vhost)).await);
    /// Start a backup
    POST "/api/warren/backups" [Administrator] Json Audited -> Object(Backup)
        => call!(|api| api.begin_backup().await);
    /// End a backup
    DELETE "/api/warren/backups/{id}" [Administrator] Ignored Audited -> NoContent
        => call!(|api, id| api.end_backup(id).await);
    /// Download a backup's catalogue
    GET "/api/warren/backups/{id}/catalogue" [Administrator] Ignored Read -> Object(BackupPart)
        => call!(|api, id| api.backup_catalogue(id));
    /// Download a part of a shard; parts are numbered from 1
    GET "/api/warren/backups/{id}/{shard}/{part}" [Administrator] Ignored Read -> Object(BackupPart)
        => call!(|api, id, shard, part| api.backup_part(id, shard, part).await);
    /// Get the migration in progress
    GET "/api/warren/migration" [Administrator] Ignored Read ?MIGRATION -> Object(Migration)
        => call!(|api| api.migration().await);
    /// Start a migration
    PUT "/api/warren/migration" [Administrator] Json(StartMigrationRequest) Audited -> Created
        => call!(|api| api.begin_migration().await);
    /// Update the migration
    POST "/api/warren/migration" [Administrator] Json(UpdateMigrationRequest) Audited -> NoContent
        => call!(|api| api.update_migration().await);
    /// End the migration
    DELETE "/api/warren/migration" [Administrator] Ignored Audited -> NoContent
        => call!(|api| api.end_migration().await);

    // Routes that RabbitMQ's tools expect, and that have no effect in Warren
    /// List feature flags
    GET "/api/feature-flags" [Management] Ignored Read -> List(FeatureFlag)
        => call!(|_| Ok(features::flags()));
    /// Enable a feature flag; has no effect
    PUT "/api/feature-flags/{name}/enable" [Administrator] Json Read -> NoContent
        => call!(|_, name| features::enable(name));
    /// List deprecated features
    GET "/api/deprecated-features" [Management] Ignored Read -> List(DeprecatedFeature)
        => call!(|api| Ok(api.deprecated_features(false)));
    /// List the deprecated features in use
    GET "/api/deprecated-features/used" [Management] Ignored Read -> List(DeprecatedFeature)
        => call!(|api| Ok(api.deprecated_features(true)));
    /// List UI extensions; always empty
    GET "/api/extensions" [Management] Ignored Read -> List(Table) => call!(|_| Ok(Reply::List(Vec::new())));
    /// Change a queue's replicas; always 405, because Warren places replicas itself
    POST | DELETE "/api/queues/quorum/replicas/on/{node}/grow"
        | "/api/queues/quorum/replicas/on/{node}/shrink" | "/api/queues/quorum/{vhost}/{queue}/replicas/add"
        | "/api/queues/quorum/{vhost}/{queue}/replicas/delete" [Administrator] Ignored Read -> Refused
        => call!(|_| Err(tools::replica_changes_disabled_error()));
    /// Start a vhost or rebalance leaders; has no effect
    POST "/api/vhosts/{vhost}/start/{node}" | "/api/rebalance/queues" [Administrator] Json Read -> NoContent
        => call!(|_| Ok(Reply::NoContent));
    /// Reset statistics; has no effect
    DELETE "/api/reset" [Administrator] Ignored Read -> NoContent => call!(|_| Ok(Reply::NoContent));
    /// Reset a node's statistics; has no effect
    DELETE "/api/reset/{node}" [Administrator] Ignored Read -> NoContent
        => call!(|api, node| api.reset_statistics(node));
};
