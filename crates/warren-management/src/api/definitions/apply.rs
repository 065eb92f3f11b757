//! Compares definitions with the cluster, and makes the cluster match them.
//!
//! Both start with the same plan: an import of the objects that differ, the alterations of existing queues, and the
//! removals of `prune`. The whole plan is tried on a copy of the catalogue before its first change is made.

mod compare;
mod document;
mod objects;
mod options;
mod order;
mod prune;
mod queues;
mod removals;
mod secrets;

use warren_api::{DefinitionsDiff, Difference};
use warren_broker::admin::AlterQueue;

use self::options::Options;
use self::order::Stage;
use self::removals::Removals;
use self::secrets::{check_links, without_password_hash};
use super::Step;
use super::errors::combine;
use super::pipeline::pipeline;
use super::round_trip::Occasion;
use crate::api::ApiRequest;
use crate::api::preview::force_required;
use crate::api::queues::alter::audit_entry;
use crate::audit::Details;
use crate::error::{ApiError, ImportError};
use crate::request::body::Object;
use crate::response::reply::Reply;

/// Maximum number of differences in a response.
const DIFFERENCES_MAX: usize = 1000;

/// The changes that make the cluster match a document.
#[derive(Default)]
struct Plan {
    differences: Vec<Difference>,
    steps: Vec<Step>,
    /// The steps that set the queue limits which the document's queues exceed.
    exceeded_limits: Vec<Step>,
    /// Each alteration with the description of its queue.
    alterations: Vec<(String, AlterQueue)>,
    removals: Removals,
}

impl ApiRequest<'_> {
    /// Returns the differences between the definitions and the cluster, or one virtual host.
    pub(crate) async fn diff_definitions(&self, vhost: Option<&str>) -> Result<Reply, ApiError> {
        let options = Options { is_dry_run: true, ..Options::read(self, vhost)? };
        self.reconcile_document(vhost, options).await
    }

    /// Makes the cluster, or one virtual host, match the definitions.
    pub(crate) async fn apply_definitions(&self, vhost: Option<&str>) -> Result<Reply, ApiError> {
        self.reconcile_document(vhost, Options::read(self, vhost)?).await
    }

    async fn reconcile_document(&self, vhost: Option<&str>, options: Options) -> Result<Reply, ApiError> {
        self.caller.require_administrator()?;
        self.admin.linearize().await?;
        let (document, warnings) = document::prepare(self.body, vhost, &self.admin.users())?;
        check_links(self.links, &document)?;
        let request = self.with_body(&document);
        let diff = request.reconcile(vhost, options, warnings).await;
        self.details.append(request.details);
        Ok(Reply::document(&diff?))
    }

    fn with_body<'a>(&'a self, body: &'a Object) -> ApiRequest<'a> {
        ApiRequest { body, details: Details::default(), ..*self }
    }

    async fn reconcile(
        &self,
        vhost: Option<&str>,
        options: Options,
        warnings: Vec<String>,
    ) -> Result<DefinitionsDiff, ApiError> {
        let mut plan = self.plan_apply(vhost, &options).await?;
        let (order, mut preview) = self.order_stages(&plan).await?;
        let in_use = self.warn_of_consumers(&plan.removals).await;
        let needs_force = preview.removes_data || in_use.is_some();
        preview.warnings.extend(in_use.into_iter().chain(warnings));
        let mut differences = std::mem::take(&mut plan.differences);
        let conflicts: Vec<String> = differences.iter().filter_map(|one| one.conflict.clone()).collect();
        let (difference_count, conflict_count) = (differences.len() as u64, conflicts.len() as u64);
        if !options.is_dry_run && difference_count > 0 {
            if conflict_count > 0 {
                return Err(combine(conflicts));
            }
            if needs_force && !options.is_forced {
                return Err(force_required(&preview));
            }
            let result = self.carry_out(plan, &order, vhost, &options).await;
            self.log_effect(&preview, "apply definitions", &result);
            result.map_err(partly_applied)?;
        }
        differences
            .sort_by_key(|one| (one.conflict.is_none(), one.action != "delete", one.action != "change"));
        differences.truncate(DIFFERENCES_MAX);
        Ok(DefinitionsDiff { difference_count, conflict_count, differences, needs_force, preview })
    }

    async fn plan_apply(&self, vhost: Option<&str>, options: &Options) -> Result<Plan, ApiError> {
        let (steps, exceeded_limits) =
            self.plan_import(Occasion::Request, vhost).await.map_err(without_password_hash)?;
        let mut plan = Plan { exceeded_limits, ..Plan::default() };
        if let Some((vhost, pattern)) = vhost.zip(options.prune.clone()) {
            plan.removals = self.find_removals(vhost, pattern, &steps).await?;
        }
        self.compare(steps, vhost, &mut plan).await?;
        plan.differences.extend(plan.removals.differences());
        Ok(plan)
    }

    async fn carry_out(
        &self,
        plan: Plan,
        order: &[Stage],
        vhost: Option<&str>,
        options: &Options,
    ) -> Result<(), ApiError> {
        let Plan { mut steps, mut exceeded_limits, alterations, removals, .. } = plan;
        for stage in order {
            match stage {
                Stage::Import => {
                    let (steps, limits) = (std::mem::take(&mut steps), std::mem::take(&mut exceeded_limits));
                    self.run_import(steps, limits, vhost).await?;
                }
                Stage::Alterations => {
                    pipeline(Vec::from_iter(&alterations), |(queue, command)| async move {
                        self.admin.alter_queue(command.clone()).await?;
                        self.details.add(format!("{queue}: {}", audit_entry(command, 0)));
                        Ok::<_, ApiError>(())
                    })
                    .await?;
                }
                Stage::DeletePolicies { operator } => self.delete_policies(&removals, *operator).await?,
            }
        }
        self.delete_topology(&removals, options.is_forced).await?;
        // An auto-delete exchange that the document lists may have gone with its last binding.
        if removals.unbinds() {
            let Plan { steps, exceeded_limits, differences, .. } =
                self.plan_apply(vhost, &Options::default()).await?;
            if !differences.is_empty() {
                self.run_import(steps, exceeded_limits, vhost).await?;
            }
        }
        Ok(())
    }
}

fn partly_applied(error: ApiError) -> ApiError {
    let text = |reason| format!("{reason}; the definitions may be partly applied, so apply them again");
    match ImportError::from(error) {
        ImportError::Refused(reason) => ApiError::Conflict(text(reason)),
        ImportError::Unavailable(reason) => ApiError::Unavailable(text(reason)),
    }
}
