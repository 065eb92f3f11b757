//! Carries out this node's part of the recoveries that the catalogue records.
//!
//! Each step follows from the catalogue and the store alone, so it is repeated after a crash.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinHandle;
use warren_proto::catalogue::{Command, ShardRecovery};
use warren_types::{Generation, GroupId, ShardId, Term};

use super::stopped::{StoredLog, text};
use super::{fence, restart, salvage};
use crate::context::Shared;
use crate::membership::replica_removal;
use crate::metadata::client;
use crate::soundness::witness;

const METADATA_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before a failed restart is repeated.
const RESTART_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Delay before a failed copy is repeated. It usually waits for disk space.
const SALVAGE_RETRY_DELAY: Duration = Duration::from_secs(30);

/// This node's progress with the shards that have had a recovery.
#[derive(Default)]
pub(crate) struct RecoverySteps {
    /// The last step of each shard.
    steps: BTreeMap<ShardId, JoinHandle<()>>,
    /// Their logs, because opening one at every pass would wake a thread of an idle node.
    logs: BTreeMap<ShardId, StoredLog>,
}

impl RecoverySteps {
    /// Starts the next step for a shard, if there is one. Returns whether the controller must leave the shard alone.
    pub(crate) async fn reconcile(&mut self, shared: &Arc<Shared>, shard: ShardId) -> bool {
        if self.steps.get(&shard).is_some_and(|step| !step.is_finished()) {
            return true;
        }
        let Some(recovery) = shared.catalogue.read().shard_recovery(shard) else { return false };
        self.start(shared, recovery).await.unwrap_or_else(|reason| {
            if !shared.stop.is_cancelled() {
                shared.fail(&format!("failed to read the log of shard {shard}: {reason}"));
            }
            true
        })
    }

    async fn start(&mut self, shared: &Arc<Shared>, recovery: ShardRecovery) -> Result<bool, String> {
        let (shard, is_chosen) = (recovery.shard, recovery.node == shared.options.node);
        let stored = match self.logs.entry(shard) {
            Entry::Occupied(known) => known.get().clone(),
            Entry::Vacant(new) => new.insert(StoredLog::open(shared, shard).await?).clone(),
        };
        // A replica stores a generation's vote before its entries, so the log is read first.
        let is_outdated = !stored.is_empty() && Generation::of(stored.term()?) < recovery.generation;
        if is_outdated {
            stop(shared, shard).await;
        }
        let group = GroupId::from(shard);
        shared.soundness.state.send_if_modified(|state| {
            if is_outdated && !is_chosen {
                state.outdated.insert(group)
            } else {
                state.outdated.remove(&group)
            }
        });
        let owned = Arc::clone(shared);
        let step = if is_chosen && !recovery.is_finished {
            tokio::spawn(async move {
                if let Err(reason) = restart_shard(&owned, &stored, recovery).await {
                    tracing::warn!(%shard, reason, "failed to recover the shard; retrying");
                    tokio::time::sleep(RESTART_RETRY_DELAY).await;
                }
            })
        } else if is_outdated && recovery.is_finished && !shared.soundness.is_halted(group) {
            tokio::spawn(async move {
                if let Some(Err(reason)) =
                    owned.stop.run_until_cancelled(set_aside(&owned, &stored, recovery)).await
                {
                    tracing::error!(%shard, reason, "failed to set aside a replica from before the shard's recovery; retrying");
                    owned.stop.run_until_cancelled(tokio::time::sleep(SALVAGE_RETRY_DELAY)).await;
                }
            })
        } else {
            return Ok(is_outdated);
        };
        self.steps.insert(shard, step);
        Ok(true)
    }
}

async fn stop(shared: &Shared, shard: ShardId) {
    if let Some(group) = shared.groups.get(GroupId::from(shard)) {
        tracing::info!(%shard, "stopping a replica from before the shard's recovery");
        replica_removal::stop(shared, &group).await;
    }
}

/// Restarts a shard from this node's copy, and records that.
async fn restart_shard(shared: &Shared, stored: &StoredLog, recovery: ShardRecovery) -> Result<(), String> {
    // A node that replays the catalogue's log also passes recoveries that have finished since.
    if !fence::is_current(shared, recovery).await? {
        return Ok(());
    }
    let shard = recovery.shard;
    let last = stored.last().await?.ok_or("this node no longer has a copy")?;
    if Generation::of(Term(*last.leader_id)) < recovery.generation {
        stop(shared, shard).await;
        restart::write(shared, stored, recovery).await?;
    }
    clear_conditions(shared, shard).await;
    let finish = Command::SetShardRecovery(ShardRecovery { is_finished: true, ..recovery });
    client::propose(shared, &finish, METADATA_TIMEOUT).await.map_err(text)?.map_err(text)?;
    tracing::warn!(%shard, generation = recovery.generation.0, "recovered the shard from this node's copy");
    Ok(())
}

async fn set_aside(shared: &Shared, stored: &StoredLog, recovery: ShardRecovery) -> Result<(), String> {
    tokio::time::sleep(replica_removal::DELETION_DELAY).await;
    // The replica never runs again, and a crash must not leave its conditions to its successor.
    clear_conditions(shared, recovery.shard).await;
    salvage::set_aside(shared, stored, recovery).await
}

/// Forgets that the replica has diverged or halted, which only concerned the earlier generation.
async fn clear_conditions(shared: &Shared, shard: ShardId) {
    let group = GroupId::from(shard);
    shared
        .soundness
        .state
        .send_if_modified(|state| state.stored.diverged.remove(&group) | state.halted.remove(&group));
    witness::save(shared).await;
}
