//! The plans of the changes to a pairing that lose data or redundancy.

use warren_broker::admin::{Promotion, Role, StandbyStatus};
use warren_types::dates::DateFormat;

use crate::api::ApiRequest;
use crate::api::plan::Plan;
use crate::error::ApiError;

impl ApiRequest<'_> {
    pub(super) async fn plan_standby_removal(&self) -> Result<Plan, ApiError> {
        let (mut plan, status) = self.plan_pairing().await?;
        if let (Some(peer), Role::Primary) = (&status.peer, status.role) {
            plan.lose(format!("this cluster is no longer replicated to its standby '{}'", peer.name));
        }
        Ok(plan)
    }

    pub(super) async fn plan_promotion(&self, promotion: Promotion) -> Result<Plan, ApiError> {
        let (mut plan, status) = self.plan_pairing().await?;
        if status.role != Role::Standby {
            return Ok(plan);
        }
        if let (Promotion::Forced, Some(cut)) = (promotion, status.last_cut) {
            let cut = DateFormat::Millis.format_ms(cut.0);
            plan.lose(format!(
                "messages that the primary confirmed after {cut} stay there, and those that it settled since are \
                 delivered again"
            ));
        }
        plan.lose("transient queues lose their messages");
        Ok(plan)
    }

    pub(super) async fn plan_abort(&self, force: bool) -> Result<Plan, ApiError> {
        let (mut plan, status) = self.plan_pairing().await?;
        if force && status.role != Role::Standby {
            plan.lose(
                "if the standby has been promoted, both clusters serve clients, and their messages diverge",
            );
        }
        Ok(plan)
    }

    /// The request names the new primary. The role is no dependency, because a former primary also fences itself.
    pub(super) async fn plan_fencing(&self) -> Result<Plan, ApiError> {
        let mut plan = self.plan([]).await?;
        if matches!(self.admin.standby_role().0, Role::Primary | Role::Yielding) {
            plan.lose("this cluster closes its connections, and serves no more clients");
        }
        Ok(plan)
    }

    pub(super) async fn plan_following(&self) -> Result<Plan, ApiError> {
        let mut plan = self.plan([]).await?;
        let role = self.admin.standby_role().0;
        if role != Role::Standby {
            plan.overwrite("this cluster's users and other definitions with those of the primary");
        }
        if role == Role::Fenced {
            plan.lose("this cluster discards its messages, and copies those of the primary");
        }
        Ok(plan)
    }

    /// Starts a plan that depends on the other cluster and on the number of promotions.
    async fn plan_pairing(&self) -> Result<(Plan, StandbyStatus), ApiError> {
        let mut plan = self.plan([]).await?;
        let status = self.admin.standby_status().await;
        let peer = status.peer.as_ref().map(|peer| peer.name.as_str());
        plan.depend_on(&(status.epoch, peer));
        plan.select(peer.map(|name| format!("cluster '{name}'")));
        Ok((plan, status))
    }
}
