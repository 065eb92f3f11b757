//! The LDAP backend. A login is a simple bind, and queries decide the user's tags and permissions.

mod account_status;
mod connection;
mod directory;
mod evaluate;
mod pool;
mod query;
pub mod response;
mod settings;
mod stored_login;
mod template;
#[cfg(test)]
mod tests;
mod transport;

use std::sync::Arc;

use async_trait::async_trait;
use ldap3::Scope;

use self::connection::{Credentials, describe};
use self::directory::{BIND_REFUSALS, Directory, Failure, Search, equality};
use self::evaluate::{Evaluator, Verdict};
use self::pool::{Searcher, Session};
use self::settings::{Lookup, RESOURCE_ACCESS, Settings, TOPIC_ACCESS, VHOST_ACCESS};
use self::stored_login::{StoredLogin, StoredLogins};
use self::template::Variables;
use crate::backend::{Account, Backend, Login, Origin, RemoteRules, Rules};
use crate::check::{Check, Decision, Refusal, Target, Wildcards};
use crate::keys::Keys;

pub(crate) struct LdapBackend {
    settings: Arc<Settings>,
    logins: StoredLogins,
}

impl LdapBackend {
    pub(crate) fn from_keys(keys: &mut Keys) -> Option<Self> {
        Settings::from_keys(keys)
            .map(|settings| Self { settings: Arc::new(settings), logins: StoredLogins::default() })
    }

    /// Verifies the password. Returns the user's DN and the credentials that the server accepted.
    async fn bind_user<'a>(
        &'a self,
        session: &mut Session<'a>,
        variables: &Variables<'_>,
        password: &[u8],
    ) -> Result<(String, Credentials), Refusal> {
        // A bind without a password succeeds as anonymous (RFC 4513 §5.1.2), and some servers stop reading at NUL.
        let password = match str::from_utf8(password) {
            Ok("") => return Err(Refusal::Denied("the password is empty".into())),
            Ok(password) if !password.contains('\0') => password.to_owned(),
            _ => return Err(Refusal::Denied("the password is not UTF-8 text".into())),
        };
        let settings = &*self.settings;
        if let Some(lookup @ Lookup { bind: Some(account), .. }) = &settings.lookup {
            session.search_as(Searcher::Service(account));
            // RabbitMQ falls back to the pattern too, and Active Directory accepts such names in a bind. A full DN
            // would select an entry outside of the lookup's base.
            let found = self.look_up(session, lookup, variables).await?;
            let name = found.unwrap_or_else(|| settings.user_dn_pattern.confined_dn(variables));
            let credentials = Credentials { name, password };
            verify(session, &credentials).await?;
            return Ok((credentials.name.clone(), credentials));
        }
        let pattern = settings.user_bind_pattern.as_ref().unwrap_or(&settings.user_dn_pattern);
        let credentials = Credentials { name: pattern.dn(variables), password };
        verify(session, &credentials).await?;
        let found = match &settings.lookup {
            Some(lookup) => self.look_up(session, lookup, variables).await?,
            None => None,
        };
        // The client may choose its whole DN only if the bind has verified that DN.
        let dn = found.unwrap_or_else(|| match settings.user_dn_pattern.dn(variables) {
            dn if dn == credentials.name => dn,
            _ => settings.user_dn_pattern.confined_dn(variables),
        });
        Ok((dn, credentials))
    }

    /// Finds the DN of a user that was authenticated by other means. As in RabbitMQ, the user does not need an
    /// entry, and the queries alone decide its access.
    async fn find_user<'a>(
        &'a self,
        session: &mut Session<'a>,
        variables: &Variables<'_>,
    ) -> Result<(String, Credentials), Refusal> {
        let Some(account) = &self.settings.other_bind else {
            let reason =
                "a login without a password needs auth_ldap.other_bind to be anon or a service account";
            return Err(Refusal::Denied(reason.into()));
        };
        let found = match &self.settings.lookup {
            Some(lookup) => {
                session.search_as(Searcher::Service(lookup.bind.as_ref().unwrap_or(account)));
                self.look_up(session, lookup, variables).await?
            }
            None => {
                // The login has to fail while the directory is down, so that the chain continues.
                verify(session, account).await.map_err(|refusal| Refusal::Fault(refusal.to_string()))?;
                None
            }
        };
        Ok((found.unwrap_or_else(|| self.settings.user_dn_pattern.dn(variables)), account.clone()))
    }

    async fn look_up(
        &self,
        session: &mut Session<'_>,
        lookup: &Lookup,
        variables: &Variables<'_>,
    ) -> Result<Option<String>, Refusal> {
        let pattern = &self.settings.user_dn_pattern;
        let filter = equality(&lookup.attribute, &pattern.text(variables));
        let search = Search { base: &lookup.base, scope: Scope::Subtree, filter: &filter, attribute: None };
        let found = session.search(search).await.map_err(|failure| Refusal::Fault(failure.to_string()))?;
        match found.as_slice() {
            [entry] if !entry.dn.is_empty() => Ok(Some(entry.dn.clone())),
            [] => Ok(None),
            _ => Err(Refusal::Denied(format!("the DN lookup found {} entries for the user", found.len()))),
        }
    }

    async fn tags(
        &self,
        session: &mut Session<'_>,
        variables: Variables<'_>,
    ) -> Result<Vec<String>, Refusal> {
        let group_base = self.settings.group_base.as_deref();
        let mut evaluator =
            Evaluator { directory: session, variables, group_base, wildcards: Wildcards::default() };
        let mut tags = Vec::new();
        for (tag, query) in &self.settings.tags {
            match evaluator.evaluate(query).await.result {
                Ok(true) if !tags.contains(tag) => tags.push(tag.clone()),
                Ok(_) => {}
                Err(failure @ (Failure::Unavailable(_) | Failure::BindRefused(_))) => {
                    return Err(failure.into());
                }
                Err(Failure::Undefined(reason) | Failure::Rejected(reason)) => {
                    tracing::debug!(user = ?variables.username, tag, reason, "LDAP tag query failed");
                }
            }
        }
        Ok(tags)
    }
}

