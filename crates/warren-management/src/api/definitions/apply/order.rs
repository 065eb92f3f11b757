//! Orders the stages of a plan. They are separate commands, so a queue has the settings of each intermediate state
//! for a moment. A new `max-length` policy, for example, drops messages until an alteration sets `x-overflow`.

use warren_api::Preview;
use warren_broker::admin::{Command, binding_command, exchange_command};

use super::Changes;
use crate::api::ApiRequest;
use crate::api::definitions::Step;
use crate::api::plan::Plan;
use crate::error::ApiError;

/// A part of a plan that can change the settings of existing queues.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Import,
    Alterations,
    DeletePolicies { operator: bool },
}

const OPERATOR_POLICIES: Stage = Stage::DeletePolicies { operator: true };
const POLICIES: Stage = Stage::DeletePolicies { operator: false };

/// The orders to try. An early import creates a dead letter exchange before an alteration refers to it.
const ORDERS: [[Stage; 4]; 3] = [
    [Stage::Import, Stage::Alterations, OPERATOR_POLICIES, POLICIES],
    [Stage::Import, OPERATOR_POLICIES, POLICIES, Stage::Alterations],
    [Stage::Alterations, Stage::Import, OPERATOR_POLICIES, POLICIES],
];

impl ApiRequest<'_> {
    /// Adds the effect on queues to the plan, and returns an order in which no intermediate state removes more data
    /// than the last one. If it finds none, the plan reports the additional loss.
    ///
    /// # Errors
    /// Returns the error of the first command that the cluster would refuse.
    pub(super) async fn order_stages(
        &self,
        changes: &Changes,
        plan: &mut Plan,
    ) -> Result<[Stage; 4], ApiError> {
        let [usual, ..] = ORDERS;
        if changes.differences.is_empty() {
            return Ok(usual);
        }
        let mut commands = self.stage_commands(changes, &usual)?;
        commands.extend(self.deletion_commands(&changes.removals)?);
        self.add_effects(plan, commands).await?;
        let mut first_loss = None;
        for order in ORDERS {
            match self.intermediate_loss(changes, &order, &plan.preview).await? {
                None => return Ok(order),
                Some(loss) => first_loss = first_loss.or(Some(loss)),
            }
        }
        for loss in first_loss.into_iter().flat_map(|state| state.losses) {
            plan.lose(format!("while the changes are made, {loss}"));
        }
        Ok(usual)
    }

    /// Returns the preview of the first intermediate state that removes more data than the `last` one.
    async fn intermediate_loss(
        &self,
        changes: &Changes,
        order: &[Stage],
        last: &Preview,
    ) -> Result<Option<Preview>, ApiError> {
        let changes_settings = |stage: &Stage| match stage {
            Stage::Import => changes.steps.iter().any(|step| matches!(step, Step::Policy(_))),
            Stage::Alterations => !changes.alterations.is_empty(),
            Stage::DeletePolicies { operator } => {
                changes.removals.policies.iter().any(|one| one.operator == *operator)
            }
        };
        let mut stages: Vec<Stage> = order.iter().copied().filter(changes_settings).collect();
        while stages.pop().is_some() && !stages.is_empty() {
            let state = self.preview(self.stage_commands(changes, &stages)?).await?;
            if (state.removes_data && !last.removes_data)
                || state.messages_removed > last.messages_removed
                || state.history_entries_removed > last.history_entries_removed
            {
                return Ok(Some(state));
            }
        }
        Ok(None)
    }

    fn stage_commands(&self, changes: &Changes, stages: &[Stage]) -> Result<Vec<Command>, ApiError> {
        let mut commands = Vec::new();
        for stage in stages {
            match stage {
                Stage::Import => {
                    commands.extend(self.commands_of(&changes.steps)?);
                    // These affect no queue's settings, but only the catalogue validates their arguments.
                    for step in &changes.steps {
                        match step {
                            Step::Exchange(exchange) => commands.push(exchange_command(exchange.clone())?),
                            Step::Binding(binding) => commands.push(binding_command(binding.clone())?),
                            _ => {}
                        }
                    }
                }
                Stage::Alterations => {
                    commands
                        .extend(changes.alterations.iter().map(|(_, one)| Command::AlterQueue(one.clone())));
                }
                Stage::DeletePolicies { operator } => {
                    commands.extend(changes.removals.policy_commands(*operator))
                }
            }
        }
        Ok(commands)
    }
}
