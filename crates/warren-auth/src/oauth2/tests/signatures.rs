use jsonwebtoken::Algorithm;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair};
use serde_json::json;

use super::{SECRET, encode, hs256, jwt, secret_jwk};
use crate::oauth2::signing_key::{InvalidKey, SigningKey, parse_jwks};
use crate::oauth2::token::{InvalidToken, TOKEN_MAX_BYTES, Token};

fn verify(token: &str, key: &str) -> Result<(), InvalidToken> {
    Token::parse(token.as_bytes())?.verify(&[SigningKey::parse(key)])
}

#[test]
fn only_an_intact_signed_token_is_accepted() {
    let sign = |header| jwt(&header, &json!({"sub": "a"}), hs256(SECRET));
    let valid = sign(json!({"alg": "HS256"}));
    let (signed, signature) = valid.rsplit_once('.').unwrap();
    let header = signed.split_once('.').unwrap().0;
    let cases = [
        (valid.clone(), Ok(())),
        (sign(json!({"alg": "HS256", "typ": "at+jwt", "x5t": "abc", "ver": 2})), Ok(())),
        (String::new(), Err(InvalidToken::NotJwt)),
        ("guest".to_owned(), Err(InvalidToken::NotJwt)),
        ("pass.with.dots".to_owned(), Err(InvalidToken::NotJwt)),
        (format!("{valid}.more"), Err(InvalidToken::NotJwt)),
        (jwt(&json!({"alg": "HS256"}), &json!([1]), hs256(SECRET)), Err(InvalidToken::NotJwt)),
        ("a".repeat(TOKEN_MAX_BYTES + 1), Err(InvalidToken::TooLong)),
        (format!("{signed}."), Err(InvalidToken::UnsupportedHeader)),
        (sign(json!({"alg": "none"})), Err(InvalidToken::UnsupportedHeader)),
        (sign(json!({"alg": "HS256", "crit": ["x"], "x": 1})), Err(InvalidToken::UnsupportedHeader)),
        (sign(json!({"alg": "HS384"})), Err(InvalidToken::InvalidSignature)),
        (sign(json!({"alg": "RS256"})), Err(InvalidToken::WrongKeyType(Algorithm::RS256))),
        (format!("{signed}.{}", &signature[..40]), Err(InvalidToken::InvalidSignature)),
        (format!("{header}.{}.{signature}", encode(r#"{"sub":"b"}"#)), Err(InvalidToken::InvalidSignature)),
    ];
    for (token, expected) in cases {
        assert_eq!(verify(&token, &secret_jwk(SECRET)), expected, "{token:.200}");
    }
    assert_eq!(verify(&valid, &json!({"kty": "MAC", "value": SECRET}).to_string()), Ok(()));
    assert_eq!(verify(&valid, &secret_jwk("another")), Err(InvalidToken::InvalidSignature));
}

#[test]
fn a_public_key_is_never_used_as_a_shared_secret() {
    let pair = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap();
    let key = json!({"kty": "OKP", "crv": "Ed25519", "x": encode(pair.public_key())}).to_string();
    assert_eq!(
        verify(&jwt(&json!({"alg": "EdDSA"}), &json!({}), |message| pair.sign(message)), &key),
        Ok(())
    );
    let forged = jwt(&json!({"alg": "HS256"}), &json!({}), hs256(pair.public_key()));
    assert_eq!(verify(&forged, &key), Err(InvalidToken::WrongKeyType(Algorithm::HS256)));
}

#[test]
fn keys_of_different_types_may_share_an_id() {
    let (curve, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
    let pkcs8 = EcdsaKeyPair::generate_pkcs8(curve, &random).unwrap();
    let pair = EcdsaKeyPair::from_pkcs8(curve, pkcs8.as_ref(), &random).unwrap();
    let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
    let jwks = json!({"keys": [
        {"kid": "k", "kty": "RSA", "use": "enc"},
        {"kid": "k", "kty": "oct", "k": encode(SECRET)},
        {"kid": "k", "kty": "EC", "crv": "P-256", "x": encode([&[0], x].concat()), "y": encode(y) + "="},
    ]});
    let keys = &parse_jwks(jwks.to_string().as_bytes()).unwrap()[&Some("k".to_owned())];
    let signed =
        |algorithm| jwt(&json!({"alg": algorithm}), &json!({}), |text| pair.sign(&random, text).unwrap());
    assert_eq!(Token::parse(signed("ES256").as_bytes()).unwrap().verify(keys), Ok(()));
    assert!(Token::parse(signed("ES384").as_bytes()).unwrap().verify(keys).is_err());
}

#[test]
fn an_unusable_key_is_reported_with_its_cause() {
    let cases = [
        (json!({"kty": "RSA", "n": encode([255; 128]), "e": "AQAB"}).to_string(), InvalidKey::RsaSize),
        (json!({"kty": "RSA", "e": "AQAB"}).to_string(), InvalidKey::Malformed),
        (json!({"kty": "EC", "crv": "P-521", "x": "AA", "y": "AA"}).to_string(), InvalidKey::UnsupportedType),
        (json!({"kty": "oct", "k": ""}).to_string(), InvalidKey::Malformed),
        (json!({"kty": "oct", "k": "AAAA", "use": "enc"}).to_string(), InvalidKey::NotForSignatures),
        ("-----BEGIN PUBLIC KEY-----\nAAAA\n-----END PUBLIC KEY-----".to_owned(), InvalidKey::Malformed),
        ("-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----".to_owned(), InvalidKey::NoPublicKey),
        ("a secret".to_owned(), InvalidKey::NoPublicKey),
    ];
    for (key, expected) in cases {
        assert_eq!(SigningKey::parse(&key).err(), Some(expected), "{key}");
    }
}

#[test]
fn a_jwks_without_keys_is_an_error() {
    for json in ["<html>", "{}", r#"{"keys": []}"#, r#"{"keys": [1]}"#, r#"{"keys": {}}"#] {
        assert!(parse_jwks(json.as_bytes()).is_err(), "{json}");
    }
}
