//! Gives links access to the local cluster, and logs them in to it and to other brokers.

use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use warren_broker::admin::{Admin, Pattern, PermissionInfo};
use warren_broker::audit::{Protocol, Requester};
use warren_broker::interfaces::LocalClients;
use warren_types::ReplyCode;

use crate::amqp10;
use crate::client::{ClientError, Connection, Login, Stream, dial};
use crate::uri::{AmqpUri, Endpoint, Mechanism, Secret};

/// The timeout of an in-process login. A node that is starting has to wait for its cluster.
const LOCAL_LOGIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The handles that a link uses to access the local cluster.
#[derive(Clone)]
pub(crate) struct Cluster {
    /// The administrative interface of this node.
    pub(crate) admin: Arc<dyn Admin>,
    /// Opens in-process connections to this node.
    pub(crate) local: Arc<dyn LocalClients>,
}

/// One of a user's three permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Permission {
    /// Declare and delete.
    Configure,
    /// Publish.
    Write,
    /// Consume.
    Read,
}

/// Whether the user has this permission. The broker checks it again when the link uses it.
pub(crate) fn has_permission(
    admin: &dyn Admin,
    user: &str,
    vhost: &str,
    permission_kind: Permission,
    name: &str,
) -> bool {
    let covers = |permission: &PermissionInfo| {
        let pattern = match permission_kind {
            Permission::Configure => &permission.configure,
            Permission::Write => &permission.write,
            Permission::Read => &permission.read,
        };
        Pattern::compile(pattern).is_ok_and(|pattern| pattern.matches(name))
    };
    admin.permissions().iter().any(|one| one.user == user && one.vhost == vhost && covers(one))
}

/// Whether the user has any permissions in the virtual host.
pub(crate) fn has_vhost_access(admin: &dyn Admin, user: &str, vhost: &str) -> bool {
    admin.permissions().iter().any(|one| one.user == user && one.vhost == vhost)
}

/// Returns whether a link logs in with its local URI's credentials like any client, so that its permissions are not
/// known before it runs. With external backends, only the chain can tell whether a password is valid, even an
/// internal user's.
pub(crate) fn uses_backends(admin: &dyn Admin, uri: &AmqpUri) -> bool {
    let has_password = uri.password.as_ref().is_some_and(|password| !password.reveal().is_empty());
    uri.user.is_some() && has_password && admin.has_external_backends()
}

/// Returns the internal user that a link logs in as on this cluster. This is the URI's user if the link's owner may
/// act as that user, or the owner if the URI has no user. A link that the node's operator defined has no
/// owner, and uses an administrator by default.
pub(crate) fn local_user(
    admin: &dyn Admin,
    uri: &AmqpUri,
    owner: &str,
    vhost: &str,
) -> Result<String, String> {
    let refused = |user: &str| format!("user \"{user}\" may not connect to vhost \"{vhost}\"");
    let users = admin.users();
    let is_administrator = |name: &str| {
        let is_administrator_tag = |tag: &String| tag == "administrator";
        users.iter().any(|user| user.name == name && user.tags.iter().any(is_administrator_tag))
    };
    let user = match &uri.user {
        Some(user) if user != owner => {
            let password = uri.password.as_ref().map(Secret::reveal).unwrap_or_default();
            let has_password =
                || !admin.has_external_backends() && admin.login(user, password.as_bytes()).is_some();
            if !owner.is_empty() && !is_administrator(owner) && !has_password() {
                let reason = format!("user \"{owner}\" may not log in as \"{user}\"");
                // Audit the failure. Otherwise setting a parameter would be a way to guess passwords without
                // leaving a trace.
                let requester = Requester { protocol: Protocol::Amqp, from: None, user, connection: None };
                admin.audit().record_login(&requester, false);
                admin.audit().refused(
                    &requester,
                    "login of a link",
                    ReplyCode::AccessRefused.code(),
                    &reason,
                );
                return Err(reason);
            }
            user.clone()
        }
        Some(_) | None if owner.is_empty() => {
            let administrators = users.iter().filter(|user| is_administrator(&user.name));
            let mut candidates = administrators.filter(|user| has_vhost_access(admin, &user.name, vhost));
            candidates
                .next()
                .map(|user| user.name.clone())
                .ok_or_else(|| format!("no administrator may connect to vhost \"{vhost}\""))?
        }
        Some(_) | None if admin.has_external_backends() && !admin.has_user(owner) => {
            return Err(format!(
                "user \"{owner}\" is not an internal user, so a URI for this cluster needs a user name and a password"
            ));
        }
        Some(_) | None => owner.to_owned(),
    };
    if has_vhost_access(admin, &user, vhost) { Ok(user) } else { Err(refused(&user)) }
}

