//! Implements [`Admin`], the queries and operations that the HTTP API uses.

use async_trait::async_trait;
use warren_api::calls::{ConnectionFilter, GetAttempts, GetNodeStatus, GetProcessStats};
use warren_catalogue::{
    Resource, check_new_queue, check_queue_name, has_legacy_reach, hash_password, queue_settings,
};
use warren_proto::catalogue::{Command, DeclareQueue, PermissionRecord, PolicyRecord, UserRecord};
use warren_proto::session::{SessionRequest, SessionResponse};
use warren_types::{FieldTable, NodeId};

use super::admin::{
    Admin, AdminError, Attempt, BindingInfo, CatalogueReader as _, ConnectionInfo, ExchangeInfo, Mechanisms,
    NodeChange, NodeInfo, Password, PermissionInfo, PolicyInfo, ProcessStats, QueueInfo, ShardInfo, UserInfo,
};
use super::calls::call;
use super::{Operator, admin, clients, cluster, membership};
use crate::audit::Audit;
use crate::client::requests::delete::{delete_queue, delete_queue_with};
use crate::client::requests::recent_history;
use crate::client::requests::stream;
use crate::cluster::requests::NODE_TIMEOUT;
use crate::context::ParkedMessages;
use crate::context::saved_purges::PurgeScope;
use crate::messages::history::Purge;
use crate::random::random;

#[async_trait]
impl Admin for Operator {
    fn node_name(&self) -> String {
        self.broker.config().node_name.clone()
    }

    fn cluster_name(&self) -> String {
        self.broker.cluster_name()
    }

    async fn wait_for_catalogue_sync(&self) {
        self.broker.wait_for_catalogue_sync().await;
    }

    fn ready(&self) -> Result<(), String> {
        let missing = self.topology.missing_members();
        self.readiness.check(&self.broker, &self.standby.state, missing.is_some()).map_err(|reason| {
            match missing {
                Some(missing) => format!("{reason}. {missing}"),
                None => reason,
            }
        })
    }

    fn login(&self, user: &str, password: &[u8]) -> Option<Vec<String>> {
        let catalogue = self.broker.catalogue().read();
        catalogue.authenticate(user, password).ok()?;
        catalogue.user(user).map(|user| user.tags.clone())
    }

    fn audit(&self) -> &Audit {
        self.broker.audit()
    }

    async fn login_attempts(
        &self,
        node: &str,
        by_source: bool,
        forget: bool,
    ) -> Result<Vec<Attempt>, AdminError> {
        let broker = &self.broker;
        // A node that has lost its data briefly shares its name with its old entry.
        let named = {
            let catalogue = broker.catalogue().read();
            let own = catalogue.node(broker.node()).filter(|own| own.name == node);
            own.or_else(|| catalogue.nodes().find(|known| known.name == node)).ok_or(AdminError::NotFound)?.id
        };
        let attempts = call(broker, named, &GetAttempts { by_source, forget }, NODE_TIMEOUT).await;
        attempts
            .ok()
            .flatten()
            .ok_or_else(|| AdminError::Unavailable(format!("node '{node}' did not respond")))
    }

    fn set_alarm_limits(&self, memory: Option<u64>, disk: Option<u64>) {
        self.broker.alarms.set_limits(memory, disk);
    }

    fn local_process_stats(&self) -> ProcessStats {
        self.broker.process_stats()
    }

    async fn process_stats(&self) -> Vec<(NodeId, ProcessStats)> {
        self.call_all(GetProcessStats {}).await
    }

    fn connections_max(&self) -> usize {
        self.broker.config().max_connections
    }

    fn mechanisms(&self) -> Mechanisms {
        let config = self.broker.config();
        let allowed = config.auth_mechanisms;
        Mechanisms {
            external: allowed.external && config.certificate_login,
            anonymous: allowed.anonymous && config.anonymous_login.is_some(),
            ..allowed
        }
    }

    fn nodes(&self) -> Vec<NodeInfo> {
        let mut nodes = cluster::nodes(&self.broker);
        if let Some(own) = nodes.iter_mut().find(|node| node.this) {
            own.troubles.extend(self.topology.issues());
        }
        nodes
    }

