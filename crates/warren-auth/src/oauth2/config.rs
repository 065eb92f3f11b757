//! Reads the `auth_oauth2.*` settings.
//!
//! The keys are those of RabbitMQ's schema. These additions express what only `advanced.config` can in RabbitMQ:
//!
//! - The value of `signing_keys.KID` is the path of a file, or the key itself. A key is PEM text (a public key
//!   or a certificate) or a JWK in JSON. `KID` may contain dots.
//! - `oauth_providers.N.id` names a provider whose name cannot be part of a key, like `resource_servers.N.id`.
//! - `extra_scopes_source` is another name for `additional_scopes_key`.
//!
//! `leeway_s`, `jwks_refresh_interval_s`, `allow_plain_http`, `verify_iss` and `accepted_issuers` are Warren's own.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use jsonwebtoken::Algorithm;

use super::discovery::{self, Endpoint, Location, PlainHttp};
use super::issuer::{DiscoveredIssuer, Issuers};
use super::key_cache::KeyCache;
use super::pattern::Syntax;
use super::provider::Provider;
use super::resource_server::ResourceServer;
use super::signing_key::{KeySet, SigningKey};
use crate::keys::Keys;
use crate::tls::ClientTls;

const ROOT: &str = "auth_oauth2";
const ALLOW_PLAIN_HTTP: &str = "auth_oauth2.allow_plain_http";
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);

/// Returns each resource server with its provider.
pub(super) fn resource_servers(keys: &mut Keys) -> Vec<(ResourceServer, Arc<Provider>)> {
    let providers = Providers::from_keys(keys);
    let default_provider =
        providers.named_by(keys, "auth_oauth2.default_oauth_provider").unwrap_or(&providers.root);
    let mut root = ResourceServer::new(&keys.take("auth_oauth2.resource_server_id").unwrap_or_default());
    root.leeway = seconds(keys, "auth_oauth2.leeway_s", 0..=300).unwrap_or_default();
    override_settings(keys, ROOT, &mut root);

    let mut servers = Vec::new();
    for (prefix, id) in sections(keys, "auth_oauth2.resource_servers") {
        let mut server = ResourceServer { id, ..root.clone() };
        override_settings(keys, &prefix, &mut server);
        let provider =
            providers.named_by(keys, &format!("{prefix}.oauth_provider_id")).unwrap_or(default_provider);
        if server.id == root.id {
            keys.warn(&prefix, "has no effect, because auth_oauth2.resource_server_id has the same ID");
        } else {
            servers.push((server, Arc::clone(provider)));
        }
    }
    if !root.id.is_empty() {
        servers.push((root, Arc::clone(default_provider)));
    }
    if servers.is_empty() {
        keys.error(
            "auth_oauth2.resource_server_id",
            "is required; set it to the audience (aud) of the tokens",
        );
    }
    if servers
        .iter()
        .any(|(_, provider)| matches!(&provider.issuers, Issuers::Listed(listed) if listed.is_empty()))
    {
        keys.error("auth_oauth2.verify_iss", "needs the provider's issuer or accepted_issuers.1");
    }
    for (server, _) in
        servers.iter().filter(|(_, provider)| provider.jwks.is_none() && provider.static_keys.is_empty())
    {
        let id = &server.id;
        keys.warn(
            ROOT,
            format!("all tokens for {id:?} are refused, because no issuer, jwks_uri or signing_keys are set"),
        );
    }
    servers
}

/// Returns the key prefix and the ID of each `PARENT.NAME.*`. The ID defaults to the name.
fn sections(keys: &mut Keys, parent: &str) -> Vec<(String, String)> {
    let below = keys.below(parent);
    let names: BTreeSet<_> = below.iter().filter_map(|key| Some(key.split_once('.')?.0)).collect();
    let mut sections: Vec<(String, String)> = Vec::new();
    for name in names {
        let key = format!("{parent}.{name}.id");
        let id = keys.take(&key).unwrap_or_else(|| name.to_owned());
        if id.is_empty() || sections.iter().any(|(_, other)| *other == id) {
            keys.error(&key, format!("expected a unique, non-empty ID, found {id:?}"));
        }
        sections.push((format!("{parent}.{name}"), id));
    }
    sections
}

