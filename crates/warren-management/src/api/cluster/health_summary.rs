//! The list of problems, and its summary that the management UI shows on every page.

use warren_api::problems::{Audience, Severity, report};
use warren_api::{ClusterHealth, HealthReason, Problem, Rate};

use crate::api::ApiRequest;
use crate::api::health::paired_role;
use crate::error::ApiError;
use crate::response::reply::Reply;
use crate::stats::Totals;

impl ApiRequest<'_> {
    pub(crate) async fn problems(&self) -> Reply {
        Reply::list(self.visible_problems().await)
    }

    pub(crate) async fn health_summary(&self) -> Result<Reply, ApiError> {
        let (snapshot, problems) = tokio::join!(self.snapshot(), self.visible_problems());
        let snapshot = snapshot?;
        let visible = snapshot.totals.iter().filter(|(vhost, _)| self.caller.can_see(vhost));
        let totals = visible.fold(Totals::default(), |sum, (_, one)| sum.saturating_add(one));
        let (warnings, others): (Vec<Problem>, Vec<Problem>) =
            problems.into_iter().partition(|problem| problem.severity == Severity::Warning.as_str());
        Ok(Reply::document(&ClusterHealth {
            state: others.first().map_or("healthy", |worst| &worst.severity).to_owned(),
            reasons: others
                .into_iter()
                .map(|one| HealthReason { state: one.severity, text: one.title })
                .collect(),
            warnings: warnings.len() as u64,
            cluster: self.admin.cluster_name(),
            role: paired_role(self.admin),
            // Streams retain consumed messages, so they are not part of the backlog.
            messages: totals.messages().saturating_sub(totals.in_streams),
            messages_details: Rate::new(totals.growth),
        }))
    }

    async fn visible_problems(&self) -> Vec<Problem> {
        let findings = self.stats.problems.for_request(self.age).await;
        let can_see = |vhost: &str| self.caller.can_see(vhost);
        report(&findings, Audience { is_monitor: self.caller.is_monitor(), can_see: &can_see })
    }
}
