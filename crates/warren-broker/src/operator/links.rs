//! Implements [`Links`].

use async_trait::async_trait;
use tokio::sync::watch;
use warren_proto::operate::{OperatorRequest, Reply};
use warren_types::NodeId;

use super::Operator;
use super::admin::{AdminError, LinkReporter, Links};
use crate::node::questions::NODE_TIMEOUT;

#[async_trait]
impl Links for Operator {
    fn changes(&self) -> watch::Receiver<u64> {
        self.broker.catalogue().revision()
    }

    async fn linearize(&self) -> Result<(), AdminError> {
        Ok(self.broker.linearize().await?)
    }

    fn link_limits(&self) -> crate::LinkLimits {
        self.broker.config().link_limits.clone()
    }

    fn cluster_identity(&self) -> String {
        self.broker.cluster_identity()
    }

    fn report_links(&self, reporter: LinkReporter) {
        self.broker.links().register(reporter);
    }

    fn local_link_reports(&self) -> Vec<String> {
        self.broker.links().reports()
    }

    async fn link_reports(&self) -> Vec<(NodeId, Vec<String>)> {
        let others = self.broker.broadcast_request(&OperatorRequest::Links, NODE_TIMEOUT).await;
        let others = others.into_iter().filter_map(|(node, reply)| match reply {
            Reply::Links(reports) => Some((node, reports)),
            _ => None,
        });
        std::iter::once((self.broker.node(), self.local_link_reports())).chain(others).collect()
    }
}
