//! Lists and changes nodes, virtual hosts, users, queues, exchanges, bindings and policies.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use warren_api::calls::{ConnectionFilter, GetAttempts, GetNodeStatus, GetProcessStats};
use warren_catalogue::{
    Catalogue, ExchangeRecord, Resource, check_new_queue, check_queue_name, has_legacy_reach, hash_password,
    queue_settings,
};
use warren_proto::catalogue::{Command, DeclareQueue, PermissionRecord, PolicyRecord, UserRecord};
use warren_proto::session::{SessionRequest, SessionResponse};
use warren_types::{FieldTable, NodeId, QueueSpec};

use super::admin::{
    AdminError, Attempt, BindingInfo, ConnectionInfo, ExchangeInfo, Mechanisms, NodeChange, NodeInfo,
    Password, PermissionInfo, PolicyInfo, ProcessStats, QueueInfo, ShardInfo, UserInfo,
};
use super::calls::call;
use super::{Operator, admin, clients, cluster, membership};
use crate::audit::Audit;
use crate::client::requests::delete::{close_holding_queue, delete_queue, delete_queue_with};
use crate::client::requests::recent_history;
use crate::client::requests::stream;
use crate::cluster::requests::NODE_TIMEOUT;
use crate::context::ParkedMessages;
use crate::context::saved_purges::PurgeScope;
use crate::messages::history::Purge;
use crate::random::random;

impl Operator {
    /// This node's name.
    pub fn node_name(&self) -> String {
        self.broker.config().node_name.clone()
    }

