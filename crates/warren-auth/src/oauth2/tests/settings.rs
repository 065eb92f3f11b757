use serde_json::{Value, json};

use super::{SECRET, hs256, jwt, origin, secret_jwk};
use crate::backend::{Account, Backend, Login};
use crate::check::Refusal;
use crate::keys::Keys;
use crate::oauth2::OAuth2Backend;

/// Reads lines of `KEY = VALUE` below `auth_oauth2`. `KEY_A` and `KEY_B` stand for shared secrets.
fn read(text: &str) -> (Option<OAuth2Backend>, Keys) {
    let text = text.replace("KEY_A", &secret_jwk(SECRET)).replace("KEY_B", &secret_jwk("b"));
    let pairs = text.lines().filter_map(|line| line.split_once('='));
    let mut keys: Keys =
        pairs.map(|(key, value)| (format!("auth_oauth2.{}", key.trim()), value.trim())).collect();
    (OAuth2Backend::from_keys(&mut keys), keys)
}

fn backend(text: &str) -> OAuth2Backend {
    let (backend, keys) = read(text);
    assert_eq!((keys.remaining(), keys.errors, keys.warnings), (vec![], vec![], vec![]));
    backend.unwrap()
}

async fn log_in(backend: &OAuth2Backend, secret: &str, claims: Value) -> Result<Account, Refusal> {
    let token = jwt(&json!({"alg": "HS256"}), &claims, hs256(secret));
    backend.authenticate(Login { user: "", password: Some(token.as_bytes()), origin: &origin() }).await
}

#[tokio::test]
async fn resource_servers_inherit_settings_and_trust_only_their_own_provider() {
    let backend = backend(
        "resource_server_id = root
         require_exp = false
         scope_prefix =
         additional_scopes_key = roles
         scope_aliases.admin = tag:a tag:b
         preferred_username_claims.2 = first
         preferred_username_claims.10 = second
         signing_keys.key.1 = KEY_A
         default_key = key.1
         resource_servers.child.scope_aliases.1.alias = api://admin
         resource_servers.child.scope_aliases.1.scope = tag:c
         resource_servers.2.id = api://other
         resource_servers.2.oauth_provider_id = idp.example
         oauth_providers.1.id = idp.example
         oauth_providers.1.signing_keys.k = KEY_B
         oauth_providers.1.default_key = k",
    );
    let cases = [
        ("root", SECRET, Some("a b")),
        ("child", SECRET, Some("c")),
        ("api://other", "b", Some("a b")),
        ("api://other", SECRET, None),
        ("root", "b", None),
        ("2", "b", None),
    ];
    for (audience, secret, expected) in cases {
        let claims = json!({"aud": audience, "roles": "admin api://admin", "first": "1", "second": "2"});
        let account = log_in(&backend, secret, claims).await.ok();
        let found = account.map(|account| (account.name, account.tags.join(" ")));
        assert_eq!(found, expected.map(|tags| ("1".to_owned(), tags.to_owned())), "{audience}");
    }
}

#[tokio::test]
async fn the_algorithms_of_the_default_provider_restrict_its_tokens() {
    for (algorithm, accepted) in [("HS256", true), ("HS512", false)] {
        let backend = backend(&format!(
            "resource_server_id = mq
             default_oauth_provider = idp
             oauth_providers.idp.signing_keys.k = KEY_A
             oauth_providers.idp.default_key = k
             oauth_providers.idp.algorithms.1 = {algorithm}"
        ));
        assert_eq!(log_in(&backend, SECRET, json!({"aud": "mq", "exp": 1e11})).await.is_ok(), accepted);
    }
}

#[tokio::test]
async fn authorization_needs_the_token_and_adds_no_tags() {
    let backend = backend("resource_server_id = mq\nsigning_keys.k = KEY_A");
    let claims = json!({"aud": "mq", "exp": 1e11, "sub": "s", "scope": "mq.tag:administrator"});
    let (token, origin) = (jwt(&json!({"alg": "HS256", "kid": "k"}), &claims, hs256(SECRET)), origin());
    let login = Login { user: "bob", password: Some(token.as_bytes()), origin: &origin };
    let account = backend.authorize("bob", login).await.unwrap();
    assert_eq!((account.name.as_str(), account.tags.len(), account.expires_at.is_some()), ("bob", 0, true));
    assert!(backend.authorize("bob", Login { password: None, ..login }).await.is_err());
}

