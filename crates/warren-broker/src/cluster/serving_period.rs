//! A period during which a node serves one set of queue data.
//!
//! A standby's data is replaced between two periods, after which queue ids and positions have other meanings. Every
//! task that holds such ids therefore belongs to a period, and is aborted when the period ends. Aborting costs a
//! running task nothing, whereas polling a shared cancellation token would take a lock on every wakeup.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio::task::{AbortHandle, JoinHandle};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;
use warren_types::{QueueId, SessionId};

use super::Cluster;
use super::abandoned::AbandonedPublishes;

/// A period of service, and the tasks that belong to it.
#[derive(Debug)]
pub struct ServingPeriod {
    number: u64,
    session: SessionId,
    /// The catalogue's next queue id when the period began.
    first_queue: QueueId,
    tasks: Mutex<Tasks>,
    tracker: TaskTracker,
    ended: CancellationToken,
    pub(crate) abandoned: Arc<AbandonedPublishes>,
}

#[derive(Debug, Default)]
struct Tasks {
    has_ended: bool,
    last_key: u64,
    /// A task has no handle while it is being spawned.
    running: BTreeMap<u64, Option<AbortHandle>>,
}

/// Removes a task from its period when the task's future is dropped.
struct Registration {
    period: Arc<ServingPeriod>,
    key: u64,
    _tracked: TaskTrackerToken,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.period.tasks.lock().running.remove(&self.key);
    }
}

impl ServingPeriod {
    /// Creates the period that begins when the node starts.
    pub(crate) fn first(session: SessionId) -> Arc<Self> {
        Self::new(0, session, QueueId(0))
    }

    /// Creates the period that follows this one. Its session id is higher, which makes a host that still has this
    /// period's session close it.
    pub(crate) fn next(&self, first_queue: QueueId) -> Arc<Self> {
        Self::new(self.number + 1, SessionId(self.session.0.wrapping_add(1).max(1)), first_queue)
    }

    fn new(number: u64, session: SessionId, first_queue: QueueId) -> Arc<Self> {
        let (tasks, tracker, ended) = (Mutex::default(), TaskTracker::new(), CancellationToken::new());
        Arc::new(Self { number, session, first_queue, tasks, tracker, ended, abandoned: Arc::default() })
    }

    /// The number of earlier periods since the node started.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.number
    }

    /// The id of the node's sessions with hosts.
    pub(crate) fn session(&self) -> SessionId {
        self.session
    }

    /// Returns whether the queue already existed when the node resumed serving. Always false in the first period.
    #[must_use]
    pub fn has_inherited(&self, queue: QueueId) -> bool {
        queue < self.first_queue
    }

    /// Returns whether the period has ended.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.ended.is_cancelled()
    }

    /// Waits until the period has ended. Cancel safe.
    pub async fn ended(&self) {
        self.ended.cancelled().await;
    }

    /// Spawns a task that is aborted when the period ends. If it has already ended, drops the task and returns `None`.
    pub fn spawn<F>(self: &Arc<Self>, task: F) -> Option<JoinHandle<F::Output>>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let registration = self.register()?;
        let key = registration.key;
        // An async block would store the future twice, which matters with a task for every connection.
        let handle = tokio::spawn(task.map(move |output| {
            drop(registration);
            output
        }));
        let mut tasks = self.tasks.lock();
        if tasks.has_ended {
            drop(tasks);
            handle.abort();
        } else if let Some(slot) = tasks.running.get_mut(&key) {
            *slot = Some(handle.abort_handle());
        }
        Some(handle)
    }

    fn register(self: &Arc<Self>) -> Option<Registration> {
        let mut tasks = self.tasks.lock();
        if tasks.has_ended {
            return None;
        }
        tasks.last_key += 1;
        let key = tasks.last_key;
        tasks.running.insert(key, None);
        Some(Registration { period: Arc::clone(self), key, _tracked: self.tracker.token() })
    }

    /// Ends the period, and waits until all of its tasks have been dropped. Must not be called by one of them.
    pub(crate) async fn end(&self) {
        let running = {
            let mut tasks = self.tasks.lock();
            tasks.has_ended = true;
            std::mem::take(&mut tasks.running)
        };
        self.ended.cancel();
        running.values().flatten().for_each(AbortHandle::abort);
        self.tracker.close();
        self.tracker.wait().await;
    }
}

impl Cluster {
    /// Returns the latest period of service, which may have ended.
    #[must_use]
    pub fn serving_period(&self) -> Arc<ServingPeriod> {
        Arc::clone(&self.period.read())
    }

    pub(crate) fn set_serving_period(&self, period: Arc<ServingPeriod>) {
        *self.period.write() = period;
    }

    pub(crate) fn session_id(&self) -> SessionId {
        self.period.read().session()
    }

    /// Spawns a task that is aborted when the current period of service ends. Between two periods, drops the task and
    /// returns `None`.
    pub fn spawn_serving<F>(&self, task: F) -> Option<JoinHandle<F::Output>>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        self.serving_period().spawn(task)
    }

    /// Waits until the gate is open, and returns the current period of service. Cancel safe.
    pub async fn wait_until_serving(&self) -> Arc<ServingPeriod> {
        let mut gate = self.admits_clients();
        loop {
            let is_open = *gate.borrow_and_update();
            let period = self.serving_period();
            if is_open && !period.has_ended() {
                return period;
            }
            // `self` owns the sender, so this cannot fail.
            let _changed = gate.changed().await;
        }
    }
}
#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn no_task_outlives_its_period() {
        let (period, state) = (ServingPeriod::first(SessionId(1)), Arc::new(()));
        let task = || {
            let state = Arc::clone(&state);
            std::future::pending::<()>().map(move |()| drop(state))
        };
        period.spawn(task());
        assert_eq!(Arc::strong_count(&state), 2);
        period.end().await;
        assert_eq!(Arc::strong_count(&state), 1);
        assert!(period.spawn(task()).is_none());
        assert_eq!(Arc::strong_count(&state), 1);
    }

    #[tokio::test]
    async fn a_finished_task_is_forgotten() {
        let period = ServingPeriod::first(SessionId(1));
        assert_eq!(period.spawn(async { 7 }).unwrap().await.unwrap(), 7);
        assert!(period.tasks.lock().running.is_empty());
    }
}
