//! The fake broker's replication. It reports [`FakeBroker::standby`] and records commands.

use async_trait::async_trait;
use axum::body::Bytes;
use warren_broker::admin::{
    AdminError, PairingOptions, Promotion, Replay, ReplayMessage, Role, Standby, StandbyStatus, Unshipped,
    UnshippedPage, Verification,
};
use warren_types::UnixMillis;

use super::FakeBroker;

#[async_trait]
impl Standby for FakeBroker {
    fn standby_role(&self) -> (Role, u64) {
        let status = self.standby.lock().unwrap();
        (status.role, status.epoch)
    }

    async fn standby_status(&self) -> StandbyStatus {
        self.standby.lock().unwrap().clone()
    }

    async fn standby_offer(&self, options: PairingOptions, rejoin: bool) -> Result<Bytes, AdminError> {
        self.record_change(format!("offer {options:?} {rejoin}"));
        Ok("offer".into())
    }

    async fn standby_accept(&self, offer: Bytes, options: PairingOptions) -> Result<Bytes, AdminError> {
        self.record_change(format!("accept {offer:?} {options:?}"));
        Ok("acceptance".into())
    }

    async fn standby_fence(&self, acceptance: Bytes) -> Result<(), AdminError> {
        self.record_change(format!("fence {acceptance:?}"));
        Ok(())
    }

    async fn standby_follow(&self, acceptance: Bytes) -> Result<(), AdminError> {
        self.record_change(format!("follow {acceptance:?}"));
        Ok(())
    }

    async fn standby_promote(&self, promotion: Promotion) -> Result<(), AdminError> {
        self.record_change(format!("promote {promotion:?}"));
        Ok(())
    }

    async fn standby_abort(&self, force: bool) -> Result<(), AdminError> {
        self.record_change(format!("abort {force}"));
        Ok(())
    }

    async fn standby_release(&self) -> Result<(), AdminError> {
        self.record_change("release".to_owned());
        Ok(())
    }

    async fn standby_verify(&self) -> Result<Verification, AdminError> {
        let (cut, differing_shards) = (UnixMillis(5), Vec::new());
        Ok(Verification { cut, shards: 2, messages: 3, definitions_differ: false, differing_shards })
    }

    async fn standby_remove(&self) -> Result<(), AdminError> {
        self.record_change("remove standby".to_owned());
        Ok(())
    }
}

#[async_trait]
impl Unshipped for FakeBroker {
    async fn unshipped(&self, _: Option<&str>) -> Result<UnshippedPage, AdminError> {
        Ok(UnshippedPage::default())
    }
}

#[async_trait]
impl Replay for FakeBroker {
    async fn replay(&self, messages: Vec<ReplayMessage>) -> Vec<(usize, String)> {
        self.record_change(format!("replay {}", messages.len()));
        let failed = messages.iter().enumerate().filter(|(_, message)| message.queue != "hello");
        failed.map(|(index, _)| (index, "no queue".to_owned())).collect()
    }
}
