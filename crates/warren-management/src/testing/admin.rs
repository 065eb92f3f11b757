//! The fake broker's queues, exchanges, users and nodes.

use std::collections::HashMap;

use super::{A, B, FakeBroker, census};
use async_trait::async_trait;
use warren_broker::admin::{
    Admin, AdminError, Attempt, BindingInfo, ConnectionInfo, ExchangeInfo, Mechanisms, NodeChange, NodeInfo,
    NodeStatus, Password, PermissionInfo, PolicyInfo, ProcessStats, QueueInfo, ReplicaLag, ShardInfo,
    SocketStats, UserInfo,
};
use warren_broker::audit::Audit;
use warren_types::{AmqpError, ConnectionId, FieldTable, NodeId, ReplyCode, ShardId};

#[async_trait]
impl Admin for FakeBroker {
    fn node_name(&self) -> String {
        "warren@a".to_owned()
    }

    fn cluster_name(&self) -> String {
        "test".to_owned()
    }

    fn ready(&self) -> Result<(), String> {
        self.ready.clone()
    }

    fn login(&self, user: &str, password: &[u8]) -> Option<Vec<String>> {
        let known = self.users().into_iter().find(|known| known.name == user)?;
        (password == user.as_bytes()).then_some(known.tags)
    }

    fn audit(&self) -> &Audit {
        &self.audit
    }

    async fn login_attempts(
        &self,
        node: &str,
        by_source: bool,
        forget: bool,
    ) -> Result<Vec<Attempt>, AdminError> {
        match node {
            "warren@a" => {}
            "warren@b" => return Err(AdminError::Unavailable("it does not answer".to_owned())),
            _ => return Err(AdminError::NotFound),
        }
        let attempts = self.audit.attempts(by_source);
        if forget {
            self.audit.reset_attempts();
        }
        Ok(attempts)
    }

    fn set_alarm_limits(&self, memory: Option<u64>, disk: Option<u64>) {
        self.record_change(format!("set the alarm limits to {memory:?} and {disk:?}"));
    }

    fn local_process_stats(&self) -> ProcessStats {
        ProcessStats {
            resident_bytes: 55,
            memory_limit: 1000,
            disk_free: 70_000_000,
            disk_limit: 50_000_000,
            ..ProcessStats::default()
        }
    }

    async fn process_stats(&self) -> Vec<(NodeId, ProcessStats)> {
        let mut all = vec![(A, self.local_process_stats())];
        if !self.peer_unreachable {
            all.push((B, ProcessStats { resident_bytes: 77, ..ProcessStats::default() }));
        }
        all
    }

    fn connections_max(&self) -> usize {
        100
    }

    fn mechanisms(&self) -> Mechanisms {
        Mechanisms { external: false, ..Mechanisms::ALL }
    }

    fn nodes(&self) -> Vec<NodeInfo> {
        let node = |id: NodeId, name: &str| NodeInfo {
            id,
            name: name.to_owned(),
            address: format!("{name}:25672"),
            running: id == A,
            this: id == A,
            partitioned_from: Vec::new(),
            metadata_leader: id == A,
            shards_led: 1,
            duty: "full",
            zone: None,
            metadata_voter: true,
            replicas: 2,
            moving: 0,
            has_saved_messages: false,
            alarms: self.alarms.get(&id).copied().unwrap_or_default(),
            troubles: self.troubles.get(&id).cloned().into_iter().collect(),
        };
        vec![node(A, "warren@a"), node(B, "warren@b")]
    }

    fn shards(&self) -> Vec<ShardInfo> {
        let group = |shard: Option<u32>, leader: Option<NodeId>, lag: Vec<(NodeId, u64)>| ShardInfo {
            shard: shard.map(ShardId),
            leader,
            members: vec![A, B],
            halted: Vec::new(),
            preferred: Some(A),
            term: 3,
            last_log: Some(10),
            applied: Some(9),
            committed: Some(9),
            purged: Some(4),
            settled: true,
            lag,
        };
        vec![
            group(None, Some(A), vec![]),
            group(Some(1), Some(A), vec![(B, 7)]),
            group(Some(2), self.shard_2_leader, vec![]),
        ]
    }

    async fn node_statuses(&self) -> HashMap<NodeId, NodeStatus> {
        let lag = |shard, node, entries| ReplicaLag { shard: Some(ShardId(shard)), node, entries };
        let own = NodeStatus {
            protocols: self.protocols.lock().unwrap().clone(),
            lags: vec![lag(1, B, 7)],
            ..NodeStatus::default()
        };
        let other = NodeStatus {
            protocols: vec!["mqtt/ssl".into()],
            lags: vec![lag(1, A, 99), lag(2, A, 5)],
            ..NodeStatus::default()
        };
        [(A, own), (B, other)].into_iter().filter(|(node, _)| *node == A || !self.peer_unreachable).collect()
    }

    fn set_listener_protocols(&self, protocols: Vec<String>) {
        *self.protocols.lock().unwrap() = protocols;
    }

