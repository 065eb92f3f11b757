//! Congestion control for a node's bulk publishers: how many bytes they may have in flight together. Pure.
//!
//! The window shrinks while confirms are slower than a target, and grows otherwise. The queues that all publishes share
//! (sockets between nodes, logs, run queues) are thus bounded by waiting time, whatever the machine's speed.

use std::collections::VecDeque;
use std::time::Duration;

/// The size of the messages in a full turn. A smaller turn costs much more CPU per message, and a larger one delays the
/// other publishers for longer.
pub(crate) const TURN_BYTES: usize = 1000 << 10;
/// The smallest window. It holds one full turn, or the pipelined batches of one publisher with 1,000 small messages in
/// flight.
const MIN_BYTES: usize = 1536 << 10;
const MAX_BYTES: usize = 64 << 20;
/// How much a full window grows per round trip.
const GROWTH_BYTES: usize = 256 << 10;
/// A full pipeline takes this many base latencies, because a batch waits for the commit that is ahead of it.
const PIPELINE_DEPTH: u32 = 2;
/// The queueing delay that is tolerated on top of that.
const TOLERATED_DELAY: Duration = Duration::from_millis(5);
/// A lease is overdue after this many target latencies.
const LEASE_TARGETS: u32 = 4;
/// The longest lease, because the base latency may come from a very large message or a failover. A full turn is still
/// shorter on a link of 1 Mbit/s.
const LEASE_MAX: Duration = Duration::from_secs(10);
/// This many consecutive late confirms in the smallest window show that the disk or the network has become slower. The
/// fastest of them becomes the base latency.
const LATE_RUN_MAX: u32 = 32;

/// Identifies a part of the window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LeaseId(u64);

#[derive(Debug)]
struct Lease {
    id: LeaseId,
    since: Duration,
    bytes: usize,
}

#[derive(Debug)]
pub(super) struct Window {
    limit_bytes: usize,
    used_bytes: usize,
    /// In the order of their ids, which is also their age.
    leases: VecDeque<Lease>,
    next_id: u64,
    /// The confirm latency without queueing.
    base: Option<Duration>,
    /// The number of consecutive late confirms in the smallest window, and the fastest of them.
    late_run: Option<(u32, Duration)>,
    /// Earlier leases belong to a larger window, so their latency includes its queue.
    shrunk_before: LeaseId,
}

impl Default for Window {
    fn default() -> Self {
        // A small start lets the first batches measure the base latency.
        Self {
            limit_bytes: MIN_BYTES,
            used_bytes: 0,
            leases: VecDeque::new(),
            next_id: 0,
            base: None,
            late_run: None,
            shrunk_before: LeaseId(0),
        }
    }
}