    /// Returns the Warren version.
    pub fn version(&self) -> &'static str {
        env!("CARGO_PKG_VERSION")
    }

    /// The cluster's name.
    pub fn cluster_name(&self) -> String {
        self.broker.cluster_name()
    }

    /// Waits until every connected node has caught up with this node's catalogue, so that an operator who
    /// queries another node next sees the change.
    pub async fn wait_for_catalogue_sync(&self) {
        self.broker.wait_for_catalogue_sync().await;
    }

    /// Checks that this node can serve clients and can reach a quorum.
    pub fn ready(&self) -> Result<(), String> {
        let missing = self.topology.missing_members();
        self.readiness.check(&self.broker, &self.standby.state, missing.is_some()).map_err(|reason| {
            match missing {
                Some(missing) => format!("{reason}. {missing}"),
                None => reason,
            }
        })
    }

    /// Checks an internal user's password, and returns the user's tags if it is correct.
    pub fn login(&self, user: &str, password: &[u8]) -> Option<Vec<String>> {
        let catalogue = self.broker.catalogue().read();
        catalogue.authenticate(user, password).ok()?;
        catalogue.user(user).map(|user| user.tags.clone())
    }

    /// This node's audit log.
    pub fn audit(&self) -> &Audit {
        self.broker.audit()
    }

    /// Returns the login attempt counters of the named node. If `forget` is true, the counters are then
    /// reset.
    pub fn login_attempts<'a>(
        &'a self,
        node: &'a str,
        by_source: bool,
        forget: bool,
    ) -> BoxFuture<'a, Result<Vec<Attempt>, AdminError>> {
        Box::pin(async move {
            let broker = &self.broker;
            // A node that has lost its data briefly shares its name with its old entry.
            let named = {
                let catalogue = broker.catalogue().read();
                let own = catalogue.node(broker.node()).filter(|own| own.name == node);
                own.or_else(|| catalogue.nodes().find(|known| known.name == node))
                    .ok_or(AdminError::NotFound)?
                    .id
            };
            let attempts = call(broker, named, &GetAttempts { by_source, forget }, NODE_TIMEOUT).await;
            attempts
                .ok()
                .flatten()
                .ok_or_else(|| AdminError::Unavailable(format!("node '{node}' did not respond")))
        })
    }

    /// Replaces this node's memory watermark and disk limit, in bytes, until it restarts.
    pub fn set_alarm_limits(&self, memory: Option<u64>, disk: Option<u64>) {
        self.broker.alarms.set_limits(memory, disk);
    }

    /// Statistics of this node's process and machine.
    pub fn local_process_stats(&self) -> ProcessStats {
        self.broker.process_stats()
    }

    /// The statistics of this node and of every node that responds.
    pub fn process_stats(&self) -> BoxFuture<'_, Vec<(NodeId, ProcessStats)>> {
        Box::pin(async move { self.call_all(GetProcessStats {}).await })
    }

    /// Maximum number of client connections on this node.
    pub fn connections_max(&self) -> usize {
        self.broker.config().max_connections
    }

    /// The SASL mechanisms that this node offers.
    pub fn mechanisms(&self) -> Mechanisms {
        let config = self.broker.config();
        let allowed = config.auth_mechanisms;
        Mechanisms {
            external: allowed.external && config.certificate_login,
            anonymous: allowed.anonymous && config.anonymous_login.is_some(),
            ..allowed
        }
    }

    /// Lists the nodes of the cluster.
    pub fn nodes(&self) -> Vec<NodeInfo> {
        let mut nodes = cluster::nodes(&self.broker);
        if let Some(own) = nodes.iter_mut().find(|node| node.this) {
            own.troubles.extend(self.topology.issues());
        }
        nodes
    }

    /// Lists the Raft groups, including the metadata group.
    pub fn shards(&self) -> Vec<ShardInfo> {
        cluster::shards(&self.broker)
    }

    /// Like [`Self::shards`], but a group that has lost its majority has no leader.
    pub fn current_shards(&self) -> Vec<ShardInfo> {
        cluster::current_shards(&self.broker)
    }

    /// Whether this node is in contact with a majority of the cluster.
    pub fn has_majority(&self) -> bool {
        self.broker.has_majority()
    }

    /// The status of every node that responds, including this one.
    pub fn node_statuses(&self) -> BoxFuture<'_, std::collections::HashMap<NodeId, admin::NodeStatus>> {
        Box::pin(async move { self.call_all(GetNodeStatus {}).await.into_iter().collect() })
    }

    /// Sets the protocols that this node reports in its status.
    pub fn set_listener_protocols(&self, protocols: Vec<String>) {
        *self.broker.listener_protocols.lock() = protocols;
    }

    /// This node's connections.
    pub fn connections(&self) -> Vec<ConnectionInfo> {
        let mut infos: Vec<ConnectionInfo> =
            self.broker.clients.all().iter().map(|connection| connection.connection_info()).collect();
        infos.sort_by_key(|info| info.id);
        infos
    }

    /// Returns one queue with its statistics.
    pub fn queue<'a>(&'a self, vhost: &'a str, name: &'a str) -> BoxFuture<'a, Option<QueueInfo>> {
        Box::pin(async move {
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
        })
    }

    /// Lists the queue definitions of one virtual host, or of all. Sorted by virtual host and name.
    pub fn queue_specs(&self, vhost: Option<&str>) -> Vec<Arc<QueueSpec>> {
        self.reader.queue_specs(vhost)
    }

    /// Lists the names of all virtual hosts.
    pub fn vhosts(&self) -> Vec<String> {
        self.broker.catalogue().read().vhosts().map(str::to_owned).collect()
    }

    /// Whether the virtual host exists.
    pub fn has_vhost(&self, name: &str) -> bool {
        self.broker.has_vhost(name)
    }

    /// Lists the exchanges of one virtual host, or of all.
    pub fn exchanges(&self, vhost: Option<&str>) -> Vec<ExchangeInfo> {
        let catalogue = &*self.broker.catalogue().read();
        let of_vhost =
            |vhost| catalogue.exchanges(vhost).map(move |one| exchange_info(catalogue, vhost, one));
        selected_vhosts(catalogue, vhost).into_iter().flat_map(of_vhost).collect()
    }

    /// Looks up an exchange.
    pub fn exchange(&self, vhost: &str, name: &str) -> Option<ExchangeInfo> {
        let catalogue = self.broker.catalogue().read();
        Some(exchange_info(&catalogue, vhost, catalogue.exchange(vhost, name)?))
    }

    /// Counts the exchanges of the selected virtual hosts.
    pub fn exchange_count(&self, is_selected: impl Fn(&str) -> bool) -> usize {
        let catalogue = self.broker.catalogue().read();
        catalogue
            .vhosts()
            .filter(|vhost| is_selected(vhost))
            .map(|vhost| catalogue.exchange_count(vhost))
            .sum()
    }

    /// Lists all users.
    pub fn users(&self) -> Vec<UserInfo> {
        self.broker.catalogue().read().users().map(user_info).collect()
    }

    /// Looks up a user.
    pub fn user(&self, name: &str) -> Option<UserInfo> {
        self.broker.catalogue().read().user(name).map(user_info)
    }

    /// Lists the permissions of all users.
    pub fn permissions(&self) -> Vec<PermissionInfo> {
        self.broker.catalogue().read().permissions().map(permission_info).collect()
    }

    /// Lists a user's permissions, ordered by virtual host.
    pub fn permissions_of_user(&self, user: &str) -> Vec<PermissionInfo> {
        self.broker.catalogue().read().permissions_of_user(user).map(permission_info).collect()
    }

    /// Looks up a user's permissions in a virtual host.
    pub fn permission(&self, vhost: &str, user: &str) -> Option<PermissionInfo> {
        let catalogue = self.broker.catalogue().read();
        catalogue.permissions_of_user(user).find(|one| one.vhost == vhost).map(permission_info)
    }

    /// Creates a virtual host and grants `user`, if any, full permissions in it. Returns whether the virtual
    /// host is new.
    pub async fn create_vhost(&self, name: &str, user: Option<&str>) -> Result<bool, AdminError> {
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

    /// Deletes a virtual host with everything in it.
    pub fn delete_vhost<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), AdminError>> {
        Box::pin(async move {
            if !self.has_vhost(name) {
                return Err(AdminError::NotFound);
            }
            self.change(Command::DeleteVhost { name: name.to_owned() }).await?;
            self.close_deleted(ConnectionFilter::Vhost(name.to_owned())).await;
            Ok(())
        })
    }

    /// Creates or updates a user, and returns whether the user is new.
    pub async fn put_user(
        &self,
        name: &str,
        password: Password,
        tags: Vec<String>,
    ) -> Result<bool, AdminError> {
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

    /// Deletes a user.
    pub fn delete_user<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), AdminError>> {
        Box::pin(async move {
            if self.broker.catalogue().read().user(name).is_none() {
                return Err(AdminError::NotFound);
            }
            self.change(Command::DeleteUser { name: name.to_owned() }).await?;
            self.close_deleted(ConnectionFilter::User(name.to_owned())).await;
            Ok(())
        })
    }

    /// Sets a user's permissions in a virtual host. Returns true if the user had none there before.
    pub async fn set_permissions(&self, permission: PermissionInfo) -> Result<bool, AdminError> {
        let PermissionInfo { user, vhost, configure, write, read } = permission;
        self.change(Command::SetPermissions(PermissionRecord { user, vhost, configure, write, read })).await
    }

    /// Removes the user's permissions in the virtual host.
    pub async fn clear_permissions(&self, vhost: &str, user: &str) -> Result<(), AdminError> {
        self.permission(vhost, user).ok_or(AdminError::NotFound)?;
        let command = Command::ClearPermissions { user: user.to_owned(), vhost: vhost.to_owned() };
        self.change(command).await.map(drop)
    }

    /// Declares a queue, and returns whether it is new.
    pub fn declare_queue<'a>(
        &'a self,
        vhost: &'a str,
        name: &'a str,
        durable: bool,
        auto_delete: bool,
        arguments: FieldTable,
    ) -> BoxFuture<'a, Result<bool, AdminError>> {
        Box::pin(async move {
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
        })
    }

    /// Deletes a queue.
    pub fn delete_queue<'a>(
        &'a self,
        vhost: &'a str,
        name: &'a str,
        if_unused: bool,
        if_empty: bool,
    ) -> BoxFuture<'a, Result<(), AdminError>> {
        Box::pin(async move {
            let spec = self.find(vhost, name)?;
            clients::check_not_locked(&spec)?;
            self.broker.check_admitting()?;
            delete_queue(&self.broker, &spec, if_unused, if_empty).await?;
            Ok(())
        })
    }

    /// Deletes a queue that a set of definitions lacks, but keeps its parked messages. If `is_conditional`, the queue must
    /// be unused and empty.
    pub fn prune_queue<'a>(
        &'a self,
        vhost: &'a str,
        name: &'a str,
        is_conditional: bool,
    ) -> BoxFuture<'a, Result<(), AdminError>> {
        Box::pin(async move {
            let spec = self.find(vhost, name)?;
            clients::check_not_locked(&spec)?;
            self.broker.check_admitting()?;
            delete_queue_with(&self.broker, &spec, is_conditional, is_conditional, ParkedMessages::Keep)
                .await?;
            Ok(())
        })
    }

    /// Removes a queue's ready messages, as a part of `purge`.
    pub fn purge_queue<'a>(
        &'a self,
        vhost: &'a str,
        name: &'a str,
        purge: &'a mut Purge,
    ) -> BoxFuture<'a, Result<(), AdminError>> {
        Box::pin(async move {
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
        })
    }

    /// Declares an exchange, and returns whether it is new.
    pub async fn declare_exchange(&self, exchange: ExchangeInfo) -> Result<bool, AdminError> {
        let (vhost, hashing) = (exchange.vhost.clone(), exchange.hashing.clone());
        self.change(self.broker.exchange_declaration(vhost, exchange.into_record()?, hashing)).await
    }

    /// Deletes an exchange.
    pub async fn delete_exchange(&self, vhost: &str, name: &str, if_unused: bool) -> Result<(), AdminError> {
        let command = Command::DeleteExchange { vhost: vhost.to_owned(), name: name.to_owned(), if_unused };
        self.change(command).await.map(drop)
    }

    /// Deletes an exchange that a set of definitions lacks, unless it has bindings. If `is_conditional`, it must not
    /// hold delayed messages either.
    pub fn prune_exchange<'a>(
        &'a self,
        vhost: &'a str,
        name: &'a str,
        is_conditional: bool,
    ) -> BoxFuture<'a, Result<(), AdminError>> {
        Box::pin(async move {
            if is_conditional {
                close_holding_queue(&self.broker, vhost, name).await?;
            }
            self.delete_exchange(vhost, name, true).await
        })
    }

    /// Creates a binding, and returns whether it is new.
    pub fn bind(&self, binding: BindingInfo) -> BoxFuture<'_, Result<bool, AdminError>> {
        Box::pin(async move {
            self.check_destination_not_locked(&binding)?;
            Ok(recent_history::bind(&self.broker, binding.into_record()?).await?)
        })
    }

    /// Removes a binding.
    pub async fn unbind(&self, binding: BindingInfo) -> Result<(), AdminError> {
        self.check_destination_not_locked(&binding)?;
        self.change(Command::Unbind(binding.into_record()?)).await.map(drop)
    }

    /// Lists the policies or operator policies of one virtual host, or of all.
    pub fn policies(&self, vhost: Option<&str>, operator: bool) -> Vec<PolicyInfo> {
        let catalogue = self.broker.catalogue().read();
        let vhosts = selected_vhosts(&catalogue, vhost).into_iter();
        vhosts.flat_map(|vhost| catalogue.policies(vhost, operator)).map(policy_info).collect()
    }

    /// Looks up a policy or an operator policy.
    pub fn policy(&self, vhost: &str, name: &str, operator: bool) -> Option<PolicyInfo> {
        self.broker.catalogue().read().policy(vhost, operator, name).map(policy_info)
    }

    /// Lists the sorted names of all user policies that match an object. Returns `None` if the queue does not exist.
    pub fn matching_policies(&self, vhost: &str, object: Resource<'_>) -> Option<Vec<String>> {
        self.broker.catalogue().read().matching_policies(vhost, object)
    }

    /// Creates or updates a policy, and returns whether it is new.
    pub async fn put_policy(&self, policy: PolicyInfo) -> Result<bool, AdminError> {
        self.change(Command::SetPolicy(self.policy_record(policy)?)).await
    }

    /// Drains, undrains, removes or replaces the node with this name or ID. Replicas and leaders move
    /// asynchronously. The node's `duty`, `replicas` and `moving` fields show the progress.
    pub fn change_node<'a>(
        &'a self,
        node: &'a str,
        change: NodeChange,
    ) -> BoxFuture<'a, Result<(), AdminError>> {
        Box::pin(async move { membership::change_node(&self.broker, node, change).await })
    }

    /// Adds shards until the cluster has `total`. The new shards start asynchronously.
    pub fn set_shard_count(&self, total: u32) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(async move { membership::set_shard_count(&self.broker, total).await })
    }

    /// Deletes a policy.
    pub async fn delete_policy(&self, vhost: &str, name: &str, operator: bool) -> Result<(), AdminError> {
        let (vhost, name) = (vhost.to_owned(), name.to_owned());
        self.change(Command::ClearPolicy { vhost, name, operator }).await.map(drop)
    }
}

