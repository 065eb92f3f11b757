//! Fuzzes the parsers of the OAuth 2.0 backend: tokens, signing keys, and the claims and scopes of a token.
#![allow(clippy::panic, reason = "a panic reports a failure")]

use std::net::IpAddr;
use std::time::{Duration, UNIX_EPOCH};

use warren_auth::{Check, Permission, ResourceKind, Rules, oauth2_fuzz};

use crate::mutate::Rng;

const KEY: &str = r#"{"kty": "MAC", "value": "0123456789abcdef0123456789abcdef"}"#;
const TOKEN: &str = concat!(
    "eyJhbGciOiJIUzI1NiIsImtpZCI6ImsiLCJ0eXAiOiJKV1QifQ",
    ".eyJzdWIiOiJhIiwiYXVkIjpbIm1xIl0sImV4cCI6MX0",
    ".t0lK_SBZLl1Hza0LcAUEXoOFBarOE8ltLqXH7cvNA7Y"
);

/// Returns a token with a valid signature.
#[must_use]
pub fn token_seeds() -> Vec<Vec<u8>> {
    vec![TOKEN.into()]
}

/// Checks that no modified token is accepted.
pub fn token(bytes: &[u8], _: &mut Rng) {
    assert_eq!(oauth2_fuzz::verify(bytes, KEY), bytes == TOKEN.as_bytes());
}

/// Returns public keys, a certificate, a JWK and a JWKS.
#[must_use]
pub fn key_seeds() -> Vec<Vec<u8>> {
    include_str!("oauth2_keys.txt").split("\n\n").map(Vec::from).collect()
}

/// Checks that no key, however malformed, accepts a made-up signature.
pub fn key(bytes: &[u8], _: &mut Rng) {
    assert!(!oauth2_fuzz::accepts_forgery(&String::from_utf8_lossy(bytes)));
}

/// Returns payloads that use every source of scopes, and both pattern syntaxes.
#[must_use]
pub fn claims_seeds() -> Vec<Vec<u8>> {
    [
        r#"{"aud":"mq","exp":2000,"sub":"é*","scope":"mq.write:%2F/a*{sub}*{vhost}/k+* mq.tag:management"}"#,
        r#"{"aud":"mq","exp":2e3,"sub":"a","scope":["mq.write:[^a]/(?!b)(a|{sub}){1,2}.+/k{vhost}?"]}"#,
        r#"{"aud":["mq"],"exp":2000.5,"roles":{"mq":"write:*/*"},"realm":[{"roles":["reader"]}]}"#,
        r#"{"aud":"mq","exp":2000,"authorization_details":[{"type":"mq","actions":["write"],
            "locations":"cluster:m*/vhost:%2F/exchange:a*/routing-key:k"}]}"#,
    ]
    .map(Vec::from)
    .to_vec()
}

/// Checks that an account has not expired, and that access to a topic implies access to its exchange and vhost.
pub fn claims(bytes: &[u8], _: &mut Rng) {
    let (now, origin) = (UNIX_EPOCH + Duration::from_secs(1000), IpAddr::from([127, 0, 0, 1]).into());
    for account in [false, true].into_iter().filter_map(|regex| oauth2_fuzz::account(bytes, regex, now)) {
        assert!(account.expires_at > Some(now));
        let Rules::Local(rules) = account.rules else { panic!("a token's rules are local") };
        let granted = [
            Check::topic("/", Permission::Write, "aé*/", "k"),
            Check::resource("/", Permission::Write, ResourceKind::Exchange, "aé*/"),
            Check::vhost("/"),
        ]
        .map(|check| rules.check(&check, &origin).is_ok());
        assert!(granted.is_sorted(), "{granted:?}");
    }
}
