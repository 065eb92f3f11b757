//! Reloads secrets and certificates from files that may change while a node runs.

use std::sync::Arc;
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tracing::{error, info};
use warren_raft::blocking;
use warren_rpc::tls::Security;
use warren_tls::server::ServerTls;

/// Interval between checks of the files.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// A callback that reloads the files and returns whether they have changed.
type Reload = dyn Fn() -> Result<bool, String> + Send + Sync;

/// Secrets or certificates that can be reloaded while a node runs.
#[derive(Clone)]
pub struct Renewable {
    listener: &'static str,
    reload: Arc<Reload>,
}

impl Renewable {
    /// Creates a `Renewable` for a listener's certificates. `listener` names it in log messages.
    #[must_use]
    pub fn listener(listener: &'static str, tls: ServerTls) -> Self {
        Self { listener, reload: Arc::new(move || tls.reload().map_err(|error| error.to_string())) }
    }

    /// Creates a `Renewable` for the credentials that nodes use to authenticate each other.
    pub(crate) fn cluster(security: Security) -> Self {
        let reload = Arc::new(move || security.reload().map_err(|error| error.to_string()));
        Self { listener: "cluster port", reload }
    }
}

impl std::fmt::Debug for Renewable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Renewable").field("listener", &self.listener).finish_non_exhaustive()
    }
}

/// Reloads the files every few seconds, and immediately on SIGHUP. New connections use the new contents. If a
/// file is invalid, the old contents stay in use and the error is logged once.
pub async fn follow(renewables: Vec<Renewable>, running: CancellationToken) {
    let mut hangups = signal(SignalKind::hangup()).ok();
    let mut last_error = vec![String::new(); renewables.len()];
    loop {
        let hangup = async {
            match &mut hangups {
                Some(hangups) => hangups.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = running.cancelled() => break,
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            _ = hangup => {}
        }
        for (renewable, last_error) in renewables.iter().zip(&mut last_error) {
            let task = renewable.clone();
            let Ok(result) = blocking(move || (task.reload)()).await else { continue };
            match result {
                Ok(true) => {
                    info!(listener = renewable.listener, "reloaded secrets or certificates");
                    last_error.clear();
                }
                Ok(false) => last_error.clear(),
                Err(text) if *last_error == text => {}
                Err(text) => {
                    error!(
                        listener = renewable.listener,
                        "failed to reload secrets or certificates; keeping the current ones: {text}"
                    );
                    *last_error = text;
                }
            }
        }
    }
}