    fn connections(&self) -> Vec<ConnectionInfo> {
        vec![ConnectionInfo {
            id: ConnectionId(1),
            name: "127.0.0.1:4000 -> 127.0.0.1:5672".to_owned(),
            protocol: String::new(),
            user_provided_name: Some("tests".to_owned()),
            user: "guest".to_owned(),
            vhost: "/".to_owned(),
            channels: 2,
            connected_at: 1_000,
            heartbeat_s: 60,
            frame_max: 131_072,
            channel_max: 2047,
            mechanism: "PLAIN".to_owned(),
            socket_stats: SocketStats {
                received: 300,
                reads: 2,
                sent: 400,
                writes: 3,
                waiting: 5,
                ..SocketStats::default()
            },
            is_direct: false,
            client_properties: FieldTable::default(),
            node: A,
            open: Vec::new(),
            blocked: false,
            tls: None,
        }]
    }

    async fn queue(&self, vhost: &str, name: &str) -> Option<QueueInfo> {
        census::queues().into_iter().find(|queue| (&*queue.spec.vhost, &*queue.spec.name) == (vhost, name))
    }

    fn vhosts(&self) -> Vec<String> {
        vec!["/".to_owned(), "other".to_owned()]
    }

    fn exchanges(&self, vhost: Option<&str>) -> Vec<ExchangeInfo> {
        let exchange = |vhost: &str, name: &str| ExchangeInfo {
            vhost: vhost.to_owned(),
            name: name.to_owned(),
            kind: "direct".to_owned(),
            durable: true,
            auto_delete: false,
            internal: false,
            arguments: FieldTable::default(),
            policy: None,
            hashing: None,
        };
        let all = vec![exchange("/", ""), exchange("/", "logs"), exchange("other", "")];
        all.into_iter().filter(|exchange| vhost.is_none_or(|vhost| exchange.vhost == vhost)).collect()
    }

    fn users(&self) -> Vec<UserInfo> {
        let user = |name: &str, tags: &[&str]| UserInfo {
            name: name.to_owned(),
            password_hash: "hash".to_owned(),
            tags: tags
                .iter()
                .chain((name == self.protected).then_some(&"protected"))
                .map(|tag| (*tag).to_owned())
                .collect(),
        };
        let mut users = vec![
            user("ann", &["management"]),
            user("bob", &[]),
            user("guest", &["administrator"]),
            user("mon", &["monitoring"]),
        ];
        users.extend(self.extra_user.lock().unwrap().clone().map(|(user, _)| user));
        users
    }

    fn permissions(&self) -> Vec<PermissionInfo> {
        let permission = |user: &str, configure: &str, read: &str| PermissionInfo {
            user: user.to_owned(),
            vhost: "/".to_owned(),
            configure: configure.to_owned(),
            write: ".*".to_owned(),
            read: read.to_owned(),
        };
        let mut all =
            vec![permission("ann", "^ann", ""), permission("bob", ".*", ""), permission("guest", ".*", ".*")];
        all.extend(self.extra_user.lock().unwrap().clone().and_then(|(_, permission)| permission));
        all
    }

    async fn create_vhost(&self, name: &str, user: Option<&str>) -> Result<bool, AdminError> {
        self.record_change(format!("create vhost {name} for {}", user.unwrap_or("nobody")));
        Ok(!self.vhosts().iter().any(|vhost| vhost == name))
    }

    async fn delete_vhost(&self, name: &str) -> Result<(), AdminError> {
        self.record_change(format!("delete vhost {name}"));
        Ok(())
    }

    async fn put_user(&self, name: &str, password: Password, tags: Vec<String>) -> Result<bool, AdminError> {
        let password = match password {
            Password::Plain(password) => format!("Plain({password:?})"),
            Password::Hash(hash) => format!("Hash({hash:?})"),
        };
        self.record_change(format!("put user {name} {password} {tags:?}"));
        Ok(!self.users().iter().any(|user| user.name == name))
    }

    async fn delete_user(&self, name: &str) -> Result<(), AdminError> {
        self.record_change(format!("delete user {name}"));
        Ok(())
    }

    async fn set_permissions(&self, permission: PermissionInfo) -> Result<bool, AdminError> {
        let PermissionInfo { user, vhost, configure, write, read } = permission;
        self.record_change(format!("permit {user} {vhost} {configure} {write} {read}"));
        Ok(false)
    }

    async fn clear_permissions(&self, vhost: &str, user: &str) -> Result<(), AdminError> {
        self.record_change(format!("clear {vhost} {user}"));
        Ok(())
    }

    async fn declare_queue(
        &self,
        vhost: &str,
        name: &str,
        durable: bool,
        auto_delete: bool,
        arguments: FieldTable,
    ) -> Result<bool, AdminError> {
        let arguments = crate::field_table::to_json(&arguments);
        self.record_change(format!(
            "declare {vhost} {name} durable={durable} auto_delete={auto_delete} {arguments}"
        ));
        match name {
            "hello" => {
                let text = "inequivalent arg 'durable' for queue 'hello' in vhost '/': received 'false' but \
                     current is 'true'";
                Err(AmqpError::new(ReplyCode::PreconditionFailed, text).into())
            }
            "slow" => Err(AdminError::Unavailable("no leader".to_owned())),
            _ => Ok(true),
        }
    }

