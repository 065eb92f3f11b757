//! A user who has logged in, and the source of their permissions.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::{Mutex, RwLock};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use warren_auth::{
    Backends, Check, Identity, Login, Member, Origin, Permission, Refusal, ResourceKind, Rules, SavedLogin,
    Target, Wildcards,
};
use warren_catalogue::Catalogue;
use warren_types::{AmqpError, ReplyCode};

use super::Authenticator;
use super::checks::check_internal;
use super::delegation::Delegation;
use super::grants::{Grants, Lookup, RECONFIRM_AFTER};
use super::revocation::{RecheckKey, Verdict};

/// Maximum number of concurrent requests to a backend about one connection's messages, and as many in the background.
pub(super) const REQUESTS_MAX: usize = 16;
/// How often a link's permissions are confirmed, even while it is idle.
const LINK_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The part of an error's text that reports a backend's failure, as in RabbitMQ.
const FAULT_TEXT: &str = " returned an error: ";

/// A user who has logged in. Clones share a renewed token.
#[derive(Clone)]
pub struct Principal {
    name: Arc<str>,
    source: Source,
}

#[derive(Clone)]
enum Source {
    /// The catalogue has the user's current permissions. The tags are those at login.
    Internal {
        tags: Arc<[String]>,
        client_id: Arc<str>,
    },
    External(Arc<External>),
    /// The permissions that a link has stored, and its owner's backends once the link has logged in.
    Delegated(Arc<Delegation>, Option<Arc<External>>),
    /// The operation was authorized while its user was connected.
    Authorized,
}

struct External {
    identity: RwLock<Arc<Identity>>,
    origin: Origin,
    has_remote_rules: bool,
    grants: Mutex<Grants>,
    /// Limits the confirmations that run in the background.
    confirmations: Arc<Semaphore>,
    /// The check of the connection's virtual host, and when it is due again.
    vhost: Mutex<Option<(Check<'static>, Instant)>>,
}

impl fmt::Debug for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Principal").field(&self.name).finish()
    }
}

impl Principal {
    pub(super) fn new(identity: Identity, origin: &Origin) -> Self {
        if identity.is_internal {
            return Self::internal(&identity.name)
                .with_tags(identity.tags)
                .with_client_id(origin.client_id.as_deref());
        }
        let name = identity.name.as_str().into();
        Self { name, source: Source::External(Arc::new(External::new(identity, origin))) }
    }

    /// Returns the internal user of this name, without tags.
    #[must_use]
    pub fn internal(name: &str) -> Self {
        Self {
            name: name.into(),
            source: Source::Internal { tags: Arc::default(), client_id: Arc::default() },
        }
    }

    /// Returns the user of a link that has its own permissions.
    #[must_use]
    pub fn delegated(delegation: Arc<Delegation>) -> Self {
        Self { name: delegation.user.as_str().into(), source: Source::Delegated(delegation, None) }
    }

    /// Connects a link to its owner's backends. Returns `None` if one of them is no longer configured.
    pub(crate) fn resume(mut self, backends: &Backends) -> Option<Self> {
        if let Source::Delegated(delegation, owner) = &mut self.source
            && let Some(login) = &delegation.login
        {
            let (identity, origin) = login.resume(backends)?;
            *owner = Some(Arc::new(External::new(identity, &origin)));
        }
        Some(self)
    }

    /// Returns the part of the login that a link of this user stores.
    #[must_use]
    pub fn saved_login(&self) -> Option<SavedLogin> {
        self.external().and_then(|external| SavedLogin::new(&external.identity.read(), &external.origin))
    }

    /// Returns whether a link of this user may store a granted check for all values of `wildcards`.
    ///
    /// # Errors
    /// Returns a backend's fault.
    pub async fn may_extend(&self, check: &Check<'_>, wildcards: Wildcards) -> Result<bool, Refusal> {
        let Some((external, identity)) = self.external().zip(self.identity()) else { return Ok(false) };
        SavedLogin::may_extend(&identity, &external.origin, check, wildcards).await
    }

