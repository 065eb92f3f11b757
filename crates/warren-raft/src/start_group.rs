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
    /// Recovers and starts a shard that the catalogue places here. Returns `None` if its replica is halted.
    pub(crate) async fn start_shard(
        self: &Arc<Self>,
        shard: ShardId,
    ) -> Result<Option<Arc<Group>>, StartError> {
        let id = GroupId::from(shard);
        if self.soundness.is_halted(id) {
            return Ok(None);
        }
        let (store, shared) = (self.store.clone(), Arc::clone(self));
        let recovered = blocking(move || {
            replica_removal::load_tombstone(&store, &shared.tombstones, shard)?;
            let replica = store.replica(shard).map_err(|error| error.to_string())?;
            ShardMachine::recover(replica).map_err(|error| error.to_string())
        });
        let machine = recovered.await.map_err(|error| error.to_string()).and_then(|machine| machine);
        let machine = machine.map_err(|reason| StartError::Group { group: id, reason })?;
        let machine = Machine::Shard(machine);
        match self.start_group(id, machine.clone()).await {
            Err(_) if self.halt_on_record_error(id, &machine) => Ok(None),
            started => started.map(Some),
        }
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
