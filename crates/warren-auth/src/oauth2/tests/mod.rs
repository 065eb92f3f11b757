//! Tests without a network. `tests/features/auth` covers discovery, HTTPS, RSA keys and PEM files.

mod claims;
mod key_cache;
mod scopes;
mod settings;
mod signatures;

use std::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use serde_json::{Value, json};

use super::token::Claims;
use crate::backend::Origin;

const SECRET: &str = "0123456789abcdef0123456789abcdef";

fn object(value: Value) -> Claims {
    serde_json::from_value(value).unwrap()
}

fn origin() -> Origin {
    IpAddr::from([127, 0, 0, 1]).into()
}

fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

fn secret_jwk(secret: &str) -> String {
    json!({"kty": "oct", "k": encode(secret)}).to_string()
}

fn jwt<S: AsRef<[u8]>>(header: &Value, claims: &Value, sign: impl Fn(&[u8]) -> S) -> String {
    let signed = format!("{}.{}", encode(header.to_string()), encode(claims.to_string()));
    format!("{signed}.{}", encode(sign(signed.as_bytes())))
}

fn hs256(secret: impl AsRef<[u8]>) -> impl Fn(&[u8]) -> hmac::Tag {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_ref());
    move |message| hmac::sign(&key, message)
}
