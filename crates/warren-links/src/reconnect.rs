//! Reconnection logic that all kinds of links share.

use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::client::ClientError;
use crate::cluster::Identity;
use crate::status::Side;

/// How long a link must have been running to reconnect without a delay after a failure.
const STABLE_AFTER: Duration = Duration::from_secs(5);

/// Whether a connection from that time has lasted long enough to be opened again without a delay.
pub(crate) fn is_stable(since: Instant) -> bool {
    since.elapsed() >= STABLE_AFTER
}

/// The outcome of one attempt to run a link.
#[derive(Debug)]
pub(crate) enum AttemptOutcome {
    /// The link was asked to stop.
    Stopped,
    /// The link has completed its work.
    Finished,
    /// The source or the destination failed.
    Failed {
        /// Whether the link had been running long enough to reconnect without a delay.
        was_stable: bool,
        /// The cause, for operators. It contains no credentials.
        reason: String,
    },
}

impl AttemptOutcome {
    /// Creates the outcome of a failed attempt. `since` is the time at which both ends were connected, if
    /// they ever were.
    pub(crate) fn failed(since: Option<Instant>, side: Side, error: &ClientError) -> Self {
        let was_stable = since.is_some_and(is_stable);
        Self::Failed { was_stable, reason: format!("{}: {error}", side.name()) }
    }
}

/// The state of a link's connection attempts.
pub(crate) struct Reconnect {
    /// The delay between two attempts. Zero means that there is only one attempt.
    delay: Duration,
    pause: Duration,
    /// The last reason that was logged, so that a long outage is logged only once.
    last_logged: String,
}

impl Reconnect {
    pub(crate) fn new(delay: Duration) -> Self {
        Self { delay, pause: delay, last_logged: String::new() }
    }

    /// Records a failure. If the link had been running, the next attempt follows at once.
    pub(crate) fn record_failure(&mut self, was_stable: bool, identity: &Identity, reason: &str) {
        self.pause = if was_stable { Duration::ZERO } else { self.delay };
        if self.last_logged != reason {
            let (name, vhost) = (&identity.name, &identity.vhost);
            tracing::warn!(link = %name, %vhost, reason, "link failed");
            reason.clone_into(&mut self.last_logged);
        }
    }

    /// Returns the delay before the next attempt.
    pub(crate) fn take_pause(&mut self) -> Duration {
        std::mem::replace(&mut self.pause, self.delay)
    }
}

/// Waits until the next attempt is due. Returns false if the link is asked to stop. If reconnecting is
/// disabled, it waits until the link is stopped.
pub(crate) async fn wait_to_reconnect(reconnect: &mut Reconnect, stop: &CancellationToken) -> bool {
    if reconnect.delay.is_zero() {
        stop.cancelled().await;
        return false;
    }
    stop.run_until_cancelled(tokio::time::sleep(reconnect.take_pause())).await.is_some()
}