impl Operator {
    fn policy_record(&self, policy: PolicyInfo) -> Result<PolicyRecord, AdminError> {
        Ok(policy.into_record_for(&self.broker.catalogue().read())?)
    }
}

fn selected_vhosts<'a>(catalogue: &'a Catalogue, only: Option<&'a str>) -> Vec<&'a str> {
    only.map_or_else(|| catalogue.vhosts().collect(), |vhost| vec![vhost])
}

fn exchange_info(catalogue: &Catalogue, vhost: &str, exchange: &ExchangeRecord) -> ExchangeInfo {
    ExchangeInfo {
        vhost: vhost.to_owned(),
        name: exchange.name.clone(),
        kind: exchange.kind.as_str().to_owned(),
        durable: exchange.durable,
        auto_delete: exchange.auto_delete,
        internal: exchange.internal,
        arguments: exchange.arguments.clone(),
        hashing: catalogue.hashing(vhost, &exchange.name),
        policy: catalogue.exchange_policy(vhost, &exchange.name).policy.map(str::to_owned),
    }
}

fn user_info(user: &UserRecord) -> UserInfo {
    UserInfo { name: user.name.clone(), password_hash: user.password_hash.clone(), tags: user.tags.clone() }
}

fn permission_info(record: &PermissionRecord) -> PermissionInfo {
    let PermissionRecord { user, vhost, configure, write, read } = record.clone();
    PermissionInfo { user, vhost, configure, write, read }
}

fn policy_info(record: &PolicyRecord) -> PolicyInfo {
    let has_legacy_reach = has_legacy_reach(record);
    let PolicyRecord { vhost, name, operator, pattern, apply_to, priority, definition, .. } = record.clone();
    let apply_to = apply_to.as_str().to_owned();
    PolicyInfo { vhost, name, operator, pattern, apply_to, priority, definition, has_legacy_reach }
}
