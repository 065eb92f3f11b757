//! The OAuth 2.0 backend. The client's password is a JWT, whose claims name the user and grant permissions.
//!
//! Tokens are verified locally. The only requests to a provider are for its discovery document and its keys.

mod config;
mod crypto;
mod discovery;
pub mod fuzz;
mod issuer;
mod key_cache;
mod pattern;
mod provider;
mod resource_server;
mod rich_authorization;
mod scopes;
mod signing_key;
#[cfg(test)]
mod tests;
mod token;

use std::sync::Arc;
use std::time::SystemTime;

use async_trait::async_trait;

use self::provider::Provider;
use self::resource_server::ResourceServer;
use self::token::{InvalidToken, Token};
use crate::backend::{Account, Backend, Login};
use crate::check::Refusal;
use crate::keys::Keys;

pub(crate) struct OAuth2Backend {
    /// Each audience, with the provider whose keys sign its tokens.
    servers: Vec<(ResourceServer, Arc<Provider>)>,
}

impl OAuth2Backend {
    /// Reads `auth_oauth2.*`.
    pub(crate) fn from_keys(keys: &mut Keys) -> Option<Self> {
        let servers = config::resource_servers(keys);
        (!servers.is_empty()).then_some(Self { servers })
    }
}

#[async_trait]
impl Backend for OAuth2Backend {
    async fn authenticate(&self, login: Login<'_>) -> Result<Account, Refusal> {
        let password =
            login.password.ok_or_else(|| Refusal::Denied("the client sent no token".to_owned()))?;
        let token = Token::parse(password)?;
        let (server, provider) = ResourceServer::select(&self.servers, &token.claims)?;
        // An expired token often has a retired key, which is not worth a request to the provider.
        server.expiry(&token.claims, SystemTime::now())?;
        provider.verify(&token).await?;
        Ok(server.account(&token.claims, SystemTime::now())?)
    }

    /// As in RabbitMQ, the password must be a valid token here too, and it contributes permissions but no tags.
    async fn authorize(&self, user: &str, login: Login<'_>) -> Result<Account, Refusal> {
        Ok(Account { name: user.to_owned(), tags: Vec::new(), ..self.authenticate(login).await? })
    }
}

impl From<InvalidToken> for Refusal {
    fn from(problem: InvalidToken) -> Self {
        Self::Denied(problem.to_string())
    }
}
