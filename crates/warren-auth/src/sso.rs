//! The management UI's login settings: `management.oauth_*`, `disable_basic_auth` and `login_session_timeout`.
//!
//! The browser obtains the tokens, and the OAuth 2.0 backend verifies them. This module contacts a provider only
//! for a client with a secret, which must not reach the browser.

use std::time::Duration;

use http::Uri;
use serde_json::Value;

use crate::check::Refusal;
use crate::fetch::HttpClient;
use crate::keys::Keys;
use crate::tls::ClientTls;

const BACKEND: &str = "auth_oauth2";
const ENABLED: &str = "management.oauth_enabled";
const SESSION_TIMEOUT: &str = "management.login_session_timeout";
const RESOURCE_SERVERS: &str = "management.oauth_resource_servers";
const DISCOVERY_PATH: &str = ".well-known/openid-configuration";
/// Timeout for each request to a provider.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The ways in which users can log in to the HTTP API and the management UI.
#[derive(Clone, Default)]
pub struct SingleSignOn {
    /// Whether the HTTP API refuses user names and passwords.
    pub disables_basic_auth: bool,
    /// The time after a login at which a UI session ends, even if it is in use.
    pub session_max_age: Option<Duration>,
    /// The single sign-on options. It is empty unless `management.oauth_enabled` is set.
    pub providers: Vec<SignOnProvider>,
    hides_password_form: bool,
}

/// The settings with which the UI obtains a token for one resource server.
#[derive(Clone)]
pub struct SignOnProvider {
    /// The resource server's ID.
    pub id: String,
    /// The name on the login button.
    pub label: String,
    /// The provider's URL.
    pub provider_url: String,
    /// The URL of the discovery document, for the browser.
    pub metadata_url: String,
    /// Whether the login starts at the provider.
    pub is_idp_initiated: bool,
    /// The UI's client ID.
    pub client_id: String,
    /// The scopes to request, separated by spaces.
    pub scopes: String,
    /// Additional parameters for the authorization endpoint.
    pub authorization_params: Vec<(String, String)>,
    /// Additional parameters for the token endpoint.
    pub token_params: Vec<(String, String)>,
    /// The logout URL, if it overrides the one in the discovery document.
    pub end_session_endpoint: Option<String>,
    confidential: Option<ConfidentialClient>,
}

#[derive(Clone)]
struct ConfidentialClient {
    secret: String,
    token_endpoint: Option<String>,
    /// The URL of the discovery document, for the node.
    metadata_url: String,
    http: HttpClient,
}

/// The keys that can be set both for all resource servers and for one.
#[derive(Clone, Default)]
struct ClientSettings {
    client_id: Option<String>,
    client_secret: Option<String>,
    provider_url: Option<String>,
    metadata_url: Option<String>,
    scopes: Option<String>,
    is_idp_initiated: bool,
    authorization_params: Vec<(String, String)>,
    token_params: Vec<(String, String)>,
}

impl SingleSignOn {
    /// Takes the `management` keys. It must run before the OAuth 2.0 backend takes its keys, because it reads some
    /// of them too.
    pub(crate) fn from_keys(keys: &mut Keys) -> Self {
        let disables_basic_auth = keys.boolean("management.disable_basic_auth").unwrap_or(false);
        let minutes = keys.parse::<u32>(SESSION_TIMEOUT, "a number of minutes");
        if minutes == Some(0) {
            keys.warn(SESSION_TIMEOUT, "is 0, so sessions of the management UI expire immediately");
        }
        let session_max_age = minutes.map(|minutes| Duration::from_secs(u64::from(minutes) * 60));
        let is_enabled = keys.boolean(ENABLED).unwrap_or(false);
        let hides_form = keys.boolean("management.oauth_disable_basic_auth").unwrap_or(true);
        let defaults = ClientSettings::from_keys(keys, "management", ClientSettings::default());
        let mut servers = resource_servers(keys);
        let mut overrides = Vec::new();
        for (id, prefix) in sections(keys, RESOURCE_SERVERS) {
            keys.take(&format!("{prefix}.id"));
            let label = keys.take(&format!("{prefix}.label"));
            let settings = ClientSettings::from_keys(keys, &prefix, defaults.clone());
            if is_enabled && !servers.iter().any(|(known, _)| *known == id) {
                keys.warn(&prefix, format!("{id:?} is not a resource server in {BACKEND}, so it is ignored"));
            }
            if keys.boolean(&format!("{prefix}.disabled")) == Some(true) {
                servers.retain(|(known, _)| *known != id);
            }
            overrides.push((id, label, settings));
        }
        for key in keys.remaining().into_iter().filter(|key| key.starts_with("management.oauth_")) {
            keys.take(&key);
            keys.error(&key, "Warren does not support this key");
        }
        let mut providers = Vec::new();
        for (id, provider_prefix) in servers.into_iter().filter(|_| is_enabled) {
            let own = overrides.iter().find(|(known, ..)| *known == id);
            let (label, settings) = own.map_or((None, &defaults), |(_, label, own)| (label.clone(), own));
            providers.extend(SignOnProvider::new(keys, id, label, settings.clone(), &provider_prefix));
        }
        if is_enabled && providers.is_empty() {
            keys.warn(ENABLED, "single sign-on is off, because no resource server is configured for it");
        }
        Self {
            disables_basic_auth,
            session_max_age,
            hides_password_form: hides_form && !providers.is_empty(),
            providers,
        }
    }

