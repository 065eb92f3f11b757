//! Reads the keys that verify tokens from JWKs, JWK sets and PEM text.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey};
use serde_json::Value;
use x509_parser::oid_registry::{OID_KEY_TYPE_EC_PUBLIC_KEY, OID_PKCS1_RSAENCRYPTION, OID_SIG_ED25519};
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo, X509Certificate};
use x509_parser::public_key::RSAPublicKey;

/// Bounds the signature checks that one token can cause.
const KEYS_PER_ID_MAX: usize = 8;

/// A public key or a shared secret, with the algorithms that fit its type.
#[derive(Clone)]
pub(super) struct SigningKey {
    material: DecodingKey,
    algorithms: &'static [Algorithm],
}

/// Why a key cannot verify tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidKey {
    #[error("the key is malformed")]
    Malformed,
    #[error("no PEM block of type PUBLIC KEY, RSA PUBLIC KEY or CERTIFICATE was found")]
    NoPublicKey,
    #[error("the key type is not one of RSA, P-256, P-384, Ed25519 and HMAC")]
    UnsupportedType,
    #[error("an RSA key must have 2048 to 8192 bits")]
    RsaSize,
    #[error("the key is not meant for signatures")]
    NotForSignatures,
}

/// The keys that share an ID. Unusable keys are kept, so that a refusal can name the cause.
pub(super) type Candidates = Arc<[Result<SigningKey, InvalidKey>]>;

/// Keys by ID. Keys without an ID verify tokens without one.
pub(super) type KeySet = BTreeMap<Option<String>, Candidates>;

/// Parses a JWKS. An empty one is an error, so that a faulty provider does not revoke every key.
pub(super) fn parse_jwks(json: &[u8]) -> Result<KeySet, &'static str> {
    let document: Value = serde_json::from_slice(json).map_err(|_| "the JWKS is not valid JSON")?;
    let mut keys = BTreeMap::<_, Vec<_>>::new();
    for jwk in document.get("keys").and_then(Value::as_array).into_iter().flatten().filter(|v| v.is_object())
    {
        let same_id = keys.entry(jwk.get("kid").and_then(Value::as_str).map(str::to_owned)).or_default();
        if same_id.len() < KEYS_PER_ID_MAX {
            same_id.push(SigningKey::from_jwk(jwk));
        }
    }
    if keys.is_empty() {
        return Err("the JWKS contains no keys");
    }
    Ok(keys.into_iter().map(|(id, keys)| (id, keys.into())).collect())
}

impl SigningKey {
    /// Parses a JWK in JSON, or the first public key or certificate in PEM text.
    pub(super) fn parse(text: &str) -> Result<Self, InvalidKey> {
        if text.trim_start().starts_with('{') {
            return Self::from_jwk(&serde_json::from_str(text).map_err(|_| InvalidKey::Malformed)?);
        }
        for block in text.split("-----BEGIN ").skip(1) {
            let mut parts = block.split("-----");
            let (label, body) = (parts.next(), parts.next().unwrap_or_default());
            let read = match label {
                Some("PUBLIC KEY") => |der: &[u8]| Self::from_spki(&from_der(der)?),
                Some("RSA PUBLIC KEY") => Self::from_pkcs1,
                Some("CERTIFICATE") => {
                    |der: &[u8]| Self::from_spki(from_der::<X509Certificate>(der)?.public_key())
                }
                _ => continue,
            };
            return read(&decode_base64(body)?);
        }
        Err(InvalidKey::NoPublicKey)
    }

    pub(super) fn supports(&self, algorithm: Algorithm) -> bool {
        self.algorithms.contains(&algorithm)
    }

    pub(super) fn material(&self) -> &DecodingKey {
        &self.material
    }