    fn shards(&self) -> Vec<ShardInfo> {
        cluster::shards(&self.broker)
    }

    async fn node_statuses(&self) -> std::collections::HashMap<NodeId, admin::NodeStatus> {
        self.call_all(GetNodeStatus {}).await.into_iter().collect()
    }

    fn set_listener_protocols(&self, protocols: Vec<String>) {
        *self.broker.listener_protocols.lock() = protocols;
    }

    fn connections(&self) -> Vec<ConnectionInfo> {
        let mut infos: Vec<ConnectionInfo> =
            self.broker.clients.all().iter().map(|connection| connection.connection_info()).collect();
        infos.sort_by_key(|info| info.id);
        infos
    }

    async fn queue(&self, vhost: &str, name: &str) -> Option<QueueInfo> {
        let spec = self.find(vhost, name).ok()?;
        if !self.broker.is_admitting_clients() {
            let counts = self.replica_counts_of(&spec).await;
            return Some(self.reader.queue_info(spec, counts));
        }
        let counts = match self
            .ask(spec.host, SessionRequest::Info { queue: spec.id, uses: false, after_deaths: false })
            .await
        {
            Some(SessionResponse::Info(counts)) => Some(*counts),
            Some(_) | None => None,
        };
        Some(self.reader.queue_info(spec, counts))
    }

    fn vhosts(&self) -> Vec<String> {
        self.broker.catalogue().read().vhosts().map(str::to_owned).collect()
    }

    fn exchanges(&self, vhost: Option<&str>) -> Vec<ExchangeInfo> {
        let catalogue = self.broker.catalogue().read();
        let vhosts = catalogue.vhosts().filter(|name| vhost.is_none_or(|vhost| vhost == *name));
        vhosts
            .flat_map(|vhost| catalogue.exchanges(vhost).map(move |exchange| (vhost, exchange)))
            .map(|(vhost, exchange)| ExchangeInfo {
                vhost: vhost.to_owned(),
                name: exchange.name.clone(),
                kind: exchange.kind.as_str().to_owned(),
                durable: exchange.durable,
                auto_delete: exchange.auto_delete,
                internal: exchange.internal,
                arguments: exchange.arguments.clone(),
                hashing: catalogue.hashing(vhost, &exchange.name),
                policy: catalogue.exchange_policy(vhost, &exchange.name).policy.map(str::to_owned),
            })
            .collect()
    }

    fn users(&self) -> Vec<UserInfo> {
        let catalogue = self.broker.catalogue().read();
        catalogue
            .users()
            .map(|user| UserInfo {
                name: user.name.clone(),
                password_hash: user.password_hash.clone(),
                tags: user.tags.clone(),
            })
            .collect()
    }

    fn permissions(&self) -> Vec<PermissionInfo> {
        let catalogue = self.broker.catalogue().read();
        catalogue
            .permissions()
            .map(|permission| PermissionInfo {
                user: permission.user.clone(),
                vhost: permission.vhost.clone(),
                configure: permission.configure.clone(),
                write: permission.write.clone(),
                read: permission.read.clone(),
            })
            .collect()
    }

    async fn create_vhost(&self, name: &str, user: Option<&str>) -> Result<bool, AdminError> {
        let created = self.change(Command::CreateVhost { name: name.to_owned() }).await?;
        if let (true, Some(user)) = (created, user) {
            let all = || String::from(".*");
            self.change(Command::SetPermissions(PermissionRecord {
                user: user.to_owned(),
                vhost: name.to_owned(),
                configure: all(),
                write: all(),
                read: all(),
            }))
            .await?;
        }
        Ok(created)
    }

    async fn delete_vhost(&self, name: &str) -> Result<(), AdminError> {
        if !self.vhosts().iter().any(|vhost| vhost == name) {
            return Err(AdminError::NotFound);
        }
        self.change(Command::DeleteVhost { name: name.to_owned() }).await?;
        self.close_deleted(ConnectionFilter::Vhost(name.to_owned())).await;
        Ok(())
    }

