//! Pairs clusters, promotes a standby and compares it with its primary. RabbitMQ has no such routes.

mod long_calls;
mod plans;
mod unshipped;

use std::time::Duration;

use axum::body::Bytes;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize as _;
use tokio::time::Instant;
use warren_api::{StandbyCopy, StandbyPeer, StandbyToken, StandbyVerification};
use warren_broker::admin::{AdminError, Operator, PairingOptions, Promotion, Role, StandbyStatus};
use warren_types::dates::DateFormat;

pub(crate) use self::long_calls::LongCalls;
use crate::api::ApiRequest;
use crate::error::ApiError;
use crate::request::body::integer;
use crate::response::reply::{Reply, to_value};

/// How long a promotion waits for the nodes to accept clients.
const SERVING_TIMEOUT: Duration = Duration::from_secs(30);
const SERVING_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Refuses a request that only a serving primary can carry out.
///
/// # Errors
/// Returns 409 with the cluster's role.
pub(crate) fn require_primary(admin: &Operator) -> Result<(), ApiError> {
    require_primary_role(admin.standby_role().0)
}

fn require_primary_role(role: Role) -> Result<(), ApiError> {
    let reason = match role {
        Role::Primary => return Ok(()),
        Role::Standby => "this cluster is a standby; send the request to the primary",
        Role::Yielding => "this cluster is yielding to its standby, which is being promoted",
        Role::Held => "this cluster is held, so it is read-only until `warren release`",
        Role::Fenced => {
            "this cluster is fenced because its standby was promoted; send the request to the new primary"
        }
    };
    Err(ApiError::Conflict(reason.to_owned()))
}

impl ApiRequest<'_> {
    pub(crate) async fn standby_status(&self) -> Result<Reply, ApiError> {
        Ok(Reply::document(&describe_status(self.admin.standby_status().await)))
    }

    pub(crate) async fn standby_offer(&self) -> Result<Reply, ApiError> {
        self.body.deny_unknown_keys(&["addresses", "max_lag_ms", "rejoin"])?;
        let options = PairingOptions { addresses: self.addresses()?, max_lag: self.max_lag()? };
        let offer = self.admin.standby_offer(options, self.body.boolean("rejoin", false)?).await;
        Ok(token_reply(&offer.map_err(refusal)?))
    }

    pub(crate) async fn standby_accept(&self) -> Result<Reply, ApiError> {
        self.body.deny_unknown_keys(&["token", "addresses"])?;
        let options = PairingOptions { addresses: self.addresses()?, max_lag: None };
        let acceptance = self.admin.standby_accept(self.token()?, options).await.map_err(refusal)?;
        self.audit_peer("standby").await;
        Ok(token_reply(&acceptance))
    }

    pub(crate) async fn standby_fence(&self) -> Result<Reply, ApiError> {
        self.body.deny_unknown_keys(&["token"])?;
        let token = self.token()?;
        let fence = async {
            self.admin.standby_fence(token).await.map_err(refusal)?;
            Ok(Reply::NoContent)
        };
        self.planned_if_asked(|| self.plan_fencing(), fence).await
    }

    pub(crate) async fn standby_follow(&self) -> Result<Reply, ApiError> {
        self.body.deny_unknown_keys(&["token"])?;
        let token = self.token()?;
        let follow = async {
            self.admin.standby_follow(token).await.map_err(refusal)?;
            self.audit_peer("primary").await;
            Ok(Reply::NoContent)
        };
        self.planned_if_asked(|| self.plan_following(), follow).await
    }

    pub(crate) async fn standby_promote(&self) -> Result<Reply, ApiError> {
        self.body.deny_unknown_keys(&["force", "request_id"])?;
        let (promotion, name) = match self.body.boolean("force", false)? {
            true => (Promotion::Forced, "forced promotion"),
            false => (Promotion::Planned, "planned promotion"),
        };
        let promote = async {
            self.admin.standby_promote(promotion).await.map_err(refusal)?;
            self.details.add(format!("{name} to epoch {}", self.admin.standby_role().1));
            self.wait_until_serving().await?;
            self.standby_status().await
        };
        let planned = self.planned_if_asked(|| self.plan_promotion(promotion), promote);
        if self.is_preview() {
            return planned.await;
        }
        // A retry collects the result without a new plan, which the promotion itself has changed.
        let promote = async {
            Ok(if let Reply::Document(status) = planned.await? { status } else { serde_json::Value::Null })
        };
        self.long_calls.run(name, self.body.text("request_id")?, promote).await.map(Reply::Document)
    }

    pub(crate) async fn standby_abort(&self) -> Result<Reply, ApiError> {
        self.body.deny_unknown_keys(&["force"])?;
        let force = self.body.boolean("force", false)?;
        let abort = async {
            self.admin.standby_abort(force).await.map_err(refusal)?;
            if force {
                self.details.add("forced".to_owned());
            }
            Ok(Reply::NoContent)
        };
        self.planned_if_asked(|| self.plan_abort(force), abort).await
    }

    pub(crate) async fn standby_release(&self) -> Result<Reply, ApiError> {
        self.admin.standby_release().await.map_err(refusal)?;
        self.wait_until_serving().await?;
        Ok(Reply::NoContent)
    }

    pub(crate) async fn standby_verify(&self) -> Result<Reply, ApiError> {
        self.body.deny_unknown_keys(&["request_id"])?;
        let verify = async {
            let result = self.admin.standby_verify().await.map_err(refusal)?;
            Ok(to_value(&StandbyVerification {
                equal: !result.definitions_differ && result.differing_shards.is_empty(),
                cut: DateFormat::Millis.format_ms(result.cut.0),
                shards: result.shards,
                messages: result.messages,
                definitions_differ: result.definitions_differ,
                differing_shards: result.differing_shards.iter().map(|shard| shard.0).collect(),
            }))
        };
        self.long_calls.run("verification", self.body.text("request_id")?, verify).await.map(Reply::Document)
    }

    pub(crate) async fn standby_remove(&self) -> Result<Reply, ApiError> {
        let remove = async {
            self.admin.standby_remove().await.map_err(refusal)?;
            Ok(Reply::NoContent)
        };
        self.planned_if_asked(|| self.plan_standby_removal(), remove).await
    }

    /// Waits until every node that responds accepts clients.
    async fn wait_until_serving(&self) -> Result<(), ApiError> {
        let deadline = Instant::now() + SERVING_TIMEOUT;
        loop {
            let statuses = self.admin.node_statuses().await;
            let Some((node, _)) = statuses.iter().find(|(_, status)| status.refuses_clients) else {
                return Ok(());
            };
            if Instant::now() >= deadline {
                let node = self.node_names().get(*node);
                return Err(ApiError::Unavailable(format!(
                    "this cluster is the primary, but node {node} still refuses clients; see its log"
                )));
            }
            tokio::time::sleep(SERVING_POLL_INTERVAL).await;
        }
    }

    /// Adds the other cluster to the audit log line, since pairing grants it access to all data.
    async fn audit_peer(&self, role: &str) {
        if let Some(peer) = self.admin.standby_status().await.peer {
            self.details.add(format!("{role} {} at {}", peer.name, peer.addresses.join(", ")));
        }
    }

    fn token(&self) -> Result<Bytes, ApiError> {
        let token = self.body.text("token")?.ok_or_else(|| ApiError::missing(&["token"]))?;
        let invalid = |_| ApiError::BadRequest("token must be base64".to_owned());
        STANDARD.decode(token).map(Bytes::from).map_err(invalid)
    }

    fn max_lag(&self) -> Result<Option<Duration>, ApiError> {
        let Some(value) = self.body.get("max_lag_ms") else { return Ok(None) };
        match integer(value).and_then(|ms| u64::try_from(ms).ok()) {
            Some(ms @ 1..) => Ok(Some(Duration::from_millis(ms))),
            Some(0) | None => Err(ApiError::BadRequest("max_lag_ms must be a positive integer".to_owned())),
        }
    }

    fn addresses(&self) -> Result<Vec<String>, ApiError> {
        let Some(value) = self.body.get("addresses") else { return Ok(Vec::new()) };
        Vec::deserialize(value)
            .map_err(|_| ApiError::BadRequest("addresses must be a list of strings".to_owned()))
    }
}

