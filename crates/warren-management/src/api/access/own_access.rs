//! Reports what the caller may do, so that the management UI offers only those actions.

use warren_api::OwnAccess;
use warren_broker::auth::Permission;

use crate::api::ApiRequest;
use crate::auth::Target;
use crate::response::reply::Reply;

impl ApiRequest<'_> {
    /// Reports what the caller may be able to do with some queue or exchange.
    pub(crate) fn own_access(&self) -> Reply {
        let has = |permission| self.caller.may_have(permission);
        let manages = |permission| self.caller.is_unrestricted() || has(permission);
        Reply::document(&OwnAccess {
            configure: manages(Permission::Configure),
            write: manages(Permission::Write),
            read: manages(Permission::Read),
            messages: has(Permission::Read),
            publish: has(Permission::Write),
        })
    }

    pub(crate) async fn own_queue_access(&self, vhost: &str, name: &str) -> Reply {
        self.own_access_to(Target::queue(vhost, name), Target::exchange(vhost, "amq.default")).await
    }

    pub(crate) async fn own_exchange_access(&self, vhost: &str, name: &str) -> Reply {
        self.own_access_to(Target::exchange(vhost, name), Target::exchange(vhost, name)).await
    }

    /// `entry` is the exchange through which a message is published to `target`.
    async fn own_access_to(&self, target: Target<'_>, entry: Target<'_>) -> Reply {
        let (caller, admin) = (self.caller, self.admin);
        Reply::document(&OwnAccess {
            configure: caller.require_access(admin, Permission::Configure, target).await.is_ok(),
            write: caller.require_access(admin, Permission::Write, target).await.is_ok(),
            read: caller.require_access(admin, Permission::Read, target).await.is_ok(),
            messages: caller.require_permission(admin, Permission::Read, target).await.is_ok(),
            publish: caller.require_permission(admin, Permission::Write, entry).await.is_ok(),
        })
    }
}
