//! Checks whether a user has the permission for an operation.

use warren_proto::catalogue::{ExchangeKind, TopicPermissionRecord};
use warren_types::{AmqpError, ReplyCode};

use crate::access::{Access, Grant, Resource};
use crate::names::{amqp_error, exchange_resource, no_vhost, queue_resource};
use crate::state::Catalogue;

impl Catalogue {
    /// Checks that the user has this permission on the resource. It costs two lookups and one pattern match.
    ///
    /// # Errors
    /// Returns a 403 error if access is denied, or if the user, the virtual host or the permission does not
    /// exist: `write access to exchange 'x' in vhost '/' refused for user 'u'`.
    pub fn check_access(
        &self,
        user: &str,
        vhost: &str,
        access: Access,
        resource: Resource<'_>,
    ) -> Result<(), AmqpError> {
        let name = match resource {
            Resource::Exchange("") => "amq.default",
            Resource::Exchange(name) | Resource::Queue(name) => name,
        };
        if self.grant(user, vhost).is_some_and(|grant| grant.allows(access, name)) {
            return Ok(());
        }
        let resource = match resource {
            Resource::Exchange(_) => exchange_resource(vhost, name),
            Resource::Queue(_) => queue_resource(vhost, name),
        };
        Err(amqp_error(
            ReplyCode::AccessRefused,
            format!("{} access to {resource} refused for user '{user}'", access.as_str()),
        ))
    }

    /// Checks that the user may connect to the virtual host.
    ///
    /// # Errors
    /// Returns a 530 error if the virtual host does not exist (`vhost <v> not found`), or if the user has no
    /// permissions in it (`access to vhost '<v>' refused for user '<u>'`).
    pub fn vhost_access(&self, user: &str, vhost: &str) -> Result<(), AmqpError> {
        if !self.vhosts.contains_key(vhost) {
            return Err(no_vhost(vhost));
        }
        if self.grant(user, vhost).is_none() {
            return Err(amqp_error(
                ReplyCode::NotAllowed,
                format!("access to vhost '{vhost}' refused for user '{user}'"),
            ));
        }
        Ok(())
    }

    pub(crate) fn grant(&self, user: &str, vhost: &str) -> Option<&Grant> {
        self.grants.get(user)?.get(vhost)
    }
}

impl Catalogue {
    /// Checks that the user may publish (`Access::Write`) or bind (`Access::Read`) to the exchange with this
    /// routing key. The check applies only to `topic` exchanges, and `Access::Configure` always passes.
    ///
    /// # Errors
    /// Returns a 403 error if access is denied: `write access to topic 'k' in exchange 'x' in vhost '/'
    /// refused for user 'u'`.
    pub fn check_topic_access(
        &self,
        user: &str,
        vhost: &str,
        exchange: &str,
        access: Access,
        routing_key: &str,
    ) -> Result<(), AmqpError> {
        self.check_client_topic_access(user, vhost, exchange, access, routing_key, "")
    }

    /// Like [`Self::check_topic_access`], but substitutes the client's id for `{client_id}` in patterns.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::check_topic_access`].
    pub fn check_client_topic_access(
        &self,
        user: &str,
        vhost: &str,
        exchange: &str,
        access: Access,
        routing_key: &str,
        client_id: &str,
    ) -> Result<(), AmqpError> {
        if self.topic_grants.is_empty()
            || self.exchange(vhost, exchange).is_none_or(|exchange| exchange.kind != ExchangeKind::Topic)
        {
            return Ok(());
        }
        let key = (user.to_owned(), vhost.to_owned(), exchange.to_owned());
        let Some(grant) = self.topic_grants.get(&key) else { return Ok(()) };
        if grant.allows(access, routing_key, client_id) {
            return Ok(());
        }
        Err(amqp_error(
            ReplyCode::AccessRefused,
            format!(
                "{} access to topic '{routing_key}' in {} refused for user '{user}'",
                access.as_str(),
                exchange_resource(vhost, exchange)
            ),
        ))
    }

    /// All topic permissions, ordered by user, virtual host and exchange.
    pub fn topic_permissions(&self) -> impl Iterator<Item = &TopicPermissionRecord> {
        self.topic_grants.values().map(|grant| &grant.record)
    }
}
