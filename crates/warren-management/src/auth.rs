//! Authentication and authorization: logins, user tags, and permissions in virtual hosts.

use std::borrow::Cow;
use std::sync::Arc;

use axum::http::{HeaderMap, StatusCode, header};
use warren_api::CurrentUser;
use warren_broker::Principal;
use warren_broker::access::{LoginError, OriginRefusal};
use warren_broker::admin::{Operator, Pattern, PermissionInfo};
use warren_broker::auth::{Check, Login, Origin, Permission, ResourceKind};
use warren_broker::interfaces::links::external_name;
use warren_types::AMQPValue;

use crate::credentials::{Credentials, is_jwt};
use crate::error::ApiError;
use crate::external::External;
use crate::server::peer::Peer;

/// RabbitMQ's reason for refusing a user without a management tag.
pub(crate) const NO_TAG: &str = "Not management user";

/// All three permissions.
pub(crate) const FULL_ACCESS: [Permission; 3] = [Permission::Configure, Permission::Write, Permission::Read];

/// An authenticated user with at least one management tag.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) name: String,
    pub(crate) tags: Vec<String>,
    rights: Rights,
    /// Whether this is the local operator, who has no user account.
    pub(crate) is_operator: bool,
}

/// The source of a caller's permissions.
#[derive(Clone)]
enum Rights {
    Internal(Vec<PermissionInfo>),
    External(Arc<External>),
}

/// An exchange or a queue in a virtual host.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target<'a> {
    vhost: &'a str,
    kind: ResourceKind,
    name: &'a str,
}

impl<'a> Target<'a> {
    pub(crate) fn queue(vhost: &'a str, name: &'a str) -> Self {
        Self { vhost, kind: ResourceKind::Queue, name }
    }

    pub(crate) fn exchange(vhost: &'a str, name: &'a str) -> Self {
        Self { vhost, kind: ResourceKind::Exchange, name }
    }
}

/// Returns the virtual host that backends receive with a login. As in RabbitMQ, it must exist.
pub(crate) fn login_vhost(admin: &Operator, requested: Option<&str>) -> Option<String> {
    let name = requested.filter(|_| admin.has_external_backends())?;
    admin.has_vhost(name).then(|| name.to_owned())
}

impl Caller {
    /// Authenticates a request by its headers. `vhost` is the virtual host in its path.
    ///
    /// # Errors
    /// Returns 401 if credentials are missing, or any error from [`Self::login`].
    pub(crate) async fn of(
        admin: &Operator,
        headers: &HeaderMap,
        vhost: Option<&str>,
        peer: Peer,
        audit_name: &mut String,
    ) -> Result<Self, ApiError> {
        match peer {
            Peer::Operator(_) if !headers.contains_key(header::AUTHORIZATION) => Ok(Self::operator()),
            Peer::Operator(_) | Peer::Tcp(_) => {
                let credentials =
                    Credentials { vhost: login_vhost(admin, vhost), ..Credentials::read(headers)? };
                let caller = Self::login(admin, &credentials, peer, audit_name).await?;
                admin.audit().request_authenticated(&peer.requester(&caller.name));
                Ok(caller)
            }
        }
    }

    /// Logs a user in and counts the attempt. `audit_name` is set to the user name for the audit log.
    ///
    /// # Errors
    /// Returns 401 for a failed login, and for a user without access to the HTTP API. Returns 503 if the node
    /// cannot check the credentials yet.
    pub(crate) async fn login(
        admin: &Operator,
        credentials: &Credentials,
        peer: Peer,
        audit_name: &mut String,
    ) -> Result<Self, ApiError> {
        *audit_name = credentials.name.clone().unwrap_or_default();
        let caller = match Self::authenticate(admin, credentials, peer).await {
            Ok(principal) => {
                // A token names its user, whatever the client claims.
                principal.name().clone_into(audit_name);
                Self::known(admin, principal, peer)
            }
            Err(LoginError::LoopbackOnly(refusal)) => Err(wrong_origin(&refusal)),
            Err(error @ (LoginError::Starting | LoginError::Throttled)) if !is_jwt(audit_name) => {
                Err(ApiError::Unavailable(error.to_string()))
            }
            // A client may send its token as the user name by mistake, and the reason would quote it too.
            Err(_) if is_jwt(audit_name) => {
                "(token)".clone_into(audit_name);
                Err(credentials.refusal())
            }
            Err(error) => {
                if admin.has_external_backends() {
                    admin.audit().refused(
                        &peer.requester(audit_name),
                        "login",
                        StatusCode::UNAUTHORIZED.as_u16(),
                        &error,
                    );
                }
                Err(credentials.refusal())
            }
        };
        admin.audit().record_login(&peer.requester(audit_name), caller.is_ok());
        caller
    }

