//! The store's permanent failure flag, and the handling of corruption. A failed fsync may have dropped dirty
//! pages, so a successful retry proves nothing. After the first failure the store refuses all operations and
//! the node must stop.

use std::fmt;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

use crate::StoreError;

type OnFailure = Box<dyn FnOnce(&str) + Send>;

#[derive(Default)]
struct State {
    reason: Option<String>,
    listeners: Vec<OnFailure>,
    tolerates_corruption: bool,
    is_corrupt: bool,
}

/// Reports whether the store has failed. Cheap to clone.
#[derive(Clone, Default)]
pub struct Failure(Arc<(Mutex<State>, Condvar)>);

impl Failure {
    /// Returns the reason for the failure, or `None` if the store has not failed.
    #[must_use]
    pub fn reason(&self) -> Option<String> {
        self.0.0.lock().reason.clone()
    }

    /// Blocks until the store fails. Meant for a dedicated thread.
    #[must_use]
    pub fn wait(&self) -> String {
        let mut state = self.0.0.lock();
        loop {
            if let Some(reason) = &state.reason {
                return reason.clone();
            }
            self.0.1.wait(&mut state);
        }
    }

    /// Calls `listener` once with the reason when the store fails, or at once if it has failed. The listener
    /// must not block.
    pub fn on_failure(&self, listener: impl FnOnce(&str) + Send + 'static) {
        let mut state = self.0.0.lock();
        match state.reason.clone() {
            Some(reason) => {
                drop(state);
                listener(&reason);
            }
            None => state.listeners.push(Box::new(listener)),
        }
    }

    /// Stops treating corruption on reads as fatal. Used when no other node can rebuild this one. Reads of
    /// corrupt data still fail, but all other data is served.
    pub fn tolerate_corruption(&self) {
        self.0.0.lock().tolerates_corruption = true;
    }

    /// Records that the store keeps running although it is corrupt.
    pub fn mark_corrupt(&self) {
        self.0.0.lock().is_corrupt = true;
    }

    /// Whether the store is running with known corruption.
    #[must_use]
    pub fn is_corrupt(&self) -> bool {
        self.0.0.lock().is_corrupt
    }

    /// Marks the store as failed. Only the first reason is kept.
    pub(crate) fn fail(&self, reason: &str) {
        let listeners = {
            let mut state = self.0.0.lock();
            if state.reason.is_some() {
                return;
            }
            state.reason = Some(reason.to_owned());
            std::mem::take(&mut state.listeners)
        };
        tracing::error!(reason, "the store has failed; this node must stop");
        self.0.1.notify_all();
        for listener in listeners {
            listener(reason);
        }
    }

    /// Marks the store as failed if `result` is a fatal error, and returns `result`. Must not be called while
    /// holding a lock that a listener may take.
    pub(crate) fn record_result<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        if let Err(error) = &result
            && error.is_fatal()
        {
            self.fail(&error.to_string());
        }
        result
    }

    /// Like [`Failure::record_result`], but corruption does not fail the store after a call to
    /// [`Failure::tolerate_corruption`]. Used for reads.
    pub(crate) fn record_read_result<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        if let Err(error) = &result
            && error.is_corruption()
            && self.0.0.lock().tolerates_corruption
        {
            tracing::error!(%error, "the store is corrupt and cannot be rebuilt; serving the readable data");
            self.mark_corrupt();
            return result;
        }
        self.record_result(result)
    }

    pub(crate) fn tolerates_corruption(&self) -> bool {
        self.0.0.lock().tolerates_corruption
    }

    /// Checks that the store has not failed.
    ///
    /// # Errors
    /// Returns [`StoreError::Failed`] if the store has failed.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        self.reason().map_or(Ok(()), |reason| Err(StoreError::Failed(reason)))
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Failure").field(&self.reason()).finish()
    }
}

#[cfg(test)]
mod tests {
    use warren_types::GroupId;

    use super::*;

    #[test]
    fn tolerated_corruption_is_fatal_only_for_writes() {
        let damage = || Err::<(), _>(StoreError::CorruptState { group: GroupId(1), what: "a message" });
        let failure = Failure::default();
        failure.tolerate_corruption();
        assert_eq!(failure.record_read_result(damage()), damage());
        assert_eq!(failure.reason(), None);
        assert!(failure.is_corrupt());
        assert_eq!(failure.record_result(damage()), damage());
        assert!(failure.reason().is_some());
    }

    #[test]
    fn a_read_error_is_fatal_unless_it_is_tolerated_corruption() {
        let damage = StoreError::CorruptState { group: GroupId(1), what: "a message" };
        let broken = StoreError::Disk { what: "read the log", reason: "an I/O error".to_owned() };
        for (endures, error) in [(false, damage), (true, broken)] {
            let failure = Failure::default();
            if endures {
                failure.tolerate_corruption();
            }
            assert_eq!(failure.record_read_result(Err::<(), _>(error.clone())), Err(error.clone()));
            assert_eq!(failure.reason(), Some(error.to_string()));
        }
    }
}