    /// As in RabbitMQ, `kty` determines the algorithms and `alg` is ignored. Entra ID omits `alg`, and UAA uses
    /// nonstandard names.
    fn from_jwk(jwk: &Value) -> Result<Self, InvalidKey> {
        let text = |name| jwk.get(name).and_then(Value::as_str).ok_or(InvalidKey::Malformed);
        let bytes = |name| decode_base64(text(name)?);
        let point = |size: usize| {
            let mut point = vec![4];
            for coordinate in [bytes("x")?, bytes("y")?] {
                // Some libraries drop a coordinate's leading zeros, and others add a sign byte.
                let digits = without_leading_zeros(&coordinate);
                point.extend(std::iter::repeat_n(
                    0,
                    size.checked_sub(digits.len()).ok_or(InvalidKey::Malformed)?,
                ));
                point.extend(digits);
            }
            Self::ecdsa(&point)
        };
        if text("use") == Ok("enc") {
            return Err(InvalidKey::NotForSignatures);
        }
        match (text("kty")?, text("crv")) {
            ("RSA", _) => Self::rsa(&bytes("n")?, &bytes("e")?),
            ("EC", Ok("P-256")) => point(32),
            ("EC", Ok("P-384")) => point(48),
            ("OKP", Ok("Ed25519")) => Self::ed25519(&bytes("x")?),
            ("oct", _) => Self::hmac(&bytes("k")?),
            // UAA's form of a shared secret.
            ("MAC", _) => Self::hmac(text("value")?.as_bytes()),
            _ => Err(InvalidKey::UnsupportedType),
        }
    }

    fn from_spki(info: &SubjectPublicKeyInfo<'_>) -> Result<Self, InvalidKey> {
        let (kind, key) = (&info.algorithm.algorithm, &*info.subject_public_key.data);
        let curve = info.algorithm.parameters.as_ref().and_then(|curve| curve.as_oid().ok());
        // These are P-256 and P-384. Other curves have points of the same lengths.
        let is_supported_curve =
            curve.is_some_and(|oid| matches!(&*oid.to_id_string(), "1.2.840.10045.3.1.7" | "1.3.132.0.34"));
        if *kind == OID_PKCS1_RSAENCRYPTION {
            Self::from_pkcs1(key)
        } else if *kind == OID_KEY_TYPE_EC_PUBLIC_KEY && is_supported_curve {
            Self::ecdsa(key)
        } else if *kind == OID_SIG_ED25519 {
            Self::ed25519(key)
        } else {
            Err(InvalidKey::UnsupportedType)
        }
    }

    fn from_pkcs1(der: &[u8]) -> Result<Self, InvalidKey> {
        let key: RSAPublicKey<'_> = from_der(der)?;
        Self::rsa(key.modulus, key.exponent)
    }

    fn rsa(modulus: &[u8], exponent: &[u8]) -> Result<Self, InvalidKey> {
        let modulus = without_leading_zeros(modulus);
        if !(256..=1024).contains(&modulus.len()) {
            return Err(InvalidKey::RsaSize);
        }
        let material = DecodingKey::from_rsa_raw_components(modulus, without_leading_zeros(exponent));
        Ok(Self { material, algorithms: AlgorithmFamily::Rsa.algorithms() })
    }

    /// Takes an uncompressed point.
    fn ecdsa(point: &[u8]) -> Result<Self, InvalidKey> {
        let algorithms = match point.len() {
            65 => &[Algorithm::ES256],
            97 => &[Algorithm::ES384],
            _ => return Err(InvalidKey::Malformed),
        };
        Ok(Self { material: DecodingKey::from_ec_der(point), algorithms })
    }

    fn ed25519(key: &[u8]) -> Result<Self, InvalidKey> {
        if key.len() != 32 {
            return Err(InvalidKey::Malformed);
        }
        Ok(Self { material: DecodingKey::from_ed_der(key), algorithms: &[Algorithm::EdDSA] })
    }

    fn hmac(secret: &[u8]) -> Result<Self, InvalidKey> {
        let material = DecodingKey::from_secret(secret).map_err(|_| InvalidKey::Malformed)?;
        Ok(Self { material, algorithms: AlgorithmFamily::Hmac.algorithms() })
    }
}

fn from_der<'a, T: FromDer<'a, x509_parser::error::X509Error>>(der: &'a [u8]) -> Result<T, InvalidKey> {
    T::from_der(der).map(|(_, value)| value).map_err(|_| InvalidKey::Malformed)
}

/// Accepts both alphabets, with or without padding, because providers use all of these forms.
fn decode_base64(text: &str) -> Result<Vec<u8>, InvalidKey> {
    let digits: String = text.split_whitespace().collect();
    let digits = digits.trim_end_matches('=').replace('-', "+").replace('_', "/");
    STANDARD_NO_PAD.decode(digits).map_err(|_| InvalidKey::Malformed)
}

fn without_leading_zeros(mut number: &[u8]) -> &[u8] {
    while let [0, rest @ ..] = number {
        number = rest;
    }
    number
}