async fn verify(session: &mut Session<'_>, credentials: &Credentials) -> Result<(), Refusal> {
    let result = session.bind(credentials).await?;
    tracing::debug!(name = ?credentials.name, code = result.rc, "LDAP bind completed");
    let reason = || format!("LDAP bind as {:?} failed: {}", credentials.name, describe(&result));
    match result.rc {
        0 => Ok(()),
        code if BIND_REFUSALS.contains(&code) => Err(Refusal::Denied(reason())),
        _ => Err(Refusal::Fault(reason())),
    }
}

#[async_trait]
impl Backend for LdapBackend {
    async fn authenticate(&self, login: Login<'_>) -> Result<Account, Refusal> {
        // This also keeps bearer tokens, which come without a name, from reaching the directory.
        if login.user.is_empty() || login.user.contains('\0') {
            return Err(Refusal::Denied("the user name is empty or contains a NUL character".into()));
        }
        // The directory ignores these spaces, so they would give one account many names.
        if login.user.trim() != login.user {
            return Err(Refusal::Denied("the user name starts or ends with whitespace".into()));
        }
        let settings = &self.settings;
        let variables = Variables { username: login.user, user_dn: None, origin: login.origin, check: None };
        let mut session = settings.pool.session(login.user);
        let (dn, own) = match login.password {
            Some(password) => self.bind_user(&mut session, &variables, password).await?,
            None => self.find_user(&mut session, &variables).await?,
        };
        if let Some(account) = &settings.other_bind {
            session.search_as(Searcher::Service(account));
        }
        let tags = self.tags(&mut session, Variables { user_dn: Some(&dn), ..variables }).await?;
        let name = login.user.to_owned();
        let login = self.logins.insert(settings.other_bind.clone().unwrap_or(own));
        let rules = UserRules { settings: settings.clone(), name: name.clone(), dn, login };
        Ok(Account { name, tags, subject: None, expires_at: None, rules: Rules::Remote(Arc::new(rules)) })
    }

    async fn authorize(&self, user: &str, login: Login<'_>) -> Result<Account, Refusal> {
        // Without a service account, queries can only run with the password that the client sent.
        let password = login.password.filter(|_| self.settings.other_bind.is_none());
        self.authenticate(Login { user, password, origin: login.origin }).await
    }

    fn resume(&self, user: &str, dn: &str) -> Option<Arc<dyn RemoteRules>> {
        let login = self.logins.insert(self.settings.other_bind.clone()?);
        let (name, dn) = (user.to_owned(), dn.to_owned());
        Some(Arc::new(UserRules { settings: self.settings.clone(), name, dn, login }))
    }
}

/// Runs the access queries for one logged-in user.
struct UserRules {
    settings: Arc<Settings>,
    name: String,
    dn: String,
    /// The account that runs the queries.
    login: Arc<StoredLogin>,
}

