//! Totals of this node's queues, for metrics. Counters never decrease, even when hosts stop or queues are deleted,
//! because a monitoring system would treat a decrease as a restart and count everything again.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use warren_queue::{Totals, TotalsByType};
use warren_types::QueueHost;

use super::hosts::{HostInput, Hosts};
use super::inspection::{HostTotals, Inspection};

/// Timeout for a host's response, after which its previous response is used.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

impl Hosts {
    /// Returns the totals over all queues that this node serves, and the totals of each running host.
    pub(crate) async fn totals(&self) -> (HostTotals, Vec<(QueueHost, HostTotals)>) {
        let asked = self.entries().into_iter().map(|(name, host)| async move {
            let (answer, answered) = oneshot::channel();
            let asked = async {
                host.inputs().send(HostInput::Inspect(Inspection::Totals(answer))).await.ok()?;
                answered.await.ok()
            };
            if let Ok(Some(totals)) = tokio::time::timeout(RESPONSE_TIMEOUT, asked).await
                && let Some(last_totals) = &mut *host.last_totals.lock()
            {
                *last_totals = totals;
            }
            (name, Arc::clone(&host.last_totals))
        });
        let all = join_all(asked).await;
        // The lock keeps a host from being counted as both running and stopped.
        let stopped = self.stopped.lock();
        let mut hosts: Vec<(QueueHost, HostTotals)> =
            all.into_iter().filter_map(|(name, last_totals)| Some((name, (*last_totals.lock())?))).collect();
        hosts.sort_unstable_by_key(|(name, _)| *name);
        (hosts.iter().fold(*stopped, |sum, (_, last_totals)| sum.saturating_add(*last_totals)), hosts)
    }

    /// Adds a stopped host's counters to the retained totals, so that the node's counters do not decrease.
    pub(super) fn keep_counters(&self, totals: HostTotals, last_totals: &Mutex<Option<HostTotals>>) {
        let counters = |of: Totals| Totals { counted: of.counted, deaths: of.deaths, ..Totals::default() };
        let TotalsByType { classic, quorum, stream } = totals.queues;
        let queues =
            TotalsByType { classic: counters(classic), quorum: counters(quorum), stream: counters(stream) };
        let mut stopped = self.stopped.lock();
        *stopped = stopped.saturating_add(HostTotals { queues, ..totals });
        stopped.commits.last_us = 0;
        *last_totals.lock() = None;
    }
}
