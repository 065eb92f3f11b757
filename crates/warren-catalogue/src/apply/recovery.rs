//! Records the recovery of a shard from one of its copies.

use warren_proto::catalogue::{ShardRecord, ShardRecovery};
use warren_types::{AmqpError, Generation, ReplyCode, ShardId};

use super::Effect;
use crate::names::amqp_error;
use crate::role::refusal;
use crate::state::Catalogue;

impl Catalogue {
    /// Returns a shard's last recovery, if it has had one.
    #[must_use]
    pub fn shard_recovery(&self, shard: ShardId) -> Option<ShardRecovery> {
        self.cluster.as_ref()?.recoveries.iter().rfind(|recovery| recovery.shard == shard).copied()
    }

    /// Returns the generation of a shard's last finished recovery. No later recovery may choose an older copy.
    #[must_use]
    pub fn finished_shard_generation(&self, shard: ShardId) -> Generation {
        let mut recoveries = self.cluster.iter().flat_map(|cluster| &cluster.recoveries);
        let finished = recoveries.find(|recovery| recovery.shard == shard && recovery.is_finished);
        finished.map(|recovery| recovery.generation).unwrap_or_default()
    }

    /// Returns the oldest generation of a shard that may serve.
    #[must_use]
    pub fn shard_generation(&self, shard: ShardId) -> Generation {
        self.shard_recovery(shard).map(|recovery| recovery.generation).unwrap_or_default()
    }

    pub(super) fn set_shard_recovery(&mut self, wanted: ShardRecovery) -> Result<Effect, AmqpError> {
        let ShardRecovery { shard, generation, node, is_finished } = wanted;
        let last = self.shard_recovery(shard);
        match last.filter(|last| (last.generation, last.node) == (generation, node)) {
            Some(same) if same.is_finished || !is_finished => return Ok(Effect::unchanged()),
            Some(_) => {}
            None if is_finished || generation <= self.shard_generation(shard) => {
                return Err(refusal(format!("another recovery of shard {shard} has started")));
            }
            None => {
                let alone = ShardRecord { shard, replicas: vec![node], preferred: node };
                self.check_placement(&alone)?;
                let unknown = || amqp_error(ReplyCode::NotFound, format!("no shard {shard}"));
                *self.shards.get_mut(&shard).ok_or_else(unknown)? = alone;
                self.forget_cuts_of(shard);
            }
        }
        if let Some(cluster) = &mut self.cluster {
            // A finished recovery stays before a pending one, until that has finished too.
            cluster.recoveries.retain(|other| other.shard != shard || (other.is_finished && !is_finished));
            cluster.recoveries.push(wanted);
            cluster.recoveries.sort_by_key(|recovery| recovery.shard);
        }
        Ok(Effect::changed())
    }

    /// Refuses to move a shard during its recovery. The chosen node relies on being the only replica until then.
    pub(super) fn check_not_recovering(&self, shard: ShardId) -> Result<(), AmqpError> {
        match self.shard_recovery(shard) {
            Some(recovery) if !recovery.is_finished => {
                Err(refusal(format!("shard {shard} is being recovered")))
            }
            Some(_) | None => Ok(()),
        }
    }
}
