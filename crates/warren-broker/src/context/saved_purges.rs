//! Makes a purge apply to the messages that another node has saved, even while that node is down.
//!
//! While any node may have saved messages, a purge of a transient queue is recorded in the catalogue, as a global parameter.
//! The revision is part of its name, so a late command can neither overwrite nor clear a later purge.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use warren_catalogue::Catalogue;
use warren_proto::catalogue::{Command, ParameterRecord};
use warren_proto::operate::OperatorRequest;
use warren_proto::shard::ImportedMessage;
use warren_types::{GroupId, QueueHost, QueueId, QueueSpec, ReplyCode, UnixMillis};

use super::Broker;
use crate::clock;
use crate::cluster::requests::NODE_TIMEOUT;

const PREFIX: &str = "internal_purge_";

/// The messages that a purge removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum PurgeScope {
    Ready,
    Scheduled,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct RecordedPurge {
    queue: u64,
    scope: PurgeScope,
    /// The purging node's revision before it proposed this record.
    revision: u64,
    /// The time of the purge, which decides whether a scheduled message had become ready.
    time_ms: u64,
}

impl RecordedPurge {
    fn all(catalogue: &Catalogue) -> impl Iterator<Item = Self> {
        catalogue.global_parameters(PREFIX).filter_map(|value| serde_json::from_str(value).ok())
    }

    fn name(&self) -> String {
        let scope = match self.scope {
            PurgeScope::Ready => "ready",
            PurgeScope::Scheduled => "scheduled",
        };
        format!("{PREFIX}{:x}_{scope}_{:x}", self.queue, self.revision)
    }

    /// Whether the purge would have removed a message with this due time from the queue.
    fn covers(&self, due: Option<UnixMillis>) -> bool {
        let was_scheduled = due.is_some_and(|due| due.0 > self.time_ms);
        was_scheduled == (self.scope == PurgeScope::Scheduled)
    }
}

/// Removes those messages of a queue that were saved at `revision`, and have been purged since.
pub(super) fn remove_purged(
    catalogue: &Catalogue,
    queue: QueueId,
    revision: u64,
    messages: &mut Vec<ImportedMessage>,
) {
    for purge in RecordedPurge::all(catalogue) {
        if purge.queue == queue.0 && purge.revision >= revision {
            messages.retain(|saved| !purge.covers(warren_queue::saved_due_time(saved)));
        }
    }
}

impl Broker {
    /// Runs a purge at the queue's host, and extends it to the queue's saved messages.
    pub(crate) async fn purge_with_saved<T>(
        self: &Arc<Self>,
        spec: &QueueSpec,
        scope: PurgeScope,
        purge: impl Future<Output = T>,
    ) -> T {
        if matches!(spec.host, QueueHost::Shard(_)) || spec.exclusive.is_some() {
            return purge.await;
        }
        // The record comes first, so that it never covers a message that the host accepts after the purge.
        let host = self.running_host(spec.id);
        Box::pin(self.record_purge(spec.id, scope)).await;
        let result = purge.await;
        // The host may have saved the queue before the request reached it.
        if self.running_host(spec.id) != host {
            Box::pin(self.record_purge(spec.id, scope)).await;
        }
        result
    }

    /// On the metadata leader, clears the records that no longer matter.
    pub(super) async fn clear_recorded_purges(&self) {
        if self.leader_of(GroupId::METADATA) != Some(self.node()) {
            return;
        }
        let mut purges = Vec::from_iter(RecordedPurge::all(&self.catalogue().read()));
        if purges.is_empty() {
            return;
        }
        if self.may_any_node_have_saved() {
            purges.sort_by_key(|purge| purge.revision);
            // Only a purge of the ready messages covers everything that an earlier one does.
            let ready = purges.iter().filter(|purge| purge.scope == PurgeScope::Ready);
            let latest = BTreeMap::from_iter(ready.map(|purge| ((purge.queue, purge.scope), purge.revision)));
            let catalogue = self.catalogue().read();
            purges.retain(|purge| {
                latest.get(&(purge.queue, purge.scope)).is_some_and(|latest| purge.revision < *latest)
                    || catalogue.queue_by_id(QueueId(purge.queue)).is_none()
            });
        }
        for purge in purges {
            let command =
                Command::ClearParameter { vhost: None, component: String::new(), name: purge.name() };
            if self.change(command).await.is_err() {
                return;
            }
        }
    }

    async fn record_purge(self: &Arc<Self>, queue: QueueId, scope: PurgeScope) {
        if !self.may_any_node_have_saved() {
            return;
        }
        let (revision, time_ms) = (self.catalogue().current_revision(), clock::now().0);
        let purge = RecordedPurge { queue: queue.0, scope, revision, time_ms };
        let Ok(value) = serde_json::to_string(&purge) else { return };
        let record = ParameterRecord { vhost: None, component: String::new(), name: purge.name(), value };
        let broker = Arc::clone(self);
        let recording = self.spawn_serving(self.running.clone().run_until_cancelled_owned(async move {
            let revision = loop {
                match broker.change(Command::SetParameter(record.clone())).await {
                    Ok(applied) => break applied.revision,
                    Err(error) if error.code == ReplyCode::InternalError => {
                        tokio::time::sleep(NODE_TIMEOUT).await
                    }
                    Err(_) => return,
                }
            };
            // Saved messages that are already in flight must arrive before the purge.
            let barrier = OperatorRequest::PublishBarrier { revision, queue };
            let hosts =
                |catalogue: &Catalogue| Vec::from_iter(catalogue.queue_by_id(queue).map(|spec| spec.host));
            tokio::join!(
                broker.broadcast_request(&barrier, NODE_TIMEOUT),
                broker.publish_barrier(revision, hosts)
            );
        }));
        // A transient queue works without a quorum, in which case the record follows later.
        if let Some(recording) = recording.filter(|_| self.has_majority()) {
            let _late = tokio::time::timeout(3 * NODE_TIMEOUT, recording).await;
        }
    }

    fn may_any_node_have_saved(&self) -> bool {
        let nodes = Vec::from_iter(self.catalogue().read().nodes().map(|node| node.id));
        nodes.into_iter().any(|node| self.raft().may_have_saved_messages(node))
    }

    /// Returns the queue's host, and the incarnation of its node.
    fn running_host(&self, queue: QueueId) -> Option<(QueueHost, u64)> {
        let catalogue = self.catalogue().read();
        let host @ QueueHost::Node(node, _) = catalogue.queue_by_id(queue)?.host else { return None };
        Some((host, catalogue.node(node)?.incarnation))
    }
}