impl Window {
    /// Returns whether a batch may start. Overdue leases no longer count, so that a shard without a leader cannot hold up
    /// the publishers of other shards.
    pub(super) fn has_room(&mut self, now: Duration, bytes: usize) -> bool {
        let duration = self.lease_duration();
        while let Some(overdue) = self.leases.pop_front_if(|lease| lease.since + duration <= now) {
            self.used_bytes -= overdue.bytes;
        }
        self.used_bytes == 0 || self.used_bytes + bytes <= self.limit_bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// Returns when the oldest lease is overdue.
    pub(super) fn next_expiry(&self) -> Option<Duration> {
        self.leases.front().map(|lease| lease.since + self.lease_duration())
    }

    pub(super) fn lease(&mut self, now: Duration, bytes: usize) -> LeaseId {
        let id = LeaseId(self.next_id);
        self.next_id += 1;
        self.used_bytes += bytes;
        self.leases.push_back(Lease { id, since: now, bytes });
        id
    }

    /// Corrects the size of a lease, unless it is overdue.
    pub(super) fn resize(&mut self, id: LeaseId, bytes: usize) {
        if let Some(lease) = self.index_of(id).and_then(|index| self.leases.get_mut(index)) {
            self.used_bytes = self.used_bytes - lease.bytes + bytes;
            lease.bytes = bytes;
        }
    }

    pub(super) fn release(&mut self, id: LeaseId) {
        if let Some(lease) = self.index_of(id).and_then(|index| self.leases.remove(index)) {
            self.used_bytes -= lease.bytes;
        }
    }

    /// Adjusts the window to the confirm latency of a batch. Call it before the batch's lease is released.
    pub(super) fn on_confirmed(&mut self, id: LeaseId, latency: Duration, bytes: usize) {
        self.base = Some(self.base.map_or(latency, |base| base.min(latency)));
        let bytes = bytes.min(self.limit_bytes);
        let late_run = self.late_run.take();
        if latency <= self.target() {
            if 2 * self.used_bytes + TURN_BYTES >= self.limit_bytes {
                self.limit_bytes =
                    (self.limit_bytes + GROWTH_BYTES * bytes / self.limit_bytes).min(MAX_BYTES);
            }
        } else if self.limit_bytes > MIN_BYTES {
            self.limit_bytes = (self.limit_bytes - bytes / 4).max(MIN_BYTES);
            self.shrunk_before = LeaseId(self.next_id);
        } else if id >= self.shrunk_before {
            let (count, fastest) =
                late_run.map_or((1, latency), |(count, fastest)| (count + 1, fastest.min(latency)));
            if count < LATE_RUN_MAX {
                self.late_run = Some((count, fastest));
            } else {
                self.base = Some(fastest);
            }
        }
    }

    fn target(&self) -> Duration {
        self.base.unwrap_or_default() * PIPELINE_DEPTH + TOLERATED_DELAY
    }

    fn lease_duration(&self) -> Duration {
        (self.target() * LEASE_TARGETS).min(LEASE_MAX)
    }

    fn index_of(&self, id: LeaseId) -> Option<usize> {
        self.leases.binary_search_by_key(&id, |lease| lease.id).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BATCH_BYTES: usize = 1_000_000;

    /// A cluster that stores one batch at a time, and confirms it after a further delay.
    #[derive(Default)]
    struct Pipeline {
        window: Window,
        now: Duration,
        busy_until: Duration,
        /// When each batch was sent, and when it is confirmed.
        in_flight: VecDeque<(LeaseId, Duration, Duration)>,
    }

    impl Pipeline {
        /// Floods the cluster. Returns the highest latency in milliseconds, and the utilization in percent, once the
        /// window has adapted.
        fn flood(&mut self, batch_ms: u64, delay_ms: u64) -> (u128, u128) {
            const MEASURED: u32 = 1000;
            let (batch, delay) = (Duration::from_millis(batch_ms), Duration::from_millis(delay_ms));
            for _ in 0..3 * MEASURED {
                self.confirm_one(batch, delay);
            }
            let start = self.now;
            let highest = (0..MEASURED).map(|_| self.confirm_one(batch, delay)).max().unwrap();
            (highest.as_millis(), (batch * MEASURED * 100).as_millis() / (self.now - start).as_millis())
        }

        fn confirm_one(&mut self, batch: Duration, delay: Duration) -> Duration {
            while self.window.has_room(self.now, BATCH_BYTES) {
                self.busy_until = self.busy_until.max(self.now) + batch;
                let lease = self.window.lease(self.now, BATCH_BYTES);
                self.in_flight.push_back((lease, self.now, self.busy_until + delay));
            }
            let (lease, sent_at, confirmed_at) = self.in_flight.pop_front().unwrap();
            self.now = self.now.max(confirmed_at);
            self.window.on_confirmed(lease, self.now - sent_at, BATCH_BYTES);
            self.window.release(lease);
            self.now - sent_at
        }
    }

    #[test]
    fn a_flood_keeps_its_throughput_and_adds_little_latency_on_any_hardware() {
        let mut pipeline = Pipeline::default();
        // One window meets these clusters in turn, so it must also follow a change in both directions.
        for (batch_ms, delay_ms) in [(1, 1), (5, 1), (1, 30), (20, 5), (1, 1)] {
            let (latency_ms, utilization) = pipeline.flood(batch_ms, delay_ms);
            let unqueued_ms = u128::from(batch_ms + delay_ms);
            assert!(latency_ms <= 3 * unqueued_ms + 5, "{latency_ms} ms with {batch_ms} and {delay_ms} ms");
            assert!(utilization >= 85, "{utilization}% with {batch_ms} and {delay_ms} ms");
        }
    }

    #[test]
    fn an_unused_window_does_not_grow() {
        let mut window = Window::default();
        for _ in 0..100 {
            let lease = window.lease(Duration::ZERO, 100_000);
            window.on_confirmed(lease, Duration::from_millis(1), 100_000);
            window.release(lease);
        }
        assert_eq!(window.limit_bytes, MIN_BYTES);
    }
}