    /// Returns a principal that passes every check, for an operation that has been authorized already.
    pub(crate) fn authorized() -> Self {
        Self { name: Arc::default(), source: Source::Authorized }
    }

    /// Sets an internal user's tags.
    #[must_use]
    pub fn with_tags(mut self, new: Vec<String>) -> Self {
        if let Source::Internal { tags, .. } = &mut self.source {
            *tags = new.into();
        }
        self
    }

    /// Sets the client identifier that an internal user's topic permissions can refer to.
    pub(crate) fn with_client_id(mut self, id: Option<&str>) -> Self {
        if let (Source::Internal { client_id, .. }, Some(id)) = (&mut self.source, id) {
            *client_id = id.into();
        }
        self
    }

    /// The user's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The user's tags as of the login or the last renewal.
    #[must_use]
    pub fn tags(&self) -> Vec<String> {
        match &self.source {
            Source::Internal { tags, .. } => tags.to_vec(),
            Source::External(external) => external.identity.read().tags.clone(),
            Source::Delegated(..) | Source::Authorized => Vec::new(),
        }
    }

    /// When the user's token expires.
    #[must_use]
    pub fn expires_at(&self) -> Option<SystemTime> {
        self.external()?.identity.read().expires_at
    }

    /// Whether the internal database alone has authenticated the user and decides their permissions.
    #[must_use]
    pub fn is_internal(&self) -> bool {
        matches!(self.source, Source::Internal { .. })
    }

    /// Whether the internal database alone decides the user's permissions, whichever backend authenticated them.
    #[must_use]
    pub fn has_internal_permissions(&self) -> bool {
        let is_internal = |(_, rules): &(Member, Rules)| matches!(rules, Rules::Internal);
        self.external().map_or(self.is_internal(), |external| {
            external.identity.read().authorizers.iter().all(is_internal)
        })
    }

    /// Whether checks need requests to a backend's server.
    #[must_use]
    pub fn has_remote_rules(&self) -> bool {
        self.external().is_some_and(|external| external.has_remote_rules)
    }

    /// Whether the user may set `user-id` to another user's name.
    pub(crate) fn may_impersonate(&self, catalogue: &Catalogue) -> bool {
        let has_tag = |tags: &[String]| tags.iter().any(|tag| tag == "impersonator");
        match &self.source {
            Source::External(external) => has_tag(&external.identity.read().tags),
            Source::Delegated(delegation, _) => delegation.may_impersonate,
            Source::Internal { .. } | Source::Authorized => {
                catalogue.user(&self.name).is_some_and(|user| has_tag(&user.tags))
            }
        }
    }

    /// Returns a number that changes whenever earlier decisions must be checked again, other than because the
    /// catalogue has changed.
    pub(crate) fn generation(&self) -> u64 {
        match self.external() {
            None => 0,
            Some(external) if external.has_remote_rules => {
                external.grants.lock().generation_at(Instant::now())
            }
            Some(external) => external.grants.lock().generation(),
        }
    }

    /// Invalidates earlier decisions.
    pub(crate) fn forget_decisions(&self) {
        self.external().iter().for_each(|external| external.grants.lock().clear());
    }

    /// Applies the rules that need no I/O. If the user has remote rules, [`Self::check_remote`] must follow.
    pub(crate) fn check_local(&self, catalogue: &Catalogue, check: &Check<'_>) -> Result<(), AmqpError> {
        let external = match &self.source {
            Source::Internal { client_id, .. } => {
                return check_internal(catalogue, &self.name, client_id, check);
            }
            Source::Delegated(..) if check.target == Target::Vhost && !catalogue.has_vhost(&check.vhost) => {
                return catalogue.vhost_access(&self.name, &check.vhost);
            }
            Source::Delegated(delegation, _) if !delegation.allows(check) => {
                return Err(self.refused(check, "; set the link's parameter again to update its permissions"));
            }
            Source::External(external) | Source::Delegated(_, Some(external)) => external,
            Source::Delegated(_, None) | Source::Authorized => return Ok(()),
        };
        if check.target == Target::Vhost && !catalogue.has_vhost(&check.vhost) {
            return catalogue.vhost_access(&self.name, &check.vhost);
        }
        let identity = external.identity.read();
        if identity.expires_at.is_some_and(|at| at <= SystemTime::now()) {
            return Err(self.refused(check, ""));
        }
        let client_id = external.origin.client_id.as_deref().unwrap_or_default();
        identity.authorizers.iter().try_for_each(|(member, rules)| match rules {
            Rules::Internal => check_internal(catalogue, &identity.name, client_id, check),
            Rules::Local(rules) => match rules.check(check, &external.origin) {
                Ok(_) => Ok(()),
                Err(refusal) => Err(self.refused_by(check, member, &refusal)),
            },
            Rules::Remote(_) => Ok(()),
        })
    }

