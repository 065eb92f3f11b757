//! The list of problems, and its summary that the management UI shows on every page.

use warren_api::problems::{Audience, Findings, Severity, report};
use warren_api::{ClusterHealth, HealthReason, Problem, Rate};

use crate::api::ApiRequest;
use crate::api::health::paired_role;
use crate::error::ApiError;
use crate::response::reply::Reply;

impl ApiRequest<'_> {
    pub(crate) async fn problems(&self) -> Reply {
        Reply::list(self.visible_problems().await)
    }

    pub(crate) async fn health_summary(&self) -> Result<Reply, ApiError> {
        let (snapshot, problems) = tokio::join!(self.snapshot(), self.visible_problems());
        let snapshot = snapshot?;
        let backlog =
            snapshot.backlog(|vhost| self.caller.is_monitor() || self.caller.can_see(vhost)).known();
        let (warnings, others): (Vec<&Problem>, Vec<&Problem>) =
            problems.iter().partition(|problem| problem.severity == Severity::Warning.as_str());
        Ok(Reply::document(&ClusterHealth {
            state: others.first().map_or("healthy", |worst| &worst.severity).to_owned(),
            reasons: others
                .into_iter()
                .map(|one| HealthReason { state: one.severity.clone(), text: one.title.clone() })
                .collect(),
            warnings: warnings.len() as u64,
            problems,
            cluster: self.admin.cluster_name(),
            role: paired_role(self.admin),
            messages: backlog.map(|backlog| backlog.messages()),
            messages_details: backlog.map(|backlog| Rate::new(backlog.growth.messages())),
        }))
    }

    /// Returns the findings, and adds fresh ones to the timeline, which could otherwise miss a brief problem.
    pub(super) async fn current_findings(&self) -> Findings {
        let findings = self.stats.problems.for_request(self.age).await;
        if self.age.is_zero() && self.admin.ready().is_ok() {
            self.admin.timeline().observe_problems(&findings);
        }
        findings
    }

    async fn visible_problems(&self) -> Vec<Problem> {
        let findings = self.current_findings().await;
        let can_see = |vhost: &str| self.caller.can_see(vhost);
        report(&findings, Audience { is_monitor: self.caller.is_monitor(), can_see: &can_see })
    }
}