    async fn put_user(&self, name: &str, password: Password, tags: Vec<String>) -> Result<bool, AdminError> {
        let password_hash = match password {
            Password::Plain(password) => {
                let salt = random::<4>().map_err(|error| AdminError::Unavailable(error.to_string()))?;
                hash_password(salt, password.as_bytes())
            }
            Password::Hash(hash) => hash,
        };
        self.change(Command::PutUser(UserRecord {
            name: name.to_owned(),
            password_hash,
            tags,
            old_password: None,
        }))
        .await
    }

    async fn delete_user(&self, name: &str) -> Result<(), AdminError> {
        if self.broker.catalogue().read().user(name).is_none() {
            return Err(AdminError::NotFound);
        }
        self.change(Command::DeleteUser { name: name.to_owned() }).await?;
        self.close_deleted(ConnectionFilter::User(name.to_owned())).await;
        Ok(())
    }

    async fn set_permissions(&self, permission: PermissionInfo) -> Result<bool, AdminError> {
        let PermissionInfo { user, vhost, configure, write, read } = permission;
        self.change(Command::SetPermissions(PermissionRecord { user, vhost, configure, write, read })).await
    }

    async fn clear_permissions(&self, vhost: &str, user: &str) -> Result<(), AdminError> {
        let known = self.permissions().iter().any(|one| one.vhost == vhost && one.user == user);
        if !known {
            return Err(AdminError::NotFound);
        }
        let command = Command::ClearPermissions { user: user.to_owned(), vhost: vhost.to_owned() };
        self.change(command).await.map(drop)
    }

    async fn declare_queue(
        &self,
        vhost: &str,
        name: &str,
        durable: bool,
        auto_delete: bool,
        arguments: FieldTable,
    ) -> Result<bool, AdminError> {
        let mut command = DeclareQueue {
            vhost: vhost.to_owned(),
            name: name.to_owned(),
            durable,
            exclusive: None,
            auto_delete,
            arguments,
            home: self.broker.node(),
            slot: Default::default(),
            avoid: Vec::new(),
            user: String::new(),
        };
        if self.find(vhost, name).is_err() {
            check_queue_name(name)?;
            self.broker.store_default_queue_type(vhost).await?;
            self.broker.catalogue().read().adapt_to_default_type(&mut command);
            let stored = self.broker.catalogue().read().stored_arguments(
                vhost,
                name,
                durable,
                None,
                auto_delete,
                &command.arguments,
            );
            check_new_queue(&command, &stored)?;
        } else {
            self.broker.catalogue().read().adapt_to_default_type(&mut command);
        }
        if self.broker.declare_queue(&command).await?.created {
            return Ok(true);
        }
        let Ok(spec) = self.find(vhost, name) else { return Ok(false) };
        let settings = queue_settings(&self.broker.catalogue().read().effective_arguments(&spec));
        if settings.expires_ms.is_some() {
            // The request restarts the queue's expiry timer, or reveals that the queue is being deleted.
            let uses = SessionRequest::Info { queue: spec.id, uses: true, after_deaths: false };
            if let Some(SessionResponse::NoQueue) = self.ask(spec.host, uses).await {
                self.broker.wait_for_deletion(spec.id).await;
                return Ok(self.broker.declare_queue(&command).await?.created);
            }
        }
        Ok(false)
    }

    async fn delete_queue(
        &self,
        vhost: &str,
        name: &str,
        if_unused: bool,
        if_empty: bool,
    ) -> Result<(), AdminError> {
        let spec = self.find(vhost, name)?;
        clients::check_not_locked(&spec)?;
        self.broker.check_admitting()?;
        delete_queue(&self.broker, &spec, if_unused, if_empty).await?;
        Ok(())
    }

    async fn prune_queue(&self, vhost: &str, name: &str, is_conditional: bool) -> Result<(), AdminError> {
        let spec = self.find(vhost, name)?;
        clients::check_not_locked(&spec)?;
        self.broker.check_admitting()?;
        delete_queue_with(&self.broker, &spec, is_conditional, is_conditional, ParkedMessages::Keep).await?;
        Ok(())
    }