    /// Returns whether the UI shows its form for a user name and a password.
    #[must_use]
    pub fn offers_password(&self) -> bool {
        !self.disables_basic_auth && !self.hides_password_form
    }
}

impl ClientSettings {
    fn from_keys(keys: &mut Keys, prefix: &str, inherited: Self) -> Self {
        let key = |name: &str| format!("{prefix}.oauth_{name}");
        if keys.take(&key("response_type")).is_some_and(|kind| kind != "code") {
            keys.warn(&key("response_type"), "Warren always uses the authorization code flow");
        }
        let is_idp_initiated = match keys.take(&key("initiated_logon_type")).as_deref() {
            None => inherited.is_idp_initiated,
            Some(kind @ ("sp_initiated" | "idp_initiated")) => kind == "idp_initiated",
            Some(other) => {
                let problem = format!("expected sp_initiated or idp_initiated, found {other:?}");
                keys.error(&key("initiated_logon_type"), problem);
                false
            }
        };
        let mut params = |name: &str, inherited| {
            Some(keys.take_below(&key(name))).filter(|own| !own.is_empty()).unwrap_or(inherited)
        };
        let authorization_params = params("authorization_endpoint_params", inherited.authorization_params);
        let token_params = params("token_endpoint_params", inherited.token_params);
        let [client_id, client_secret, provider_url, metadata_url, scopes] =
            ["client_id", "client_secret", "provider_url", "metadata_url", "scopes"]
                .map(|name| keys.take(&key(name)).filter(|value| !value.is_empty()));
        for (name, url) in [("provider_url", &provider_url), ("metadata_url", &metadata_url)] {
            if url.as_deref().is_some_and(|url| origin(url).is_none()) {
                keys.error(&key(name), "expected an http or https URL");
            }
        }
        Self {
            client_id: client_id.or(inherited.client_id),
            client_secret: client_secret.or(inherited.client_secret),
            // An inherited discovery document would describe another provider.
            metadata_url: metadata_url.or_else(|| inherited.metadata_url.filter(|_| provider_url.is_none())),
            provider_url: provider_url.or(inherited.provider_url),
            scopes: scopes.or(inherited.scopes),
            is_idp_initiated,
            authorization_params,
            token_params,
        }
    }
}

impl SignOnProvider {
    /// Combines the UI's settings with those of the backend's provider, which are below `prefix`.
    fn new(
        keys: &mut Keys,
        id: String,
        label: Option<String>,
        settings: ClientSettings,
        prefix: &str,
    ) -> Option<Self> {
        let mut backend = keys.copy_below(prefix);
        let mut take = |name: &str| backend.take(&format!("{prefix}.{name}"));
        let [issuer, path, token_endpoint, end_session_endpoint] =
            ["issuer", "discovery_endpoint_path", "token_endpoint", "end_session_endpoint"].map(&mut take);
        let Some(provider_url) = settings.provider_url.or_else(|| issuer.clone()) else {
            keys.warn(ENABLED, format!("{id:?} has no single sign-on: set management.oauth_provider_url"));
            return None;
        };
        if settings.client_id.is_none() && !settings.is_idp_initiated {
            keys.warn(ENABLED, format!("{id:?} has no single sign-on: set management.oauth_client_id"));
            return None;
        }
        let params = backend.take_below(&format!("{prefix}.discovery_endpoint_params"));
        let discover = |base: &str| discovery_url(base, path.as_deref().unwrap_or(DISCOVERY_PATH), &params);
        let metadata_url = settings.metadata_url.unwrap_or_else(|| discover(&provider_url));
        let confidential = settings.client_secret.map(|secret| ConfidentialClient {
            secret,
            token_endpoint,
            // The node can reach the issuer, which may not be true of the URL that browsers use.
            metadata_url: issuer.as_deref().map_or_else(|| metadata_url.clone(), discover),
            http: HttpClient::new(&client_tls(keys, prefix), TIMEOUT),
        });
        Some(Self {
            label: label.unwrap_or_else(|| id.clone()),
            id,
            provider_url,
            metadata_url,
            is_idp_initiated: settings.is_idp_initiated,
            client_id: settings.client_id.unwrap_or_default(),
            scopes: settings.scopes.unwrap_or_else(|| "openid profile".to_owned()),
            authorization_params: settings.authorization_params,
            token_params: settings.token_params,
            end_session_endpoint,
            confidential,
        })
    }