    /// Asks the backends' servers, and remembers a grant. Cancel safe.
    pub(crate) async fn check_remote(&self, check: &Check<'_>) -> Result<(), AmqpError> {
        let Some(external) = self.external().filter(|external| external.has_remote_rules) else {
            return Ok(());
        };
        match external.ask(check).await {
            Ok(()) if external.has_lost_vhost().await => {
                external.grants.lock().clear();
                Err(self.refused(check, ": access to the vhost was revoked"))
            }
            Ok(()) => {
                external.grants.lock().insert(check, Instant::now());
                if self.is_revocable_link() && is_needed_while_running(check) {
                    self.keep_grant(check);
                }
                Ok(())
            }
            Err((member, refusal)) => {
                if !matches!(refusal, Refusal::Fault(_)) {
                    external.grants.lock().revoke(check);
                }
                Err(self.refused_by(check, &member, &refusal))
            }
        }
    }

    /// Returns whether the remote rules, if any, have granted a check that has been in use since. Such a grant is
    /// confirmed in the background, so that messages never wait for a backend.
    pub(crate) fn is_granted(&self, check: &Check<'_>) -> bool {
        let Some(external) = self.external().filter(|external| external.has_remote_rules) else {
            return true;
        };
        let lookup = external.grants.lock().lookup(check, Instant::now());
        if lookup == Lookup::Reconfirm {
            let permit = Arc::clone(&external.confirmations).acquire_owned();
            let (external, check) = (Arc::downgrade(external), check.to_static());
            tokio::spawn(async move {
                let _permit = permit.await;
                let Some(external) = external.upgrade() else { return };
                match external.is_revoked(&check).await || external.has_lost_vhost().await {
                    true => external.grants.lock().revoke(&check),
                    false => external.grants.lock().confirm(&check, Instant::now()),
                }
            });
        }
        lookup != Lookup::Missing
    }

    /// Records the virtual host that a connection has opened. A backend's later grants count only while it still
    /// admits the user there.
    pub(crate) fn enter_vhost(&self, vhost: &str) {
        if let Some(external) = self.external().filter(|external| external.has_remote_rules) {
            *external.vhost.lock() =
                Some((Check::vhost(vhost).to_static(), Instant::now() + RECONFIRM_AFTER));
        }
    }

    /// Returns what identifies the request of [`Self::recheck`], or `None` if there is no backend to ask.
    pub(super) fn recheck_key(&self, check: &Check<'static>) -> Option<RecheckKey> {
        let external = self.external().filter(|external| external.has_remote_rules)?;
        let identity = external.identity.read();
        Some(RecheckKey {
            user: identity.name.as_str().into(),
            tags: identity.tags.clone(),
            backends: identity.authorizers.iter().map(|(member, _)| member.name()).collect(),
            client_id: external.origin.client_id.clone(),
            address: (check.target == Target::Vhost).then_some(external.origin.address),
            check: check.clone(),
        })
    }

    /// Asks the backends' servers whether an earlier grant still holds. Cancel safe.
    pub(super) async fn recheck(&self, check: &Check<'_>) -> Verdict {
        match self.external() {
            Some(external) => external.recheck(check).await,
            None => Verdict::Granted,
        }
    }

