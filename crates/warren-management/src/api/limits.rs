//! Limits of virtual hosts and users, and the protection of virtual hosts from deletion.

use std::collections::{BTreeMap, HashMap};

use serde_json::Value;
use warren_api::{LimitUsage, Limits, VhostUsage};
use warren_broker::admin::{UserLimits, VhostLimits, is_internal_queue};

use super::ApiRequest;
use crate::api::clients::in_vhost;
use crate::error::ApiError;
use crate::request::body::integer;
use crate::response::reply::Reply;

const MAX_CONNECTIONS: &str = "max-connections";
const MAX_QUEUES: &str = "max-queues";
const MAX_BYTES: &str = "max-bytes";
const MAX_PUBLISH_RATE: &str = "max-publish-rate";
const MAX_CHANNELS: &str = "max-channels";

impl ApiRequest<'_> {
    pub(crate) fn vhost_limits(&self, vhost: Option<&str>) -> Result<Reply, ApiError> {
        let can_see = |name: &str| self.caller.is_monitor() || self.caller.can_see(name);
        let vhosts = vhost.map_or_else(|| self.admin.vhosts(), |vhost| vec![vhost.to_owned()]);
        let visible = vhosts.into_iter().filter(|name| can_see(name));
        let quotas: HashMap<_, _> =
            self.admin.quotas().into_iter().map(|quota| (quota.vhost.clone(), quota)).collect();
        let limits = visible.filter_map(|name| {
            let usage = quotas.get(&name).map(|quota| VhostUsage {
                bytes: quota.used_bytes,
                blocked_by: quota.blocking_limit.map(|(limit, _)| limit.to_owned()),
                throttled: quota.is_throttled,
            });
            let value = describe_vhost_limits(self.admin.vhost_limits(&name));
            (!value.is_empty()).then_some(warren_api::VhostLimits { vhost: name, value, usage })
        });
        Ok(Reply::list(limits))
    }

    pub(crate) fn user_limits(&self, user: Option<&str>) -> Result<Reply, ApiError> {
        if let Some(user) = user {
            self.require_user(user)?;
        }
        let all = || self.admin.users().into_iter().map(|known| known.name).collect();
        let limits = user.map_or_else(all, |user| vec![user.to_owned()]).into_iter().filter_map(|name| {
            let value = describe_user_limits(self.admin.user_limits(&name));
            (!value.is_empty()).then_some(warren_api::UserLimits { user: name, value })
        });
        Ok(Reply::list(limits))
    }

    pub(crate) async fn limit_usage(&self) -> Result<Reply, ApiError> {
        let can_see = |vhost: &str| self.caller.is_monitor() || self.caller.can_see(vhost);
        let mut usage = LimitUsage::default();
        let directory = self.stats.queues.directory(self.admin).await?;
        for (vhost, _) in directory.vhosts().filter(|(vhost, _)| can_see(vhost)) {
            let queues = directory.queues(vhost).filter(|queue| !is_internal_queue(queue.name)).count();
            add_usage(&mut usage.vhosts, vhost, MAX_QUEUES, queues);
        }
        let connections = self.admin.list_connections(in_vhost(None)).await.complete();
        usage.has_connections = connections.is_some();
        for connection in connections.unwrap_or_default() {
            if can_see(&connection.vhost) {
                add_usage(&mut usage.vhosts, &connection.vhost, MAX_CONNECTIONS, 1);
            }
            if self.caller.is_monitor() || self.caller.is_user(&connection.user) {
                add_usage(&mut usage.users, &connection.user, MAX_CONNECTIONS, 1);
                add_usage(&mut usage.users, &connection.user, MAX_CHANNELS, connection.channels.into());
            }
        }
        Ok(Reply::document(&usage))
    }

    /// Sets or removes one limit of a virtual host.
    pub(crate) async fn set_vhost_limit(
        &self,
        vhost: &str,
        name: &str,
        set: bool,
    ) -> Result<Reply, ApiError> {
        self.require_parent_vhost(vhost)?;
        let mut limits = self.admin.vhost_limits(vhost);
        let value = if set { self.limit_value()? } else { None };
        *vhost_limit(&mut limits, name)? = value;
        self.admin.set_vhost_limits(vhost, limits).await?;
        Ok(Reply::NoContent)
    }

    /// Sets or removes one limit of a user.
    pub(crate) async fn set_user_limit(&self, user: &str, name: &str, set: bool) -> Result<Reply, ApiError> {
        self.require_user(user)?;
        let mut limits = self.admin.user_limits(user);
        let value = if set { self.limit_value()? } else { None };
        match name {
            MAX_CONNECTIONS => limits.max_connections = value,
            MAX_CHANNELS => limits.max_channels = value,
            other => return Err(unknown_limit_error(other)),
        }
        self.admin.set_user_limits(user, limits).await?;
        Ok(Reply::NoContent)
    }

    /// Enables or disables deletion protection.
    pub(crate) async fn set_deletion_protection(
        &self,
        vhost: &str,
        protected: bool,
    ) -> Result<Reply, ApiError> {
        let mut metadata = self.admin.vhost_metadata(vhost).ok_or(ApiError::ObjectNotFound)?;
        metadata.protected = protected;
        self.admin.set_vhost_metadata(vhost, metadata).await?;
        Ok(Reply::NoContent)
    }

    pub(super) fn require_user(&self, user: &str) -> Result<(), ApiError> {
        if self.admin.has_user(user) { Ok(()) } else { Err(ApiError::ObjectNotFound) }
    }

    pub(super) fn limit_value(&self) -> Result<Option<u64>, ApiError> {
        self.body.require_keys(&["value"])?;
        self.body.get("value").map_or(Ok(None), read_limit)
    }
}