/// Applies the settings below `prefix`. A resource server inherits the others from the top level.
fn override_settings(keys: &mut Keys, prefix: &str, server: &mut ResourceServer) {
    let key = |name| format!("{prefix}.{name}");
    server.kind =
        keys.take(&key("resource_server_type")).or(server.kind.take()).filter(|kind| !kind.is_empty());
    server.scope_prefix = keys.take(&key("scope_prefix")).or(server.scope_prefix.take());
    server.verify_audience = keys.boolean(&key("verify_aud")).unwrap_or(server.verify_audience);
    server.require_expiry = keys.boolean(&key("require_exp")).unwrap_or(server.require_expiry);
    if let Some(paths) = keys.take(&key("additional_scopes_key")).or(keys.take(&key("extra_scopes_source"))) {
        server.additional_scope_paths = words(&paths);
    }
    match keys.take(&key("scope_pattern_syntax")).as_deref() {
        None => {}
        Some("wildcard") => server.syntax = Syntax::Wildcard,
        // RabbitMQ's documentation has the second spelling.
        Some("regex" | "regexpr") => server.syntax = Syntax::Regex,
        Some(other) => {
            keys.error(&key("scope_pattern_syntax"), format!("expected wildcard or regex, found {other:?}"))
        }
    }
    let claims = keys.take_list(&key("preferred_username_claims"));
    if !claims.is_empty() {
        server.username_claims = claims;
    }
    let aliases = aliases(keys, &key("scope_aliases"));
    // An empty value stands for an empty map in advanced.config, which overrides the top-level aliases.
    let whole = keys.take(&key("scope_aliases"));
    if whole.as_ref().is_some_and(|value| !value.is_empty()) {
        keys.error(
            &key("scope_aliases"),
            "expected a map of aliases, or keys of the form scope_aliases.ALIAS",
        );
    }
    if whole.is_some() || !aliases.is_empty() {
        server.aliases = aliases;
    }
}

/// Reads `PARENT.ALIAS = SCOPES`, and pairs of `PARENT.N.alias` and `PARENT.N.scope`.
fn aliases(keys: &mut Keys, parent: &str) -> BTreeMap<String, Vec<String>> {
    let entries: BTreeMap<_, _> = keys.take_below(parent).into_iter().collect();
    let mut aliases = BTreeMap::new();
    for (name, value) in &entries {
        let Some((index, "alias" | "scope")) = name.rsplit_once('.') else {
            aliases.entry(name.clone()).or_insert_with(|| words(value));
            continue;
        };
        match (entries.get(&format!("{index}.alias")), entries.get(&format!("{index}.scope"))) {
            (Some(alias), Some(scopes)) => drop(aliases.insert(alias.clone(), words(scopes))),
            _ => {
                keys.warn(&format!("{parent}.{name}"), "has no effect unless both .alias and .scope are set")
            }
        }
    }
    aliases
}

/// The top-level settings that apply to every provider.
struct Shared {
    refresh_interval: Duration,
    plain_http: PlainHttp,
    verify_issuer: Option<bool>,
    accepted_issuers: Vec<String>,
}

struct Providers {
    /// The provider that the top-level keys describe.
    root: Arc<Provider>,
    named: BTreeMap<String, Arc<Provider>>,
}

impl Providers {
    fn from_keys(keys: &mut Keys) -> Self {
        let shared = Shared {
            refresh_interval: seconds(keys, "auth_oauth2.jwks_refresh_interval_s", 1..=86_400)
                .unwrap_or(REFRESH_INTERVAL),
            plain_http: if keys.boolean(ALLOW_PLAIN_HTTP) == Some(true) {
                PlainHttp::AnyHost
            } else {
                PlainHttp::Loopback
            },
            verify_issuer: keys.boolean("auth_oauth2.verify_iss"),
            accepted_issuers: keys.take_list("auth_oauth2.accepted_issuers"),
        };
        let sections = sections(keys, "auth_oauth2.oauth_providers");
        let named = sections.into_iter().map(|(prefix, id)| (id, provider(keys, &prefix, &shared))).collect();
        Self { root: provider(keys, ROOT, &shared), named }
    }

    /// Returns the provider that the value of `key` names.
    fn named_by(&self, keys: &mut Keys, key: &str) -> Option<&Arc<Provider>> {
        let id = keys.take(key)?;
        let provider = self.named.get(&id);
        if provider.is_none() {
            keys.error(key, format!("{id:?} is not defined in auth_oauth2.oauth_providers"));
        }
        provider
    }
}

fn provider(keys: &mut Keys, prefix: &str, shared: &Shared) -> Arc<Provider> {
    let Shared { refresh_interval, plain_http, .. } = *shared;
    let key = |name| format!("{prefix}.{name}");
    // Only single sign-on in the management UI uses these.
    for name in ["authorization_endpoint", "token_endpoint", "end_session_endpoint"] {
        url(keys, &key(name), plain_http);
    }
    let [jwks_uri, jwks_url, issuer] =
        ["jwks_uri", "jwks_url", "issuer"].map(|name| url(keys, &key(name), plain_http));
    let discovery = discovery_url(keys, prefix, issuer.as_ref());
    let location = jwks_uri.or(jwks_url).map(Location::Jwks).or(discovery.map(Location::Discovery));
    keys.rename(&key("https.peer_verification"), &key("https.verify"));
    let tls = ClientTls::from_keys(keys, &key("https"));
    let discovered = DiscoveredIssuer::default();
    Arc::new(Provider {
        issuers: accepted_issuers(keys, prefix, issuer.as_ref(), &discovered, shared),
        algorithms: algorithms(keys, &key("algorithms")),
        default_key: keys.take(&key("default_key")),
        static_keys: static_keys(keys, &key("signing_keys")),
        jwks: location.map(|location| {
            KeyCache::new(Box::new(Endpoint::new(location, &tls, plain_http, discovered)), refresh_interval)
        }),
    })
}

