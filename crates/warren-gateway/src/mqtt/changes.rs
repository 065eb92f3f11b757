//! The SUBSCRIBE and UNSUBSCRIBE packets that this node is still replicating.
//!
//! A single-process broker applies such a packet before any publish that it reads later, and programs that do not
//! wait for the SUBACK rely on that. A publish that matches a pending change on its node therefore waits for it.
//! This is best effort: MQTT promises nothing before the acknowledgement, and one client must not stall others.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use warren_mqtt::topic::{self, Sparkplug};
use warren_mqtt::{Received, Version};
use warren_types::{Message, UnixMillis};

/// The maximum number of filters that are tracked. Each publish is matched against all of them.
const FILTERS_MAX: usize = 16;
/// How long after its arrival a change may delay publishes.
const DELAY_MAX: Duration = Duration::from_millis(250);

/// The pending changes of one virtual host.
#[derive(Debug, Default)]
pub(super) struct PendingChanges {
    filters: Mutex<Vec<PendingFilter>>,
    /// The length of `filters`, so that most publishes need no lock.
    count: AtomicUsize,
}

#[derive(Debug)]
struct PendingFilter {
    filter: String,
    number: u64,
    until: Instant,
    done: CancellationToken,
}

/// Ends a change when it is dropped.
pub(super) struct ChangeGuard {
    changes: Arc<PendingChanges>,
    done: CancellationToken,
}

impl PendingChanges {
    /// Starts a change. `number` must be unique on this node.
    pub(super) fn begin(self: &Arc<Self>, number: u64, filters: Vec<String>) -> ChangeGuard {
        let (done, until) = (CancellationToken::new(), Instant::now() + DELAY_MAX);
        let mut pending = self.filters.lock();
        pending.retain(|change| change.until > Instant::now());
        for filter in filters.into_iter().take(FILTERS_MAX.saturating_sub(pending.len())) {
            pending.push(PendingFilter { filter, number, until, done: done.clone() });
        }
        self.count.store(pending.len(), Ordering::Relaxed);
        ChangeGuard { changes: Arc::clone(self), done }
    }

    /// Returns a future that waits for the changes that match a message, or `None` if there are none. `awaited`
    /// lists the changes that the connection already waits for, and is updated.
    pub(super) fn wait_for_matching(
        &self,
        message: &Message,
        sparkplug: Sparkplug,
        awaited: &mut Vec<u64>,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        if self.count.load(Ordering::Relaxed) == 0 {
            return None;
        }
        let (name, now) =
            (Received::new(message, Version::V3_1, sparkplug, UnixMillis(0)).topic, Instant::now());
        let (mut pending, mut matching) = (self.filters.lock(), Vec::new());
        pending.retain(|change| change.until > now);
        self.count.store(pending.len(), Ordering::Relaxed);
        awaited.retain(|number| pending.iter().any(|change| change.number == *number));
        for change in pending.iter() {
            if !awaited.contains(&change.number) && topic::matches(change.filter.as_bytes(), &name) {
                awaited.push(change.number);
                matching.push((change.until, change.done.clone()));
            }
        }
        (!matching.is_empty()).then_some(async move {
            for (until, done) in matching {
                let _too_slow = timeout_at(until, done.cancelled()).await;
            }
        })
    }
}

impl Drop for ChangeGuard {
    fn drop(&mut self) {
        self.done.cancel();
        let mut pending = self.changes.filters.lock();
        pending.retain(|change| !change.done.is_cancelled());
        self.changes.count.store(pending.len(), Ordering::Relaxed);
    }
}
