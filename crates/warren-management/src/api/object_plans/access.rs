//! The plans for users and permissions.

use warren_broker::admin::{ListConnections, Password, PermissionInfo, Subject, UserInfo};

use super::{named, plural};
use crate::api::ApiRequest;
use crate::api::access::users::{read_password, tags};
use crate::api::clients::of_user;
use crate::api::plan::Plan;
use crate::error::ApiError;
use crate::response::reply::Reply;

impl ApiRequest<'_> {
    pub(crate) async fn planned_put_user(&self, name: &str) -> Result<Reply, ApiError> {
        let plan = || async move {
            let (mut plan, user) = self.user_plan(name).await?;
            let (tags, password) = (tags(self.body.get("tags"))?, read_password(self.body)?);
            let Some(user) = user else { return Ok(plan) };
            if !has_administrator_tag(&tags) {
                self.check_administrator_remains(&mut plan, &user, "remove the administrator tag from")?;
            }
            let is_same_tags =
                user.tags.len() == tags.len() && tags.iter().all(|tag| user.tags.contains(tag));
            if !is_same_tags {
                plan.overwrite(format!("the tags: '{}' -> '{}'", user.tags.join(","), tags.join(",")));
            }
            if password != Password::Hash(user.password_hash) {
                plan.overwrite("the password; logins with the old one fail, and UI sessions end");
            }
            Ok(plan)
        };
        self.planned_if_asked(plan, self.put_user(name)).await
    }

    pub(crate) async fn planned_delete_user(&self, name: &str) -> Result<Reply, ApiError> {
        let plan = || async move {
            let (mut plan, user) = self.user_plan(name).await?;
            self.check_administrator_remains(&mut plan, &user.ok_or(ApiError::ObjectNotFound)?, "delete")?;
            let granted = self.admin.permissions_of_user(name).into_iter();
            let vhosts: Vec<String> = granted.map(|one| one.vhost).collect();
            if !vhosts.is_empty() {
                plan.give_up(format!("the user's permissions in {} are deleted", named("vhost", &vhosts)));
            }
            self.add_stopped_links(&mut plan, name, |_| true);
            self.add_closed_connections(&mut plan, of_user(name)).await;
            Ok(plan)
        };
        self.planned_if_asked(plan, self.delete_user(name)).await
    }

    pub(crate) async fn planned_put_permission(&self, vhost: &str, user: &str) -> Result<Reply, ApiError> {
        let plan = || async move {
            let (mut plan, old) = self.permission_plan(vhost, user).await?;
            let new = self.requested_permission(vhost, user)?;
            let Some(old) = old else { return Ok(plan) };
            for ((kind, before), (_, after)) in patterns(&old).into_iter().zip(patterns(&new)) {
                if before != after {
                    plan.overwrite(format!("the {kind} pattern: '{before}' -> '{after}'"));
                }
            }
            self.add_stopped_links(&mut plan, user, |need| {
                need.grant.vhost == vhost && need.is_refused_by(&new) && !need.is_refused_by(&old)
            });
            Ok(plan)
        };
        self.planned_if_asked(plan, self.put_permission(vhost, user)).await
    }

    pub(crate) async fn planned_delete_permission(&self, vhost: &str, user: &str) -> Result<Reply, ApiError> {
        let plan = || async move {
            let (mut plan, old) = self.permission_plan(vhost, user).await?;
            let old = old.ok_or(ApiError::ObjectNotFound)?;
            let granted = patterns(&old).map(|(kind, pattern)| format!("{kind} '{pattern}'")).join(", ");
            plan.give_up(format!("the user loses access to the vhost ({granted})"));
            self.add_stopped_links(&mut plan, user, |need| need.grant.vhost == vhost);
            Ok(plan)
        };
        self.planned_if_asked(plan, self.delete_permission(vhost, user)).await
    }

    pub(crate) async fn planned_rotate_password(&self, name: &str) -> Result<Reply, ApiError> {
        let plan = || async move {
            let (mut plan, user) = self.user_plan(name).await?;
            user.ok_or(ApiError::ObjectNotFound)?;
            plan.overwrite(
                "the password; the current one stays valid for the given time, and an older one ends",
            );
            Ok(plan)
        };
        self.planned_if_asked(plan, self.rotate_password(name)).await
    }

    pub(crate) async fn planned_put_topic_permission(
        &self,
        vhost: &str,
        user: &str,
        exchange: Option<&str>,
    ) -> Result<Reply, ApiError> {
        let plan = || async move {
            let mut plan = self.plan([Subject::Permissions(user.to_owned())]).await?;
            let text = |key: &str| self.body.text(key).map(Option::unwrap_or_default);
            let exchange = exchange.map_or_else(|| text("exchange"), Ok)?;
            plan.select([format!(
                "the permissions of user '{user}' on exchange '{exchange}' in vhost '{vhost}'"
            )]);
            for old in self.topic_permissions_of(Some(vhost), Some(user), Some(exchange)) {
                for (kind, before) in [("write", old.write), ("read", old.read)] {
                    let after = text(kind)?;
                    if before != after {
                        plan.overwrite(format!("the {kind} pattern: '{before}' -> '{after}'"));
                    }
                }
            }
            Ok(plan)
        };
        self.planned_if_asked(plan, self.put_topic_permission(vhost, user, exchange)).await
    }

    pub(crate) async fn planned_delete_topic_permission(
        &self,
        vhost: &str,
        user: &str,
        exchange: Option<&str>,
    ) -> Result<Reply, ApiError> {
        let plan = || async move {
            let mut plan = self.plan([Subject::Permissions(user.to_owned())]).await?;
            let cleared = self.topic_permissions_of(Some(vhost), Some(user), exchange).into_iter();
            let exchanges: Vec<String> = cleared.map(|permission| permission.exchange).collect();
            if exchanges.is_empty() {
                return Err(ApiError::ObjectNotFound);
            }
            let exchanges = named("exchange", &exchanges);
            plan.select([format!("the permissions of user '{user}' on {exchanges} in vhost '{vhost}'")]);
            plan.warn(format!("the user can then use every routing key with {exchanges}"));
            Ok(plan)
        };
        self.planned_if_asked(plan, self.delete_topic_permission(vhost, user, exchange)).await
    }

    /// Warns about the connections that a change closes.
    pub(super) async fn add_closed_connections(&self, plan: &mut Plan, closed: ListConnections) {
        let listing = self.visible_listing(closed).await;
        let closed = listing.value.len();
        if !listing.unresponsive.is_empty() {
            plan.warn("this closes an unknown number of connections, because a node did not respond");
        } else if closed > 0 {
            plan.warn(format!("this closes {}", plural(closed, "connection")));
        }
    }

    async fn user_plan(&self, name: &str) -> Result<(Plan, Option<UserInfo>), ApiError> {
        let mut subjects = vec![Subject::User(name.to_owned()), Subject::Permissions(name.to_owned())];
        if self.caller.internal_user() == Some(name) {
            // Otherwise the last two administrators could each delete their own account at the same time.
            subjects.extend(other_administrator(&self.admin.users(), name).map(Subject::User));
        }
        let mut plan = self.plan(subjects).await?;
        self.check_not_protected(name)?;
        plan.select([format!("user '{name}'")]);
        Ok((plan, self.admin.user(name)))
    }

    async fn permission_plan(
        &self,
        vhost: &str,
        user: &str,
    ) -> Result<(Plan, Option<PermissionInfo>), ApiError> {
        let mut plan = self.plan([Subject::Permissions(user.to_owned())]).await?;
        plan.select([format!("the permissions of user '{user}' in vhost '{vhost}'")]);
        Ok((plan, self.admin.permission(vhost, user)))
    }

    /// Refuses to let the only administrator lock themselves out. The operator and external users stay able to log in.
    fn check_administrator_remains(
        &self,
        plan: &mut Plan,
        user: &UserInfo,
        verb: &str,
    ) -> Result<(), ApiError> {
        if !has_administrator_tag(&user.tags) {
            return Ok(());
        }
        let is_own = self.caller.internal_user() == Some(user.name.as_str());
        match (is_own, other_administrator(&self.admin.users(), &user.name)) {
            (true, None) => {
                return Err(ApiError::Conflict(format!(
                    "you cannot {verb} your own account, because '{}' is the only administrator; add another one first",
                    user.name
                )));
            }
            (true, Some(_)) => plan.give_up("this is your own account, so you can no longer manage users"),
            (false, None) => plan.give_up("no internal user is left with the administrator tag"),
            (false, Some(_)) => {}
        }
        Ok(())
    }
}

fn has_administrator_tag(tags: &[String]) -> bool {
    tags.iter().any(|tag| tag == "administrator")
}

/// Returns an administrator other than `name`. One without a password cannot log in to the HTTP API.
fn other_administrator(users: &[UserInfo], name: &str) -> Option<String> {
    let mut administrators = users.iter().filter(|user| has_administrator_tag(&user.tags));
    administrators
        .find(|user| user.name != name && !user.password_hash.is_empty())
        .map(|user| user.name.clone())
}

fn patterns(permission: &PermissionInfo) -> [(&'static str, &str); 3] {
    [("configure", &permission.configure), ("write", &permission.write), ("read", &permission.read)]
}
