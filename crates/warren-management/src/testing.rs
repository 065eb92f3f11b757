//! A fake broker with fixed data, for the tests of this crate.

mod admin;
mod alterations;
mod census;
mod client;
mod diagnostics;
mod figures;
mod find;
mod groups;
mod history;
mod joining;
mod links;
mod logins;
mod messages;
mod preview;
mod standby;
mod streams;
mod timelines;

use std::collections::HashMap;
use std::sync::Mutex;

use async_trait::async_trait;
use axum::body::Bytes;
use warren_broker::AlarmSet;
use warren_broker::admin::{
    Admin, AdminError, AfterGet, BackupInfo, Backups, ChannelCounts, ChannelInfo, Clients, Compaction,
    CompactionProgress, ConnectionInfo, ConsumerInfo, FetchedMessageInfo, Flow, HealthReport,
    ParameterRecord, PermissionInfo, PublishInfo, Settings, StandbyStatus, TopicPermissionRecord, Traffic,
    UserInfo, UserLimits, VhostLimits, VhostMetadata,
};
use warren_broker::audit::Audit;
use warren_types::{AmqpError, FieldTable, NodeId, ReplyCode, ShardId};

pub(crate) use self::client::Client;

const A: NodeId = NodeId(0xa);
const B: NodeId = NodeId(0xb);

/// A fake broker with two nodes (`warren@a`, which is this node, and `warren@b`) and the vhosts `/` and `other`. Its
/// users are `guest` (administrator), `ann` (management, with access to `/`), `mon` (monitoring) and `bob` (no tag).
/// Each user's password is their name.
pub(crate) struct FakeBroker {
    pub(crate) ready: Result<(), String>,
    /// The alarms of each node.
    pub(crate) alarms: HashMap<NodeId, AlarmSet>,
    pub(crate) troubles: HashMap<NodeId, HealthReport>,
    /// The protocols of this node's listeners.
    pub(crate) protocols: Mutex<Vec<String>>,
    /// The leader of shard 2.
    pub(crate) shard_2_leader: Option<NodeId>,
    /// The status reports of the links on this node.
    pub(crate) local_link_reports: Vec<String>,
    /// The changes that were made, as text.
    pub(crate) changes: Mutex<Vec<String>>,
    /// Whether the other node is unreachable.
    pub(crate) peer_unreachable: bool,
    pub(crate) audit: Audit,
    pub(crate) timeline: warren_broker::admin::Timeline,
    /// The user with the tag `protected`.
    pub(crate) protected: &'static str,
    /// An additional user that a test can change while it runs.
    pub(crate) extra_user: Mutex<Option<(UserInfo, Option<PermissionInfo>)>>,
    /// The role and the state of replication.
    pub(crate) standby: Mutex<StandbyStatus>,
}

impl Default for FakeBroker {
    fn default() -> Self {
        Self {
            ready: Ok(()),
            alarms: HashMap::new(),
            troubles: HashMap::new(),
            protocols: Mutex::default(),
            shard_2_leader: None,
            local_link_reports: Vec::new(),
            changes: Mutex::default(),
            peer_unreachable: false,
            audit: Audit::default(),
            timeline: Default::default(),
            protected: "",
            extra_user: Mutex::default(),
            standby: Mutex::default(),
        }
    }
}

impl FakeBroker {
    fn record_change(&self, change: String) {
        self.changes.lock().unwrap().push(change);
    }
}

#[async_trait]
impl Clients for FakeBroker {
    fn local_traffic(&self) -> Flow {
        Flow { total: Traffic { publish: 9, confirm: 8, ..Traffic::default() }, ..Flow::default() }
    }

    async fn flow(&self) -> Flow {
        let total = Traffic { publish: 9, confirm: 8, connection_created: 2, ..Traffic::default() };
        Flow { total, recent: Traffic { publish: 5, ..Traffic::default() }, recent_ms: 5_000 }
    }