    /// Runs credentials through the HTTP API's chain of backends.
    pub(crate) async fn authenticate(
        admin: &Operator,
        credentials: &Credentials,
        peer: Peer,
    ) -> Result<Principal, LoginError> {
        let origin = Origin { vhost: credentials.vhost.clone(), ..Origin::from(peer.origin()) };
        let user = credentials.name.as_deref().unwrap_or_default();
        admin.log_in(Login { user, password: Some(credentials.secret.as_bytes()), origin: &origin }).await
    }

    /// Creates the caller for a user whose credentials have already been verified.
    ///
    /// # Errors
    /// Returns 401 if the user has no management tag, or may not log in from the client's address.
    pub(crate) fn known(admin: &Operator, principal: Principal, peer: Peer) -> Result<Self, ApiError> {
        let (name, tags) = (principal.name().to_owned(), principal.tags());
        admin.check_origin(&name, peer.origin()).map_err(|refusal| wrong_origin(&refusal))?;
        let known = ["administrator", "monitoring", "policymaker", "management"];
        if !tags.iter().any(|tag| known.contains(&tag.as_str())) {
            return Err(ApiError::NotAuthorised(NO_TAG.to_owned()));
        }
        let rights = match principal.is_internal() {
            false => Rights::External(Arc::new(External::new(admin, principal))),
            true => Rights::Internal(admin.permissions_of_user(&name)),
        };
        Ok(Self { name, tags, rights, is_operator: false })
    }

    /// Returns the caller for the local operator: a client of the admin socket, or the node itself when it
    /// imports definitions at startup.
    pub(crate) fn operator() -> Self {
        Self {
            name: String::new(),
            tags: vec!["administrator".to_owned()],
            rights: Rights::Internal(Vec::new()),
            is_operator: true,
        }
    }

    /// Returns the login of a user who is not purely internal.
    pub(crate) fn external(&self) -> Option<&External> {
        match &self.rights {
            Rights::Internal(_) => None,
            Rights::External(external) => Some(external),
        }
    }

    /// Returns the user for operations that the broker authorizes itself.
    pub(crate) fn principal(&self) -> Principal {
        self.external().map_or_else(|| Principal::internal(&self.name), |external| external.principal.clone())
    }

    /// Returns the user in the internal database whose permissions apply. There is none for the local operator,
    /// or if an external backend decides the permissions.
    pub(crate) fn internal_user(&self) -> Option<&str> {
        (self.externally_authorized().is_none() && !self.is_operator).then_some(self.name.as_str())
    }

