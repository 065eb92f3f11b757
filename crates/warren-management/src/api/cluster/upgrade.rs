//! The status of a rolling upgrade, and its hold. RabbitMQ has no such routes.

use std::time::Duration;

use warren_api::UpgradeStatus;
use warren_broker::admin::{LOG_FORMAT, ParameterRecord, Role, Subject, UPGRADE_HOLD};
use warren_types::log_format::MINIMUM_LOG_FORMAT;

use crate::api::ApiRequest;
use crate::error::ApiError;
use crate::response::reply::Reply;

/// How long a hold may take to lower this node's announced format, which needs one write to the metadata log.
const HOLD_TIMEOUT: Duration = Duration::from_secs(20);
const HOLD_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl ApiRequest<'_> {
    pub(crate) async fn upgrade_status(&self) -> Result<Reply, ApiError> {
        // An outdated catalogue could promise a downgrade that is no longer possible.
        self.admin.linearize().await?;
        let formats = self.admin.log_formats();
        // An older standby lowers the enabled format, but the primary may have used the new one before they were paired.
        let may_have_used = self.admin.standby_role().0 != Role::Standby
            && formats.announced.iter().all(|(_, format)| *format >= LOG_FORMAT);
        Ok(Reply::document(&UpgradeStatus {
            enabled_format: formats.enabled,
            supported_format: LOG_FORMAT,
            held: self.admin.global_parameter(UPGRADE_HOLD).is_some(),
            downgrade_possible: formats.enabled < LOG_FORMAT && !may_have_used,
            anonymous_scrapers: self.stats.scrapers.list(),
            nodes: formats.announced.into_iter().collect(),
        }))
    }

    pub(crate) async fn hold_upgrade(&self) -> Result<Reply, ApiError> {
        self.admin.linearize().await?;
        let hold = ParameterRecord {
            vhost: None,
            component: String::new(),
            name: UPGRADE_HOLD.to_owned(),
            value: self.admin.log_formats().enabled.to_string(),
        };
        self.admin.set_parameter(hold).await?;
        // Until this node has lowered its format, removing the last older node or standby would enable the new one.
        let deadline = tokio::time::Instant::now() + HOLD_TIMEOUT;
        while self.announces_newer_format() {
            if tokio::time::Instant::now() >= deadline {
                let reason = "the hold is stored, but this node has not announced it yet; try again";
                return Err(ApiError::Unavailable(reason.to_owned()));
            }
            tokio::time::sleep(HOLD_POLL_INTERVAL).await;
        }
        Ok(Reply::NoContent)
    }

    fn announces_newer_format(&self) -> bool {
        let (formats, own_name) = (self.admin.log_formats(), self.admin.node_name());
        // A member that this node has replaced can have the same name.
        let own = formats.announced.iter().filter(|(name, _)| *name == own_name);
        own.map(|(_, format)| *format)
            .min()
            .is_some_and(|format| format > formats.enabled.max(MINIMUM_LOG_FORMAT))
    }

    pub(crate) async fn finalize_upgrade(&self) -> Result<Reply, ApiError> {
        let plan = || async move {
            let hold =
                Subject::Parameter { vhost: None, component: String::new(), name: UPGRADE_HOLD.to_owned() };
            let mut plan = self.plan([hold]).await?;
            let enabled = self.admin.log_formats().enabled;
            if enabled < LOG_FORMAT && self.admin.global_parameter(UPGRADE_HOLD).is_some() {
                plan.lose(format!("once log format {LOG_FORMAT} is enabled, the cluster cannot return to a release without it"));
            }
            Ok(plan)
        };
        let finalize = async {
            self.admin.clear_parameter(None, "", UPGRADE_HOLD).await?;
            Ok(Reply::NoContent)
        };
        self.planned_if_asked(plan, finalize).await
    }
}
