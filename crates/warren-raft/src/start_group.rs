//! Starts the groups of a node.

use std::sync::Arc;

use openraft::Config;
use warren_types::{GroupId, ShardId};

use crate::apply::Machine;
use crate::apply::shard::ShardMachine;
use crate::blocking::blocking;
use crate::context::Shared;
use crate::election::heartbeats;
use crate::election::leadership;
use crate::error::StartError;
use crate::group::{Group, ReplicationOptions};
use crate::membership::replica_removal;

impl Shared {
    /// Recovers and starts a shard that the catalogue places here.
    pub(crate) async fn start_shard(self: &Arc<Self>, shard: ShardId) -> Result<Arc<Group>, StartError> {
        let id = GroupId::from(shard);
        let (store, shared) = (self.store.clone(), Arc::clone(self));
        let recovered = blocking(move || {
            replica_removal::load_tombstone(&store, &shared.tombstones, shard)?;
            let replica = store.replica(shard).map_err(|error| error.to_string())?;
            ShardMachine::recover(replica).map_err(|error| error.to_string())
        });
        let machine = recovered.await.map_err(|error| error.to_string()).and_then(|machine| machine);
        let machine = machine.map_err(|reason| StartError::Group { group: id, reason })?;
        self.start_group(id, Machine::Shard(machine)).await
    }

    pub(crate) async fn start_group(
        self: &Arc<Self>,
        id: GroupId,
        machine: Machine,
    ) -> Result<Arc<Group>, StartError> {
        let mut config = Arc::clone(&self.config);
        if self.tombstones.is_set(id) {
            config = Arc::new(Config { enable_elect: false, ..Config::clone(&config) });
        }
        let node = self.options.node;
        let (rate_limiter, spare_copy_delay) =
            (Arc::clone(&self.rate_limiter), self.options.spare_copy_delay);
        let sending =
            ReplicationOptions { rate_limiter, spare_copy_delay, soundness: Arc::clone(&self.soundness) };
        let group = Group::start(id, node, config, &self.store, &self.peers, sending, machine).await?;
        heartbeats::disable_group_timer(&group);
        self.groups.insert(Arc::clone(&group));
        tokio::spawn(leadership::track(Arc::clone(self), Arc::clone(&group)));
        Ok(group)
    }
}