    async fn delete_queue(
        &self,
        vhost: &str,
        name: &str,
        if_unused: bool,
        if_empty: bool,
    ) -> Result<(), AdminError> {
        self.record_change(format!("delete {vhost} {name} if_unused={if_unused} if_empty={if_empty}"));
        Ok(())
    }

    async fn prune_queue(&self, vhost: &str, name: &str, is_conditional: bool) -> Result<(), AdminError> {
        self.delete_queue(vhost, name, is_conditional, is_conditional).await
    }

    async fn purge_queue(
        &self,
        vhost: &str,
        name: &str,
        purge: &mut warren_broker::admin::Purge,
    ) -> Result<(), AdminError> {
        self.record_change(format!("purge {vhost} {name}"));
        purge.messages += 3;
        Ok(())
    }

    async fn declare_exchange(&self, exchange: ExchangeInfo) -> Result<bool, AdminError> {
        let ExchangeInfo { vhost, name, kind, durable, auto_delete, internal, arguments, .. } = exchange;
        let arguments = crate::field_table::to_json(&arguments);
        self.record_change(format!(
            "exchange {vhost} {name} {kind} durable={durable} auto_delete={auto_delete} internal={internal} \
             {arguments}"
        ));
        if name.starts_with("amq.") {
            return Err(AmqpError::new(ReplyCode::AccessRefused, "reserved").into());
        }
        Ok(name != "logs")
    }

    async fn delete_exchange(&self, vhost: &str, name: &str, if_unused: bool) -> Result<(), AdminError> {
        self.record_change(format!("delete exchange {vhost} {name} if_unused={if_unused}"));
        Ok(())
    }

    async fn bind(&self, binding: BindingInfo) -> Result<bool, AdminError> {
        let BindingInfo { vhost, source, destination, to_queue, routing_key, arguments } = binding;
        let arguments = crate::field_table::to_json(&arguments);
        self.record_change(format!(
            "bind {vhost} {source} {destination} queue={to_queue} {routing_key} {arguments}"
        ));
        if destination == "none" {
            return Err(AmqpError::new(ReplyCode::NotFound, "no queue 'none' in vhost '/'").into());
        }
        Ok(true)
    }

    async fn unbind(&self, binding: BindingInfo) -> Result<(), AdminError> {
        let BindingInfo { vhost, source, destination, routing_key, .. } = binding;
        self.record_change(format!("unbind {vhost} {source} {destination} {routing_key}"));
        Ok(())
    }

    fn policies(&self, vhost: Option<&str>, operator: bool) -> Vec<PolicyInfo> {
        let policy = |vhost: &str, name: &str| PolicyInfo {
            has_legacy_reach: false,
            vhost: vhost.to_owned(),
            name: name.to_owned(),
            operator,
            pattern: "^h".to_owned(),
            apply_to: "queues".to_owned(),
            priority: 3,
            definition: crate::field_table::from_json(Some(&serde_json::json!({ "max-length": 5 }))).unwrap(),
        };
        let all = if operator {
            vec![policy("/", "cap")]
        } else {
            vec![policy("/", "limit"), policy("other", "theirs")]
        };
        all.into_iter().filter(|policy| vhost.is_none_or(|vhost| policy.vhost == vhost)).collect()
    }

    fn matching_policies(&self, _: &str, _: warren_broker::admin::Resource<'_>) -> Option<Vec<String>> {
        None
    }

    async fn put_policy(&self, policy: PolicyInfo) -> Result<bool, AdminError> {
        let PolicyInfo { vhost, name, operator, pattern, apply_to, priority, definition, .. } = policy;
        let definition = crate::field_table::to_json(&definition);
        self.record_change(format!(
            "policy {vhost} {name} operator={operator} {pattern} {apply_to} {priority} {definition}"
        ));
        if definition == serde_json::json!({}) {
            let text = "Validation failed\n\nno policy provided\n";
            return Err(AmqpError::new(ReplyCode::PreconditionFailed, text).into());
        }
        Ok(name == "new")
    }

    async fn put_policies(&self, policies: Vec<PolicyInfo>) -> Result<(), AdminError> {
        for policy in policies {
            self.put_policy(policy).await?;
        }
        Ok(())
    }

    async fn delete_policy(&self, vhost: &str, name: &str, operator: bool) -> Result<(), AdminError> {
        self.record_change(format!("delete policy {vhost} {name} operator={operator}"));
        Ok(())
    }

    async fn set_shard_count(&self, total: u32) -> Result<(), AdminError> {
        self.record_change(format!("set shard count {total}"));
        Ok(())
    }

    async fn change_node(&self, node: &str, change: NodeChange) -> Result<(), AdminError> {
        if !self.nodes().iter().any(|known| known.name == node) {
            return Err(AdminError::NotFound);
        }
        self.changes.lock().unwrap().push(format!("{change:?} {node}"));
        Ok(())
    }
}
