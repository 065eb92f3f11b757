//! Finds the key for a token among a provider's configured and published keys.

use std::sync::Arc;

use jsonwebtoken::Algorithm;

use super::issuer::Issuers;
use super::key_cache::KeyCache;
use super::signing_key::{Candidates, KeySet};
use super::token::{InvalidToken, Token};
use crate::check::Refusal;

/// An issuer of tokens.
pub(super) struct Provider {
    pub(super) issuers: Issuers,
    /// `None` allows every algorithm that fits the key.
    pub(super) algorithms: Option<Vec<Algorithm>>,
    /// The key ID for tokens without one.
    pub(super) default_key: Option<String>,
    pub(super) static_keys: KeySet,
    pub(super) jwks: Option<Arc<KeyCache>>,
}

impl Provider {
    /// Verifies the token's issuer and signature. This waits only if the key is unknown. Cancel safe.
    pub(super) async fn verify(&self, token: &Token<'_>) -> Result<(), Refusal> {
        self.verify_signature(token).await?;
        // The discovery document, which may name the issuer, is fetched together with the keys.
        Ok(self.issuers.check(token.claims.get("iss"))?)
    }

    async fn verify_signature(&self, token: &Token<'_>) -> Result<(), Refusal> {
        if self.algorithms.as_ref().is_some_and(|allowed| !allowed.contains(&token.algorithm)) {
            return Err(InvalidToken::ForbiddenAlgorithm(token.algorithm).into());
        }
        let id = token.key_id.clone().or_else(|| self.default_key.clone());
        match (self.keys(&id).await?, id) {
            (Some(keys), id) => token.verify(&keys).map_err(|refusal| {
                if let Some(jwks) = &self.jwks {
                    jwks.check_for_replacement(&id);
                }
                refusal.into()
            }),
            (None, Some(id)) => {
                let id: String = id.chars().take(64).collect();
                Err(Refusal::Denied(format!("the token's signing key {id:?} is unknown")))
            }
            (None, None) => {
                Err(Refusal::Denied("the token has no kid, and default_key is not set".to_owned()))
            }
        }
    }

    async fn keys(&self, id: &Option<String>) -> Result<Option<Candidates>, Refusal> {
        // As in RabbitMQ, a published key overrides a configured one with the same ID.
        let published = self.jwks.as_ref().and_then(|jwks| jwks.cached(id));
        match (published.or_else(|| self.static_keys.get(id).cloned()), &self.jwks) {
            (None, Some(jwks)) => jwks
                .fetch(id)
                .await
                .map_err(|error| Refusal::Fault(format!("failed to fetch signing keys: {error}"))),
            (known, _) => Ok(known),
        }
    }
}
