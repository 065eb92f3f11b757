//! Implements [`Logins`].

use std::net::IpAddr;
use std::time::Duration;

use async_trait::async_trait;
use warren_auth::{Chain, Check, ClientAddress, Login, SingleSignOn};
use warren_catalogue::Access;
use warren_proto::operate::{OperatorRequest, Reply};

use super::admin::{
    AUTH_CACHE_PARAMETER, AdminError, Logins, OldPasswordInfo, ParameterRecord, Settings as _,
};
use super::{Operator, passwords};
use crate::access::{Explanation, LoginError, OriginRefusal, Principal, subscription_checks, topic_check};
use crate::cluster::requests::NODE_TIMEOUT;
use crate::random::random;

#[async_trait]
impl Logins for Operator {
    async fn log_in(&self, login: Login<'_>) -> Result<Principal, LoginError> {
        self.broker.authenticator.log_in(Chain::Http, login).await
    }

    fn refusal_delay(&self, from: IpAddr) -> Duration {
        self.broker.authenticator.refusal_delay(from)
    }

    fn has_user(&self, name: &str) -> bool {
        self.broker.catalogue().read().user(name).is_some()
    }

    fn matching_password_hash(&self, name: &str, password: &[u8]) -> Option<String> {
        self.broker.authenticator.matching_hash(name, password)
    }

    fn old_password_hash(&self, name: &str) -> Option<String> {
        let catalogue = self.broker.catalogue().read();
        catalogue.old_password(name, crate::clock::now()).map(|old| old.password_hash.clone())
    }

    async fn rotate_password(&self, name: &str, password: &str, keep: Duration) -> Result<(), AdminError> {
        passwords::rotate(&self.broker, name, password, keep).await
    }

    async fn old_passwords(&self) -> Vec<OldPasswordInfo> {
        passwords::list(self).await
    }

    fn accepts_internal_users(&self, is_loopback: bool) -> bool {
        self.broker.config().auth.accepts_internal_users(Chain::Http, is_loopback)
    }

    fn check_origin(&self, user: &str, from: ClientAddress) -> Result<(), OriginRefusal> {
        self.broker.authenticator.check_origin(user, from)
    }

    fn has_external_backends(&self) -> bool {
        [Chain::Messaging, Chain::Http]
            .into_iter()
            .any(|chain| !self.broker.config().auth.is_internal_only(chain))
    }

    fn single_sign_on(&self) -> &SingleSignOn {
        self.broker.config().auth.single_sign_on()
    }

    async fn authorize(&self, user: &Principal, check: &Check<'_>) -> Result<(), AdminError> {
        Ok(self.broker.authenticator.authorize(user, check).await?)
    }

    async fn may_read_topics_of(&self, user: &Principal, vhost: &str, queue: &str) -> Result<(), AdminError> {
        let mqtt_exchange = &self.broker.config().mqtt_exchange;
        let checks = subscription_checks(&self.broker.catalogue().read(), mqtt_exchange, vhost, queue);
        for check in checks {
            self.authorize(user, &check).await?;
        }
        Ok(())
    }

    async fn may_bind_topic(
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

    async fn explain_access(&self, chain: Chain, login: Login<'_>, checks: &[Check<'_>]) -> Explanation {
        self.broker.authenticator.explain_access(chain, login, checks).await
    }

    /// The request travels as a catalogue change, which nodes of older releases accept too.
    async fn clear_auth_cache(&self) -> Result<Vec<String>, AdminError> {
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
        let replies = self.broker.broadcast_request(&OperatorRequest::Revision(revision), NODE_TIMEOUT).await;
        let has_confirmed = |node| {
            let is_current =
                |reply: &Reply| matches!(reply, Reply::Revision(reached) if *reached >= revision);
            node == self.broker.node()
                || replies.iter().any(|(from, reply)| *from == node && is_current(reply))
        };
        let catalogue = self.broker.catalogue().read();
        Ok(catalogue.nodes().filter(|node| !has_confirmed(node.id)).map(|node| node.name.clone()).collect())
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
