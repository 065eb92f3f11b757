//! Gives links access to the local cluster, and logs them in to it and to other brokers.

use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use warren_broker::Principal;
use warren_broker::admin::Operator;
use warren_broker::auth::ClientAddress;
use warren_broker::interfaces::LocalClients;
use warren_broker::interfaces::links::Owner;
use warren_types::Feature;

use crate::amqp10;
use crate::client::{ClientError, Connection, Login, Stream, dial};
use crate::limits::OwnerLimits;
use crate::login::{local_user, uses_backends};
use crate::uri::{AmqpUri, Endpoint, Mechanism};

/// The timeout of an in-process login. A node that is starting has to wait for its cluster.
const LOCAL_LOGIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The handles that a link uses to access the local cluster.
#[derive(Clone)]
pub(crate) struct Cluster {
    /// The administrative interface of this node.
    pub(crate) admin: Arc<Operator>,
    /// Opens in-process connections to this node.
    pub(crate) local: Arc<dyn LocalClients>,
}

/// A link's owner, and the name of its connections.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    /// The user who set the link's parameter.
    pub(crate) owner: Owner,
    /// The connection name that listings show.
    pub(crate) name: String,
    /// The virtual host to use if a URI does not specify one.
    pub(crate) vhost: String,
    pub(crate) is_migration: bool,
}

impl Identity {
    /// Returns the identity of a migration's link. Only a user with access to all messages can control a migration.
    pub(crate) fn of_migration(name: String, vhost: &str) -> Self {
        Self { owner: Owner::Operator, name, vhost: vhost.to_owned(), is_migration: true }
    }
}

impl Cluster {
    /// Whether the cluster's log format includes a feature.
    pub(crate) fn supports(&self, feature: Feature) -> bool {
        is_enabled(self.admin.as_ref(), feature)
    }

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
                    let login = Login::from_uri(uri, &identity.vhost, &identity.name);
                    let allowed = OwnerLimits::new(self.admin.as_ref(), &identity.owner, uri);
                    Connection::connect_as(uri, &login, &allowed.limits)
                        .await
                        .map_err(|error| allowed.explain(error))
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
                    let allowed = OwnerLimits::new(self.admin.as_ref(), &identity.owner, uri);
                    let stream = dial(host, *port, tls.as_ref(), timeout, &allowed.limits).await;
                    (stream.map_err(|error| allowed.explain(error))?, timeout)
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

    /// Connects a migration to the old broker, if this node's limits allow it.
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
            is_migration: identity.is_migration,
            ..Login::from_uri(uri, vhost, &identity.name)
        };
        Connection::open(self.local_stream(uri, identity)?, &login).await
    }

    /// Opens an in-process connection on which the EXTERNAL mechanism logs in as the link's user.
    fn local_stream(&self, uri: &AmqpUri, identity: &Identity) -> Result<Box<dyn Stream>, ClientError> {
        let vhost = uri.vhost.as_deref().unwrap_or(&identity.vhost);
        let is_plain = uses_backends(self.admin.as_ref(), uri);
        let user = match is_plain {
            // The link logs in with PLAIN. No user has the empty name, so EXTERNAL would fail.
            true => Principal::internal(""),
            false => {
                local_user(self.admin.as_ref(), uri, &identity.owner, vhost).map_err(ClientError::Login)?
            }
        };
        // Knowing a password must not make the link's owner a local client.
        let is_indirect = is_plain && !identity.owner.is_administrator(&self.admin.users());
        let from = if is_indirect { ClientAddress::UNKNOWN } else { ClientAddress::LOCAL };
        Ok(Box::new(self.local.connect(user, from, vhost, &identity.name)))
    }
}

/// See [`Cluster::supports`].
pub(crate) fn is_enabled(admin: &Operator, feature: Feature) -> bool {
    admin.log_formats().enabled >= feature.log_format()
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
