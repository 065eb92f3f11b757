//! Backups of a running cluster.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use warren_proto::standby::Role;
use warren_raft::Backup;
use warren_types::ShardId;

use super::Operator;
use super::admin::{AdminError, BackupInfo};
use crate::clock;

impl Operator {
    fn backup(&self, id: u64) -> Result<Arc<Backup>, AdminError> {
        self.backup.lock().clone().filter(|backup| backup.id == id).ok_or(AdminError::NotFound)
    }
}

fn unavailable(error: impl ToString) -> AdminError {
    AdminError::Unavailable(error.to_string())
}

/// A node runs one backup at a time; starting a new one ends the previous one.
impl Operator {
    /// Begins a backup.
    pub fn begin_backup(&self) -> BoxFuture<'_, Result<BackupInfo, AdminError>> {
        Box::pin(async move {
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
        })
    }

    /// Returns the catalogue snapshot of a backup.
    pub fn backup_catalogue(&self, id: u64) -> Result<Bytes, AdminError> {
        self.backup(id).map(|backup| backup.catalogue.clone())
    }

    /// Reads a chunk of a shard. Chunks are numbered from 1, and an empty one marks the end.
    pub fn backup_part(
        &self,
        id: u64,
        shard: ShardId,
        part: u32,
    ) -> BoxFuture<'_, Result<Bytes, AdminError>> {
        Box::pin(async move {
            let backup = self.backup(id)?;
            self.broker.raft().backup_part(&backup, shard, part).await.map_err(unavailable)
        })
    }

    /// Ends a backup. A backup also ends automatically after two minutes of inactivity.
    pub fn end_backup(&self, id: u64) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(async move {
            let backup = self.backup(id)?;
            *self.backup.lock() = None;
            self.broker.raft().end_backup(&backup).await;
            Ok(())
        })
    }

    /// Records in the catalogue that a backup has just been stored completely.
    pub async fn record_backup(&self) -> Result<(), AdminError> {
        let command = self.broker.catalogue().read().record_backup(clock::now().0 / 1000);
        self.change(command).await.map(drop)
    }

    /// Returns the time of the last recorded backup, in Unix seconds.
    pub fn last_backup_unix_s(&self) -> Option<u64> {
        self.broker.catalogue().read().last_backup_unix_s()
    }
}
