//! Parses a JWT and verifies its signature. `resource_server` interprets the claims.

use jsonwebtoken::Algorithm;
use jsonwebtoken::errors::ErrorKind;

use super::crypto;
use super::signing_key::{InvalidKey, SigningKey};

/// Bounds the JSON that is parsed for a client before it has authenticated.
pub(super) const TOKEN_MAX_BYTES: usize = 128 * 1024;

/// A token's payload.
pub(super) type Claims = serde_json::Map<String, serde_json::Value>;

/// Why a token was refused. The texts are logged, so they do not quote the token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidToken {
    #[error("the password is not a JWT")]
    NotJwt,
    #[error("the token is longer than {TOKEN_MAX_BYTES} bytes")]
    TooLong,
    #[error("the token is unsigned, or its header has an unsupported algorithm or extension")]
    UnsupportedHeader,
    #[error("the token's aud claim contains no configured resource server ID")]
    UnknownAudience,
    #[error("the token's aud claim matches more than one resource server")]
    AmbiguousAudience,
    #[error("the token has no exp claim, and auth_oauth2.require_exp is true")]
    NoExpiry,
    #[error("the token's exp claim is not a number")]
    InvalidExpiry,
    #[error("the token expired {0} s ago")]
    Expired(u64),
    #[error("the token's nbf claim is not a number")]
    InvalidNotBefore,
    #[error("the token is not valid for another {0} s (nbf)")]
    NotYetValid(u64),
    #[error(
        "the token's issuer (iss) is {found}, but this node expects {expected}; if the provider has several \
         names, list them in auth_oauth2.accepted_issuers (see docs/reference/upgrading.md, section 0.5.0)"
    )]
    UnknownIssuer { found: String, expected: String },
    #[error("the token is signed with {0:?}, which is not among the configured algorithms")]
    ForbiddenAlgorithm(Algorithm),
    #[error("the token is signed with {0:?}, which does not fit the type of its signing key")]
    WrongKeyType(Algorithm),
    #[error("the token's signing key cannot be used: {0}")]
    UnusableKey(InvalidKey),
    #[error("the token's signature is invalid")]
    InvalidSignature,
    #[error("the token has more than {0} scopes")]
    TooManyScopes(usize),
}

/// A well-formed token whose signature has not been verified.
pub(super) struct Token<'a> {
    pub(super) algorithm: Algorithm,
    pub(super) key_id: Option<String>,
    pub(super) claims: Claims,
    signed: &'a str,
    signature: &'a str,
}

impl<'a> Token<'a> {
    /// Parses a password. The header's `jku`, `jwk`, `x5u` and `x5c` are ignored: a token cannot supply its own key.
    pub(super) fn parse(password: &'a [u8]) -> Result<Self, InvalidToken> {
        if password.len() > TOKEN_MAX_BYTES {
            return Err(InvalidToken::TooLong);
        }
        let text = std::str::from_utf8(password).map_err(|_| InvalidToken::NotJwt)?;
        let (signed, signature) = text.rsplit_once('.').ok_or(InvalidToken::NotJwt)?;
        let header = jsonwebtoken::decode_header(text).map_err(|error| match error.kind() {
            ErrorKind::Json(error) if error.is_data() => InvalidToken::UnsupportedHeader,
            _ => InvalidToken::NotJwt,
        })?;
        if header.crit.is_some() || signature.is_empty() {
            return Err(InvalidToken::UnsupportedHeader);
        }
        let claims =
            jsonwebtoken::dangerous::insecure_decode_claims(text).map_err(|_| InvalidToken::NotJwt)?;
        Ok(Self { algorithm: header.alg, key_id: header.kid, claims, signed, signature })
    }

    /// Succeeds if one of the keys made the signature. A JWKS may list several keys with the same ID.
    pub(super) fn verify(&self, keys: &[Result<SigningKey, InvalidKey>]) -> Result<(), InvalidToken> {
        let mut refusal = InvalidToken::WrongKeyType(self.algorithm);
        for key in keys {
            match key {
                Ok(key) if !key.supports(self.algorithm) => {}
                Ok(key) if crypto::verify(self.signature, self.signed, key.material(), self.algorithm) => {
                    return Ok(());
                }
                Ok(_) => refusal = InvalidToken::InvalidSignature,
                Err(_) if refusal == InvalidToken::InvalidSignature => {}
                Err(problem) => refusal = InvalidToken::UnusableKey(*problem),
            }
        }
        Err(refusal)
    }
}
