//! A running hash of all events. Two runs of the same seed must produce the same hash.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

/// The trace and the simulated time. Clones share both.
#[derive(Clone, Default)]
pub(crate) struct Trace(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    now_ms: u64,
    hash: u64,
    events: u64,
    verbose: bool,
}

impl Trace {
    pub(crate) fn new(verbose: bool) -> Self {
        Self(Arc::new(Mutex::new(Inner { verbose, hash: 0xcbf2_9ce4_8422_2325, ..Inner::default() })))
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.0.lock().now_ms
    }

    pub(crate) fn set_now(&self, now_ms: u64) {
        self.0.lock().now_ms = now_ms;
    }

    /// Adds an event, and prints it if tracing is on.
    pub(crate) fn record(&self, event: fmt::Arguments<'_>) {
        let text = event.to_string();
        let mut inner = self.0.lock();
        let now = inner.now_ms;
        inner.mix(&now.to_le_bytes());
        inner.mix(text.as_bytes());
        if inner.verbose {
            println!("{now:>8} {text}");
        }
    }

    /// Adds network data to the hash without printing it.
    pub(crate) fn bytes(&self, place: u64, bytes: &[u8]) {
        let mut inner = self.0.lock();
        let now = inner.now_ms;
        inner.mix(&now.to_le_bytes());
        inner.mix(&place.to_le_bytes());
        inner.mix(bytes);
    }

    pub(crate) fn hash(&self) -> u64 {
        self.0.lock().hash
    }

    pub(crate) fn events(&self) -> u64 {
        self.0.lock().events
    }
}

impl Inner {
    /// Mixes bytes into the hash with FNV-1a, eight bytes at a time.
    fn mix(&mut self, bytes: &[u8]) {
        self.events += 1;
        let (words, tail) = bytes.as_chunks::<8>();
        for word in words {
            self.mix_word(u64::from_le_bytes(*word));
        }
        if !tail.is_empty() {
            self.mix_word(tail.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte)));
        }
    }

    fn mix_word(&mut self, word: u64) {
        self.hash = (self.hash ^ word).wrapping_mul(0x0000_0100_0000_01b3);
        self.hash ^= self.hash >> 29;
    }
}