fn accepted_issuers(
    keys: &mut Keys,
    prefix: &str,
    issuer: Option<&Uri>,
    discovered: &DiscoveredIssuer,
    shared: &Shared,
) -> Issuers {
    let verify = keys.boolean(&format!("{prefix}.verify_iss")).or(shared.verify_issuer);
    let lists = [keys.take_list(&format!("{prefix}.accepted_issuers")), shared.accepted_issuers.clone()];
    match (lists.into_iter().find(|list| !list.is_empty()), issuer, verify) {
        (Some(listed), _, _) => Issuers::Listed(listed),
        (None, _, Some(false)) | (None, None, None) => Issuers::Any,
        (None, None, Some(true)) => Issuers::Listed(Vec::new()),
        (None, Some(issuer), None | Some(true)) => Issuers::Configured {
            issuer: issuer.to_string(),
            discovered: Arc::clone(discovered),
            is_required: verify.is_some(),
        },
    }
}

fn discovery_url(keys: &mut Keys, prefix: &str, issuer: Option<&Uri>) -> Option<Uri> {
    let path_key = format!("{prefix}.discovery_endpoint_path");
    let path = keys.take(&path_key);
    let path = path.as_deref().unwrap_or(".well-known/openid-configuration").trim_start_matches('/');
    let parameters = keys.take_below(&format!("{prefix}.discovery_endpoint_params"));
    let issuer = issuer?;
    let mut query = form_urlencoded::Serializer::for_suffix(issuer.query().unwrap_or_default().to_owned(), 0);
    let query = query.extend_pairs(parameters).finish();
    let separator = if query.is_empty() { "" } else { "?" };
    let url = format!(
        "{}://{}{}/{path}{separator}{query}",
        issuer.scheme_str()?,
        issuer.authority()?,
        issuer.path().trim_end_matches('/')
    );
    url.parse().map_err(|_| keys.error(&path_key, "is not a valid URL path")).ok()
}

fn url(keys: &mut Keys, key: &str, plain_http: PlainHttp) -> Option<Uri> {
    let url = discovery::parse_url(&keys.take(key)?, plain_http);
    if url.is_none() {
        keys.error(
            key,
            format!("expected an https:// URL; http:// needs a loopback host or {ALLOW_PLAIN_HTTP} = true"),
        );
    }
    url
}

fn algorithms(keys: &mut Keys, parent: &str) -> Option<Vec<Algorithm>> {
    let names = keys.take_list(parent);
    let supported: Vec<_> = names.iter().filter_map(|name| name.parse().ok()).collect();
    for name in names.iter().filter(|name| name.parse::<Algorithm>().is_err()) {
        let problem =
            format!("{name:?} is not one of RS, PS or HS with 256, 384 or 512, ES256, ES384 and EdDSA");
        if supported.is_empty() {
            keys.error(parent, problem);
        } else {
            keys.warn(parent, problem);
        }
    }
    (!names.is_empty()).then_some(supported)
}

fn static_keys(keys: &mut Keys, parent: &str) -> KeySet {
    let mut set = KeySet::new();
    for (id, value) in keys.take_below(parent) {
        // The value is never quoted, because it may be a shared secret.
        let is_inline = value.contains("-----BEGIN ") || value.trim_start().starts_with('{');
        let text = if is_inline { Ok(value) } else { std::fs::read_to_string(value) };
        match text.map(|text| SigningKey::parse(&text)) {
            Ok(Ok(key)) => drop(set.insert(Some(id), Arc::new([Ok(key)]))),
            Ok(Err(problem)) => keys.error(&format!("{parent}.{id}"), problem.to_string()),
            Err(error) => {
                keys.error(&format!("{parent}.{id}"), format!("failed to read the key file: {error}"))
            }
        }
    }
    set
}

fn seconds(keys: &mut Keys, key: &str, range: RangeInclusive<u64>) -> Option<Duration> {
    let expected = format!("a number of seconds from {} to {}", range.start(), range.end());
    let seconds = keys.parse(key, &expected)?;
    if !range.contains(&seconds) {
        keys.error(key, format!("expected {expected}, found {seconds}"));
        return None;
    }
    Some(Duration::from_secs(seconds))
}

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}