    async fn all_connections(&self, detailed: bool) -> Vec<ConnectionInfo> {
        let consumer = ConsumerInfo {
            tag: "ctag1".to_owned(),
            queue: "hello".to_owned(),
            ack_required: true,
            exclusive: false,
            prefetch: 5,
            arguments: FieldTable::default(),
            session: 1,
            subscription: 1,
            timeout_ms: 0,
        };
        let channel = ChannelInfo {
            number: 1,
            unacknowledged: 2,
            unconfirmed: Some(0),
            transactional: false,
            prefetch: 5,
            global_prefetch: 0,
            consumers: vec![consumer],
            total: ChannelCounts { publish: 10, deliver: 4, ack: 3, ..ChannelCounts::default() },
            recent: ChannelCounts { publish: 10, ..ChannelCounts::default() },
            recent_ms: 5_000,
            by_exchange: vec![("logs".to_owned(), ChannelCounts { publish: 10, ..ChannelCounts::default() })],
            by_queue: vec![("hello".to_owned(), ChannelCounts { ack: 3, ..ChannelCounts::default() })],
            ..ChannelInfo::default()
        };
        let mut all = self.connections();
        let far = "127.0.0.1:4001 -> 127.0.0.1:5673".to_owned();
        all.push(ConnectionInfo { node: B, name: far, user: "ann".to_owned(), ..all[0].clone() });
        if detailed {
            all.iter_mut().for_each(|connection| connection.open.push(channel.clone()));
        }
        all
    }

    async fn consuming_connections(&self, _: &[warren_types::QueueId]) -> Vec<ConnectionInfo> {
        self.all_connections(true).await
    }

    async fn local_connections(&self, detailed: bool) -> Vec<ConnectionInfo> {
        self.all_connections(detailed).await.into_iter().filter(|connection| connection.node != B).collect()
    }

    async fn close_connection(&self, name: &str, reason: &str) -> bool {
        self.record_change(format!("close {name}: {reason}"));
        true
    }

    async fn get_messages(
        &self,
        _user: &str,
        vhost: &str,
        queue: &str,
        count: u32,
        after: AfterGet,
    ) -> Result<Vec<FetchedMessageInfo>, AdminError> {
        self.record_change(format!("get {vhost} {queue} {count} {after:?}"));
        if queue != "hello" {
            return Err(AdminError::NotFound);
        }
        let properties = serde_json::json!({ "delivery_mode": 2, "headers": { "h": 1 } });
        let message = |payload: &[u8]| FetchedMessageInfo {
            redelivered: false,
            exchange: String::new(),
            routing_key: queue.to_owned(),
            remaining: 1,
            properties: crate::field_table::from_json(Some(&properties)).unwrap(),
            payload: payload.to_vec().into(),
        };
        Ok(vec![message(b"hi there"), message(&[0xff, 0])])
    }

    async fn publish(&self, publish: PublishInfo) -> Result<bool, AdminError> {
        let PublishInfo { user, vhost, exchange, routing_key, properties, payload } = publish;
        let (user, properties) = (user.name(), crate::field_table::to_json(&properties));
        self.record_change(format!(
            "publish {user} {vhost} {exchange} {routing_key} {properties} {payload:?}"
        ));
        if exchange == "none" {
            return Err(AmqpError::new(ReplyCode::NotFound, "no exchange 'none' in vhost '/'").into());
        }
        Ok(routing_key == "hello")
    }
}

#[async_trait]
impl Compaction for FakeBroker {
    async fn compact(&self, _: u64) -> Vec<(String, Option<CompactionProgress>)> {
        vec![("warren@a".to_owned(), Some(CompactionProgress::Done)), ("warren@b".to_owned(), None)]
    }
}

/// There is one backup, with the ID `0xb` and a single shard.
#[async_trait]
impl Backups for FakeBroker {
    async fn begin_backup(&self) -> Result<BackupInfo, AdminError> {
        Ok(BackupInfo { id: 0xb, shards: vec![ShardId(1)] })
    }

    fn backup_catalogue(&self, id: u64) -> Result<Bytes, AdminError> {
        if id == 0xb { Ok(Bytes::from_static(b"all")) } else { Err(AdminError::NotFound) }
    }

    async fn backup_part(&self, _: u64, shard: ShardId, part: u32) -> Result<Bytes, AdminError> {
        Ok(format!("{shard} {part}").into())
    }

    async fn end_backup(&self, _: u64) -> Result<(), AdminError> {
        Ok(())
    }

    async fn record_backup(&self) -> Result<(), AdminError> {
        Ok(())
    }

    fn last_backup_unix_s(&self) -> Option<u64> {
        Some(1)
    }
}