/// A link's owner, and the name of its connections.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    /// The user who set the link's parameter. It is empty if the node's operator set it.
    pub(crate) owner: String,
    /// The connection name that listings show.
    pub(crate) name: String,
    /// The virtual host to use if a URI does not specify one.
    pub(crate) vhost: String,
}

impl Cluster {
    /// Tries the URIs in turn, starting with a random one. Returns the first connection that succeeds, and
    /// its URI.
    pub(crate) async fn connect<'a>(
        &self,
        uris: &'a [AmqpUri],
        identity: &Identity,
    ) -> Result<(Connection, &'a AmqpUri), ClientError> {
        connect_any(uris, |uri| async move {
            match uri.endpoint {
                Endpoint::Local => self.connect_local(uri, identity, false).await,
                Endpoint::Remote { .. } => {
                    self.dial(uri, &Login::from_uri(uri, &identity.vhost, &identity.name)).await
                }
            }
        })
        .await
    }

    /// Like [`Self::connect`], but with AMQP 1.0.
    pub(crate) async fn connect_amqp10<'a>(
        &self,
        uris: &'a [AmqpUri],
        identity: &Identity,
    ) -> Result<(amqp10::Connection, &'a AmqpUri), ClientError> {
        connect_any(uris, |uri| async move {
            let (stream, timeout) = match &uri.endpoint {
                Endpoint::Local => (self.local_stream(uri, identity)?, LOCAL_LOGIN_TIMEOUT),
                Endpoint::Remote { host, port, tls } => {
                    let timeout = Duration::from_millis(uri.connection_timeout_ms);
                    (dial(host, *port, tls.as_ref(), timeout, &self.admin.link_limits()).await?, timeout)
                }
            };
            let mut options = amqp10::options(uri, &identity.vhost, &identity.name);
            if uri.endpoint == Endpoint::Local && uses_backends(self.admin.as_ref(), uri) {
                options.credentials = amqp10::plain_credentials(uri);
            }
            amqp10::Connection::open(stream, options, timeout).await
        })
        .await
    }

    /// Connects to another broker, if this node's limits allow it.
    pub(crate) async fn dial(&self, uri: &AmqpUri, login: &Login) -> Result<Connection, ClientError> {
        Connection::connect_as(uri, login, &self.admin.link_limits()).await
    }

    /// Connects to this cluster. See [`Login::keeps_amqp10`].
    pub(crate) async fn connect_local(
        &self,
        uri: &AmqpUri,
        identity: &Identity,
        keeps_amqp10: bool,
    ) -> Result<Connection, ClientError> {
        let vhost = uri.vhost.as_deref().unwrap_or(&identity.vhost);
        let is_plain = uses_backends(self.admin.as_ref(), uri);
        let login = Login {
            mechanisms: vec![if is_plain { Mechanism::Plain } else { Mechanism::External }],
            vhost: vhost.to_owned(),
            timeout: LOCAL_LOGIN_TIMEOUT,
            // An in-process connection needs no heartbeats.
            heartbeat_s: 0,
            keeps_amqp10,
            ..Login::from_uri(uri, vhost, &identity.name)
        };
        Connection::open(self.local_stream(uri, identity)?, &login).await
    }

    /// Opens an in-process connection on which the EXTERNAL mechanism logs in as the link's user.
    fn local_stream(&self, uri: &AmqpUri, identity: &Identity) -> Result<Box<dyn Stream>, ClientError> {
        let vhost = uri.vhost.as_deref().unwrap_or(&identity.vhost);
        let user = match uses_backends(self.admin.as_ref(), uri) {
            // The link logs in with PLAIN. No user has the empty name, so EXTERNAL would fail.
            true => String::new(),
            false => {
                local_user(self.admin.as_ref(), uri, &identity.owner, vhost).map_err(ClientError::Login)?
            }
        };
        Ok(Box::new(self.local.connect(&user, &identity.name)))
    }
}

async fn connect_any<'a, C, F: Future<Output = Result<C, ClientError>>>(
    uris: &'a [AmqpUri],
    connect: impl Fn(&'a AmqpUri) -> F,
) -> Result<(C, &'a AmqpUri), ClientError> {
    let mut order: Vec<&AmqpUri> = uris.iter().collect();
    if !order.is_empty() {
        let random = usize::try_from(RandomState::new().build_hasher().finish()).unwrap_or_default();
        let first = random % order.len();
        order.rotate_left(first);
    }
    let mut last_error = ClientError::Protocol("no URI is configured".to_owned());
    for uri in order {
        match connect(uri).await {
            Ok(connection) => return Ok((connection, uri)),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}
