//! Implements [`Backups`].

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use warren_proto::standby::Role;
use warren_raft::Backup;
use warren_types::ShardId;

use super::Operator;
use super::admin::{AdminError, BackupInfo, Backups};
use crate::clock;

impl Operator {
    fn backup(&self, id: u64) -> Result<Arc<Backup>, AdminError> {
        self.backup.lock().clone().filter(|backup| backup.id == id).ok_or(AdminError::NotFound)
    }
}

fn unavailable(error: impl ToString) -> AdminError {
    AdminError::Unavailable(error.to_string())
}

#[async_trait]
impl Backups for Operator {
    async fn begin_backup(&self) -> Result<BackupInfo, AdminError> {
        let former = self.backup.lock().take();
        if let Some(former) = former {
            self.broker.raft().end_backup(&former).await;
        }
        let pairing = self.broker.pairing();
        let is_standby = pairing.role() == Role::Standby;
        if is_standby {
            let report = self.report(&pairing).await;
            if report.ok_or_else(|| unavailable("the standby's first shard has no leader"))?.cut_ms == 0 {
                return Err(unavailable("the standby has not finished its first copy of the primary"));
            }
        }
        let backup = Arc::new(self.broker.raft().begin_backup().await.map_err(unavailable)?);
        // A restore tells from the catalogue, which was read last, whether the shards are a standby's.
        let phase = self.broker.phase();
        if (phase.role == Role::Standby) != is_standby || (is_standby && phase.epoch != pairing.epoch) {
            self.broker.raft().end_backup(&backup).await;
            return Err(unavailable("the cluster's role changed while the backup started; try again"));
        }
        let info = BackupInfo { id: backup.id, shards: backup.shards.keys().copied().collect() };
        *self.backup.lock() = Some(backup);
        Ok(info)
    }

    fn backup_catalogue(&self, id: u64) -> Result<Bytes, AdminError> {
        self.backup(id).map(|backup| backup.catalogue.clone())
    }

    async fn backup_part(&self, id: u64, shard: ShardId, part: u32) -> Result<Bytes, AdminError> {
        let backup = self.backup(id)?;
        self.broker.raft().backup_part(&backup, shard, part).await.map_err(unavailable)
    }

    async fn end_backup(&self, id: u64) -> Result<(), AdminError> {
        let backup = self.backup(id)?;
        *self.backup.lock() = None;
        self.broker.raft().end_backup(&backup).await;
        Ok(())
    }

    async fn record_backup(&self) -> Result<(), AdminError> {
        let command = self.broker.catalogue().read().record_backup(clock::now().0 / 1000);
        self.change(command).await.map(drop)
    }

    fn last_backup_unix_s(&self) -> Option<u64> {
        self.broker.catalogue().read().last_backup_unix_s()
    }
}
