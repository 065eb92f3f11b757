//! Computes the list of problems periodically, so that the timeline has them although no client asks.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use warren_broker::admin::Operator;

use crate::stats::{Problems, Stats};

/// How long a node that is not ready waits before it trusts its view. It first sees all of its peers as down.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);
/// The minimum pause between two samples.
const PAUSE_MIN: Duration = Duration::from_millis(500);
/// The pause doubles up to this length after the cluster has changed. The statistics' recorder normally ends it sooner.
const PAUSE_MAX: Duration = Duration::from_secs(15);
/// The minimum pause before a sample that follows the recorder, which speeds up while the UI is open.
const RECORDER_PAUSE_MIN: Duration = Duration::from_secs(5);

/// Runs until the future is dropped.
pub(crate) async fn watch(admin: Arc<Operator>, stats: &Stats) {
    let started = Instant::now();
    while admin.ready().is_err() && started.elapsed() < STARTUP_TIMEOUT {
        sleep(PAUSE_MIN).await;
    }
    // With its own cache, a sample that waits for a slow node does not delay `warren doctor`.
    let (problems, timeline) = (Problems::default(), admin.timeline());
    problems.attach(Arc::clone(&admin), Arc::clone(&stats.queues));
    let mut pause = PAUSE_MIN;
    loop {
        sleep(PAUSE_MIN).await;
        // Right after the recorder, its snapshot of all queues can be reused.
        let recorded = async {
            sleep(RECORDER_PAUSE_MIN).await;
            stats.recorded.notified().await;
        };
        pause = tokio::select! {
            () = timeline.cluster_changed() => PAUSE_MIN,
            () = recorded => PAUSE_MAX,
            () = sleep(pause) => (pause * 2).min(PAUSE_MAX),
        };
        timeline.observe_problems(&problems.for_timeline().await);
    }
}