    /// Returns a name that distinguishes an external user from the internal user of the same name.
    pub(crate) fn qualified_name(&self) -> Cow<'_, str> {
        match self.internal_user() {
            None if !self.is_operator => external_name(&self.name).into(),
            Some(_) | None => self.name.as_str().into(),
        }
    }

    /// Returns whether the connections and settings of the user `name` are the caller's own. They record only a
    /// name, so if an internal and an external user share one, they belong to the internal user.
    pub(crate) fn is_user(&self, name: &str) -> bool {
        self.name == name && self.external().is_none_or(|external| !external.has_namesake)
    }

    pub(crate) fn describe(&self) -> CurrentUser {
        let expires_in = self.external().and_then(External::remaining).map(|remaining| remaining.as_secs());
        CurrentUser {
            is_internal_user: self.internal_user().is_some(),
            name: self.name.clone(),
            tags: self.tags.clone(),
            expires_in,
            node: None,
            listeners: None,
        }
    }

    fn has_tag(&self, tag: &str) -> bool {
        self.tags.iter().any(|own| own == tag)
    }

    pub(crate) fn is_administrator(&self) -> bool {
        self.has_tag("administrator")
    }

    /// Returns the login of a user whose permissions an external backend decides.
    pub(crate) fn externally_authorized(&self) -> Option<&External> {
        self.external().filter(|external| !external.principal.has_internal_permissions())
    }

    /// Returns whether the user is an administrator who could grant themselves any permission.
    pub(crate) fn is_unrestricted(&self) -> bool {
        self.is_administrator() && self.externally_authorized().is_none()
    }

    /// Returns whether the user may see nodes and other users' connections.
    pub(crate) fn is_monitor(&self) -> bool {
        self.is_administrator() || self.has_tag("monitoring")
    }

    /// Requires the `administrator` tag.
    ///
    /// # Errors
    /// Returns 401 if the user is not an administrator.
    pub(crate) fn require_administrator(&self) -> Result<(), ApiError> {
        if self.is_administrator() {
            Ok(())
        } else {
            Err(ApiError::NotAuthorised("Not administrator user".to_owned()))
        }
    }

    /// Requires the `policymaker` or `administrator` tag.
    ///
    /// # Errors
    /// Returns 401 if the user has neither tag.
    pub(crate) fn require_policymaker(&self) -> Result<(), ApiError> {
        if self.is_administrator() || self.has_tag("policymaker") {
            Ok(())
        } else {
            Err(ApiError::NotAuthorised("User not authorised to access object".to_owned()))
        }
    }

    /// Requires the `monitoring` or `administrator` tag.
    ///
    /// # Errors
    /// Returns 401 if the user has neither tag.
    pub(crate) fn require_monitoring(&self) -> Result<(), ApiError> {
        if self.is_monitor() { Ok(()) } else { Err(ApiError::NotAuthorised("Not monitor user".to_owned())) }
    }

    /// Requires a permission on a resource, regardless of the user's tags, because access to messages always
    /// needs an explicit permission. The local operator is exempt, since they can read the node's files
    /// anyway.
    ///
    /// # Errors
    /// Returns 401 if the user lacks the permission.
    pub(crate) async fn require_permission(
        &self,
        admin: &Operator,
        permission: Permission,
        target: Target<'_>,
    ) -> Result<(), ApiError> {
        let is_permitted = match &self.rights {
            Rights::Internal(granted) => self.is_operator || is_covered(granted, permission, target),
            Rights::External(external) => {
                let check = Check::resource(target.vhost, permission, target.kind, target.name);
                self.require_entry(admin, target.vhost).await?;
                admin.authorize(&external.principal, &check).await.is_ok()
            }
        };
        let controls_messages =
            target.kind == ResourceKind::Queue && permission != Permission::Write && !self.is_operator;
        let is_permitted = is_permitted
            && (!controls_messages
                || admin.may_read_topics_of(&self.principal(), target.vhost, target.name).await.is_ok());
        is_permitted.then_some(()).ok_or_else(|| ApiError::NotAuthorised("Access refused.".to_owned()))
    }

    /// Requires that an external user's backend admits them to a vhost, even if they are an administrator. An
    /// internal user's permissions imply that.
    ///
    /// # Errors
    /// Returns 401 if the backend refuses.
    pub(crate) async fn require_entry(&self, admin: &Operator, vhost: &str) -> Result<(), ApiError> {
        match self.external() {
            Some(external) if !external.enters(admin, vhost).await => {
                Err(ApiError::NotAuthorised("Access refused.".to_owned()))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Asks an external user's backend about one vhost, or about all of them. It must precede [`Self::can_see`].
    pub(crate) async fn check_vhosts(&self, admin: &Operator, only: Option<&str>) {
        if let Some(external) = self.external().filter(|_| !self.is_administrator()) {
            external.check_vhosts(admin, only).await;
        }
    }

    /// Returns whether the user may see the objects of a vhost.
    pub(crate) fn can_see(&self, vhost: &str) -> bool {
        self.is_administrator()
            || match &self.rights {
                Rights::Internal(granted) => granted.iter().any(|permission| permission.vhost == vhost),
                Rights::External(external) => external.can_see(vhost),
            }
    }

    /// Returns whether the user may have a permission on some resource. An external backend decides only single names.
    pub(crate) fn may_have(&self, permission: Permission) -> bool {
        match &self.rights {
            Rights::Internal(granted) => {
                self.is_operator
                    || granted.iter().any(|one| !matches!(pattern_of(one, permission), "" | "^$"))
            }
            Rights::External(_) => true,
        }
    }

    /// Requires that a vhost exists and is visible to the user.
    ///
    /// # Errors
    /// Returns 404 if the vhost does not exist, or 401 if the user has no permissions in it.
    pub(crate) fn require_vhost(&self, admin: &Operator, vhost: &str) -> Result<(), ApiError> {
        if !admin.has_vhost(vhost) {
            return Err(ApiError::ObjectNotFound);
        }
        if self.can_see(vhost) {
            Ok(())
        } else {
            Err(ApiError::NotAuthorised("User not authorised to access virtual host".to_owned()))
        }
    }

    /// Checks the permissions for setting a dead-letter exchange or an alternate exchange.
    ///
    /// # Errors
    /// Returns 401 unless the user may write to that exchange and read from `source`.
    pub(crate) async fn require_forwarding(
        &self,
        admin: &Operator,
        source: Target<'_>,
        exchange: Option<&AMQPValue>,
    ) -> Result<(), ApiError> {
        let Some(AMQPValue::LongString(exchange)) = exchange else { return Ok(()) };
        let exchange = exchange.to_string();
        let name = if exchange.is_empty() { "amq.default" } else { exchange.as_str() };
        self.require_access(admin, Permission::Read, source).await?;
        self.require_access(admin, Permission::Write, Target::exchange(source.vhost, name)).await
    }

    /// Requires that an administrator has these permissions throughout every vhost, or could grant them to themselves.
    ///
    /// # Errors
    /// Returns 401, and names the first vhost in which a permission is missing.
    pub(crate) async fn require_all_messages(
        &self,
        admin: &Operator,
        permissions: &[Permission],
    ) -> Result<(), ApiError> {
        self.require_administrator()?;
        let Some(external) = self.externally_authorized() else { return Ok(()) };
        for vhost in admin.vhosts() {
            for permission in permissions {
                if !external.has_whole_vhost(admin, &vhost, *permission).await {
                    return Err(ApiError::NotAuthorised(format!(
                        "Access refused: this operation needs {} permission on all of vhost '{vhost}'",
                        permission.as_str()
                    )));
                }
            }
        }
        Ok(())
    }

    /// Requires a permission on a resource, unless the user is an internal administrator.
    ///
    /// # Errors
    /// Returns 401 if any other user lacks the permission.
    pub(crate) async fn require_access(
        &self,
        admin: &Operator,
        permission: Permission,
        target: Target<'_>,
    ) -> Result<(), ApiError> {
        if self.is_unrestricted() { Ok(()) } else { self.require_permission(admin, permission, target).await }
    }
}

fn wrong_origin(refusal: &OriginRefusal) -> ApiError {
    ApiError::NotAuthorised(match refusal {
        OriginRefusal::Remote(_) => "User can only log in via localhost".to_owned(),
        OriginRefusal::Indirect(_) | OriginRefusal::PublicGuest => refusal.to_string(),
    })
}

fn pattern_of(granted: &PermissionInfo, permission: Permission) -> &str {
    match permission {
        Permission::Configure => &granted.configure,
        Permission::Read => &granted.read,
        Permission::Write => &granted.write,
    }
}

fn is_covered(granted: &[PermissionInfo], permission: Permission, target: Target<'_>) -> bool {
    let covers = |granted: &PermissionInfo| {
        let pattern = pattern_of(granted, permission);
        // Patterns are validated when they are set. An invalid one matches nothing.
        Pattern::compile(pattern).is_ok_and(|pattern| pattern.matches(target.name))
    };
    granted.iter().filter(|granted| granted.vhost == target.vhost).any(covers)
}
