//! The plans for runtime parameters, and the effect of other changes on shovels and federation links.

use std::collections::BTreeSet;

use serde_json::Value;
use warren_broker::admin::Subject;
use warren_broker::interfaces::links::{Need, Owner, SHOVEL, SourceQueue};

use super::{NAMES_MAX, plural};
use crate::api::ApiRequest;
use crate::api::links::{check_deletable, without_passwords};
use crate::api::parameters::{Kind, kind_of};
use crate::api::plan::Plan;
use crate::error::ApiError;
use crate::response::reply::Reply;

/// The keys of a shovel or an upstream that determine which queue its links read.
const SOURCE_KEYS: [&str; 7] =
    ["src-uri", "src-queue", "src-exchange", "src-address", "uri", "exchange", "queue"];

impl ApiRequest<'_> {
    pub(crate) async fn planned_put_parameter(
        &self,
        component: &str,
        vhost: &str,
        name: &str,
    ) -> Result<Reply, ApiError> {
        let plan = || async move {
            let (mut plan, old) = self.parameter_plan(component, vhost, name).await?;
            self.body.require_keys(&["value"])?;
            let new = self.body.get("value").cloned().unwrap_or_default();
            if let Some(old) = old.filter(|old| *old != new) {
                let changed = changed_keys(&old, &new);
                plan.overwrite(format!("the definition; these keys change: {}", changed.join(", ")));
                let (old, new) = (without_passwords(&old), without_passwords(&new));
                if SOURCE_KEYS.into_iter().any(|key| old.get(key) != new.get(key)) {
                    self.add_ended_links(&mut plan, [component, vhost, name], "leaves its current source")
                        .await;
                }
            }
            Ok(plan)
        };
        self.planned_if_asked(plan, self.put_parameter(component, vhost, name)).await
    }

    pub(crate) async fn planned_delete_parameter(
        &self,
        component: &str,
        vhost: &str,
        name: &str,
    ) -> Result<Reply, ApiError> {
        let plan = || self.parameter_deletion(component, vhost, name);
        self.planned_if_asked(plan, self.delete_parameter(component, vhost, name)).await
    }

    pub(crate) async fn planned_delete_shovel(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        self.planned_if_asked(
            || self.parameter_deletion(SHOVEL, vhost, name),
            self.delete_shovel(vhost, name),
        )
        .await
    }

    /// Adds the links that `user` owns and that lose a permission which they need.
    pub(super) fn add_stopped_links(&self, plan: &mut Plan, user: &str, is_lost: impl Fn(&Need) -> bool) {
        let (owners, owner) = (self.links.owners(self.admin), Owner::User(user.to_owned()));
        let mut stopped = Vec::new();
        for record in self.admin.parameters() {
            let (Some(vhost), Ok(value)) = (&record.vhost, serde_json::from_str::<Value>(&record.value))
            else {
                continue;
            };
            let (component, name) = (&record.component, &record.name);
            if owners(component, vhost, name, &value).as_ref() == Some(&owner)
                && self.links.needs(self.admin, component, vhost, &value).iter().any(&is_lost)
            {
                stopped.push(format!("{component} '{name}' in vhost '{vhost}'"));
            }
        }
        plan.depend_on(&stopped);
        for link in stopped.iter().take(NAMES_MAX) {
            plan.give_up(format!("{link} stops, because it runs with the permissions of user '{user}'"));
        }
        if stopped.len() > NAMES_MAX {
            plan.give_up(format!("the same applies to {}", plural(stopped.len() - NAMES_MAX, "more link")));
        }
    }

    async fn parameter_deletion(&self, component: &str, vhost: &str, name: &str) -> Result<Plan, ApiError> {
        let (mut plan, old) = self.parameter_plan(component, vhost, name).await?;
        check_deletable(&old.ok_or(ApiError::ObjectNotFound)?)?;
        self.add_ended_links(&mut plan, [component, vhost, name], "stops").await;
        Ok(plan)
    }

    /// Also returns the value as the caller may see it, so that a plan cannot confirm a guess of a masked password.
    async fn parameter_plan(
        &self,
        component: &str,
        vhost: &str,
        name: &str,
    ) -> Result<(Plan, Option<Value>), ApiError> {
        if matches!(kind_of(component, name)?, Kind::VhostLimits) {
            self.caller.require_administrator()?;
        }
        let mut plan = self.plan([parameter_subject(component, vhost, name)]).await?;
        plan.select([format!("{component} '{name}' in vhost '{vhost}'")]);
        Ok((plan, self.shown_parameter(component, vhost, name).ok().map(|one| one.value)))
    }

    /// Adds the links that a parameter defines, and the messages that wait in their source queues.
    async fn add_ended_links(&self, plan: &mut Plan, [component, vhost, name]: [&str; 3], outcome: &str) {
        let links = self.links.defined_by(self.admin, component, vhost, name);
        for link in links.iter().take(NAMES_MAX) {
            let mut text = format!("{} {outcome}", link.description);
            for queue in &link.sources {
                text = format!("{text}; {}", self.describe_backlog(queue).await);
            }
            plan.warn(text);
        }
        if links.len() > NAMES_MAX {
            plan.warn(format!("the same applies to {}", plural(links.len() - NAMES_MAX, "more link")));
        }
    }

    async fn describe_backlog(&self, queue: &SourceQueue) -> String {
        let SourceQueue { name, local_vhost } = queue;
        let Some(vhost) = local_vhost else {
            return format!("any messages in queue '{name}' on the other broker stay there");
        };
        let messages = match self.caller.can_see(vhost) {
            true => self.admin.queue(vhost, name).await.map_or(Some(0), |queue| queue.messages()),
            false => None,
        };
        let place = format!("queue '{name}' in vhost '{vhost}'");
        match messages {
            None => format!("any messages in {place} stay there"),
            Some(0) => format!("{place} is empty"),
            Some(count) => format!("{place} keeps {} that it has not forwarded", plural(count, "message")),
        }
    }
}

/// Returns the subject that holds a runtime parameter.
pub(in crate::api) fn parameter_subject(component: &str, vhost: &str, name: &str) -> Subject {
    match kind_of(component, name) {
        Ok(Kind::VhostLimits) => Subject::Vhost(vhost.to_owned()),
        Ok(Kind::Link) | Err(_) => Subject::Parameter {
            vhost: Some(vhost.to_owned()),
            component: component.to_owned(),
            name: name.to_owned(),
        },
    }
}

/// Returns the keys whose values differ. The values are left out, because they may contain passwords.
fn changed_keys(old: &Value, new: &Value) -> Vec<String> {
    let (Value::Object(old), Value::Object(new)) = (old, new) else { return vec!["all".to_owned()] };
    let keys: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    keys.into_iter().filter(|key| old.get(*key) != new.get(*key)).cloned().collect()
}
