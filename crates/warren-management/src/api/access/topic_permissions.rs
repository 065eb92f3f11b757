//! Topic permissions: the routing keys that users may use with topic exchanges.

use warren_api::TopicPermission;
use warren_broker::admin::TopicPermissionRecord;

use crate::api::{ApiRequest, created};
use crate::error::ApiError;
use crate::response::reply::Reply;

impl ApiRequest<'_> {
    pub(crate) fn topic_permissions(
        &self,
        vhost: Option<&str>,
        user: Option<&str>,
    ) -> Result<Reply, ApiError> {
        if let Some(user) = user {
            self.require_user(user)?;
        }
        Ok(Reply::list(self.topic_permissions_of(vhost, user, None)))
    }

    /// Returns a user's topic permissions in a vhost. As in RabbitMQ, the response is a list even if only one
    /// entry can match.
    pub(crate) fn topic_permission(
        &self,
        vhost: &str,
        user: &str,
        exchange: Option<&str>,
    ) -> Result<Reply, ApiError> {
        let found = self.topic_permissions_of(Some(vhost), Some(user), exchange);
        if found.is_empty() { Err(ApiError::ObjectNotFound) } else { Ok(Reply::list(found)) }
    }

    pub(crate) async fn put_topic_permission(
        &self,
        vhost: &str,
        user: &str,
        exchange: Option<&str>,
    ) -> Result<Reply, ApiError> {
        self.body.require_keys(&["exchange", "write", "read"])?;
        if self.caller.require_vhost(self.admin, vhost).is_err() || self.require_user(user).is_err() {
            return Err(ApiError::BadRequest("vhost_or_user_not_found".to_owned()));
        }
        let text = |key: &str| Ok::<_, ApiError>(self.body.text(key)?.unwrap_or_default().to_owned());
        let record = TopicPermissionRecord {
            user: user.to_owned(),
            vhost: vhost.to_owned(),
            exchange: exchange.map_or_else(|| text("exchange"), |exchange| Ok(exchange.to_owned()))?,
            write: text("write")?,
            read: text("read")?,
        };
        let new = self.admin.set_topic_permissions(record).await;
        new.map(created).map_err(|error| ApiError::from_put_error(error, "vhost_or_user_not_found"))
    }

    pub(crate) async fn delete_topic_permission(
        &self,
        vhost: &str,
        user: &str,
        exchange: Option<&str>,
    ) -> Result<Reply, ApiError> {
        // Returns 404 if the user has no topic permissions in the vhost.
        self.topic_permission(vhost, user, None)?;
        self.admin.clear_topic_permissions(user, vhost, exchange).await?;
        Ok(Reply::NoContent)
    }

    pub(crate) fn topic_permissions_of(
        &self,
        vhost: Option<&str>,
        user: Option<&str>,
        exchange: Option<&str>,
    ) -> Vec<TopicPermission> {
        let filter = |record: &&TopicPermissionRecord| {
            vhost.is_none_or(|vhost| record.vhost == vhost)
                && user.is_none_or(|user| record.user == user)
                && exchange.is_none_or(|exchange| record.exchange == exchange)
        };
        self.admin.topic_permissions().iter().filter(filter).map(describe_topic_permission).collect()
    }
}

pub(crate) fn describe_topic_permission(record: &TopicPermissionRecord) -> TopicPermission {
    let TopicPermissionRecord { user, vhost, exchange, write, read } = record.clone();
    TopicPermission { user, vhost, exchange, write, read }
}
