//! The fake broker's queues and bindings.

use std::sync::Arc;

use async_trait::async_trait;
use warren_broker::admin::{
    BindingInfo, CatalogueReader, Census, Counts, CountsTimeout, DeadLetterTarget, Detail, OldDeclaration,
    QueueChanges, QueueCounters, QueueCursor, QueueInfo,
};
use warren_types::groups::GroupBy;
use warren_types::{FieldTable, NodeId, QueueHost, QueueId, QueueSpec, ShardId};

use super::{A, B, FakeBroker};

/// The host of the queue `orphan`.
const UNRESPONSIVE_HOST: QueueHost = QueueHost::Shard(ShardId(2));

pub(super) fn queues() -> [QueueInfo; 3] {
    [
        queue("/", "hello", Some(A), Some((3, 1))),
        queue("/", "orphan", None, None),
        queue("other", "theirs", Some(B), Some((0, 0))),
    ]
}

fn queue(vhost: &str, name: &str, leader: Option<NodeId>, counts: Option<(u64, u64)>) -> QueueInfo {
    QueueInfo {
        active: None,
        old_declarations: Vec::new(),
        delivery_limit: None,
        delayed_retry: None,
        inherited: QueueCounters::default(),
        spec: Arc::new(QueueSpec {
            id: QueueId((vhost.len() + name.len()) as u64),
            vhost: vhost.into(),
            name: name.into(),
            host: match leader {
                Some(A) => QueueHost::Shard(ShardId(1)),
                Some(_) => QueueHost::Shard(ShardId(3)),
                None => UNRESPONSIVE_HOST,
            },
            durable: true,
            exclusive: None,
            auto_delete: false,
            arguments: FieldTable::default().into(),
        }),
        ready: counts.map(|(ready, _)| ready),
        unacked: counts.map(|(_, unacked)| unacked),
        consumers: counts.map(|_| 2),
        ready_bytes: counts.map(|(ready, _)| ready * 10),
        unacked_bytes: counts.map(|(_, unacked)| unacked * 10),
        delayed: counts.map(|_| 5),
        detail: counts.map(|_| Detail {
            loaded: 2,
            loaded_bytes: 20,
            capacity: 250,
            head_timestamp: Some(1_700_000_000),
            active_at: 1_700_000_000_123,
            is_paused: false,
            // A time in the future gives an age that does not change between two requests.
            oldest_ready_at: 4_000_000_000_000,
            groups: 2,
            ungrouped: 0,
            ..Detail::default()
        }),
        total: counts.map(|_| QueueCounters {
            publish: 6,
            deliver: 3,
            ack: 2,
            duplicate: 1,
            ..QueueCounters::default()
        }),
        recent: (QueueCounters { publish: 5, ..QueueCounters::default() }, 5_000),
        leader,
        members: vec![A, B],
        policy: (name == "hello").then(|| "limit".to_owned()),
        operator_policy: None,
        effective_policy: FieldTable::default(),
        policy_conflict: None,
        group_by: (name == "hello").then_some(GroupBy::RoutingKey),
        online: if counts.is_some() { vec![A, B] } else { vec![A] },
    }
}

fn counts_of(queue: &QueueInfo) -> Option<Counts> {
    Some(Counts {
        queue: queue.spec.id,
        ready: queue.ready?,
        unacked: queue.unacked?,
        consumers: queue.consumers?,
        ready_bytes: queue.ready_bytes?,
        unacked_bytes: queue.unacked_bytes?,
        delayed: queue.delayed?,
        active: None,
        total: queue.total?,
        inherited: queue.inherited,
        recent: queue.recent.0,
        recent_ms: queue.recent.1,
        detail: queue.detail?,
    })
}

#[async_trait]
impl Census for FakeBroker {
    fn revision(&self) -> u64 {
        1
    }

    async fn counts(&self, hosts: &[QueueHost], _: CountsTimeout) -> Vec<(QueueHost, Vec<Counts>)> {
        let counts =
            |host| queues().iter().filter(|queue| queue.spec.host == host).filter_map(counts_of).collect();
        hosts.iter().filter(|host| **host != UNRESPONSIVE_HOST).map(|host| (*host, counts(*host))).collect()
    }

    fn spec(&self, vhost: &str, name: &str) -> Option<Arc<QueueSpec>> {
        FakeReader.queue_specs(Some(vhost)).into_iter().find(|spec| *spec.name == *name)
    }

    fn reader(&self) -> Arc<dyn CatalogueReader> {
        Arc::new(FakeReader)
    }
}

struct FakeReader;

impl CatalogueReader for FakeReader {
    fn spec_by_id(&self, queue: QueueId) -> Option<Arc<QueueSpec>> {
        self.queue_specs(None).into_iter().find(|spec| spec.id == queue)
    }

    fn deleted_spec(&self, _: QueueId) -> Option<Arc<QueueSpec>> {
        None
    }

    fn queue_info(&self, spec: Arc<QueueSpec>, counts: Option<Counts>) -> QueueInfo {
        let leader =
            queues().into_iter().find(|queue| queue.spec.id == spec.id).and_then(|queue| queue.leader);
        queue(&spec.vhost, &spec.name, leader, counts.map(|counts| (counts.ready, counts.unacked)))
    }

    fn old_declarations(&self, _: QueueId) -> Vec<OldDeclaration> {
        Vec::new()
    }

    fn is_declared_by(&self, _: &str, _: QueueId, user: &str) -> bool {
        user == "ann"
    }

    fn has_dead_letter_exchange(&self, _: QueueId) -> bool {
        false
    }

    fn dead_letter_target(&self, _: QueueId) -> Option<DeadLetterTarget> {
        None
    }

    fn abandoned_sessions(&self) -> Vec<warren_broker::admin::OfflineSession> {
        Vec::new()
    }

    fn policy_conflict(&self, _: QueueId) -> Option<String> {
        None
    }

    fn queue_specs(&self, vhost: Option<&str>) -> Vec<Arc<QueueSpec>> {
        let all = queues().into_iter().map(|queue| queue.spec);
        all.filter(|spec| vhost.is_none_or(|vhost| *spec.vhost == *vhost)).collect()
    }

    fn queue_changes(&self, _: Option<QueueCursor>) -> QueueChanges {
        let cursor = QueueCursor { revision: 1, ..QueueCursor::default() };
        QueueChanges { cursor, is_complete: true, removed: Vec::new(), added: self.queue_specs(None) }
    }

    fn bindings(&self, vhost: Option<&str>) -> Vec<BindingInfo> {
        let binding = |source: &str, key: &str| BindingInfo {
            vhost: "/".to_owned(),
            source: source.to_owned(),
            destination: "hello".to_owned(),
            to_queue: true,
            routing_key: key.to_owned(),
            arguments: FieldTable::default(),
        };
        let all = vec![binding("", "hello"), binding("logs", "a/b")];
        all.into_iter().filter(|binding| vhost.is_none_or(|vhost| binding.vhost == vhost)).collect()
    }

    fn bindings_from(&self, vhost: &str, exchange: &str) -> Vec<BindingInfo> {
        self.bindings(Some(vhost)).into_iter().filter(|binding| binding.source == exchange).collect()
    }

    fn bindings_to(&self, vhost: &str, destination: &str, to_queue: bool) -> Vec<BindingInfo> {
        let all = self.bindings(Some(vhost)).into_iter();
        all.filter(|binding| binding.destination == destination && binding.to_queue == to_queue).collect()
    }
}
