//! The cluster operations that shovels and federation links depend on.

use futures_util::future::BoxFuture;
use tokio::sync::watch;
use warren_api::calls::GetLinkReports;
use warren_proto::catalogue::Command;
use warren_types::{NodeId, QueueHost, QueueId, QueueSettings, QueueSpec};

use super::Operator;
use super::admin::{AdminError, LinkReporter, PlannedQueue, PolicyInfo};

impl Operator {
    /// Subscribes to the catalogue's revision.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.broker.catalogue().revision()
    }

    /// Waits until this node's catalogue contains every change that the cluster had committed at the time of
    /// the call.
    pub async fn linearize(&self) -> Result<(), AdminError> {
        Ok(self.broker.linearize().await?)
    }

    /// The hosts and files that links may use on this node.
    pub fn link_limits(&self) -> warren_config::LinkLimits {
        self.broker.config().link_limits.clone()
    }

    /// Returns the settings that each queue would have if the policies and the queues were imported. Changes nothing.
    ///
    /// # Errors
    /// Returns the error that importing a policy would produce.
    pub fn preview_settings(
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

    /// The name that identifies this cluster to other brokers.
    pub fn cluster_identity(&self) -> String {
        self.broker.cluster_identity()
    }

    /// Registers the callback that produces this node's link status reports.
    pub fn report_links(&self, reporter: LinkReporter) {
        self.broker.links.register(reporter);
    }

    /// Returns the status reports of this node's links.
    pub fn local_link_reports(&self) -> Vec<String> {
        self.broker.links.reports()
    }

    /// Returns the link status reports of every node that responds.
    pub fn link_reports(&self) -> BoxFuture<'_, Vec<(NodeId, Vec<String>)>> {
        Box::pin(async move { self.call_all(GetLinkReports {}).await })
    }
}
