//! Online backups, which `warren backup` downloads in parts. The parts contain every message and password
//! hash. RabbitMQ has no such routes.

use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use warren_types::ShardId;

use super::Asked;
use crate::answer::Answer;
use crate::error::ApiError;

impl Asked<'_> {
    pub(crate) async fn begin_backup(&self) -> Result<Answer, ApiError> {
        let backup = self.admin.begin_backup().await?;
        let id = format!("{:016x}", backup.id);
        self.details.add(format!("backup {id} started"));
        Ok(Answer::Document(json!({
            "id": id,
            "cluster_name": self.admin.cluster_name(),
            "shards": backup.shards.iter().map(|shard| shard.0).collect::<Vec<_>>(),
        })))
    }

    pub(crate) async fn end_backup(&self, id: &str) -> Result<Answer, ApiError> {
        self.admin.end_backup(parse_id(id)?).await?;
        Ok(Answer::Done)
    }

    pub(crate) fn backup_catalogue(&self, id: &str) -> Result<Answer, ApiError> {
        Ok(encoded(&self.admin.backup_catalogue(parse_id(id)?)?))
    }

    pub(crate) async fn backup_part(&self, id: &str, shard: &str, part: &str) -> Result<Answer, ApiError> {
        let number = |text| u32::from_str(text).map_err(|_| ApiError::ObjectNotFound);
        Ok(encoded(&self.admin.backup_part(parse_id(id)?, ShardId(number(shard)?), number(part)?).await?))
    }
}

fn parse_id(text: &str) -> Result<u64, ApiError> {
    u64::from_str_radix(text, 16).map_err(|_| ApiError::ObjectNotFound)
}

fn encoded(bytes: &[u8]) -> Answer {
    Answer::Document(json!({ "octets": STANDARD.encode(bytes) }))
}
