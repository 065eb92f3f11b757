//! The fake broker's links: the shovel `move`, which runs on the other node.

use async_trait::async_trait;
use tokio::sync::watch;
use warren_broker::admin::{AdminError, LinkReporter, Links, PlannedQueue, PolicyInfo};
use warren_types::{NodeId, QueueSettings};

use super::{A, B, FakeBroker};

#[async_trait]
impl Links for FakeBroker {
    fn changes(&self) -> watch::Receiver<u64> {
        watch::channel(1).1
    }

    async fn linearize(&self) -> Result<(), AdminError> {
        Ok(())
    }

    fn link_limits(&self) -> warren_broker::LinkLimits {
        warren_broker::LinkLimits::default()
    }

    fn preview_settings(
        &self,
        _: Vec<PolicyInfo>,
        queues: &[PlannedQueue],
    ) -> Result<Vec<QueueSettings>, AdminError> {
        Ok(vec![QueueSettings::default(); queues.len()])
    }

    fn cluster_identity(&self) -> String {
        "warren".to_owned()
    }

    fn report_links(&self, _: LinkReporter) {}

    fn local_link_reports(&self) -> Vec<String> {
        self.local_link_reports.clone()
    }

    async fn link_reports(&self) -> Vec<(NodeId, Vec<String>)> {
        let report =
            r#"{"component":"shovel","vhost":"/","name":"move","state":"running","node":"warren@b"}"#;
        vec![(A, Vec::new()), (B, vec![report.to_owned()])]
    }
}
