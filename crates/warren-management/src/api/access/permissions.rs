//! Permissions of users in virtual hosts.

use warren_api::Permission;
use warren_broker::admin::{AdminError, PermissionInfo};

use crate::api::{ApiRequest, created};
use crate::error::ApiError;
use crate::response::reply::Reply;

impl ApiRequest<'_> {
    pub(crate) fn permissions(&self) -> Result<Reply, ApiError> {
        Ok(self.permissions_where(|_| true))
    }

    pub(crate) fn permissions_of_vhost(&self, vhost: &str) -> Result<Reply, ApiError> {
        Ok(self.permissions_where(|permission| permission.vhost == vhost))
    }

    pub(crate) fn permissions_of_user(&self, user: &str) -> Result<Reply, ApiError> {
        if !self.admin.has_user(user) {
            return Err(ApiError::ObjectNotFound);
        }
        Ok(Reply::list(self.admin.permissions_of_user(user).iter().map(describe_permission)))
    }

    pub(crate) fn permission(&self, vhost: &str, user: &str) -> Result<Reply, ApiError> {
        let permission = self.admin.permission(vhost, user).ok_or(ApiError::ObjectNotFound)?;
        Ok(Reply::document(&describe_permission(&permission)))
    }

    /// Parses the permissions in the request body.
    pub(crate) fn requested_permission(&self, vhost: &str, user: &str) -> Result<PermissionInfo, ApiError> {
        self.body.require_keys(&["configure", "write", "read"])?;
        let pattern = |key: &str| Ok::<_, ApiError>(self.body.text(key)?.unwrap_or_default().to_owned());
        let known = self.admin.has_vhost(vhost) && self.admin.has_user(user);
        if !known {
            return Err(absent());
        }
        Ok(PermissionInfo {
            user: user.to_owned(),
            vhost: vhost.to_owned(),
            configure: pattern("configure")?,
            write: pattern("write")?,
            read: pattern("read")?,
        })
    }

    pub(crate) async fn put_permission(&self, vhost: &str, user: &str) -> Result<Reply, ApiError> {
        let permission = self.requested_permission(vhost, user)?;
        let detail = permission_audit_entry(&permission);
        match self.admin.set_permissions(permission).await {
            Ok(new) => {
                self.details.add(detail);
                Ok(created(new))
            }
            Err(AdminError::NotFound) => Err(absent()),
            Err(error @ (AdminError::Refused(_) | AdminError::Unavailable(_))) => {
                Err(ApiError::from_put_error(error, "vhost_or_user_not_found"))
            }
        }
    }

    pub(crate) async fn delete_permission(&self, vhost: &str, user: &str) -> Result<Reply, ApiError> {
        // Returns 404 if the user has no permissions in the vhost.
        self.permission(vhost, user)?;
        self.admin.clear_permissions(vhost, user).await?;
        Ok(Reply::NoContent)
    }

    fn permissions_where(&self, filter: impl Fn(&PermissionInfo) -> bool) -> Reply {
        Reply::list(self.admin.permissions().iter().filter(|p| filter(p)).map(describe_permission))
    }
}

fn absent() -> ApiError {
    ApiError::BadRequest("vhost_or_user_not_found".to_owned())
}

/// Formats the audit log entry for a permission change.
pub(crate) fn permission_audit_entry(permission: &PermissionInfo) -> String {
    let PermissionInfo { user, vhost, configure, write, read } = permission;
    format!("user '{user}' may in vhost '{vhost}' configure '{configure}', write '{write}', read '{read}'")
}

pub(crate) fn describe_permission(permission: &PermissionInfo) -> Permission {
    let PermissionInfo { user, vhost, configure, write, read } = permission.clone();
    Permission { user, vhost, configure, write, read }
}
