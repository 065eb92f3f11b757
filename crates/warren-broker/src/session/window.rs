//! Congestion control for a session: how much bulk traffic may be unconfirmed, so that it adds little to the confirm
//! latency of other connections. Pure.

use std::ops::Range;
use std::time::Duration;

/// The smallest window, in bytes. Smaller records would cost much more CPU per message.
const MIN_BYTES: usize = 128 * 1024;
/// The largest window, in bytes.
const MAX_BYTES: usize = 16 * 1024 * 1024;
/// A full pipeline takes this many base latencies: a publish waits for the commits that are ahead of it.
const PIPELINE_DEPTH: u32 = 3;
/// The queueing delay that is tolerated on top of that.
const TOLERATED_DELAY: Duration = Duration::from_millis(6);

/// The publish whose confirm latency is being measured.
#[derive(Debug)]
struct Probe {
    sequence: u64,
    sent_at: Duration,
    /// The bytes that were unconfirmed once it was sent.
    bytes: usize,
}

/// A window that shrinks while confirms are slower than a target, and grows otherwise.
#[derive(Debug)]
pub(super) struct Window {
    bytes: usize,
    /// The confirm latency without queueing.
    base: Option<Duration>,
    probe: Option<Probe>,
    /// Publishes before this sequence number were sent at an unknown time, so they cannot be probes.
    observed_end: u64,
}

impl Default for Window {
    fn default() -> Self {
        // A small start lets the first probes measure the base latency.
        Self { bytes: MIN_BYTES, base: None, probe: None, observed_end: 0 }
    }
}

impl Window {
    /// Returns how many bytes may be unconfirmed.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Opens the window fully.
    pub(super) fn open(&mut self) {
        self.bytes = MAX_BYTES;
    }

    /// Takes the sequence numbers and the size of the unconfirmed publishes. Adjusts the window once per round trip.
    pub(super) fn observe(&mut self, now: Duration, unconfirmed: Range<u64>, bytes: usize) {
        if let Some(probe) = self.probe.take_if(|probe| probe.sequence < unconfirmed.start) {
            self.adjust(now.saturating_sub(probe.sent_at), probe.bytes);
        }
        if self.probe.is_none() && !unconfirmed.is_empty() && unconfirmed.end > self.observed_end {
            self.probe = Some(Probe { sequence: unconfirmed.end - 1, sent_at: now, bytes });
        }
        self.observed_end = unconfirmed.end;
    }

    fn target(&self) -> Duration {
        self.base.unwrap_or_default() * PIPELINE_DEPTH + TOLERATED_DELAY
    }

    fn adjust(&mut self, latency: Duration, used_bytes: usize) {
        let base = self.base.map_or(latency, |base| base.min(latency));
        self.base = Some(base);
        if latency <= self.target() {
            self.bytes = self.bytes.max(used_bytes.min(self.bytes) * 9 / 8).min(MAX_BYTES);
        } else if self.bytes > MIN_BYTES {
            self.bytes = (self.bytes.min(used_bytes * 2) * 3 / 4).max(MIN_BYTES);
        } else {
            // The smallest window has not helped, so the disk or the network has become slower.
            self.base = Some(base + (latency - base) / 128);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A host that stores 100 MB per second.
    #[derive(Default)]
    struct Host {
        window: Window,
        now: Duration,
        sequence: u64,
    }

    impl Host {
        /// Sends one window, and returns its latency.
        fn round_trip(&mut self, base_ms: u64, offered_bytes: usize) -> Duration {
            let bytes = offered_bytes.min(self.window.bytes());
            let latency = Duration::from_millis(base_ms).max(Duration::from_nanos(bytes as u64 * 10));
            self.window.observe(self.now, self.sequence..self.sequence + 1, bytes);
            (self.now, self.sequence) = (self.now + latency, self.sequence + 1);
            self.window.observe(self.now, self.sequence..self.sequence, 0);
            latency
        }

        fn flood(&mut self, base_ms: u64) -> Duration {
            (0..300).map(|_| self.round_trip(base_ms, usize::MAX)).skip(200).max().unwrap()
        }
    }

    #[test]
    fn a_flood_adds_little_latency() {
        let mut host = Host::default();
        assert!(host.flood(1) < Duration::from_millis(20));
        assert!(host.window.bytes() > MIN_BYTES);
    }

    #[test]
    fn a_disk_that_becomes_slow_keeps_its_throughput() {
        let mut host = Host::default();
        host.flood(1);
        host.flood(30);
        assert!(host.window.bytes() >= 3_000_000, "{:?}", host.window);
    }

    #[test]
    fn an_unused_window_does_not_grow() {
        let mut host = Host::default();
        for _ in 0..100 {
            host.round_trip(1, 1000);
        }
        assert_eq!(host.window.bytes(), MIN_BYTES);
    }
}
