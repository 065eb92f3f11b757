//! Entry points for the fuzzer, which cannot forge signatures to reach the code behind them.

use std::time::SystemTime;

use jsonwebtoken::AlgorithmFamily;

use super::crypto;
use super::pattern::Syntax;
use super::resource_server::ResourceServer;
use super::signing_key::{SigningKey, parse_jwks};
use super::token::Token;
use crate::backend::Account;

/// Returns whether `password` is a JWT with a valid signature by `key`, which is a JWK or PEM text.
#[must_use]
pub fn verify(password: &[u8], key: &str) -> bool {
    Token::parse(password).is_ok_and(|token| token.verify(&[SigningKey::parse(key)]).is_ok())
}

/// Reads `text` as a key and as a JWKS, and returns whether any key accepts a made-up signature.
#[must_use]
pub fn accepts_forgery(text: &str) -> bool {
    let mut keys = vec![SigningKey::parse(text)];
    keys.extend(parse_jwks(text.as_bytes()).unwrap_or_default().values().flat_map(|keys| keys.to_vec()));
    let families = [AlgorithmFamily::Hmac, AlgorithmFamily::Rsa, AlgorithmFamily::Ec, AlgorithmFamily::Ed];
    let algorithms = families.iter().flat_map(AlgorithmFamily::algorithms);
    algorithms.copied().any(|algorithm| {
        keys.iter().flatten().any(|key| crypto::verify("Zm9yZ2Vk", "message", key.material(), algorithm))
    })
}

/// Returns the account for a token's JSON payload, with every source of scopes enabled for the audience `mq`.
#[must_use]
pub fn account(payload: &[u8], regex: bool, now: SystemTime) -> Option<Account> {
    let server = ResourceServer {
        kind: Some("mq".to_owned()),
        additional_scope_paths: vec!["roles".to_owned(), "realm.roles".to_owned()],
        aliases: [("reader".to_owned(), vec!["mq.read:{vhost}/{sub}-*".to_owned()])].into(),
        syntax: if regex { Syntax::Regex } else { Syntax::Wildcard },
        ..ResourceServer::new("mq")
    };
    let claims = serde_json::from_slice(payload).ok()?;
    ResourceServer::select(&[(server, ())], &claims).ok()?.0.account(&claims, now).ok()
}