/// The vhost `/` is protected, the vhost `other` is limited to 3 queues, and `ann` is limited to 2 connections.
#[async_trait]
impl Settings for FakeBroker {
    fn vhost_metadata(&self, vhost: &str) -> Option<VhostMetadata> {
        self.vhosts().contains(&vhost.to_owned()).then(|| VhostMetadata {
            description: format!("the vhost {vhost}"),
            tags: vec!["t".to_owned()],
            default_queue_type: if vhost == "other" { "quorum".to_owned() } else { String::new() },
            protected: vhost == "/",
            traced: false,
        })
    }

    fn vhost_limits(&self, vhost: &str) -> VhostLimits {
        VhostLimits { max_queues: (vhost == "other").then_some(3), ..VhostLimits::default() }
    }

    fn user_limits(&self, user: &str) -> UserLimits {
        UserLimits { max_connections: (user == "ann").then_some(2), max_channels: None }
    }

    fn topic_permissions(&self) -> Vec<TopicPermissionRecord> {
        vec![TopicPermissionRecord {
            user: "ann".to_owned(),
            vhost: "/".to_owned(),
            exchange: "amq.topic".to_owned(),
            write: "^a".to_owned(),
            read: ".*".to_owned(),
        }]
    }

    fn parameters(&self) -> Vec<ParameterRecord> {
        let parameter = |vhost: Option<&str>, component: &str, name: &str, value: &str| ParameterRecord {
            vhost: vhost.map(str::to_owned),
            component: component.to_owned(),
            name: name.to_owned(),
            value: value.to_owned(),
        };
        vec![
            parameter(None, "", "cluster_tags", "{\"a\":1}"),
            parameter(None, "", "internal_cluster_id", "\"x\""),
            parameter(Some("/"), "shovel", "move", "{\"src-queue\":\"hello\"}"),
        ]
    }

    fn log_formats(&self) -> warren_broker::admin::LogFormats {
        warren_broker::admin::LogFormats::default()
    }

    fn global_parameter(&self, name: &str) -> Option<String> {
        self.parameters().into_iter().find(|one| one.vhost.is_none() && one.name == name).map(|one| one.value)
    }

    fn hash_password(&self, password: &str) -> Option<String> {
        Some(format!("hash of {password}"))
    }

    async fn set_vhost_metadata(&self, vhost: &str, metadata: VhostMetadata) -> Result<(), AdminError> {
        let VhostMetadata { description, tags, default_queue_type, protected, traced } = metadata;
        self.record_change(format!(
            "say of {vhost}: {description} {tags:?} {default_queue_type} protected={protected} \
             traced={traced}"
        ));
        Ok(())
    }

    async fn set_vhost_limits(&self, vhost: &str, limits: VhostLimits) -> Result<(), AdminError> {
        let VhostLimits { max_connections, max_queues, .. } = limits;
        self.record_change(format!(
            "limit vhost {vhost} connections={max_connections:?} queues={max_queues:?}"
        ));
        Ok(())
    }

    async fn set_user_limits(&self, user: &str, limits: UserLimits) -> Result<(), AdminError> {
        let UserLimits { max_connections, max_channels } = limits;
        self.record_change(format!(
            "limit user {user} connections={max_connections:?} channels={max_channels:?}"
        ));
        Ok(())
    }

    async fn set_topic_permissions(&self, record: TopicPermissionRecord) -> Result<bool, AdminError> {
        let TopicPermissionRecord { user, vhost, exchange, write, read } = record;
        self.record_change(format!("topic {user} {vhost} {exchange} {write} {read}"));
        Ok(true)
    }

    async fn clear_topic_permissions(
        &self,
        user: &str,
        vhost: &str,
        exchange: Option<&str>,
    ) -> Result<(), AdminError> {
        self.record_change(format!("clear topic {user} {vhost} {exchange:?}"));
        Ok(())
    }

    async fn set_parameter(&self, record: ParameterRecord) -> Result<bool, AdminError> {
        let ParameterRecord { vhost, component, name, value } = record;
        self.record_change(format!("parameter {vhost:?} {component} {name} {value}"));
        Ok(true)
    }

    async fn clear_parameter(
        &self,
        vhost: Option<&str>,
        component: &str,
        name: &str,
    ) -> Result<(), AdminError> {
        self.record_change(format!("clear parameter {vhost:?} {component} {name}"));
        Ok(())
    }
}
