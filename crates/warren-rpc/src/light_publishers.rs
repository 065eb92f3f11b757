//! Whether any node has recently had a light publisher, for whose sake all nodes limit their bulk publishers.
//!
//! Heartbeats carry each node's report. The broker decides what a light publisher is.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use tokio::sync::watch;

/// How long a report holds, in milliseconds.
const VALIDITY_MS: u32 = 15_000;

/// The reports of light publishers on this node and on its peers.
#[derive(Debug)]
pub struct LightPublishers {
    start: Instant,
    /// When this node's last report expires, in milliseconds since `start`.
    own_until_ms: AtomicU64,
    /// The same for the last report of any node.
    any_until_ms: AtomicU64,
    /// A change of the gossip sends a heartbeat immediately.
    gossip: watch::Sender<Bytes>,
}

impl Default for LightPublishers {
    fn default() -> Self {
        Self::new(watch::Sender::default())
    }
}

impl LightPublishers {
    pub(crate) fn new(gossip: watch::Sender<Bytes>) -> Self {
        let (own_until_ms, any_until_ms) = Default::default();
        Self { start: Instant::now(), own_until_ms, any_until_ms, gossip }
    }

    /// Reports a light publisher on this node.
    pub fn report(&self, now: Instant) {
        let now_ms = self.elapsed_ms(now);
        let until_ms = now_ms + u64::from(VALIDITY_MS);
        self.own_until_ms.store(until_ms, Ordering::Relaxed);
        if self.any_until_ms.fetch_max(until_ms, Ordering::Relaxed) <= now_ms {
            self.gossip.send_modify(|_| ());
        }
    }

    /// Returns whether any node's report still holds.
    #[must_use]
    pub fn exist(&self, now: Instant) -> bool {
        self.elapsed_ms(now) < self.any_until_ms.load(Ordering::Relaxed)
    }

    /// Returns for how long this node's report still holds. It omits those of its peers, which would never expire.
    pub(crate) fn own_remaining_ms(&self, now: Instant) -> u32 {
        let remaining_ms = self.own_until_ms.load(Ordering::Relaxed).saturating_sub(self.elapsed_ms(now));
        u32::try_from(remaining_ms).unwrap_or(VALIDITY_MS)
    }

    pub(crate) fn on_peer_report(&self, now: Instant, remaining_ms: u32) {
        let until_ms = self.elapsed_ms(now) + u64::from(remaining_ms.min(VALIDITY_MS));
        self.any_until_ms.fetch_max(until_ms, Ordering::Relaxed);
    }

    fn elapsed_ms(&self, now: Instant) -> u64 {
        u64::try_from(now.saturating_duration_since(self.start).as_millis()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_report_reaches_a_peer_at_once_and_expires_on_both_nodes() {
        let (here, there) = (LightPublishers::default(), LightPublishers::default());
        let (start, heartbeat) = (Instant::now(), here.gossip.subscribe());
        let exchange_at = |seconds| {
            let now = start + Duration::from_secs(seconds);
            there.on_peer_report(now, here.own_remaining_ms(now));
            here.on_peer_report(now, there.own_remaining_ms(now));
            [here.exist(now), there.exist(now)]
        };
        assert_eq!(exchange_at(0), [false; 2]);
        here.report(start + Duration::from_secs(1));
        assert!(heartbeat.has_changed().unwrap());
        assert_eq!([1, 15, 17].map(exchange_at), [[true; 2], [true; 2], [false; 2]]);
    }
}
