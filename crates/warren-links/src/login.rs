//! Decides which user a link logs in as on this cluster, and checks that user's permissions when the link is defined.

use std::sync::Arc;

use warren_broker::Principal;
use warren_broker::access::{Delegation, Grant, Names};
use warren_broker::admin::{Operator, PermissionInfo};
use warren_broker::audit::{Protocol, Requester};
use warren_broker::auth::{ClientAddress, Permission, ResourceKind};
use warren_broker::interfaces::links::{Need, Owner, external_name};
use warren_types::ReplyCode;

use crate::uri::{AmqpUri, Endpoint, Secret};

/// A link's connection to this cluster, and the permissions that it uses.
pub(crate) struct LocalEnd {
    pub(crate) uri: AmqpUri,
    pub(crate) vhost: String,
    pub(crate) needs: Vec<Need>,
    /// Whether an internal user needs access to the vhost already. An upstream's own vhost can be granted later.
    pub(crate) is_checked_on_definition: bool,
}

impl LocalEnd {
    pub(crate) fn new(uri: &AmqpUri, default_vhost: &str) -> Self {
        let vhost = uri.vhost.as_deref().unwrap_or(default_vhost).to_owned();
        Self { uri: uri.clone(), vhost, needs: Vec::new(), is_checked_on_definition: true }
    }

    /// Adds a permission without which the link cannot run.
    pub(crate) fn require(&mut self, permission: Permission, kind: ResourceKind, names: Names) {
        self.needs.push(Need { grant: Grant::new(&self.vhost, permission, kind, names), is_required: true });
    }

    /// Adds a permission that the link uses only in some situations.
    pub(crate) fn request(&mut self, permission: Permission, kind: ResourceKind, names: Names) {
        self.needs.push(Need { grant: Grant::new(&self.vhost, permission, kind, names), is_required: false });
    }

    /// Like [`Self::request`], for every routing key of topic exchanges.
    pub(crate) fn request_all_keys(&mut self, permission: Permission, exchanges: Names) {
        let grant = Grant::new(&self.vhost, permission, ResourceKind::Exchange, exchanges);
        self.needs.push(Need { grant: grant.for_routing_keys(Names::ALL), is_required: false });
    }

    /// Checks the login, and an internal user's permissions on the queues and exchanges that the link names.
    ///
    /// # Errors
    /// Returns a message for the first refusal, in the style of RabbitMQ's errors.
    pub(crate) fn check(&self, admin: &Operator, owner: &Owner) -> Result<(), String> {
        if !self.is_checked_on_definition {
            return check_has_account(admin, owner);
        }
        let user = local_user(admin, &self.uri, owner, &self.vhost)?;
        let Some(granted) = permissions(admin, user.name(), &self.vhost).filter(|_| user.is_internal())
        else {
            return Ok(());
        };
        let missing = self.needs.iter().find(|need| need.is_refused_by(&granted));
        missing.map_or(Ok(()), |need| Err(need.refusal(user.name())))
    }
}

fn permissions(admin: &Operator, user: &str, vhost: &str) -> Option<PermissionInfo> {
    admin.permission(vhost, user)
}

/// Returns whether a link logs in with its local URI's credentials like any client, so that its permissions are not
/// known before it runs. With external backends, only the chain can tell whether a password is valid, even an
/// internal user's.
pub(crate) fn uses_backends(admin: &Operator, uri: &AmqpUri) -> bool {
    let has_password = uri.password.as_ref().is_some_and(|password| !password.reveal().is_empty());
    uri.user.is_some() && has_password && admin.has_external_backends()
}

/// Returns whether [`local_user`] decides the login for this URI.
pub(crate) fn runs_as_owner(admin: &Operator, uri: &AmqpUri) -> bool {
    uri.endpoint == Endpoint::Local && !uses_backends(admin, uri)
}

/// Returns the user of the operator's links and of a migration's.
pub(crate) fn operator(vhost: &str) -> Principal {
    Principal::delegated(Arc::new(Delegation::of_operator(vhost)))
}

/// Returns the user that a link logs in as on this cluster: its owner, or the URI's user if the owner may act as that user.
pub(crate) fn local_user(
    admin: &Operator,
    uri: &AmqpUri,
    owner: &Owner,
    vhost: &str,
) -> Result<Principal, String> {
    let is_other_user = |user: &&str| match owner {
        Owner::Operator | Owner::User(_) => *user != owner.name(),
        Owner::Delegated(_) => external_name(user) != owner.name(),
    };
    let user = match (uri.user.as_deref().filter(is_other_user), owner) {
        (Some(user), _) => check_may_act_as(admin, uri, owner, user).map(|()| user)?,
        (None, Owner::User(user)) => check_has_account(admin, owner).map(|()| user.as_str())?,
        (None, Owner::Delegated(delegation)) => return Ok(Principal::delegated(Arc::clone(delegation))),
        (None, Owner::Operator) if admin.has_vhost(vhost) => {
            return Ok(operator(vhost));
        }
        (None, Owner::Operator) => return Err(format!("vhost \"{vhost}\" does not exist")),
    };
    match permissions(admin, user, vhost) {
        Some(_) => Ok(Principal::internal(user)),
        None => Err(format!("user \"{user}\" may not connect to vhost \"{vhost}\"")),
    }
}

/// Refuses an external user who has defined a link before the cluster could store their permissions.
fn check_has_account(admin: &Operator, owner: &Owner) -> Result<(), String> {
    match owner {
        Owner::User(user) if admin.has_external_backends() && !admin.has_user(user) => Err(format!(
            "user \"{user}\" is not an internal user, and the link has no stored permissions; \
             set its parameter when the cluster's upgrade is finalized"
        )),
        Owner::Operator | Owner::User(_) | Owner::Delegated(_) => Ok(()),
    }
}

fn check_may_act_as(admin: &Operator, uri: &AmqpUri, owner: &Owner, user: &str) -> Result<(), String> {
    let password = uri.password.as_ref().map(Secret::reveal).unwrap_or_default();
    let has_password = || !admin.has_external_backends() && admin.login(user, password.as_bytes()).is_some();
    if owner.is_unrestricted(&admin.users()) {
        return Ok(());
    }
    let mut reason = format!("user \"{}\" may not log in as \"{user}\"", owner.name());
    // Knowing a password must not make the link's owner a local client.
    match has_password().then(|| admin.check_origin(user, ClientAddress::UNKNOWN)) {
        Some(Ok(())) => return Ok(()),
        Some(Err(refusal)) => reason = format!("{reason}: {refusal}"),
        None => {}
    }
    // Audit the failure. Otherwise setting a parameter would be a way to guess passwords without leaving a trace.
    let requester = Requester { protocol: Protocol::Amqp, from: None, uid: None, user, connection: None };
    admin.audit().record_login(&requester, false);
    admin.audit().refused(&requester, "login of a link", ReplyCode::AccessRefused.code(), &reason);
    Err(reason)
}