    async fn purge_queue(&self, vhost: &str, name: &str, purge: &mut Purge) -> Result<(), AdminError> {
        let spec = self.find(vhost, name)?;
        clients::check_not_locked(&spec)?;
        crate::queues::internal::check_not_internal(vhost, name)?;
        stream::refuse("queue.purge", &spec)?;
        self.broker.check_admitting()?;
        let request = SessionRequest::Purge { queue: spec.id, user: self.purger(&spec, purge) };
        match self.broker.purge_with_saved(&spec, PurgeScope::Ready, self.ask(spec.host, request)).await {
            Some(SessionResponse::Purged(count)) => {
                crate::audit::log_purge(self.broker.timeline(), &spec, count);
                purge.messages += count;
                Ok(())
            }
            Some(SessionResponse::NoQueue) => Err(AdminError::NotFound),
            Some(_) | None => {
                Err(AdminError::Unavailable(String::from("timed out waiting for the queue's leader")))
            }
        }
    }

    async fn declare_exchange(&self, exchange: ExchangeInfo) -> Result<bool, AdminError> {
        let (vhost, hashing) = (exchange.vhost.clone(), exchange.hashing.clone());
        self.change(self.broker.exchange_declaration(vhost, exchange.into_record()?, hashing)).await
    }

    async fn delete_exchange(&self, vhost: &str, name: &str, if_unused: bool) -> Result<(), AdminError> {
        let command = Command::DeleteExchange { vhost: vhost.to_owned(), name: name.to_owned(), if_unused };
        self.change(command).await.map(drop)
    }

    async fn bind(&self, binding: BindingInfo) -> Result<bool, AdminError> {
        self.check_destination_not_locked(&binding)?;
        Ok(recent_history::bind(&self.broker, binding.into_record()?).await?)
    }

    async fn unbind(&self, binding: BindingInfo) -> Result<(), AdminError> {
        self.check_destination_not_locked(&binding)?;
        self.change(Command::Unbind(binding.into_record()?)).await.map(drop)
    }

    fn policies(&self, vhost: Option<&str>, operator: bool) -> Vec<PolicyInfo> {
        let catalogue = self.broker.catalogue().read();
        let vhosts = catalogue.vhosts().filter(|name| vhost.is_none_or(|vhost| vhost == *name));
        vhosts
            .flat_map(|vhost| catalogue.policies(vhost, operator))
            .cloned()
            .map(|record| {
                let has_legacy_reach = has_legacy_reach(&record);
                let PolicyRecord { vhost, name, operator, pattern, apply_to, priority, definition, .. } =
                    record;
                let apply_to = apply_to.as_str().to_owned();
                PolicyInfo {
                    vhost,
                    name,
                    operator,
                    pattern,
                    apply_to,
                    priority,
                    definition,
                    has_legacy_reach,
                }
            })
            .collect()
    }

    fn matching_policies(&self, vhost: &str, object: Resource<'_>) -> Option<Vec<String>> {
        self.broker.catalogue().read().matching_policies(vhost, object)
    }

    async fn put_policy(&self, policy: PolicyInfo) -> Result<bool, AdminError> {
        self.change(Command::SetPolicy(self.policy_record(policy)?)).await
    }

    async fn put_policies(&self, policies: Vec<PolicyInfo>) -> Result<(), AdminError> {
        let records =
            policies.into_iter().map(|policy| self.policy_record(policy)).collect::<Result<_, _>>()?;
        for command in warren_catalogue::policy_commands(records) {
            self.change(command).await?;
        }
        Ok(())
    }

    async fn change_node(&self, node: &str, change: NodeChange) -> Result<(), AdminError> {
        membership::change_node(&self.broker, node, change).await
    }

    async fn set_shard_count(&self, total: u32) -> Result<(), AdminError> {
        membership::set_shard_count(&self.broker, total).await
    }

    async fn delete_policy(&self, vhost: &str, name: &str, operator: bool) -> Result<(), AdminError> {
        let (vhost, name) = (vhost.to_owned(), name.to_owned());
        self.change(Command::ClearPolicy { vhost, name, operator }).await.map(drop)
    }
}

impl Operator {
    fn policy_record(&self, policy: PolicyInfo) -> Result<PolicyRecord, AdminError> {
        Ok(policy.into_record_for(&self.broker.catalogue().read())?)
    }
}
