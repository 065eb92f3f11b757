//! Single sign-on, the caller's own access, and explanations of access decisions.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

objects! {
    /// What the caller may do with a queue or an exchange.
    pub struct OwnAccess {
        /// Whether the caller may declare, alter, pause and delete it.
        pub configure: bool,
        /// Whether the caller may make it the destination of a binding.
        pub write: bool,
        /// Whether the caller may purge the queue, or make the exchange the source of a binding.
        pub read: bool,
        /// Whether the caller may read the queue's messages. Administrators need a permission for that too.
        pub messages: bool,
        /// Whether the caller may publish to the exchange, or to the queue through the default exchange.
        pub publish: bool,
    }

    /// The ways to log in to the management UI.
    pub struct LoginMethods {
        /// Whether the UI offers a login with a user name and a password.
        pub password: bool,
        /// The single sign-on options, one for each resource server.
        pub providers: Vec<LoginProvider>,
    }

    /// The settings with which the management UI obtains a token for one resource server.
    pub struct LoginProvider {
        /// The resource server's ID.
        pub id: String,
        /// The name on the login button.
        pub label: String,
        /// The provider's URL.
        pub provider_url: String,
        /// The URL of the provider's discovery document.
        pub metadata_url: String,
        /// Whether the login starts at the provider, which then posts a token to `/login`.
        pub idp_initiated: bool,
        /// The UI's client ID.
        pub client_id: String,
        /// Whether the client has a secret. If so, the UI requests tokens through `/api/session/token`.
        pub has_client_secret: bool,
        /// The scopes to request, separated by spaces.
        pub scopes: String,
        /// Additional parameters for the authorization endpoint.
        pub authorization_params: BTreeMap<String, String>,
        /// Additional parameters for the token endpoint. Empty if the client has a secret.
        pub token_params: BTreeMap<String, String>,
        /// The logout URL, if it overrides the one in the discovery document.
        pub end_session_endpoint: Option<String>,
    }

    /// The outcome of a login and its permission checks.
    pub struct AccessExplanation {
        /// Whether the login and all checks succeeded.
        pub allowed: bool,
        /// The name under which the user is logged in, or null if the login failed.
        pub user: Option<String>,
        /// The user's tags.
        pub tags: Vec<String>,
        /// The decisions, in the order in which they were made.
        pub steps: Vec<AccessStep>,
    }

    /// One decision of one backend.
    pub struct AccessStep {
        /// What was decided, such as `login` or `read access to queue 'q' in vhost '/'`.
        pub check: String,
        /// The backend that decided.
        pub backend: String,
        /// `allowed`, `refused`, or `failed` if the backend had an error.
        pub outcome: String,
        /// The rule that granted access, or the reason why access was not granted.
        pub reason: String,
    }

    /// The result of clearing the authentication cache.
    pub struct ClearedAuthCache {
        /// The nodes that did not respond. Their entries expire after `auth_cache.cache_ttl`.
        pub unreachable_nodes: Vec<String>,
    }
}

/// Random values for one authorization request. The node does not store them.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct LoginChallenge {
    /// The value of the `state` parameter.
    pub state: String,
    /// The PKCE code verifier.
    pub verifier: String,
    /// The PKCE code challenge, for the method `S256`.
    pub challenge: String,
}

/// A request for tokens, which the node completes with the client secret and sends to the provider.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct ProviderTokenRequest {
    /// The resource server's ID.
    pub resource_server: String,
    /// `authorization_code` or `refresh_token`.
    pub grant_type: String,
    /// The authorization code.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// The PKCE code verifier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code_verifier: Option<String>,
    /// The redirect URI of the authorization request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redirect_uri: Option<String>,
    /// The refresh token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refresh_token: Option<String>,
}

/// The tokens that a provider has issued.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct ProviderTokens {
    /// The access token.
    pub access_token: String,
    /// The refresh token.
    pub refresh_token: Option<String>,
    /// The ID token.
    pub id_token: Option<String>,
}

/// The form that a provider posts to start a management UI session.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct TokenLoginRequest {
    /// The access token.
    pub access_token: String,
}

/// A login, and optionally an operation, whose outcome is to be explained.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct ExplainAccessRequest {
    /// The user's name. It may be empty for a token.
    pub user: String,
    /// The password or token. Without it, the user is looked up as for a login with a client certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// Whether to use the HTTP API's backends instead of those of the messaging protocols.
    pub http_api: bool,
    /// The client's IP address. The default is 127.0.0.1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The virtual host to check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vhost: Option<String>,
    /// The queue to check. Requires `vhost`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    /// The exchange to check. Requires `vhost`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exchange: Option<String>,
    /// The routing key to check. Requires `exchange`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub routing_key: Option<String>,
    /// `configure`, `write` or `read`. The default is to check each one that applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub permission: Option<String>,
}
