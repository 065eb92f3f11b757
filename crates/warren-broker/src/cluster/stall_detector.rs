//! Detects that this process was paused, for example by a paused virtual machine, a stop signal, a suspended
//! host or CPU starvation. After a pause, the node immediately reads what clients sent in the meantime, but
//! its state is stale. Queues may have been deleted and redeclared, and leadership may have moved to other
//! nodes.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::info;
use warren_store::simulation;

use crate::clock;

/// Interval between checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The process counts as paused if this much time has passed since the last check. The threshold is shorter
/// than the time that the cluster takes to fail over from a node.
const STALL_THRESHOLD: Duration = Duration::from_millis(900);
/// Maximum time that clients wait for the catalogue to catch up. Without a majority, the stale catalogue is used.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the time since this machine booted. Unlike [`std::time::Instant`], this includes time during which
/// the machine was suspended.
fn uptime() -> Duration {
    if simulation::is_on() {
        // The simulation does not intercept the call below. A jump of its wall clock looks like a stall.
        return Duration::from_millis(clock::now().0);
    }
    let uptime = clock_gettime(ClockId::Boottime);
    Duration::new(uptime.tv_sec.unsigned_abs(), u32::try_from(uptime.tv_nsec).unwrap_or_default())
}

/// Tracks when this process was last known to be running with an up-to-date catalogue.
#[derive(Debug)]
pub(crate) struct StallDetector(watch::Sender<Duration>);

impl Default for StallDetector {
    fn default() -> Self {
        Self(watch::Sender::new(uptime()))
    }
}

fn exceeds_stall_threshold(seen: Duration) -> bool {
    uptime().saturating_sub(seen) > STALL_THRESHOLD
}

impl StallDetector {
    /// Whether the process was paused and the catalogue has not caught up since.
    pub(crate) fn was_paused(&self) -> bool {
        exceeds_stall_threshold(*self.0.borrow())
    }

    /// Waits until the catalogue has caught up after a pause. Returns immediately if the process was not
    /// paused.
    pub(crate) async fn caught_up(&self) {
        if self.was_paused() {
            let mut updates = self.0.subscribe();
            // This cannot fail, because `self` owns the sender.
            let _caught_up = updates.wait_for(|seen| !exceeds_stall_threshold(*seen)).await.is_ok();
        }
    }

    fn mark_running(&self) {
        self.0.send_replace(uptime());
    }
}

/// Checks for pauses until the node stops. After a pause, calls `catch_up` to bring the catalogue up to date.
pub(crate) async fn watch<C: Future>(
    detector: &StallDetector,
    catch_up: impl Fn() -> C,
    running: CancellationToken,
) {
    while running.run_until_cancelled(warren_raft::pause(CHECK_INTERVAL)).await.is_some() {
        if detector.was_paused() {
            info!("process was paused; catching up with the cluster");
            let _in_time = tokio::time::timeout(CATCH_UP_TIMEOUT, catch_up()).await.is_ok();
        }
        detector.mark_running();
    }
    // Wake any waiting tasks so that they can exit when the node stops.
    detector.mark_running();
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::sync::Arc;

    use super::*;

    /// The test re-executes itself in a time namespace whose clocks simulate a long suspension.
    #[test]
    fn uptime_includes_suspended_time() {
        const INSIDE: &str = "WARREN_TEST_WAS_SUSPENDED";
        if std::env::var_os(INSIDE).is_some() {
            assert!(uptime() > Duration::from_secs(1_000_000));
            return;
        }
        let mut inside = Command::new("unshare");
        inside.args(["--time", "--boottime", "1000000"]).arg(std::env::current_exe().unwrap());
        let (_, module) = module_path!().split_once("::").unwrap();
        inside.arg("--exact");
        inside.arg(format!("{module}::uptime_includes_suspended_time"));
        match inside.env(INSIDE, "1").output() {
            Ok(ran) if ran.stderr.starts_with(b"unshare: ") => {
                eprintln!("SKIPPED: no namespaces for clocks here")
            }
            Ok(ran) => {
                let output = String::from_utf8_lossy(&ran.stdout);
                assert!(ran.status.success() && output.contains("1 passed"), "{output}");
            }
            Err(error) => eprintln!("SKIPPED: no unshare here: {error}"),
        }
    }

    #[tokio::test]
    async fn callers_wait_for_the_catalogue_after_a_stall() {
        StallDetector::default().caught_up().await;
        let long_ago = uptime().checked_sub(STALL_THRESHOLD * 2).unwrap();
        let detector = Arc::new(StallDetector(watch::Sender::new(long_ago)));
        assert!(detector.was_paused());
        let waiting = tokio::spawn({
            let detector = Arc::clone(&detector);
            async move { detector.caught_up().await }
        });
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        detector.mark_running();
        waiting.await.unwrap();
        assert!(!detector.was_paused());
    }
}