    /// Forgets a revoked grant. All others depend on that of the virtual host.
    pub(super) fn forget_grant(&self, check: &Check<'_>) {
        let Some(external) = self.external() else { return };
        if check.target == Target::Vhost {
            external.vhost.lock().iter_mut().for_each(|(_, due)| *due = Instant::now());
            external.grants.lock().clear();
        } else {
            external.grants.lock().revoke(check);
        }
    }

    /// Whether the permissions come from a token. Two tokens of one user may differ in them.
    #[must_use]
    pub fn has_token(&self) -> bool {
        self.external().is_some_and(|external| external.identity.read().has_token)
    }

    /// Whether this is a link whose permissions a backend's server can revoke.
    pub(crate) fn is_revocable_link(&self) -> bool {
        matches!(self.source, Source::Delegated(..)) && self.has_remote_rules()
    }

    /// Waits until a backend revokes a grant that is kept, and returns the refusal. Cancel safe.
    pub(crate) async fn revoked(&self) -> AmqpError {
        let Some(external) = self.external() else { return std::future::pending().await };
        loop {
            tokio::time::sleep(LINK_CHECK_INTERVAL).await;
            let kept = external.grants.lock().kept();
            for check in kept {
                if external.is_revoked(&check).await {
                    external.grants.lock().revoke(&check);
                    return self.refused(&check, "");
                }
            }
        }
    }

    /// Keeps a grant even while it is not used.
    pub(crate) fn keep_grant(&self, check: &Check<'_>) {
        self.external().iter().for_each(|external| external.grants.lock().keep(check));
    }

    /// Replaces the user's token. Other users have no expiring secret, so theirs is not verified, as in RabbitMQ.
    ///
    /// # Errors
    /// Returns 530 if the token is refused, or if the user was deleted or has no access to `vhost`.
    pub(crate) async fn renew(
        &self,
        authenticator: &Authenticator,
        secret: &[u8],
        vhost: &str,
    ) -> Result<(), AmqpError> {
        let error = |text: &str| AmqpError::new(ReplyCode::NotAllowed, text);
        let refused = || error("New secret was refused by one of the backends");
        let identity = self.external().zip(self.identity());
        match identity {
            Some((external, identity)) if identity.has_token => {
                let origin = &external.origin;
                let login = Login { user: &self.name, password: Some(secret), origin };
                match identity.renew(login, authenticator).await {
                    Ok(renewed) => self.replace(authenticator, &Self::new(renewed, origin), vhost).await,
                    Err(refusal) => {
                        tracing::info!(user = ?self.name, reason = ?refusal.to_string(), "new token refused");
                        Err(if matches!(refusal, Refusal::Fault(_)) {
                            error("Secret update failed")
                        } else {
                            refused()
                        })
                    }
                }
            }
            None if authenticator.cluster.catalogue().read().user(&self.name).is_none() => Err(refused()),
            Some(_) | None => authenticator.authorize(self, &Check::vhost(vhost)).await,
        }
    }

    /// Continues with the credentials of a new login.
    ///
    /// # Errors
    /// Returns 530, and changes nothing, if `new` is another user or has no access to `vhost`.
    pub(crate) async fn replace(
        &self,
        authenticator: &Authenticator,
        new: &Self,
        vhost: &str,
    ) -> Result<(), AmqpError> {
        if !self.is_same_user(new) {
            return Err(AmqpError::new(
                ReplyCode::NotAllowed,
                "New secret was refused by one of the backends",
            ));
        }
        authenticator.authorize(new, &Check::vhost(vhost)).await?;
        if let (Some(external), Some(identity)) = (self.external(), new.identity()) {
            *external.identity.write() = identity;
            self.forget_decisions();
        }
        Ok(())
    }

    /// Returns whether both are the same user of the same backends.
    pub(crate) fn is_same_user(&self, other: &Self) -> bool {
        match (self.identity(), other.identity()) {
            (Some(own), Some(other)) => own.is_same_user(&other),
            (None, None) => self.name == other.name,
            (Some(_), None) | (None, Some(_)) => false,
        }
    }

    fn identity(&self) -> Option<Arc<Identity>> {
        self.external().map(|external| Arc::clone(&external.identity.read()))
    }

