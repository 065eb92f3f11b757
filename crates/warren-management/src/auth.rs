//! Authentication and authorization: HTTP Basic, user tags, and permissions in virtual hosts.

use axum::http::{HeaderMap, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use warren_api::CurrentUser;
use warren_broker::admin::{Admin, Pattern, PermissionInfo};
use warren_types::AMQPValue;

use crate::audit;
use crate::error::ApiError;
use crate::server::peer::Peer;

/// An authenticated user with at least one management tag.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(crate) name: String,
    pub(crate) tags: Vec<String>,
    permissions: Vec<PermissionInfo>,
    /// Whether this is the local operator, who has no user account.
    pub(crate) is_operator: bool,
}

/// The credentials of a request.
pub(crate) struct Credentials {
    pub(crate) name: String,
    pub(crate) password: String,
}

/// The kind of access to an object.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Access {
    /// Declare or delete the object.
    Configure,
    /// Purge a queue, or use an exchange as the source of a binding.
    Read,
    /// Use a queue or an exchange as the destination of a binding.
    Write,
}

impl Caller {
    /// Authenticates a request by its headers.
    ///
    /// # Errors
    /// Returns 401 if credentials are missing, or any error from [`Self::login`].
    pub(crate) fn of(
        admin: &dyn Admin,
        headers: &HeaderMap,
        peer: Peer,
        audit_name: &mut String,
    ) -> Result<Self, ApiError> {
        match peer {
            Peer::Operator if !headers.contains_key(header::AUTHORIZATION) => Ok(Self::operator()),
            Peer::Operator | Peer::Tcp(_) => Self::login(admin, credentials(headers)?, peer, audit_name),
        }
    }

    /// Logs a user in and counts the attempt. `audit_name` is set to the user name for the audit log.
    ///
    /// # Errors
    /// Returns 401 for a failed login, and for a user without access to the HTTP API.
    pub(crate) fn login(
        admin: &dyn Admin,
        credentials: Credentials,
        peer: Peer,
        audit_name: &mut String,
    ) -> Result<Self, ApiError> {
        audit_name.clone_from(&credentials.name);
        let caller = Self::verify_password(admin, credentials, peer);
        admin.audit().record_login(&audit::requester(audit_name, peer.address()), caller.is_ok());
        caller
    }

    fn verify_password(admin: &dyn Admin, credentials: Credentials, peer: Peer) -> Result<Self, ApiError> {
        let Credentials { name, password } = credentials;
        let tags = admin.login(&name, password.as_bytes()).ok_or(ApiError::LoginFailed)?;
        Self::known(admin, name, tags, peer)
    }

    /// Creates the caller for a user whose credentials have already been verified.
    ///
    /// # Errors
    /// Returns 401 if the user has no management tag, or is a loopback-only user on a remote connection.
    pub(crate) fn known(
        admin: &dyn Admin,
        name: String,
        tags: Vec<String>,
        peer: Peer,
    ) -> Result<Self, ApiError> {
        if admin.is_loopback_only(&name) && !peer.is_local() {
            return Err(ApiError::NotAuthorised("User can only log in via localhost".to_owned()));
        }
        let known = ["administrator", "monitoring", "policymaker", "management"];
        if !tags.iter().any(|tag| known.contains(&tag.as_str())) {
            return Err(ApiError::NotAuthorised("Not management user".to_owned()));
        }
        let mut permissions = admin.permissions();
        permissions.retain(|permission| permission.user == name);
        Ok(Self { name, tags, permissions, is_operator: false })
    }

    /// Returns the caller for the local operator: a client of the admin socket, or the node itself when it
    /// imports definitions at startup.
    pub(crate) fn operator() -> Self {
        Self {
            name: String::new(),
            tags: vec!["administrator".to_owned()],
            permissions: Vec::new(),
            is_operator: true,
        }
    }

