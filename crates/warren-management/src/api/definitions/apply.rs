//! Plans what a file changes, and makes those changes: for an import, a diff and an apply.
//!
//! A plan consists of an import of the objects that differ, the alterations of existing queues, and the removals of
//! `prune`. It is tried on a copy of the catalogue before its first change is made.

mod compare;
mod flows;
mod objects;
mod options;
mod order;
mod prune;
mod queues;
mod removals;
mod secrets;
mod summary;
mod weights;

use warren_api::{DefinitionsDiff, Difference, Preview};
use warren_broker::admin::AlterQueue;

use self::options::{Mode, Options};
use self::order::Stage;
use self::removals::Removals;
use self::secrets::{check_links, without_password_hash};
use self::weights::Reweighing;
use super::Step;
use super::document::Document;
use super::errors::combine;
use super::pipeline::pipeline;
use super::round_trip::Occasion;
use crate::api::ApiRequest;
use crate::api::plan::Plan;
use crate::api::queues::alter::audit_entry;
use crate::audit::Details;
use crate::error::{ApiError, ImportError};
use crate::request::body::Object;
use crate::response::reply::Reply;

/// Maximum number of differences in a response.
const DIFFERENCES_MAX: usize = 1000;

/// The changes that a document causes.
#[derive(Default)]
struct Changes {
    differences: Vec<Difference>,
    steps: Vec<Step>,
    /// The steps that set the queue limits which the document's queues exceed.
    exceeded_limits: Vec<Step>,
    /// Each alteration with the description of its queue.
    alterations: Vec<(String, AlterQueue)>,
    reweighings: Vec<Reweighing>,
    removals: Removals,
    order: Vec<Stage>,
    warnings: Vec<String>,
    losses: Vec<String>,
    /// The stored values that are replaced, where the differences do not show them.
    replaced: Vec<String>,
}

/// What the execution of a plan needs: the definitions as they were read, and their changes.
type Work = (Object, Changes);

