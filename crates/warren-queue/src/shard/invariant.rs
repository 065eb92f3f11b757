//! Invariants of a leader, checked after every flush in tests and, while the queues are small, in debug
//! builds.

use super::HostLeader;
use crate::queue::invariant::{check_equal, check_queue};

/// Number of entries above which a debug build skips the checks, so that it stays usable under
/// load.
#[cfg(debug_assertions)]
const MAX_CHECKED_ENTRIES: usize = 512;

impl HostLeader {
    /// Checks all invariants. This is meant for tests, because the cost is linear in the number of
    /// unacknowledged and loaded messages.
    ///
    /// # Errors
    /// Returns a description of the first violated invariant.
    pub fn check(&self) -> Result<(), String> {
        let mut cached = 0;
        for queue in self.queues.values() {
            check_queue(queue).map_err(|violation| format!("queue {}: {violation}", queue.id))?;
            cached += queue.loaded_bytes();
        }
        check_equal("cached bytes", self.cache.used(), cached)?;
        for (id, session) in self.sessions.iter() {
            for (subscription, queue) in &session.subscriptions {
                let is_registered = self
                    .queues
                    .get(queue)
                    .is_some_and(|queue| queue.consumers.contains((*id, *subscription)));
                if !is_registered {
                    return Err(format!("session {id}: consumer {subscription} is not at queue {queue}"));
                }
            }
            if session.applied_seq > session.admitted_seq {
                return Err(format!("session {id}: applied beyond what was admitted"));
            }
        }
        Ok(())
    }

    #[cfg(any(test, debug_assertions))]
    pub(crate) fn check_if_small(&self) {
        let entries: usize = self.queues.values().map(|queue| crate::queue::invariant::cost(queue)).sum();
        if entries <= MAX_CHECKED_ENTRIES {
            let checked = self.check();
            debug_assert!(checked.is_ok(), "{checked:?}");
        }
    }
}