    fn external(&self) -> Option<&Arc<External>> {
        match &self.source {
            Source::External(external) => Some(external),
            Source::Delegated(_, owner) => owner.as_ref(),
            Source::Internal { .. } | Source::Authorized => None,
        }
    }

    fn refused_by(&self, check: &Check<'_>, member: &Member, refusal: &Refusal) -> AmqpError {
        let detail = match refusal {
            Refusal::Denied(reason) => {
                tracing::debug!(user = ?self.name, backend = member.name(), ?reason, "access refused");
                String::new()
            }
            Refusal::Disclosed(reason) => format!(" by backend {}: {reason}", member.module()),
            Refusal::Fault(error) => format!(", backend {}{FAULT_TEXT}{error}", member.module()),
        };
        self.refused(check, &detail)
    }

    pub(super) fn refused(&self, check: &Check<'_>, detail: &str) -> AmqpError {
        let code =
            if check.target == Target::Vhost { ReplyCode::NotAllowed } else { ReplyCode::AccessRefused };
        AmqpError::new(code, format!("{check} refused for user '{}'{detail}", self.name))
    }
}

impl External {
    fn new(identity: Identity, origin: &Origin) -> Self {
        Self {
            has_remote_rules: identity.authorizers.iter().any(|(_, rules)| matches!(rules, Rules::Remote(_))),
            identity: RwLock::new(Arc::new(identity)),
            origin: origin.clone(),
            grants: Mutex::new(Grants::new(Instant::now())),
            confirmations: Arc::new(Semaphore::new(REQUESTS_MAX)),
            vhost: Mutex::default(),
        }
    }

    async fn is_revoked(&self, check: &Check<'_>) -> bool {
        self.recheck(check).await == Verdict::Revoked
    }

    async fn recheck(&self, check: &Check<'_>) -> Verdict {
        let (identity, mut verdict) = (Arc::clone(&self.identity.read()), Verdict::Granted);
        for (member, rules) in &identity.authorizers {
            let Rules::Remote(rules) = rules else { continue };
            match rules.confirm(check, &identity.tags, &self.origin).await {
                Ok(_) => {}
                // As in RabbitMQ, an outage of the backend interrupts nothing that is running.
                Err(fault @ Refusal::Fault(_)) => {
                    member.report(&fault);
                    verdict = Verdict::Unknown;
                }
                Err(Refusal::Denied(_) | Refusal::Disclosed(_)) => return Verdict::Revoked,
            }
        }
        verdict
    }

    /// Confirms the access to the connection's virtual host, if that is due. After a refusal, it is due at once.
    async fn has_lost_vhost(&self) -> bool {
        let now = Instant::now();
        let due = self.vhost.lock().as_ref().filter(|(_, due)| *due <= now).map(|(check, _)| check.clone());
        let Some(check) = due else { return false };
        let is_lost = self.is_revoked(&check).await;
        *self.vhost.lock() = Some((check, if is_lost { now } else { now + RECONFIRM_AFTER }));
        is_lost
    }

    async fn ask(&self, check: &Check<'_>) -> Result<(), (Member, Refusal)> {
        let identity = Arc::clone(&self.identity.read());
        for (member, rules) in &identity.authorizers {
            if let Rules::Remote(rules) = rules
                && let Err(refusal) = rules.check(check, &identity.tags, &self.origin).await
            {
                member.report(&refusal);
                return Err((member.clone(), refusal));
            }
        }
        Ok(())
    }
}

/// Returns whether a link needs a permission to move messages, and not only to declare and bind.
fn is_needed_while_running(check: &Check<'_>) -> bool {
    matches!(
        check.target,
        Target::Vhost
            | Target::Resource { permission: Permission::Read, .. }
            | Target::Resource { permission: Permission::Write, kind: ResourceKind::Exchange, .. }
    )
}

/// Returns whether access was refused because a backend failed, rather than because it said no.
#[must_use]
pub fn is_backend_fault(error: &AmqpError) -> bool {
    error.text.contains(FAULT_TEXT)
}
