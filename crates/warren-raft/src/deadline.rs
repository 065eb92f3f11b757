//! A timer for deadlines that are usually cancelled before they expire.

use std::pin::Pin;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

/// Deadlines closer together than this reuse the running timer.
const TIMER_REUSE_WINDOW: Duration = Duration::from_millis(4);

/// A deadline that is cheap to set and clear.
///
/// A timer that fires needlessly wakes an idle node, but on a busy node, resetting the timer for each message
/// costs more than waking early. The timer is therefore cancelled when deadlines are rare, and left running
/// when they are frequent.
#[derive(Debug, Default)]
pub struct Deadline {
    due: Option<Instant>,
    /// The underlying timer, which fires at or before `due`.
    timer: Option<Pin<Box<Sleep>>>,
    /// The deadline that was set last.
    latest: Option<Instant>,
    is_frequent: bool,
}

impl Deadline {
    /// Sets the deadline, unless an earlier one is set.
    pub fn set(&mut self, due: Instant) {
        if self.due.is_some_and(|earlier| earlier <= due) {
            return;
        }
        self.due = Some(due);
        self.is_frequent = self.latest.replace(due).is_some_and(|before| due < before + TIMER_REUSE_WINDOW);
        if self.timer.as_ref().is_none_or(|timer| due < timer.deadline()) {
            self.timer = Some(Box::pin(sleep_until(due)));
        }
    }

    /// Whether a deadline is set.
    #[must_use]
    pub fn is_set(&self) -> bool {
        self.due.is_some()
    }

    /// Clears the deadline.
    pub fn clear(&mut self) {
        self.due = None;
        if !self.is_frequent {
            self.timer = None;
        }
    }

    /// Waits until the deadline has passed, and clears it. Stays pending while none is set. Cancel safe.
    pub async fn expired(&mut self) {
        let (Some(due), Some(timer)) = (self.due, &mut self.timer) else {
            return std::future::pending().await;
        };
        timer.as_mut().await;
        if timer.deadline() < due {
            timer.as_mut().reset(due);
            timer.as_mut().await;
        }
        (self.due, self.timer) = (None, None);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::time::timeout;

    use super::*;

    const FAR: Duration = Duration::from_secs(3600);
    const TIMEOUT: Duration = Duration::from_secs(30);

    #[tokio::test]
    async fn earliest_deadline_wins_and_fires_once() {
        let (mut deadline, now) = (Deadline::default(), Instant::now());
        for due in [now + FAR, now + TIMER_REUSE_WINDOW, now + FAR] {
            deadline.set(due);
        }
        timeout(TIMEOUT, deadline.expired()).await.expect("it passes");
        assert!(!deadline.is_set());
        assert_eq!(deadline.expired().now_or_never(), None);
    }

    #[tokio::test]
    async fn the_timer_keeps_running_only_if_deadlines_are_frequent() {
        let (mut deadline, mut due) = (Deadline::default(), Instant::now());
        for (later, runs) in [
            (FAR, false),
            (TIMER_REUSE_WINDOW, false),
            (TIMER_REUSE_WINDOW / 2, true),
            (TIMER_REUSE_WINDOW * 2, false),
        ] {
            due += later;
            deadline.set(due);
            deadline.clear();
            assert_eq!(deadline.timer.is_some(), runs, "{later:?} later");
        }
    }

    #[tokio::test]
    async fn a_running_timer_never_fires_a_deadline_early() {
        let (mut deadline, now) = (Deadline::default(), Instant::now());
        for _ in 0..2 {
            deadline.set(now);
            deadline.clear();
        }
        assert!(deadline.timer.is_some());
        assert!(timeout(TIMER_REUSE_WINDOW, deadline.expired()).await.is_err(), "none is set");
        let due = Instant::now() + TIMER_REUSE_WINDOW * 5;
        deadline.set(due);
        timeout(TIMEOUT, deadline.expired()).await.expect("it passes");
        assert!(due <= Instant::now());
    }
}
