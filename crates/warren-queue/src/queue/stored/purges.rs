//! Stores the results of recent purges. A home node resends a request whose response was lost, and a second purge would
//! report no messages and remove newer ones.

use warren_types::{RequestId, SessionId, UnixMillis};

use super::StoredState;
use super::format::{PurgeEntry, StateEntry};

/// How long a result is kept. A home node that cannot reach a leader closes its clients much earlier.
const RETENTION_MS: u64 = 60_000;
/// The maximum number of results per queue.
const PURGES_MAX: usize = 64;

impl StoredState {
    /// Returns the number of messages that a request has purged, if it has been executed.
    pub(crate) fn purged_by(&self, request: (SessionId, RequestId)) -> Option<u64> {
        self.purges.iter().find(|(entry, _)| entry.request == request).map(|(entry, _)| entry.messages)
    }

    pub(crate) fn record_purge(&mut self, request: (SessionId, RequestId), messages: u64, time: UnixMillis) {
        if self.purges.len() >= PURGES_MAX {
            self.lane.remove(self.purges.remove(0).1);
        }
        let entry = PurgeEntry { request, messages, time };
        self.purges.push((entry, self.lane.write(StateEntry::Purge(entry).encode())));
    }

    pub(crate) fn has_purges(&self) -> bool {
        !self.purges.is_empty()
    }

    /// Removes the results that are too old to be requested again. Returns true if there were any.
    pub(crate) fn prune_purges(&mut self, now: UnixMillis) -> bool {
        let before = self.purges.len();
        for (_, at) in self.purges.extract_if(.., |(entry, _)| now.0.abs_diff(entry.time.0) >= RETENTION_MS) {
            self.lane.remove(at);
        }
        self.purges.len() < before
    }
}
