//! The routes for health checks, logins, and the cluster and its nodes.

use warren_api::*;
use warren_broker::admin::NodeChange;

use super::API;
use crate::api::{health, tools};
use crate::response::reply::{Deferred, Reply};
use crate::routes::{Handler, Route, openapi};
use crate::session::SessionAction;
use crate::sso::SignOnAction;

pub(super) static ROUTES: &[Route] = routes! {
    // Probes and health checks
    /// Liveness and startup probe
    GET "/health/live" | "/health/startup" [Public] Ignored Read -> Check => Handler::Probe(health::live);
    /// Readiness probe: the node has caught up and reaches a majority; also passes on a standby
    GET "/health/ready" | "/api/healthchecks/node" [Public] Ignored Read
        -> Check => Handler::Probe(health::readiness);
    /// Check that the node is ready and its cluster serves clients; fails on a standby
    GET "/health/serving" | "/api/health/checks/is-in-service" [Public] Ignored Read
        -> Check => Handler::Probe(health::in_service);
    /// Check that the node is below its connection limit
    GET "/api/health/checks/below-node-connection-limit" [Public] Ignored Read -> Check
        => Handler::Probe(|node| health::probe(node, health::below_connection_limit));
    /// Check that the node serves clients and is below its connection limit
    GET "/api/health/checks/ready-to-serve-clients" [Public] Ignored Read -> Check
        => Handler::Probe(health::accepts_clients);
    /// Check that the expected number of nodes have joined
    GET "/api/health/checks/reached-target-cluster-size" [Public] Ignored Read -> Check
        => Handler::Probe(health::cluster::cluster_size);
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
    /// Check that the node serves clients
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
    POST "/api/warren/explain-access" [Administrator] Json(ExplainAccessRequest) Operational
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
    DELETE "/api/auth/attempts/{node}" | "/api/auth/attempts/{node}/source" [Administrator] Ignored
        Operational -> NoContent => call!(|api, node| api.reset_login_attempts(node).await);

    // The cluster and its nodes
    /// Get the OpenAPI document of this API
    GET "/api/warren/openapi.json" [Management] Ignored Read -> Object(Table)
        => call!(|_| Ok(Reply::DeferredDocument(Deferred::new(|| openapi::document(API)))));
    /// Get the cluster overview
    GET "/api/overview" [Management] Ignored Read ?MESSAGE_HISTORY -> Object(Overview)
        => call!(|api| api.overview_with_history().await);
    /// Get the compatible RabbitMQ version
    GET "/api/version" [Public] Ignored Read -> Object(String) => Handler::Probe(|_| tools::version());
    /// Get the node's effective configuration as TOML, with secrets masked
    GET "/api/config/effective" [Administrator] Ignored Read -> Text => Handler::Configuration;
    /// List the cluster's problems and their remedies
    GET "/api/warren/problems" [Management] Ignored Read -> List(Problem)
        => call!(|api| Ok(api.problems().await));
    /// List what happened on all nodes during a period
    GET "/api/warren/timeline" [Management] Ignored Read ?TIMELINE -> Object(timeline::Timeline)
        => call!(|api| api.timeline().await);
    /// Get a summary of the cluster's health
    GET "/api/warren/verdict" [Management] Ignored Read -> Object(ClusterHealth)
        => call!(|api| api.health_summary().await);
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
    /// Get the enabled log format, and whether a downgrade is possible
    GET "/api/warren/upgrade" [Monitoring] Ignored Read -> Object(UpgradeStatus)
        => call!(|api| api.upgrade_status().await);
    /// Keep the cluster on its enabled log format
    PUT "/api/warren/upgrade/hold" [Administrator] Ignored Audited -> NoContent
        => call!(|api| api.hold_upgrade().await);
    /// Release the upgrade hold
    #[planned]
    DELETE "/api/warren/upgrade/hold" [Administrator] Ignored Audited -> NoContent
        => call!(|api| api.finalize_upgrade().await);
    /// Recover a shard that has lost its majority
    #[planned]
    POST "/api/warren/shards/{shard}/recover" [Administrator] Ignored Audited ?RECOVER_SHARD -> NoContent
        => call!(|api, shard| api.recover_shard(shard).await);
    /// Get the number of node failures that the cluster tolerates now
    GET "/api/warren/redundancy" [Monitoring] Ignored Read -> Object(Redundancy)
        => call!(|api| api.redundancy().await);
    /// List the Raft groups with their replication lag, size, load, copies and moves
    GET "/api/warren/shards" [Monitoring] Ignored Read -> List(Shard) => call!(|api| api.shards().await);
    /// Add shards until the cluster has the given number
    PUT "/api/warren/shards" [Administrator] Json(ShardCount) Audited -> NoContent
        => call!(|api| api.put_shard_count().await);
    /// Set the number of replicas that every shard should have, and approve requests for replicas that predate the upgrade
    #[planned]
    PUT "/api/warren/shards/replicas" [Administrator] Json(ReplicaCount) Audited ?FORCE_FEWER_REPLICAS -> NoContent
        => call!(|api| api.put_replica_count().await);
    /// Change the log level or the alarm thresholds of the node that receives the request, until it restarts
    PUT "/api/warren/nodes/{node}/settings" [Administrator] Json(NodeSettings) Operational -> NoContent
        => call!(|api, node| api.put_node_settings(node));
    /// Get the secret that the cluster has generated for its nodes
    GET "/api/warren/cluster-secret" [Administrator] Ignored AuditedRead -> Object(ClusterSecret)
        => call!(|api| api.cluster_secret().await);
    /// List the hosts that nodes' certificates may name besides the seeds and members
    GET "/api/warren/admitted-hosts" [Monitoring] Ignored Read -> List(AdmittedHost)
        => call!(|api| Ok(api.admitted_hosts()));
    /// Admit a host as a node
    PUT "/api/warren/admitted-hosts/{host}" [Administrator] Ignored Operational -> NoContent
        => call!(|api, host| api.set_host_admitted(host, true).await);
    /// Revoke the admission of a host
    #[planned]
    DELETE "/api/warren/admitted-hosts/{host}" [Administrator] Ignored Operational -> NoContent
        => call!(|api, host| api.revoke_host(host).await);
    /// Drain a node
    #[planned]
    POST "/api/warren/nodes/{node}/drain" [Administrator] Json Operational -> NoContent
        => call!(|api, node| api.planned_node_change(node, NodeChange::Drain).await);
    /// Move leaders off a node until it restarts
    POST "/api/warren/nodes/{node}/maintenance" [Administrator] Json Operational -> NoContent
        => call!(|api, node| api.change_node(node, NodeChange::Maintenance).await);
    /// Return a drained node to service
    POST "/api/warren/nodes/{node}/undrain" [Administrator] Json Operational -> NoContent
        => call!(|api, node| api.change_node(node, NodeChange::Undrain).await);
    /// Remove a node from the cluster
    #[planned]
    POST "/api/warren/nodes/{node}/remove" [Administrator] Json Operational -> NoContent
        => call!(|api, node| api.planned_node_change(node, NodeChange::Remove).await);
    /// Replace a node
    #[planned]
    POST "/api/warren/nodes/{node}/replace" [Administrator] Json Operational -> NoContent
        => call!(|api, node| api.planned_node_change(node, NodeChange::Replace).await);
};
