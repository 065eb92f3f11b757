//! The counters of a connection's socket.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use warren_api::calls::SocketStats;
use warren_types::UnixMillis;
use warren_types::rates::{PERIOD_MS, RateWindow};

use crate::clock;

/// Bytes transferred on a connection's socket, as counted by its task.
#[derive(Debug, Default)]
pub(crate) struct SocketCounters {
    received: AtomicU64,
    reads: AtomicU64,
    writes: AtomicU64,
    /// The bytes written to the socket.
    written: AtomicU64,
    /// The bytes waiting to be written.
    pub(crate) unwritten: AtomicU64,
    window: Mutex<RateWindow<2>>,
}

impl SocketCounters {
    pub(crate) fn written(&self) -> u64 {
        self.written.load(Ordering::Relaxed)
    }

    pub(crate) fn read(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    pub(crate) fn record_written(&self, octets: usize) {
        self.written.fetch_add(octets as u64, Ordering::Relaxed);
        self.writes.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn record_read(&self, octets: usize) {
        self.received.fetch_add(octets as u64, Ordering::Relaxed);
        self.reads.fetch_add(1, Ordering::Relaxed);
    }

    /// Updates the rates.
    pub(crate) fn record_sample(&self, now: UnixMillis) {
        self.window.lock().record([self.read(), self.written()], now);
    }

    /// Returns the totals with their rates.
    pub(crate) fn sample(&self) -> SocketStats {
        let now = clock::now();
        self.record_sample(now);
        let [recent_received, recent_sent] = self.window.lock().rates(now);
        SocketStats { recent_received, recent_sent, recent_ms: PERIOD_MS, ..self.totals() }
    }

    pub(crate) fn totals(&self) -> SocketStats {
        SocketStats {
            received: self.received.load(Ordering::Relaxed),
            reads: self.reads.load(Ordering::Relaxed),
            sent: self.written(),
            writes: self.writes.load(Ordering::Relaxed),
            waiting: self.unwritten.load(Ordering::Relaxed),
            ..SocketStats::default()
        }
    }

    pub(crate) fn set_unwritten_bytes(&self, octets: usize) {
        self.unwritten.store(octets as u64, Ordering::Relaxed);
    }
}