#[async_trait]
impl RemoteRules for UserRules {
    async fn check(&self, check: &Check<'_>, tags: &[String], origin: &Origin) -> Decision<'static> {
        let mut session = self.session();
        let decision = self.decide(check, Wildcards::default(), origin, &mut session).await;
        if decision.is_ok() && session.is_bound_as_user() {
            self.login.record_grant(check, &mut session, &self.dn).await;
        }
        drop(session);
        // The password has changed while a publisher was idle.
        if decision.is_err() && self.login.is_refused() && self.login.has_published(check) {
            return self.confirm(check, tags, origin).await.or(decision);
        }
        decision
    }

    async fn confirm(&self, check: &Check<'_>, tags: &[String], origin: &Origin) -> Decision<'static> {
        if self.settings.other_bind.is_some() {
            return self.check(check, tags, origin).await;
        }
        let pool = &self.settings.pool;
        let _guard = tokio::time::timeout(pool.timeout(), self.login.confirming.lock())
            .await
            .map_err(|_| Refusal::Fault("timed out waiting for the user's LDAP connection".into()))?;
        let mut session = pool.session(&self.name);
        session.search_as(Searcher::BoundUser(&self.login));
        let decision = self.decide(check, Wildcards::default(), origin, &mut session).await;
        if decision.is_err() && !session.is_bound_as_user() && self.login.may_have_changed() {
            drop(session);
            return Err(self.without_password().await);
        }
        let rule = decision?;
        if session.is_bound_as_user() && self.login.is_disabled(&mut session, &self.dn).await {
            return Err(self.disabled());
        }
        Ok(rule)
    }

    fn account(&self) -> Option<&str> {
        self.settings.other_bind.is_some().then_some(self.dn.as_str())
    }

    async fn allows_all(
        &self,
        check: &Check<'_>,
        wildcards: Wildcards,
        origin: &Origin,
    ) -> Result<bool, Refusal> {
        let mut session = self.session();
        match self.decide(check, wildcards, origin, &mut session).await {
            Ok(_) => Ok(true),
            Err(Refusal::Denied(_) | Refusal::Disclosed(_)) => Ok(false),
            Err(fault @ Refusal::Fault(_)) => Err(fault),
        }
    }
}

impl UserRules {
    fn session(&self) -> Session<'_> {
        let mut session = self.settings.pool.session(&self.name);
        session.search_as(
            self.settings.other_bind.as_ref().map_or(Searcher::User(&self.login), Searcher::Service),
        );
        session
    }

    /// Returns the outcome of a confirmation that cannot search as the user. A fault lets running publishers continue.
    async fn without_password(&self) -> Refusal {
        if let Some(Lookup { bind: Some(account), .. }) = &self.settings.lookup {
            let mut session = self.settings.pool.session(&self.name);
            session.search_as(Searcher::Service(account));
            if account_status::is_disabled(&mut session, &self.dn).await {
                return self.disabled();
            }
        }
        Refusal::Fault(format!(
            "failed to confirm the permissions of {:?}, whose password is no longer valid; \
             set auth_ldap.other_bind to a service account",
            self.dn
        ))
    }

    fn disabled(&self) -> Refusal {
        Refusal::Denied(format!("the account {:?} has been disabled or deleted", self.dn))
    }

    async fn decide(
        &self,
        check: &Check<'_>,
        wildcards: Wildcards,
        origin: &Origin,
        session: &mut Session<'_>,
    ) -> Decision<'static> {
        let settings = &*self.settings;
        let (key, query) = match check.target {
            Target::Vhost => (VHOST_ACCESS, &settings.vhost_access),
            Target::Resource { .. } => (RESOURCE_ACCESS, &settings.resource_access),
            Target::Topic { .. } => (TOPIC_ACCESS, &settings.topic_access),
        };
        let variables =
            Variables { username: &self.name, user_dn: Some(&self.dn), origin, check: Some(check) };
        let group_base = settings.group_base.as_deref();
        let mut evaluator = Evaluator { directory: session, variables, group_base, wildcards };
        let Verdict { result, query } = evaluator.evaluate(query).await;
        match result {
            Ok(true) => Ok(format!("{key}: {query}").into()),
            Ok(false) => Err(Refusal::Denied(format!("{key}: {query} is false"))),
            Err(Failure::Undefined(reason)) => {
                Err(Refusal::Denied(format!("{key}: {query} is undefined: {reason}")))
            }
            // The user has been deleted or disabled, or has a new password.
            Err(Failure::BindRefused(reason)) if settings.other_bind.is_none() => {
                Err(Refusal::Denied(reason))
            }
            Err(failure) => Err(failure.into()),
        }
    }
}
