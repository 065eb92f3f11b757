//! Computes the cluster's list of problems, which `warren doctor`, the management UI and the metrics display.
//!
//! This module only collects facts; `warren_api::problems` has the rules. Any node can compute the list, also without
//! a majority. The list is computed on request, and periodically for the timeline.

mod cluster;
mod consumers;
mod local;
mod queues;
mod refresh;
mod upstreams;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use warren_api::problems::{Findings, kinds};
use warren_broker::admin::Operator;

pub(crate) use self::local::local_findings;
use self::refresh::{Cached, Freshness};
use super::cache::QueueCache;

/// How long the UI and a scrape wait for a refresh before they use the previous findings.
const REFRESH_WAIT: Duration = Duration::from_millis(100);
/// The same for the timeline, whose next sample is much further away.
const TIMELINE_WAIT: Duration = Duration::from_secs(1);
/// The age up to which a scrape reuses findings, so that frequent scrapes cause no more work.
const SCRAPE_MAX_AGE: Duration = Duration::from_secs(2);
/// The minimum ratio of the pause between two scans of the queues to the duration of one. This bounds their CPU share.
const SCAN_IDLE_FACTOR: u32 = 20;

/// The latest findings. Those about queues are cached separately, because their cost grows with the number of queues.
#[derive(Default)]
pub(crate) struct Problems {
    sources: OnceLock<(Arc<Operator>, Arc<QueueCache>)>,
    cluster: Arc<Cached<Findings>>,
    queues: Arc<Cached<Findings>>,
}

impl Problems {
    /// Sets the broker. Only the first call has an effect.
    pub(crate) fn attach(&self, admin: Arc<Operator>, queues: Arc<QueueCache>) {
        self.sources.get_or_init(|| (admin, queues));
    }

    /// Returns findings for the HTTP API. Unless `max_age` is zero, those about queues may be older than that.
    pub(crate) async fn for_request(&self, max_age: Duration) -> Findings {
        let current = Freshness { max_age, idle_factor: 0, wait: None };
        let throttled = Freshness { max_age, idle_factor: SCAN_IDLE_FACTOR, wait: Some(REFRESH_WAIT) };
        self.get(current, if max_age.is_zero() { current } else { throttled }).await
    }

    /// Returns findings without waiting for a slow node or a long scan.
    pub(crate) async fn for_scrape(&self) -> Findings {
        let recent = Freshness { max_age: SCRAPE_MAX_AGE, idle_factor: 0, wait: Some(REFRESH_WAIT) };
        self.get(recent, Freshness { idle_factor: SCAN_IDLE_FACTOR, ..recent }).await
    }

    /// Returns current findings about the cluster, without waiting for a long scan of the queues.
    pub(crate) async fn for_timeline(&self) -> Findings {
        let current = Freshness { max_age: Duration::ZERO, idle_factor: 0, wait: None };
        let wait = Some(TIMELINE_WAIT);
        self.get(current, Freshness { max_age: SCRAPE_MAX_AGE, idle_factor: SCAN_IDLE_FACTOR, wait }).await
    }

    async fn get(&self, of_cluster: Freshness, of_queues: Freshness) -> Findings {
        let Some((admin, cache)) = self.sources.get() else { return Findings::default() };
        let scan = queues::collect(Arc::clone(admin), Arc::clone(cache), of_queues.max_age);
        let (of_cluster, mut all) = tokio::join!(
            self.cluster.get(of_cluster, Box::pin(cluster::collect(Arc::clone(admin)))),
            self.queues.get(of_queues, Box::pin(scan)),
        );
        // The last scan may be from before an election.
        if of_cluster.count(kinds::LEADERLESS_SHARDS) == 0 {
            all.remove(kinds::UNAVAILABLE_QUEUES);
        }
        for finding in of_cluster.iter() {
            all.merge(finding.clone());
        }
        all
    }
}