fn add_usage(owners: &mut BTreeMap<String, Limits>, owner: &str, limit: &str, count: usize) {
    if count > 0 {
        let used = owners.entry(owner.to_owned()).or_default().entry(limit.to_owned()).or_default();
        *used = used.saturating_add(i64::try_from(count).unwrap_or(i64::MAX));
    }
}

fn vhost_limit<'a>(limits: &'a mut VhostLimits, name: &str) -> Result<&'a mut Option<u64>, ApiError> {
    match name {
        MAX_CONNECTIONS => Ok(&mut limits.max_connections),
        MAX_QUEUES => Ok(&mut limits.max_queues),
        MAX_BYTES => Ok(&mut limits.max_bytes),
        MAX_PUBLISH_RATE => Ok(&mut limits.max_publish_rate),
        other => Err(unknown_limit_error(other)),
    }
}

fn unknown_limit_error(name: &str) -> ApiError {
    ApiError::BadRequest(format!("Unrecognised limit: {name}"))
}

/// Parses a limit. A negative number means no limit.
fn read_limit(value: &Value) -> Result<Option<u64>, ApiError> {
    let number = integer(value).ok_or_else(|| ApiError::BadRequest("value must be an integer".to_owned()))?;
    Ok(u64::try_from(number).ok())
}

fn read_limits(
    value: &Value,
    mut take: impl FnMut(&str, Option<u64>) -> Result<(), ApiError>,
) -> Result<(), ApiError> {
    match value {
        Value::Object(limits) => limits.iter().try_for_each(|(name, value)| take(name, read_limit(value)?)),
        // PHP and Erlang write an empty object as an empty array.
        Value::Array(list) if list.is_empty() => Ok(()),
        Value::Null => Ok(()),
        Value::Array(_) | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            Err(ApiError::BadRequest("limits must be an object".to_owned()))
        }
    }
}

/// Parses the limits of a virtual host.
///
/// # Errors
/// Returns 400 for an unknown limit, or a value that is not an integer.
pub(super) fn read_vhost_limits(value: &Value) -> Result<VhostLimits, ApiError> {
    let mut limits = VhostLimits::default();
    read_limits(value, |name, value| {
        *vhost_limit(&mut limits, name)? = value;
        Ok(())
    })?;
    Ok(limits)
}

/// Parses the limits of a user.
///
/// # Errors
/// Returns 400 for an unknown limit, or a value that is not an integer.
pub(super) fn read_user_limits(value: &Value) -> Result<UserLimits, ApiError> {
    let mut limits = UserLimits::default();
    read_limits(value, |name, value| {
        match name {
            MAX_CONNECTIONS => limits.max_connections = value,
            MAX_CHANNELS => limits.max_channels = value,
            other => return Err(unknown_limit_error(other)),
        }
        Ok(())
    })?;
    Ok(limits)
}

fn describe<const N: usize>(limits: [(&str, Option<u64>); N]) -> Limits {
    let signed = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
    limits.into_iter().filter_map(|(name, value)| Some((name.to_owned(), signed(value?)))).collect()
}

pub(super) fn describe_vhost_limits(limits: VhostLimits) -> Limits {
    describe([
        (MAX_CONNECTIONS, limits.max_connections),
        (MAX_QUEUES, limits.max_queues),
        (MAX_BYTES, limits.max_bytes),
        (MAX_PUBLISH_RATE, limits.max_publish_rate),
    ])
}

pub(super) fn describe_user_limits(limits: UserLimits) -> Limits {
    describe([(MAX_CONNECTIONS, limits.max_connections), (MAX_CHANNELS, limits.max_channels)])
}
