//! A value that is refreshed on demand, by one background task at a time.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::Instant;

/// How recent a value must be.
#[derive(Clone, Copy)]
pub(super) struct Freshness {
    /// The age at which the value is refreshed.
    pub(super) max_age: Duration,
    /// Raises `max_age` to this multiple of the duration of the last refresh.
    pub(super) idle_factor: u32,
    /// How long to wait for the refresh before the old value is used. `None` waits until it has finished.
    pub(super) wait: Option<Duration>,
}

#[derive(Default)]
pub(super) struct Cached<T> {
    last: Mutex<Option<Refreshed<T>>>,
    refreshing: Arc<tokio::sync::Mutex<()>>,
}

struct Refreshed<T> {
    value: T,
    started: Instant,
    took: Duration,
}

impl<T: Clone + Default + Send + 'static> Cached<T> {
    /// Returns the value, or the default before the first refresh has finished. Cancel safe: a refresh that has
    /// started continues.
    pub(super) async fn get(self: &Arc<Self>, freshness: Freshness, compute: BoxFuture<'static, T>) -> T {
        let refresh = self.refresh(freshness, compute);
        match freshness.wait {
            Some(wait) => tokio::time::timeout(wait, refresh).await.unwrap_or_default(),
            None => refresh.await,
        }
        self.last().as_ref().map(|last| last.value.clone()).unwrap_or_default()
    }

    async fn refresh(self: &Arc<Self>, freshness: Freshness, compute: BoxFuture<'static, T>) {
        let requested = Instant::now();
        let guard = Arc::clone(&self.refreshing).lock_owned().await;
        let is_fresh = self.last().as_ref().is_some_and(|last| {
            last.started + freshness.max_age.max(last.took * freshness.idle_factor) > requested
        });
        if is_fresh {
            return;
        }
        let this = Arc::clone(self);
        let task = tokio::spawn(async move {
            let started = Instant::now();
            let value = compute.await;
            *this.last() = Some(Refreshed { value, started, took: started.elapsed() });
            drop(guard);
        });
        // The task is cancelled only when the node stops.
        drop(task.await);
    }

    fn last(&self) -> MutexGuard<'_, Option<Refreshed<T>>> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn slowly(value: u32) -> BoxFuture<'static, u32> {
        Box::pin(async move {
            sleep(3 * SECOND).await;
            value
        })
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_refresh_is_throttled_and_continues_in_the_background() {
        let cached = Arc::new(Cached::<u32>::default());
        let scrape = Freshness { max_age: SECOND, idle_factor: 20, wait: Some(SECOND / 10) };
        // Each row has the pause before a scrape, the value that it would compute, and the value that it returns.
        for (pause_s, computed, expected) in
            [(0_u32, 1, 0), (1, 2, 0), (9, 3, 1), (9, 4, 1), (50, 5, 1), (9, 6, 5)]
        {
            sleep(SECOND * pause_s).await;
            assert_eq!(cached.get(scrape, slowly(computed)).await, expected, "{computed}");
        }
        let current = Freshness { max_age: Duration::ZERO, idle_factor: 0, wait: None };
        assert_eq!(cached.get(current, slowly(7)).await, 7);
    }
}
