//! Logins and permission checks through the authentication backends.

use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::BoxFuture;
use warren_auth::{Chain, Check, ClientAddress, Login, SingleSignOn};
use warren_catalogue::Access;
use warren_proto::operate::{OperatorRequest, Reply};

use super::admin::{AUTH_CACHE_PARAMETER, AdminError, OldPasswordInfo, ParameterRecord};
use super::{Operator, passwords};
use crate::access::{Explanation, LoginError, OriginRefusal, Principal, subscription_checks, topic_check};
use crate::cluster::requests::NODE_TIMEOUT;
use crate::random::random;

impl Operator {
    /// Authenticates a user with the HTTP API's backends. Cancel safe.
    pub fn log_in<'a>(&'a self, login: Login<'a>) -> BoxFuture<'a, Result<Principal, LoginError>> {
        Box::pin(async move { self.broker.authenticator.log_in(Chain::Http, login).await })
    }

    /// How long to wait before refusing the credentials of a client at this address.
    pub fn refusal_delay(&self, from: IpAddr) -> Duration {
        self.broker.authenticator.refusal_delay(from)
    }

    /// Whether the internal database has this user.
    pub fn has_user(&self, name: &str) -> bool {
        self.broker.catalogue().read().user(name).is_some()
    }

    /// Returns the hash that an internal user's password matches: the current one, or an old one that is still valid.
    pub fn matching_password_hash(&self, name: &str, password: &[u8]) -> Option<String> {
        self.broker.authenticator.matching_hash(name, password)
    }

    /// Returns the hash of an internal user's old password while it is valid.
    pub fn old_password_hash(&self, name: &str) -> Option<String> {
        let catalogue = self.broker.catalogue().read();
        catalogue.old_password(name, crate::clock::now()).map(|old| old.password_hash.clone())
    }

    /// Sets an internal user's password, and keeps the one before it valid for a time.
    pub fn rotate_password<'a>(
        &'a self,
        name: &'a str,
        password: &'a str,
        keep: Duration,
    ) -> BoxFuture<'a, Result<(), AdminError>> {
        Box::pin(async move { passwords::rotate(&self.broker, name, password, keep).await })
    }

    /// Lists the old passwords that are still valid, with their use on all nodes.
    pub fn old_passwords(&self) -> BoxFuture<'_, Vec<OldPasswordInfo>> {
        Box::pin(async move { passwords::list(self).await })
    }

    /// Whether the HTTP API's backends admit users by the internal database alone.
    pub fn accepts_internal_users(&self, is_loopback: bool) -> bool {
        self.broker.config().auth.accepts_internal_users(Chain::Http, is_loopback)
    }

    /// Checks that a user may log in from this address.
    ///
    /// # Errors
    /// Returns the restriction that applies.
    pub fn check_origin(&self, user: &str, from: ClientAddress) -> Result<(), OriginRefusal> {
        self.broker.authenticator.check_origin(user, from)
    }

    /// Whether any backend other than the internal database is configured.
    pub fn has_external_backends(&self) -> bool {
        [Chain::Messaging, Chain::Http]
            .into_iter()
            .any(|chain| !self.broker.config().auth.is_internal_only(chain))
    }

    /// The login settings of the HTTP API and the management UI.
    pub fn single_sign_on(&self) -> &SingleSignOn {
        self.broker.config().auth.single_sign_on()
    }

    /// Decides a permission check. Cancel safe.
    pub async fn authorize(&self, user: &Principal, check: &Check<'_>) -> Result<(), AdminError> {
        Ok(self.broker.authenticator.authorize(user, check).await?)
    }

    /// Checks that the user's topic permissions allow reading a queue, if it belongs to an MQTT or STOMP subscription.
    pub async fn may_read_topics_of(
        &self,
        user: &Principal,
        vhost: &str,
        queue: &str,
    ) -> Result<(), AdminError> {
        let mqtt_exchange = &self.broker.config().mqtt_exchange;
        let checks = subscription_checks(&self.broker.catalogue().read(), mqtt_exchange, vhost, queue);
        for check in checks {
            self.authorize(user, &check).await?;
        }
        Ok(())
    }

    /// Checks that the user's topic permissions allow a binding with this routing key.
    pub async fn may_bind_topic(
        &self,
        user: &Principal,
        vhost: &str,
        exchange: &str,
        key: &str,
    ) -> Result<(), AdminError> {
        // The binding is made by the metadata group, which may know a topic exchange that this node does not yet.
        if !user.is_internal() && self.broker.catalogue().read().exchange(vhost, exchange).is_none() {
            self.broker.linearize().await?;
        }
        self.authorize_topic(user, vhost, Access::Read, exchange, key).await
    }

    /// Reports each backend's decisions about a login and the checks.
    pub fn explain_access<'a>(
        &'a self,
        chain: Chain,
        login: Login<'a>,
        checks: &'a [Check<'a>],
    ) -> BoxFuture<'a, Explanation> {
        Box::pin(async move { self.broker.authenticator.explain_access(chain, login, checks).await })
    }

    /// Clears the authentication cache on all nodes. Returns the names of the nodes that did not confirm it.
    ///
    /// The request travels as a catalogue change, which nodes of older releases accept too.
    pub fn clear_auth_cache(&self) -> BoxFuture<'_, Result<Vec<String>, AdminError>> {
        Box::pin(async move {
            // This node's cache is cleared even if the cluster has no majority.
            self.broker.config().auth.clear_cache();
            let generation = random::<8>().map_err(|error| AdminError::Unavailable(error.to_string()))?;
            self.set_parameter(ParameterRecord {
                vhost: None,
                component: String::new(),
                name: AUTH_CACHE_PARAMETER.to_owned(),
                value: format!("\"{:016x}\"", u64::from_be_bytes(generation)),
            })
            .await?;
            self.broker.authenticator.apply_auth_cache_generation();
            let revision = self.broker.catalogue().current_revision();
            let replies =
                self.broker.broadcast_request(&OperatorRequest::Revision(revision), NODE_TIMEOUT).await;
            let has_confirmed = |node| {
                let is_current =
                    |reply: &Reply| matches!(reply, Reply::Revision(reached) if *reached >= revision);
                node == self.broker.node()
                    || replies.iter().any(|(from, reply)| *from == node && is_current(reply))
            };
            let catalogue = self.broker.catalogue().read();
            Ok(catalogue
                .nodes()
                .filter(|node| !has_confirmed(node.id))
                .map(|node| node.name.clone())
                .collect())
        })
    }
}

impl Operator {
    /// Checks a routing key, if the exchange is a topic exchange.
    pub(super) async fn authorize_topic(
        &self,
        user: &Principal,
        vhost: &str,
        access: Access,
        exchange: &str,
        key: &str,
    ) -> Result<(), AdminError> {
        let check = topic_check(&self.broker.catalogue().read(), vhost, access, exchange, key);
        match check {
            Some(check) => self.authorize(user, &check).await,
            None => Ok(()),
        }
    }
}
