//! The effect of a change on queues: as a preview, and as a report of a change that is made.

mod summary;
mod warnings;

use std::time::Duration;

use warren_api::{Preview, list_names};
use warren_broker::admin::{Command, CountsTimeout};

use super::ApiRequest;
use super::plan::Plan;
use crate::error::{ApiError, ImportError};
use crate::offload::offload;
use crate::response::reply::Reply;

/// How long a change waits for its report. It is half of the commands' default timeout.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

impl ApiRequest<'_> {
    /// Returns what the commands would do, and changes nothing. The caller must have authorized them.
    ///
    /// # Errors
    /// Returns the error of the first command that would be refused, or 503 if the node cannot reach a majority.
    pub(crate) async fn preview(&self, commands: Vec<Command>) -> Result<Preview, ApiError> {
        self.admin.linearize().await?;
        self.summarize_effects(commands, CountsTimeout::Long).await
    }

    /// Starts a plan's preview with the effect of `commands` on queues. The caller must have authorized them.
    ///
    /// A lost safeguard, such as a dead letter exchange, counts as a loss, although no data is removed yet.
    pub(crate) async fn add_effects(&self, plan: &mut Plan, commands: Vec<Command>) -> Result<(), ApiError> {
        let effects = self.admin.preview(commands, CountsTimeout::Long).await?;
        let describe = move || {
            (
                summary::summarize(&effects),
                summary::queues_at_risk(&effects),
                warnings::lost_safeguards(&effects),
            )
        };
        let (preview, at_risk, safeguards) = offload(describe).await?;
        plan.preview = preview;
        plan.depend_on(&(at_risk, safeguards.is_empty()));
        for sentence in safeguards {
            if !plan.preview.warnings.contains(&sentence) {
                plan.warn(sentence.as_str());
            }
            plan.preview.losses.push(sentence);
        }
        Ok(())
    }

    /// Makes a change that has the effect of `commands`, and logs that effect. With the query parameter `report`, the
    /// effect replaces the reply. A failure to determine the effect never keeps the change from being made.
    pub(crate) async fn with_report(
        &self,
        change: &str,
        commands: Vec<Command>,
        make_change: impl Future<Output = Result<Reply, ApiError>>,
    ) -> Result<Reply, ApiError> {
        // The counts must be taken first, because the change may remove the messages at once.
        let effect =
            tokio::time::timeout(REPORT_TIMEOUT, self.summarize_effects(commands, CountsTimeout::Short));
        let effect = effect.await.unwrap_or_else(|_| Err(ApiError::Unavailable("timed out".to_owned())));
        let reply = make_change.await;
        let effect = match effect {
            Ok(effect) => effect,
            Err(_) if reply.is_err() => return reply,
            Err(error) => {
                let warning =
                    format!("failed to determine the effect on queues: {}", ImportError::from(error));
                Preview { warnings: vec![warning], removes_data: true, ..Preview::default() }
            }
        };
        self.log_effect(&effect, change, &reply);
        reply.map(|reply| if self.flag("report") { Reply::document(&effect) } else { reply })
    }

    /// Logs the effect of a change. One that has failed may still have taken effect, wholly or in part.
    pub(crate) fn log_effect<T>(&self, effect: &Preview, change: &str, result: &Result<T, ApiError>) {
        log(effect, &self.caller.name, change, if result.is_ok() { "done" } else { "failed" });
    }

    async fn summarize_effects(
        &self,
        commands: Vec<Command>,
        timeout: CountsTimeout,
    ) -> Result<Preview, ApiError> {
        let effects = self.admin.preview(commands, timeout).await?;
        offload(move || summary::summarize(&effects)).await
    }
}

/// Returns the refusal of a destructive change that lacks the query parameter `force`.
pub(super) fn force_required(effect: &Preview) -> ApiError {
    let remedy = "nothing was changed; to accept this, use --force, or force=true in the HTTP API";
    ApiError::Conflict(format!("{}\n{remedy}", effect.warnings.join("\n")))
}

fn log(effect: &Preview, user: &str, change: &str, outcome: &str) {
    // The audit log already has each declaration.
    for group in effect.groups.iter().filter(|group| group.action != "create") {
        let queues = list_names(group.queues.iter().map(String::as_str), group.queue_count);
        let policies = group.policies.iter().map(ToString::to_string);
        let effect: Vec<String> = policies.chain(group.settings.iter().map(ToString::to_string)).collect();
        let (vhost, action, effect) = (group.vhost.as_str(), group.action.as_str(), effect.join(", "));
        tracing::info!(user, change, outcome, vhost, action, queues, effect, "a change affects queues");
    }
    for warning in &effect.warnings {
        tracing::warn!(user, change, outcome, warning, "a change needs attention");
    }
}