/// Converts the broker's error. A refusal keeps its text, which the usual conversion drops for some reply codes.
fn refusal(error: AdminError) -> ApiError {
    match error {
        AdminError::Refused(refusal) => ApiError::BadRequest(refusal.text),
        AdminError::NotFound | AdminError::Unavailable(_) => error.into(),
    }
}

fn token_reply(token: &[u8]) -> Reply {
    Reply::document(&StandbyToken { token: STANDARD.encode(token) })
}

fn describe_status(status: StandbyStatus) -> warren_api::StandbyStatus {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let role = match status.role {
        Role::Primary | Role::Yielding | Role::Fenced | Role::Held => Role::Primary,
        Role::Standby => Role::Standby,
    };
    warren_api::StandbyStatus {
        role: role.as_str().to_owned(),
        state: status.role.as_str().to_owned(),
        stage: status.stage.as_str().to_owned(),
        epoch: status.epoch,
        lag_ms: status.lag.map(millis),
        last_cut: status.last_cut.map(|cut| DateFormat::Millis.format_ms(cut.0)),
        connected: status.is_connected,
        peer: status.peer.map(|peer| StandbyPeer { name: peer.name, addresses: peer.addresses }),
        max_lag_ms: status.max_lag.map(millis),
        copy: StandbyCopy { remaining: status.copying.0, total: status.copying.1 },
        snapshots: status.snapshots,
        received_bytes: status.received_bytes,
        error: status.error,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use warren_broker::admin::Stage;
    use warren_types::UnixMillis;

    use super::*;

    #[test]
    fn every_role_but_the_primary_is_refused_by_name() {
        assert_eq!(require_primary_role(Role::Primary), Ok(()));
        for role in [Role::Standby, Role::Yielding, Role::Fenced, Role::Held] {
            let refusal = require_primary_role(role);
            assert!(
                matches!(&refusal, Err(ApiError::Conflict(text)) if text.contains(role.as_str())),
                "{refusal:?}"
            );
        }
    }

    #[test]
    fn a_fenced_cluster_reports_the_role_primary_and_a_cut_with_milliseconds() {
        let status = StandbyStatus {
            role: Role::Fenced,
            epoch: 2,
            stage: Stage::AwaitingRejoin,
            lag: Some(Duration::from_millis(40)),
            last_cut: Some(UnixMillis(1_700_000_000_000)),
            copying: (1, 3),
            ..StandbyStatus::default()
        };
        let expected = json!({
            "role": "primary", "state": "fenced", "stage": "awaiting_rejoin", "epoch": 2, "lag_ms": 40,
            "last_cut": "2023-11-14T22:13:20.000Z", "connected": false, "peer": null, "max_lag_ms": null,
            "copy": { "remaining": 1, "total": 3 }, "snapshots": 0, "received_bytes": 0, "error": null,
        });
        assert_eq!(to_value(&describe_status(status)), expected);
    }
}