    /// Returns whether tokens must be requested with [`Self::request_tokens`].
    #[must_use]
    pub fn has_client_secret(&self) -> bool {
        self.confidential.is_some()
    }

    /// Returns the origins of the provider's configured URLs, such as `http://localhost:8080`.
    pub fn origins(&self) -> impl Iterator<Item = String> {
        [&self.provider_url, &self.metadata_url].into_iter().filter_map(|url| origin(url))
    }

    /// Sends a grant to the token endpoint, together with the client's ID and secret. Returns the response.
    ///
    /// # Errors
    /// Returns [`Refusal::Denied`] if the client has no secret or the provider refuses the grant, and
    /// [`Refusal::Fault`] if the provider fails.
    pub async fn request_tokens(&self, grant: &[(&str, &str)]) -> Result<Value, Refusal> {
        let Some(client) = &self.confidential else {
            return Err(Refusal::Denied("the resource server has no client secret".to_owned()));
        };
        let fault =
            |error: String| Refusal::Fault(format!("failed to request tokens from the provider: {error}"));
        let endpoint = client.token_endpoint().await.map_err(fault)?;
        let form = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(grant)
            .extend_pairs([("client_id", &self.client_id), ("client_secret", &client.secret)])
            .extend_pairs(&self.token_params)
            .finish();
        let response =
            client.http.post_form(&endpoint, form).await.map_err(|error| fault(error.to_string()))?;
        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        match (body.get("access_token"), body.get("error").and_then(Value::as_str)) {
            (Some(Value::String(_)), _) if response.status.is_success() => Ok(body),
            // The error's description is left out, because it may quote the request.
            (_, Some(code)) => Err(Refusal::Denied(format!("the provider refused to issue tokens: {code}"))),
            (_, None) => Err(fault(format!("the response (status {}) has no token", response.status))),
        }
    }
}

impl ConfidentialClient {
    async fn token_endpoint(&self) -> Result<Uri, String> {
        let parse = |url: &str| url.parse::<Uri>().map_err(|error| format!("invalid URL: {error}"));
        if let Some(endpoint) = &self.token_endpoint {
            return parse(endpoint);
        }
        let response = self.http.get(&parse(&self.metadata_url)?).await.map_err(|error| error.to_string())?;
        let document: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let endpoint = document.get("token_endpoint").and_then(Value::as_str);
        let endpoint = endpoint.ok_or_else(|| {
            format!("the discovery document (status {}) has no token_endpoint", response.status)
        })?;
        if self.metadata_url.starts_with("https:") && !endpoint.starts_with("https:") {
            return Err("the discovered token_endpoint does not use https".to_owned());
        }
        parse(endpoint)
    }
}

/// Returns the ID of each of the backend's resource servers, and the prefix of its provider's keys.
fn resource_servers(keys: &Keys) -> Vec<(String, String)> {
    let mut backend = keys.copy_below(BACKEND);
    let providers = sections(keys, &format!("{BACKEND}.oauth_providers"));
    let default = backend.take(&format!("{BACKEND}.default_oauth_provider"));
    let prefix_of = |id: Option<&String>| {
        let provider = providers.iter().find(|(known, _)| Some(known) == id.or(default.as_ref()));
        provider.map_or_else(|| BACKEND.to_owned(), |(_, prefix)| prefix.clone())
    };
    let root = backend.take(&format!("{BACKEND}.resource_server_id"));
    let mut servers: Vec<_> = root.into_iter().map(|id| (id, prefix_of(None))).collect();
    for (id, prefix) in sections(keys, &format!("{BACKEND}.resource_servers")) {
        servers.retain(|(known, _)| *known != id);
        servers.push((id, prefix_of(backend.take(&format!("{prefix}.oauth_provider_id")).as_ref())));
    }
    servers
}

