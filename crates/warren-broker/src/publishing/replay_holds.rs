//! Holds back this node's publishes to an `x-recent-history` exchange while its history is replayed to a new binding,
//! because they would overtake the replay and be repeated by it.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use warren_types::QueueId;

/// How long a hold lasts if its node fails, and how long a publish waits for overlapping holds.
pub(crate) const HOLD_MAX: Duration = Duration::from_secs(3);

/// The replays in progress.
#[derive(Default)]
pub(crate) struct ReplayHolds {
    /// The end of each hold, by the history's queue and the replay's token.
    ends: Mutex<BTreeMap<(QueueId, u64), Instant>>,
    released: Notify,
}

impl ReplayHolds {
    pub(crate) fn set(&self, history: QueueId, token: u64, is_held: bool) {
        let (mut ends, now) = (self.ends.lock(), Instant::now());
        ends.retain(|key, end| now < *end && *key != (history, token));
        if is_held {
            ends.insert((history, token), now + HOLD_MAX);
        } else {
            self.released.notify_waiters();
        }
    }

    /// Returns when the holds on a history end at the latest, if it has any.
    pub(crate) fn end_of(&self, history: QueueId) -> Option<Instant> {
        let last = self.ends.lock().range((history, 0)..=(history, u64::MAX)).map(|(_, end)| *end).max();
        last.filter(|end| Instant::now() < *end)
    }

    /// Waits until the history has no hold, or until `deadline`.
    pub(crate) async fn wait(&self, history: QueueId, deadline: Instant) {
        while Instant::now() < deadline {
            let released = self.released.notified();
            let Some(end) = self.end_of(history) else { return };
            let _expired = timeout_at(end.min(deadline), released).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hold_ends_with_the_last_release_or_expires() {
        let (holds, start, history) = (ReplayHolds::default(), Instant::now(), QueueId(1));
        let (step, far) = (HOLD_MAX / 10, start + 10 * HOLD_MAX);
        holds.set(history, 1, true);
        holds.set(history, 2, true);
        assert_eq!(holds.end_of(QueueId(2)), None);
        let release = async {
            for token in [1, 2] {
                tokio::time::sleep(step).await;
                holds.set(history, token, false);
            }
        };
        tokio::join!(release, async {
            holds.wait(history, far).await;
            assert_eq!(start.elapsed(), 2 * step);
        });
        holds.set(history, 3, true);
        holds.wait(history, far).await;
        assert_eq!(start.elapsed(), 2 * step + HOLD_MAX);
    }
}
