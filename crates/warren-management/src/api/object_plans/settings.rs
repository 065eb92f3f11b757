//! The plans for virtual hosts, limits and global parameters.

use std::collections::BTreeSet;
use std::sync::Arc;

use warren_broker::admin::{Counts, CountsTimeout, Subject};
use warren_types::{QueueHost, QueueId, QueueSpec};

use super::{named, plural};
use crate::api::ApiRequest;
use crate::api::clients::in_vhost;
use crate::api::limits::{describe_user_limits, describe_vhost_limits};
use crate::api::parameters::{check_global, check_not_internal};
use crate::api::plan::Plan;
use crate::api::vhosts::read_metadata;
use crate::error::ApiError;
use crate::offload::offload;
use crate::response::reply::Reply;

/// The longest value that a plan quotes.
const VALUE_MAX_BYTES: usize = 200;

impl ApiRequest<'_> {
    pub(crate) async fn planned_put_vhost(&self, name: &str) -> Result<Reply, ApiError> {
        let plan = || async move {
            let mut plan = self.vhost_plan(name).await?;
            let Some(old) = self.admin.vhost_metadata(name) else { return Ok(plan) };
            let new = read_metadata(self.body, old.clone())?;
            let fields = [old, new].map(|metadata| {
                let queue_type = Some(metadata.default_queue_type).filter(|name| !name.is_empty());
                [
                    ("the description", metadata.description),
                    ("the tags", metadata.tags.join(",")),
                    ("the default queue type", queue_type.unwrap_or_else(|| "classic".to_owned())),
                    ("deletion protection", metadata.protected.to_string()),
                    ("tracing", metadata.traced.to_string()),
                ]
            });
            let [old, new] = fields;
            for ((field, before), (_, after)) in old.into_iter().zip(new).filter(|(old, new)| old != new) {
                plan.overwrite(format!("{field}: '{before}' -> '{after}'"));
            }
            Ok(plan)
        };
        self.planned_if_asked(plan, self.put_vhost(name)).await
    }

    pub(crate) async fn planned_delete_vhost(&self, name: &str) -> Result<Reply, ApiError> {
        let plan = || async move {
            let mut plan = self.vhost_plan(name).await?;
            self.check_vhost_deletable(name)?;
            self.add_vhost_queues(&mut plan, name).await?;
            let granted = self.admin.permissions().into_iter().filter(|one| one.vhost == name);
            let users: Vec<String> = granted.map(|one| one.user).collect();
            if !users.is_empty() {
                plan.lose(format!("this deletes the permissions of {}", named("user", &users)));
            }
            let parameters =
                self.admin.parameters().into_iter().filter(|one| one.vhost.as_deref() == Some(name));
            let links: Vec<String> = parameters
                .filter(|one| one.component != warren_broker::AWAITS_BACKLOG)
                .map(|one| one.name)
                .collect();
            plan.depend_on(&links);
            if !links.is_empty() {
                plan.lose(format!(
                    "this deletes the shovels and upstreams of {}",
                    named("parameter", &links)
                ));
            }
            self.add_closed_connections(&mut plan, in_vhost(Some(name))).await;
            Ok(plan)
        };
        self.planned_if_asked(plan, self.delete_vhost(name)).await
    }

    /// Sets or removes one limit of a virtual host.
    pub(crate) async fn planned_vhost_limit(
        &self,
        vhost: &str,
        name: &str,
        set: bool,
    ) -> Result<Reply, ApiError> {
        let plan = || async move {
            self.require_parent_vhost(vhost)?;
            let plan = self.plan([Subject::Vhost(vhost.to_owned())]).await?;
            let old = describe_vhost_limits(self.admin.vhost_limits(vhost)).get(name).copied();
            self.limit_plan(plan, format!("limit '{name}' of vhost '{vhost}'"), old, set)
        };
        self.planned_if_asked(plan, self.set_vhost_limit(vhost, name, set)).await
    }

    /// Sets or removes one limit of a user.
    pub(crate) async fn planned_user_limit(
        &self,
        user: &str,
        name: &str,
        set: bool,
    ) -> Result<Reply, ApiError> {
        let plan = || async move {
            let plan = self.plan([Subject::User(user.to_owned())]).await?;
            self.require_user(user)?;
            let old = describe_user_limits(self.admin.user_limits(user)).get(name).copied();
            self.limit_plan(plan, format!("limit '{name}' of user '{user}'"), old, set)
        };
        self.planned_if_asked(plan, self.set_user_limit(user, name, set)).await
    }

    pub(crate) async fn planned_put_global_parameter(&self, name: &str) -> Result<Reply, ApiError> {
        let plan = || async move {
            let mut plan = self.global_parameter_plan(name).await?;
            self.body.require_keys(&["value"])?;
            let value = self.body.get("value").cloned().unwrap_or_default();
            check_global(name, &value)?;
            let new = value.to_string();
            if let Some(old) = self.admin.global_parameter(name).filter(|old| *old != new) {
                plan.overwrite(format!("the value: {} -> {}", shortened(&old), shortened(&new)));
            }
            Ok(plan)
        };
        self.planned_if_asked(plan, self.put_global_parameter(name)).await
    }

    pub(crate) async fn planned_delete_global_parameter(&self, name: &str) -> Result<Reply, ApiError> {
        let plan = || async move {
            let mut plan = self.global_parameter_plan(name).await?;
            let old = self.admin.global_parameter(name).ok_or(ApiError::ObjectNotFound)?;
            plan.lose(format!("this deletes the value {}", shortened(&old)));
            Ok(plan)
        };
        self.planned_if_asked(plan, self.delete_global_parameter(name)).await
    }

    async fn vhost_plan(&self, name: &str) -> Result<Plan, ApiError> {
        let mut plan = self.plan([Subject::Vhost(name.to_owned())]).await?;
        plan.select([format!("vhost '{name}'")]);
        Ok(plan)
    }

    async fn add_vhost_queues(&self, plan: &mut Plan, vhost: &str) -> Result<(), ApiError> {
        let (reader, name) = (self.admin.reader(), vhost.to_owned());
        let read = move || {
            let (holding, recent) = (reader.holding_specs(&name), reader.recent_history_specs(&name));
            (reader.queue_specs(Some(&name)), reader.deleted_specs(&name), holding, recent)
        };
        let (queues, deleted, holding, recent) = offload(read).await?;
        // Clients declare and drop their temporary queues all the time, which is traffic.
        let lasting = queues.iter().filter(|queue| queue.exclusive.is_none() && !queue.auto_delete);
        plan.depend_on(&lasting.map(|queue| queue.id.0).collect::<Vec<_>>());
        // A deleted queue may still have parked messages and a history.
        let specs = Vec::from_iter(queues.iter().cloned().chain(deleted));
        let hosted =
            Vec::from_iter(specs.iter().chain(&holding).chain(&recent).map(|queue| (queue.host, queue.id)));
        let hosts: BTreeSet<QueueHost> = hosted.iter().map(|(host, _)| *host).collect();
        let (counts, entries) = tokio::join!(
            self.admin.counts_of(&hosted, CountsTimeout::Long),
            self.admin.count_history_entries(specs.clone())
        );
        let sum = |queues: &[Arc<QueueSpec>], count: fn(&Counts) -> u64| -> u64 {
            let ids: BTreeSet<QueueId> = queues.iter().map(|queue| queue.id).collect();
            let all = counts.iter().flat_map(|(_, counts)| counts);
            all.filter(|counts| ids.contains(&counts.queue)).map(count).sum()
        };
        let known = sum(&specs, |counts| counts.ready + counts.unacked + counts.delayed);
        let parked = sum(&specs, |counts| counts.detail.parked.total().messages);
        let held = sum(&holding, |counts| counts.ready + counts.delayed + counts.detail.dead_letters);
        let remembered = sum(&recent, |counts| counts.ready);
        let messages = match counts.len() == hosts.len() {
            true => plural(known, "message"),
            false => "an unknown number of messages".to_owned(),
        };
        plan.preview.messages_removed = known + parked + held + remembered;
        plan.lose(format!(
            "this permanently deletes {} with {messages}, and all exchanges, bindings and policies",
            plural(queues.len(), "queue")
        ));
        if parked > 0 {
            plan.lose(format!("this erases {}", plural(parked, "parked message")));
        }
        if held > 0 {
            plan.lose(format!("this removes {} from exchanges", plural(held, "delayed message")));
        }
        if remembered > 0 {
            plan.lose(format!("this removes {} from exchanges", plural(remembered, "recent message")));
        }
        let (entries, is_complete) = entries?;
        plan.preview.history_entries_removed = entries;
        match (entries, is_complete) {
            (0, true) => {}
            (1, true) => plan.lose("this erases 1 history entry"),
            (_, true) => plan.lose(format!("this erases {entries} history entries")),
            (_, false) => plan.lose("this erases an unknown number of history entries"),
        }
        Ok(())
    }

    fn limit_plan(
        &self,
        mut plan: Plan,
        limit: String,
        old: Option<i64>,
        set: bool,
    ) -> Result<Plan, ApiError> {
        let new = if set { self.limit_value()? } else { None };
        let new = new.map_or_else(|| "unlimited".to_owned(), |value| value.to_string());
        plan.select([limit]);
        if let Some(old) = old.filter(|old| old.to_string() != new) {
            plan.overwrite(format!("the limit: {old} -> {new}"));
        }
        Ok(plan)
    }

    async fn global_parameter_plan(&self, name: &str) -> Result<Plan, ApiError> {
        check_not_internal(name)?;
        let subject = Subject::Parameter { vhost: None, component: String::new(), name: name.to_owned() };
        let mut plan = self.plan([subject]).await?;
        plan.select([format!("global parameter '{name}'")]);
        Ok(plan)
    }
}

fn shortened(value: &str) -> String {
    match value.get(..value.floor_char_boundary(VALUE_MAX_BYTES)) {
        Some(start) if start.len() < value.len() => format!("{start}…"),
        Some(_) | None => value.to_owned(),
    }
}
