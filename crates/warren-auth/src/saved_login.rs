//! Lets a shovel or federation link ask its owner's backends after the owner's login has ended.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::backend::{Origin, Rules};
use crate::backends::{Backends, Chain};
use crate::chain::{Entry, Identity, Source};
use crate::check::{Check, Refusal, Wildcards};

/// The arguments of a user's permission checks. It has no secret, and its JSON form is stored and exported.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedLogin {
    user: String,
    tags: Vec<String>,
    address: IpAddr,
    /// The user's account in each backend that decides without the user's password or token.
    accounts: BTreeMap<String, String>,
}

impl SavedLogin {
    /// Saves a login to the HTTP API. Returns `None` if every backend needs the user's password or token.
    #[must_use]
    pub fn new(identity: &Identity, origin: &Origin) -> Option<Self> {
        let mut accounts = BTreeMap::new();
        for (member, rules) in &identity.authorizers {
            let account = match rules {
                Rules::Internal => Some(identity.name.as_str()),
                Rules::Local(_) => None,
                Rules::Remote(rules) => rules.account(),
            };
            accounts.extend(account.map(|account| (member.name.to_owned(), account.to_owned())));
        }
        let (user, tags) = (identity.name.clone(), identity.tags.clone());
        (!accounts.is_empty()).then_some(Self { user, tags, address: origin.address, accounts })
    }

    /// Returns the tags that the user had.
    #[must_use]
    pub fn tags(&self) -> &[String] {
        &self.tags
    }

    /// Restores the login without any request. Returns `None` if one of its backends is no longer configured for that.
    #[must_use]
    pub fn resume(&self, backends: &Backends) -> Option<(Identity, Origin)> {
        let mut authorizers = Vec::new();
        for (backend, account) in &self.accounts {
            let member = backends.members(Chain::Http).find(|member| member.name == backend.as_str())?;
            let rules = match &member.source {
                Source::Internal | Source::InternalLoopback => Rules::Internal,
                Source::External(backend) => Rules::Remote(backend.resume(&self.user, account)?),
            };
            authorizers.push((member.clone(), rules));
        }
        let entry = Entry { authentication: authorizers.first()?.0.clone(), authorization: Vec::new() };
        let identity = Identity {
            name: self.user.clone(),
            tags: self.tags.clone(),
            subject: None,
            expires_at: None,
            authorizers,
            is_internal: false,
            has_token: false,
            entry: Arc::new(entry),
        };
        Some((identity, self.address.into()))
    }

    /// Returns whether a granted check may be extended to all values of `wildcards`. Each backend must either be part
    /// of the saved login, so that it decides each value later, or allow them all.
    ///
    /// # Errors
    /// Returns a backend's fault.
    pub async fn may_extend(
        identity: &Identity,
        origin: &Origin,
        check: &Check<'_>,
        wildcards: Wildcards,
    ) -> Result<bool, Refusal> {
        for (_, rules) in &identity.authorizers {
            let is_safe = match rules {
                Rules::Internal => true,
                Rules::Local(rules) => rules.allows_all(check, wildcards),
                Rules::Remote(rules) => {
                    rules.account().is_some() || rules.allows_all(check, wildcards, origin).await?
                }
            };
            if !is_safe {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
