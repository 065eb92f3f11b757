//! The counters of a connection's socket.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use warren_api::calls::SocketStats;

use super::window::Window;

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
    window: Mutex<Window<(u64, u64)>>,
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

    /// Returns the totals with their recent increase.
    pub(crate) fn sample(&self) -> SocketStats {
        let totals = self.totals();
        let ((received, sent), recent_ms) = self.window.lock().sample((totals.received, totals.sent));
        SocketStats {
            recent_received: totals.received.saturating_sub(received),
            recent_sent: totals.sent.saturating_sub(sent),
            recent_ms,
            ..totals
        }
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