#[test]
fn all_of_rabbitmqs_provider_keys_are_taken() {
    let provider = "issuer = https://localhost/realm/
        jwks_uri = https://localhost/keys
        token_endpoint = https://localhost/token
        authorization_endpoint = https://localhost/authorize
        end_session_endpoint = https://localhost/logout
        discovery_endpoint_path = /.well-known/other
        discovery_endpoint_params.appid = a b
        https.verify = verify_none
        https.depth = 3
        https.hostname_verification = wildcard
        https.crl_check = false";
    let named: Vec<_> = provider.lines().map(|line| format!("oauth_providers.p.{}", line.trim())).collect();
    backend(&format!(
        "resource_server_id = mq
         jwks_url = https://localhost/keys
         https.peer_verification = verify_peer
         https.fail_if_no_peer_cert = true
         {provider}
         {}",
        named.join("\n")
    ));
}

#[test]
fn an_invalid_setting_is_reported_by_its_key() {
    let cases = [
        ("resource_server_id =", "resource_server_id"),
        ("issuer = http://localhost.test", "issuer"),
        ("jwks_uri = http://localhost@idp.test/keys", "jwks_uri"),
        ("verify_iss = true", "verify_iss"),
        ("jwks_uri = localhost/keys", "jwks_uri"),
        ("issuer = https://localhost\ndiscovery_endpoint_path = a b", "discovery_endpoint_path"),
        ("verify_aud = no", "verify_aud"),
        ("leeway_s = 301", "leeway_s"),
        ("jwks_refresh_interval_s = 0", "jwks_refresh_interval_s"),
        ("scope_pattern_syntax = glob", "scope_pattern_syntax"),
        ("algorithms.1 = none", "algorithms"),
        ("signing_keys.k = /nonexistent/secret", "signing_keys.k"),
        (r#"signing_keys.k = {"kty": "x", "value": "secret"}"#, "signing_keys.k"),
        ("default_oauth_provider = missing", "default_oauth_provider"),
        ("resource_servers.a.oauth_provider_id = missing", "resource_servers.a.oauth_provider_id"),
        ("resource_servers.a.id = x\nresource_servers.b.id = x", "resource_servers.b.id"),
    ];
    for (line, key) in cases {
        let errors = read(&format!("resource_server_id = mq\n{line}")).1.errors;
        assert_eq!(
            Vec::from_iter(errors.iter().map(|error| error.key.clone())),
            [format!("auth_oauth2.{key}")]
        );
        assert!(!errors[0].problem.contains("secret"), "{line}");
    }
}

#[test]
fn plain_http_needs_a_loopback_host_or_the_opt_in() {
    for rest in ["localhost:8080", "127.0.0.2", "[::1]:8080", "idp.test\nallow_plain_http = true"] {
        backend(&format!(
            "resource_server_id = mq\noauth_providers.p.issuer = http://{rest}\ndefault_oauth_provider = p"
        ));
    }
}

#[tokio::test]
async fn a_configured_issuer_is_checked_unless_that_is_disabled() {
    for (setting, expected) in [
        ("", [true, false, true]),
        ("verify_iss = false", [true, true, true]),
        ("verify_iss = true", [true, false, false]),
        ("oauth_providers.p.verify_iss = true", [true, false, false]),
        ("accepted_issuers.1 = other", [false, true, false]),
        ("oauth_providers.p.accepted_issuers.1 = other", [false, true, false]),
    ] {
        let backend = backend(&format!(
            "resource_server_id = mq
             default_oauth_provider = p
             oauth_providers.p.issuer = https://localhost
             oauth_providers.p.signing_keys.k = KEY_A
             oauth_providers.p.default_key = k
             {setting}"
        ));
        for (issuer, expected) in [Some("https://localhost"), Some("other"), None].into_iter().zip(expected) {
            let claims = json!({"aud": "mq", "exp": 1e11, "iss": issuer});
            assert_eq!(log_in(&backend, SECRET, claims).await.is_ok(), expected, "{setting}: {issuer:?}");
        }
    }
}
