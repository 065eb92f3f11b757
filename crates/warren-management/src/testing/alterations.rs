//! The fake broker's alterations. It plans them as if the queue had no arguments, and records the commands.

use async_trait::async_trait;
use warren_broker::admin::{AdminError, AlterQueue, Alteration, Alterations, Census as _, OldDeclaration};
use warren_types::{FieldTable, UnixMillis};

use super::FakeBroker;
use crate::field_table::to_json;

#[async_trait]
impl Alterations for FakeBroker {
    async fn plan_alteration(
        &self,
        vhost: &str,
        queue: &str,
        alteration: &Alteration,
    ) -> Result<AlterQueue, AdminError> {
        let (queue, from) = (self.spec(vhost, queue).ok_or(AdminError::NotFound)?.id, FieldTable::default());
        let old = OldDeclaration { arguments: from.clone(), replaced_at: UnixMillis(1), last_used_at: None };
        Ok(AlterQueue { queue, from, to: alteration.set.clone(), old: vec![old], finish: alteration.finish })
    }

    async fn alter_queue(&self, command: AlterQueue) -> Result<(), AdminError> {
        self.record_change(format!("alter {} {}", command.queue, to_json(&command.to)));
        Ok(())
    }

    async fn restore_old_declarations(
        &self,
        vhost: &str,
        queue: &str,
        old: Vec<OldDeclaration>,
    ) -> Result<(), AdminError> {
        old.iter()
            .for_each(|old| self.record_change(format!("old {vhost} {queue} {}", to_json(&old.arguments))));
        Ok(())
    }
}
