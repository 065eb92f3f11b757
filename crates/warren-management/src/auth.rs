//! Authentication and authorisation: HTTP Basic, tags, and permissions in virtual hosts.

use axum::http::{HeaderMap, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use warren_broker::admin::{Admin, Pattern, PermissionInfo};
use warren_types::AMQPValue;

use crate::error::ApiError;
use crate::peer::Peer;
use crate::trail;

/// An authenticated user who has a tag.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(crate) name: String,
    pub(crate) tags: Vec<String>,
    permissions: Vec<PermissionInfo>,
    /// Whether this is the operator of the node's machine, and no user.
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
    /// To declare or delete.
    Configure,
    /// To purge a queue, or to bind from an exchange.
    Read,
    /// To bind to a queue or an exchange.
    Write,
}

impl Caller {
    /// Who sends a request with these headers.
    ///
    /// # Errors
    /// 401 as [`Self::login`], and where credentials are missing.
    pub(crate) fn of(
        admin: &dyn Admin,
        headers: &HeaderMap,
        peer: Peer,
        who: &mut String,
    ) -> Result<Self, ApiError> {
        match peer {
            Peer::Operator if !headers.contains_key(header::AUTHORIZATION) => Ok(Self::operator()),
            Peer::Operator | Peer::At(_) => Self::login(admin, credentials(headers)?, peer, who),
        }
    }

    /// Logs a user in. The attempt is counted, and `who` is set to the user whom the log names from then on.
    ///
    /// # Errors
    /// 401 for a failed login, and for a user without access to the HTTP API.
    pub(crate) fn login(
        admin: &dyn Admin,
        credentials: Credentials,
        peer: Peer,
        who: &mut String,
    ) -> Result<Self, ApiError> {
        who.clone_from(&credentials.name);
        let caller = Self::let_in(admin, credentials, peer);
        admin.audit().tried(&trail::asker(who, peer.address()), caller.is_ok());
        caller
    }

    fn let_in(admin: &dyn Admin, credentials: Credentials, peer: Peer) -> Result<Self, ApiError> {
        let Credentials { name, password } = credentials;
        let tags = admin.login(&name, password.as_bytes()).ok_or(ApiError::LoginFailed)?;
        Self::known(admin, name, tags, peer)
    }

    /// A user who has proved who it is.
    ///
    /// # Errors
    /// 401 for a user without access to the HTTP API, or none from there.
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

    /// The operator of this node's machine: who started it, or who asks at its socket.
    pub(crate) fn operator() -> Self {
        Self {
            name: String::new(),
            tags: vec!["administrator".to_owned()],
            permissions: Vec::new(),
            is_operator: true,
        }
    }

    /// The user whose permissions count; none for the operator, who needs none and can have none.
    pub(crate) fn user(&self) -> Option<&str> {
        (!self.is_operator).then_some(self.name.as_str())
    }

    fn has(&self, tag: &str) -> bool {
        self.tags.iter().any(|own| own == tag)
    }

    pub(crate) fn is_administrator(&self) -> bool {
        self.has("administrator")
    }

    /// Whether the user may see nodes and everybody's connections.
    pub(crate) fn is_monitor(&self) -> bool {
        self.is_administrator() || self.has("monitoring")
    }

    /// # Errors
    /// 401 unless an administrator.
    pub(crate) fn must_administrate(&self) -> Result<(), ApiError> {
        if self.is_administrator() {
            Ok(())
        } else {
            Err(ApiError::NotAuthorised("Not administrator user".to_owned()))
        }
    }

    /// # Errors
    /// 401 unless a policymaker or an administrator.
    pub(crate) fn must_make_policies(&self) -> Result<(), ApiError> {
        if self.is_administrator() || self.has("policymaker") {
            Ok(())
        } else {
            Err(ApiError::NotAuthorised("User not authorised to access object".to_owned()))
        }
    }

    /// # Errors
    /// 401 unless monitoring or administrator.
    pub(crate) fn must_monitor(&self) -> Result<(), ApiError> {
        if self.is_monitor() { Ok(()) } else { Err(ApiError::NotAuthorised("Not monitor user".to_owned())) }
    }

    /// # Errors
    /// 401 unless the user's permissions in the virtual host cover the name, whatever tags the user has:
    /// messages may be read and written only by users with the permission for it, and by the operator, who
    /// can read the node's files as well.
    pub(crate) fn must_be_permitted(&self, access: Access, vhost: &str, name: &str) -> Result<(), ApiError> {
        let refused = || ApiError::NotAuthorised("Access refused.".to_owned());
        (self.is_operator || self.is_permitted(access, vhost, name)).then_some(()).ok_or_else(refused)
    }

    /// Whether the objects of a vhost are shown.
    pub(crate) fn sees(&self, vhost: &str) -> bool {
        self.is_administrator() || self.permissions.iter().any(|permission| permission.vhost == vhost)
    }

    /// # Errors
    /// 404 for a vhost that does not exist, 401 for one without permissions.
    pub(crate) fn must_see(&self, admin: &dyn Admin, vhost: &str) -> Result<(), ApiError> {
        if !admin.vhosts().iter().any(|known| known == vhost) {
            return Err(ApiError::ObjectNotFound);
        }
        if self.sees(vhost) {
            Ok(())
        } else {
            Err(ApiError::NotAuthorised("User not authorised to access virtual host".to_owned()))
        }
    }

    /// Checks the permissions for an exchange that is to take a queue's dead letters, or the messages that
    /// another exchange cannot route.
    ///
    /// # Errors
    /// 401 when the caller may not write to it, or not read from `source`.
    pub(crate) fn must_forward(
        &self,
        vhost: &str,
        source: &str,
        exchange: Option<&AMQPValue>,
    ) -> Result<(), ApiError> {
        let Some(AMQPValue::LongString(exchange)) = exchange else { return Ok(()) };
        let exchange = exchange.to_string();
        let name = if exchange.is_empty() { "amq.default" } else { exchange.as_str() };
        self.must_have(Access::Read, vhost, source)?;
        self.must_have(Access::Write, vhost, name)
    }

    /// # Errors
    /// 401 when the caller's permissions in the vhost do not cover the name. An administrator may everything.
    pub(crate) fn must_have(&self, access: Access, vhost: &str, name: &str) -> Result<(), ApiError> {
        if self.is_administrator() { Ok(()) } else { self.must_be_permitted(access, vhost, name) }
    }

    fn is_permitted(&self, access: Access, vhost: &str, name: &str) -> bool {
        let covered = |permission: &PermissionInfo| {
            let pattern = match access {
                Access::Configure => &permission.configure,
                Access::Read => &permission.read,
                Access::Write => &permission.write,
            };
            // Patterns were checked when they were set; one that does not compile matches nothing.
            Pattern::compile(pattern).is_ok_and(|pattern| pattern.matches(name))
        };
        self.permissions.iter().filter(|permission| permission.vhost == vhost).any(covered)
    }
}

/// Reads the credentials from the request's `authorization` header.
///
/// # Errors
/// 401 in one of two formats, as in RabbitMQ: for missing credentials, and for malformed ones.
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