/// Returns the ID and the key prefix of each section below `parent`. The ID defaults to the section's name.
fn sections(keys: &Keys, parent: &str) -> Vec<(String, String)> {
    let (below, mut copy) = (keys.below(parent), keys.copy_below(parent));
    let mut names: Vec<&str> = below.iter().filter_map(|key| Some(key.split_once('.')?.0)).collect();
    names.sort_by_key(|name| (name.parse::<u64>().unwrap_or(u64::MAX), *name));
    names.dedup();
    let section = |name: &str| {
        let prefix = format!("{parent}.{name}");
        (copy.take(&format!("{prefix}.id")).unwrap_or_else(|| name.to_owned()), prefix)
    };
    names.into_iter().map(section).collect()
}

/// Reads a copy of the backend's TLS options. The backend itself reports their errors.
fn client_tls(keys: &Keys, prefix: &str) -> ClientTls {
    let https = format!("{prefix}.https");
    let mut options = keys.copy_below(&https).take_below(&https);
    // `peer_verification` is the older name of `verify`, which sorts after it and so takes precedence.
    for (name, _) in options.iter_mut().filter(|(name, _)| name == "peer_verification") {
        "verify".clone_into(name);
    }
    let options = options.into_iter().map(|(name, value)| (format!("{https}.{name}"), value));
    ClientTls::from_keys(&mut options.collect(), &https)
}

fn discovery_url(base: &str, path: &str, params: &[(String, String)]) -> String {
    let url = format!("{}/{}", base.trim_end_matches('/'), path.trim_start_matches('/'));
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(params).finish();
    if query.is_empty() { url } else { format!("{url}?{query}") }
}

/// Returns the origin of an HTTP or HTTPS URL.
fn origin(url: &str) -> Option<String> {
    let uri: Uri = url.parse().ok()?;
    let scheme = uri.scheme_str().filter(|scheme| matches!(*scheme, "http" | "https"))?;
    let port = uri.port().map(|port| format!(":{port}")).unwrap_or_default();
    Some(format!("{scheme}://{}{port}", uri.host()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> (SingleSignOn, Keys) {
        let mut keys: Keys = text.lines().filter_map(|line| line.trim().split_once(" = ")).collect();
        (SingleSignOn::from_keys(&mut keys), keys)
    }

    #[test]
    fn resource_servers_inherit_settings_and_use_their_own_provider() {
        let (settings, keys) = read(
            "management.oauth_enabled = true
            management.oauth_client_id = ui
            management.oauth_resource_servers.1.id = dev
            management.oauth_resource_servers.1.label = Development
            management.oauth_resource_servers.1.oauth_client_id = dev-ui
            management.oauth_resource_servers.apps.disabled = true
            auth_oauth2.resource_server_id = prod
            auth_oauth2.issuer = https://a.test/
            auth_oauth2.resource_servers.1.id = dev
            auth_oauth2.resource_servers.1.oauth_provider_id = b
            auth_oauth2.resource_servers.2.id = apps
            auth_oauth2.oauth_providers.b.issuer = https://b.test/v2
            auth_oauth2.oauth_providers.b.discovery_endpoint_params.appid = a&b",
        );
        let describe = |one: &SignOnProvider| format!("{} {} {}", one.label, one.client_id, one.metadata_url);
        assert_eq!(
            settings.providers.iter().map(describe).collect::<Vec<_>>(),
            [
                "prod ui https://a.test/.well-known/openid-configuration",
                "Development dev-ui https://b.test/v2/.well-known/openid-configuration?appid=a%26b"
            ]
        );
        assert!(!settings.offers_password() && keys.errors.is_empty() && keys.warnings.is_empty());
        assert_eq!(keys.remaining().len(), 7, "the backend's keys are left for the backend");
    }

    #[test]
    fn an_incomplete_configuration_keeps_the_password_form() {
        let (settings, keys) = read("management.oauth_enabled = true\nauth_oauth2.resource_server_id = prod");
        assert!(settings.offers_password());
        assert!(keys.warnings[0].problem.contains("management.oauth_provider_url"));
    }

    #[test]
    fn invalid_and_unknown_keys_are_errors() {
        for key in ["provider_url", "initiated_logon_type", "enabled", "resource_servers.1.typo"] {
            let key = format!("management.oauth_{key}");
            let (_, keys) = read(&format!("{key} = javascript:x"));
            assert_eq!(keys.errors.iter().map(|error| &error.key).collect::<Vec<_>>(), [&key]);
        }
    }
}
