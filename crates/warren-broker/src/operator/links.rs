//! Implements [`Links`].

use async_trait::async_trait;
use tokio::sync::watch;
use warren_api::calls::GetLinkReports;
use warren_proto::catalogue::Command;
use warren_types::{NodeId, QueueHost, QueueId, QueueSettings, QueueSpec};

use super::Operator;
use super::admin::{AdminError, LinkReporter, Links, PlannedQueue, PolicyInfo};

#[async_trait]
impl Links for Operator {
    fn changes(&self) -> watch::Receiver<u64> {
        self.broker.catalogue().revision()
    }

    async fn linearize(&self) -> Result<(), AdminError> {
        Ok(self.broker.linearize().await?)
    }

    fn link_limits(&self) -> warren_config::LinkLimits {
        self.broker.config().link_limits.clone()
    }

    fn preview_settings(
        &self,
        policies: Vec<PolicyInfo>,
        queues: &[PlannedQueue],
    ) -> Result<Vec<QueueSettings>, AdminError> {
        let mut catalogue = self.broker.catalogue().read().clone();
        for policy in policies {
            let record = policy.into_record_for(&catalogue)?;
            catalogue.apply(&Command::CreateVhost { name: record.vhost.clone() })?;
            catalogue.apply(&Command::SetPolicy(record))?;
        }
        let settings =
            |PlannedQueue { vhost, name, arguments }: &PlannedQueue| match catalogue.queue(vhost, name) {
                // An import keeps an existing queue's arguments.
                Some(existing) => catalogue.queue_settings(existing),
                None => catalogue.queue_settings(&QueueSpec {
                    id: QueueId(0),
                    vhost: vhost.as_str().into(),
                    name: name.as_str().into(),
                    // Only a queue on a shard parks, and the default delivery limit depends on that.
                    host: QueueHost::Shard(warren_types::ShardId(1)),
                    durable: true,
                    exclusive: None,
                    auto_delete: false,
                    arguments: arguments.clone().into(),
                }),
            };
        Ok(queues.iter().map(settings).collect())
    }

    fn cluster_identity(&self) -> String {
        self.broker.cluster_identity()
    }

    fn report_links(&self, reporter: LinkReporter) {
        self.broker.links.register(reporter);
    }

    fn local_link_reports(&self) -> Vec<String> {
        self.broker.links.reports()
    }

    async fn link_reports(&self) -> Vec<(NodeId, Vec<String>)> {
        self.call_all(GetLinkReports {}).await
    }
}