impl ApiRequest<'_> {
    /// Returns the differences between the definitions and the cluster, or one virtual host.
    pub(crate) async fn diff_definitions(&self, vhost: Option<&str>) -> Result<Reply, ApiError> {
        let mut plan = Box::pin(self.plan_document(vhost, &Options::read(self, vhost)?)).await?;
        Ok(Reply::document(&take_diff(&mut plan)))
    }

    /// Makes the cluster, or one virtual host, match the definitions.
    pub(crate) async fn apply_definitions(&self, vhost: Option<&str>) -> Result<Reply, ApiError> {
        if self.flag("dry_run") && !self.is_preview() {
            return self.diff_definitions(vhost).await;
        }
        self.run_document(vhost, &Options::read(self, vhost)?).await
    }

    /// Imports a file that is read as `apply` reads it.
    pub(super) async fn import_strictly(&self, vhost: Option<&str>) -> Result<Reply, ApiError> {
        self.run_document(vhost, &Options::IMPORT).await
    }

    /// Returns the plan of an import that reads the file as RabbitMQ does.
    pub(super) async fn plan_tolerant_import(&self, vhost: Option<&str>) -> Result<Plan, ApiError> {
        self.caller.require_administrator()?;
        let plan = self.plan([]).await?;
        let changes = self.find_changes(vhost, &Options::IMPORT).await?;
        Ok(self.summarize(plan, changes).await?.with(()))
    }

    async fn run_document(&self, vhost: Option<&str>, options: &Options) -> Result<Reply, ApiError> {
        let plan = || async move {
            let plan = self.plan_document(vhost, options).await?;
            let conflicts = plan.work.1.differences.iter().filter_map(|one| one.conflict.clone());
            let conflicts: Vec<String> = conflicts.collect();
            if conflicts.is_empty() { Ok(plan) } else { Err(combine(conflicts)) }
        };
        self.planned(plan, |plan| self.run_plan(plan, vhost, options.mode)).await
    }

    async fn plan_document(&self, vhost: Option<&str>, options: &Options) -> Result<Plan<Work>, ApiError> {
        self.caller.require_administrator()?;
        let plan = self.plan([]).await?;
        let Document { body, warnings, dangling_sources } = self.read_document(vhost)?;
        check_links(self.links, &body)?;
        let mut changes =
            self.with_body(&body).find_changes(vhost, options).await.map_err(without_password_hash)?;
        changes.warnings.splice(..0, warnings);
        // A misspelt destination in an edited export looks like an exclusive queue, but it costs a route.
        for (source, route) in &changes.removals.lost_routes {
            let sentences =
                if dangling_sources.contains(source) { &mut changes.losses } else { &mut changes.warnings };
            let vhost = vhost.unwrap_or_default();
            sentences
                .push(format!("exchange '{source}' in vhost '{vhost}': {route} lose their last destination"));
        }
        let mut plan = self.summarize(plan, changes).await?;
        let changes = std::mem::take(&mut plan.work);
        Ok(plan.with((body, changes)))
    }

    fn with_body<'a>(&'a self, body: &'a Object) -> ApiRequest<'a> {
        ApiRequest { body, details: Details::default(), ..*self }
    }

    async fn find_changes(&self, vhost: Option<&str>, options: &Options) -> Result<Changes, ApiError> {
        let (steps, exceeded_limits) = self.plan_import(Occasion::Request, vhost).await?;
        let mut changes = Changes { exceeded_limits, ..Changes::default() };
        if let Some((vhost, pattern)) = vhost.zip(options.prune.clone()) {
            changes.removals = self.find_removals(vhost, pattern, &steps).await?;
        }
        let deletions = changes.removals.differences();
        self.compare_weights(&steps, vhost, options.mode, &mut changes);
        self.compare(steps, vhost, options.mode, &mut changes).await?;
        changes.differences.extend(deletions);
        let order =
            |one: &Difference| (one.conflict.is_none(), one.action != "delete", one.action != "change");
        changes.differences.sort_by_key(order);
        Ok(changes)
    }

    async fn run_plan(
        &self,
        mut plan: Plan<Work>,
        vhost: Option<&str>,
        mode: Mode,
    ) -> Result<Reply, ApiError> {
        if needs_force(&plan.preview) {
            self.require_force(&plan)?;
        }
        let diff = take_diff(&mut plan);
        let (body, changes) = plan.work;
        if diff.difference_count > 0 {
            // A token accepts the losses that its plan shows.
            let is_forced = self.flag("force") || diff.preview.removes_data;
            let request = self.with_body(&body);
            let result = request.carry_out(changes, vhost, is_forced).await;
            self.details.append(request.details);
            let change = if mode == Mode::Apply { "apply definitions" } else { "import definitions" };
            self.log_effect(&diff.preview, change, &result);
            result.map_err(partly_applied)?;
        }
        Ok(match mode {
            Mode::Apply => Reply::document(&diff),
            Mode::Import if self.flag("report") => Reply::document(&diff.preview),
            Mode::Import => Reply::NoContent,
        })
    }

    async fn carry_out(
        &self,
        changes: Changes,
        vhost: Option<&str>,
        is_forced: bool,
    ) -> Result<(), ApiError> {
        let Changes { mut steps, mut exceeded_limits, alterations, reweighings, removals, order, .. } =
            changes;
        for stage in &order {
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
        self.reweigh(&reweighings).await?;
        self.delete_topology(&removals, is_forced).await?;
        // An auto-delete exchange that the document lists may have gone with its last binding.
        if removals.unbinds() || !reweighings.is_empty() {
            let Changes { steps, exceeded_limits, differences, .. } =
                self.find_changes(vhost, &Options::IMPORT).await?;
            if !differences.is_empty() {
                self.run_import(steps, exceeded_limits, vhost).await?;
            }
        }
        Ok(())
    }
}

/// Moves a plan's differences and preview into a response.
fn take_diff(plan: &mut Plan<Work>) -> DefinitionsDiff {
    let mut differences = std::mem::take(&mut plan.work.1.differences);
    let difference_count = differences.len() as u64;
    let conflict_count = differences.iter().filter(|one| one.conflict.is_some()).count() as u64;
    differences.truncate(DIFFERENCES_MAX);
    let preview = std::mem::take(&mut plan.preview);
    DefinitionsDiff {
        difference_count,
        conflict_count,
        differences,
        needs_force: needs_force(&preview),
        preview,
    }
}

/// A file removes a safeguard by omitting it, which is no request for that loss.
fn needs_force(preview: &Preview) -> bool {
    preview.removes_data || !preview.losses.is_empty()
}

fn partly_applied(error: ApiError) -> ApiError {
    let text = |reason| format!("{reason}; the definitions may be partly applied, so apply them again");
    match ImportError::from(error) {
        ImportError::Refused(reason) => ApiError::Conflict(text(reason)),
        ImportError::Unavailable(reason) => ApiError::Unavailable(text(reason)),
    }
}