    /// Returns the user whose permissions apply, or `None` for the local operator, who needs no permissions.
    pub(crate) fn user(&self) -> Option<&str> {
        (!self.is_operator).then_some(self.name.as_str())
    }

    pub(crate) fn describe(&self) -> CurrentUser {
        CurrentUser { name: self.name.clone(), tags: self.tags.clone(), node: None, listeners: None }
    }

    fn has_tag(&self, tag: &str) -> bool {
        self.tags.iter().any(|own| own == tag)
    }

    pub(crate) fn is_administrator(&self) -> bool {
        self.has_tag("administrator")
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
    /// Returns 401 if the user's permissions in the vhost do not match `name`.
    pub(crate) fn require_permission(&self, access: Access, vhost: &str, name: &str) -> Result<(), ApiError> {
        let refused = || ApiError::NotAuthorised("Access refused.".to_owned());
        (self.is_operator || self.is_permitted(access, vhost, name)).then_some(()).ok_or_else(refused)
    }

    /// Returns whether the user may see the objects of a vhost.
    pub(crate) fn can_see(&self, vhost: &str) -> bool {
        self.is_administrator() || self.permissions.iter().any(|permission| permission.vhost == vhost)
    }

    /// Requires that a vhost exists and is visible to the user.
    ///
    /// # Errors
    /// Returns 404 if the vhost does not exist, or 401 if the user has no permissions in it.
    pub(crate) fn require_vhost(&self, admin: &dyn Admin, vhost: &str) -> Result<(), ApiError> {
        if !admin.vhosts().iter().any(|known| known == vhost) {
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
    pub(crate) fn require_forwarding(
        &self,
        vhost: &str,
        source: &str,
        exchange: Option<&AMQPValue>,
    ) -> Result<(), ApiError> {
        let Some(AMQPValue::LongString(exchange)) = exchange else { return Ok(()) };
        let exchange = exchange.to_string();
        let name = if exchange.is_empty() { "amq.default" } else { exchange.as_str() };
        self.require_access(Access::Read, vhost, source)?;
        self.require_access(Access::Write, vhost, name)
    }

    /// Requires a permission on a resource, unless the user is an administrator.
    ///
    /// # Errors
    /// Returns 401 if a non-administrator's permissions in the vhost do not match `name`.
    pub(crate) fn require_access(&self, access: Access, vhost: &str, name: &str) -> Result<(), ApiError> {
        if self.is_administrator() { Ok(()) } else { self.require_permission(access, vhost, name) }
    }

    fn is_permitted(&self, access: Access, vhost: &str, name: &str) -> bool {
        let covered = |permission: &PermissionInfo| {
            let pattern = match access {
                Access::Configure => &permission.configure,
                Access::Read => &permission.read,
                Access::Write => &permission.write,
            };
            // Patterns are validated when they are set. An invalid one matches nothing.
            Pattern::compile(pattern).is_ok_and(|pattern| pattern.matches(name))
        };
        self.permissions.iter().filter(|permission| permission.vhost == vhost).any(covered)
    }
}

/// Reads the credentials from the request's `authorization` header.
///
/// # Errors
/// Returns 401 if the credentials are missing or malformed. As in RabbitMQ, the two cases get different
/// responses.
pub(crate) fn credentials(headers: &HeaderMap) -> Result<Credentials, ApiError> {
    let header = headers.get(header::AUTHORIZATION).ok_or(ApiError::NoCredentials)?;
    let decoded = header
        .to_str()
        .ok()
        .and_then(|text| text.split_once(' '))
        .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))
        .and_then(|(_, encoded)| STANDARD.decode(encoded.trim()).ok())
        .and_then(|bytes| String::from_utf8(bytes).ok())
        .ok_or(ApiError::LoginFailed)?;
    decoded
        .split_once(':')
        .map(|(name, password)| Credentials { name: name.to_owned(), password: password.to_owned() })
        .ok_or(ApiError::LoginFailed)
}
