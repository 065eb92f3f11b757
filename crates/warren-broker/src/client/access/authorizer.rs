//! Checks the permissions behind a protocol's own operations, such as subscriptions and wills.

use std::collections::HashSet;
use std::fmt;

use futures_util::future::BoxFuture;
use warren_auth::Check;
use warren_catalogue::{Access, Catalogue, Feature, Resource};
use warren_proto::catalogue::Command;
use warren_types::{AmqpError, QueueId, QueueSpec};

use crate::access::{Principal, resource_check, topic_check};
use crate::client::Client;
use crate::client::caller::Caller;

/// Something that a client does, and needs permissions for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Need {
    /// Using its virtual host.
    Vhost,
    /// Consuming from the named queue or stream.
    Consume(String),
    /// Appending to the named stream.
    Append(String),
    /// Receiving what an exchange routes with a binding key.
    Subscribe {
        /// The exchange.
        exchange: String,
        /// The binding key.
        key: String,
    },
    /// Publishing to an exchange with a routing key.
    Publish {
        /// The exchange.
        exchange: String,
        /// The routing key.
        key: String,
    },
}

/// A handle with which a task checks a connection's permissions.
#[derive(Clone)]
pub struct Authorizer(pub(super) Caller);

impl fmt::Debug for Authorizer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Authorizer").field(&self.0.user).finish()
    }
}

impl Client {
    /// Returns a handle for checking the permissions of the user who has logged in.
    #[must_use]
    pub fn authorizer(&self) -> Authorizer {
        Authorizer(self.caller.clone())
    }
}

impl Authorizer {
    /// The connection's user.
    #[must_use]
    pub fn principal(&self) -> &Principal {
        &self.0.principal
    }

    /// Checks that the user has all permissions for `needs`.
    ///
    /// # Errors
    /// Returns the first refusal, which may be a backend's failure.
    pub fn require<'a>(&'a self, needs: &'a [Need]) -> BoxFuture<'a, Result<(), AmqpError>> {
        Box::pin(async move {
            for need in needs {
                let checks = self.checks(&self.0.broker.catalogue().read(), need);
                for check in checks {
                    // The filters of a session repeat the checks of their queue and exchange.
                    self.0.decide_with_grants(&check).await?;
                }
            }
            Ok(())
        })
    }

    /// Returns whether the user has declared or adopted a queue.
    #[must_use]
    pub fn owns(&self, queue: &QueueSpec) -> bool {
        self.0.broker.catalogue().read().declarer(&queue.vhost, queue.id) == Some(&self.0.user)
    }

    /// Makes the user the owner of queues, once all nodes support that.
    ///
    /// # Errors
    /// Returns 541 if the cluster does not respond.
    pub fn adopt(&self, queues: Vec<QueueId>) -> BoxFuture<'_, Result<(), AmqpError>> {
        Box::pin(async move {
            let broker = &self.0.broker;
            if broker.catalogue().read().supports(Feature::SessionOwners) {
                broker.change(Command::AdoptQueues { queues, user: self.0.user.to_string() }).await?;
                broker.wait_for_catalogue_sync().await;
            }
            Ok(())
        })
    }

    /// Returns the needs that are refused without a request to a backend, and without a grace period.
    pub(in crate::client) fn refused_now<K>(&self, needs: Vec<(K, Need)>) -> Vec<(K, AmqpError)> {
        let catalogue = self.0.broker.catalogue().read();
        let refusal = |need: &Need| {
            let checks = self.checks(&catalogue, need);
            checks.iter().find_map(|check| self.0.principal.check_local(&catalogue, check).err())
        };
        needs.into_iter().filter_map(|(key, need)| Some((key, refusal(&need)?))).collect()
    }

    /// Returns the needs that are refused for longer than the grace period, in their order. Cancel safe.
    pub async fn find_revoked<K>(&self, needs: Vec<(K, Need)>) -> Vec<(K, AmqpError)> {
        let needs: Vec<_> = {
            let catalogue = self.0.broker.catalogue().read();
            needs.into_iter().map(|(key, need)| (key, self.checks(&catalogue, &need))).collect()
        };
        let distinct: HashSet<_> = needs.iter().flat_map(|(_, checks)| checks).cloned().collect();
        let refusals =
            self.0.broker.authenticator.find_revoked(&self.0.principal, Vec::from_iter(distinct)).await;
        let refusal =
            |checks: &[Check<'static>]| checks.iter().find_map(|check| refusals.get(check)).cloned();
        needs.into_iter().filter_map(|(key, checks)| Some((key, refusal(&checks)?))).collect()
    }

    fn checks(&self, catalogue: &Catalogue, need: &Need) -> Vec<Check<'static>> {
        let vhost = &*self.0.vhost;
        let on_queue = |access, name: &str| resource_check(vhost, access, Resource::Queue(name)).to_static();
        let on_exchange = |access, name: &str, key: &str| -> Vec<Check<'static>> {
            let exchange = resource_check(vhost, access, Resource::Exchange(name));
            let topic = topic_check(catalogue, vhost, access, name, key);
            [exchange].iter().chain(&topic).map(Check::to_static).collect()
        };
        match need {
            Need::Vhost => vec![Check::vhost(vhost).to_static()],
            Need::Consume(queue) => {
                [vec![on_queue(Access::Read, queue)], self.0.subscription_checks(catalogue, queue)].concat()
            }
            Need::Append(stream) => vec![on_queue(Access::Write, stream)],
            Need::Subscribe { exchange, key } => on_exchange(Access::Read, exchange, key),
            Need::Publish { exchange, key } => on_exchange(Access::Write, exchange, key),
        }
    }
}
