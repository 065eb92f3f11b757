//! Reclaims the disk space of consumed backlogs. Deleting a body only marks it. RocksDB frees it when the
//! keys that pointed to it are compacted, which it does late or never on its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use parking_lot::Mutex;

use crate::rocks::{ROOM_TO_COPY, Reclaimed, Rocks};
use crate::{StoreError, simulated};

/// Garbage, in bytes, that triggers a compaction when disk space is low.
const HURRY_BYTES: u64 = 1 << 20;

/// Counts freed bytes, and runs one compaction at a time on a dedicated thread.
pub(crate) struct Reclaimer {
    threshold: u64,
    state: Mutex<State>,
    /// Whether a compaction is due, because the last one left garbage for lack of free space or because
    /// startup found too much garbage.
    is_owed: Arc<AtomicBool>,
}

#[derive(Default)]
struct State {
    freed: u64,
    running: Option<JoinHandle<()>>,
    stopped: bool,
}

impl Reclaimer {
    /// Checks the store's files for garbage left by the previous run.
    pub(crate) fn new(threshold: u64, rocks: &Rocks) -> Self {
        let is_owed = rocks.is_mostly_garbage().unwrap_or_default();
        Self { threshold, state: Mutex::default(), is_owed: Arc::new(AtomicBool::new(is_owed)) }
    }

    /// Whether garbage was left for lack of free space, and there is enough space now.
    fn can_pay(&self, rocks: &Rocks) -> bool {
        self.is_owed.load(Ordering::Relaxed) && rocks.free_bytes() >= ROOM_TO_COPY
    }

    /// Counts `bytes` that a checkpoint has freed. Starts a compaction if that is worthwhile; does not wait
    /// for it.
    pub(crate) fn freed(&self, bytes: u64, rocks: &Arc<Rocks>) -> Result<(), StoreError> {
        let mut state = self.state.lock();
        state.freed = state.freed.saturating_add(bytes);
        // Requiring a fraction of the total keeps the cost proportional to the amount consumed.
        if (state.freed >= self.threshold && state.freed >= rocks.blob_bytes()? / 4) || self.can_pay(rocks) {
            self.start(&mut state, rocks);
        }
        Ok(())
    }

    /// Starts a compaction even if little has been freed, because disk space is low.
    pub(crate) fn hurry(&self, rocks: &Arc<Rocks>) {
        let mut state = self.state.lock();
        let may_have_garbage = rocks.has_uncounted_garbage.load(Ordering::Relaxed)
            && rocks.blob_bytes().is_ok_and(|bytes| bytes >= HURRY_BYTES);
        if state.freed >= HURRY_BYTES.min(self.threshold) || may_have_garbage || self.can_pay(rocks) {
            self.start(&mut state, rocks);
        }
    }

    fn start(&self, state: &mut State, rocks: &Arc<Rocks>) {
        let is_running = state.running.as_ref().is_some_and(|running| !running.is_finished());
        if state.stopped || is_running {
            return;
        }
        rocks.has_uncounted_garbage.store(false, Ordering::Relaxed);
        let (rocks, is_owed) = (Arc::clone(rocks), Arc::clone(&self.is_owed));
        let compact = move || match rocks.compact_state(|| rocks.free_bytes()) {
            Ok(reclaimed) => {
                let is_part = reclaimed == Reclaimed::Part;
                if is_part && !is_owed.load(Ordering::Relaxed) {
                    let free = rocks.free_bytes();
                    tracing::warn!(free, "compaction postponed: not enough free disk space");
                }
                is_owed.store(is_part, Ordering::Relaxed);
            }
            Err(error) => tracing::warn!(%error, "consumed messages still occupy the disk"),
        };
        if simulated::is_on() {
            state.freed = 0;
            compact();
            return;
        }
        let started = std::thread::Builder::new().name("reclaimer".to_owned()).spawn(compact);
        match started {
            Ok(running) => {
                state.freed = 0;
                state.running = Some(running);
            }
            // The next checkpoint tries again.
            Err(error) => tracing::warn!(%error, "consumed messages still occupy the disk"),
        }
    }

    /// Waits for a running compaction and prevents further ones.
    pub(crate) fn stop(&self) {
        let running = {
            let mut state = self.state.lock();
            state.stopped = true;
            state.running.take()
        };
        if running.is_some_and(|running| running.join().is_err()) {
            tracing::warn!("the reclaimer panicked");
        }
    }
}
