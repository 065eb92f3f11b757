//! A connection's bounded cache of routes, which an idle connection frees.

use std::collections::HashMap;
use std::future::pending;
use std::hash::Hash;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::{Sleep, sleep};

/// The maximum number of routes. The cache is cleared when it is full.
const ROUTES_MAX: usize = 4096;
/// The capacity that an idle connection keeps.
const IDLE_ROUTES_MAX: usize = 128;
/// A larger cache is freed after this time without a lookup, or at most twice that.
const IDLE_AFTER: Duration = Duration::from_secs(10);

pub(super) struct RouteCache<K, V> {
    routes: HashMap<K, V>,
    /// Whether there has been a lookup since the last check.
    is_used: AtomicBool,
    next_check: Option<Pin<Box<Sleep>>>,
}

impl<K: Eq + Hash, V> RouteCache<K, V> {
    pub(super) fn new() -> Self {
        Self { routes: HashMap::new(), is_used: AtomicBool::new(false), next_check: None }
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        self.is_used.store(true, Ordering::Relaxed);
        self.routes.get(key)
    }

    // The routes of deleted queues become invalid, but only the limits remove them.
    pub(super) fn insert(&mut self, key: K, route: V) {
        if self.routes.len() >= ROUTES_MAX {
            self.routes.clear();
        }
        self.routes.insert(key, route);
    }

    pub(super) fn clear(&mut self) {
        self.routes.clear();
    }

    /// Frees a large cache once it is idle, and then returns. Cancel safe.
    pub(super) async fn release_when_idle(&mut self) {
        if self.routes.capacity() <= IDLE_ROUTES_MAX {
            return pending().await;
        }
        loop {
            self.next_check.get_or_insert_with(|| Box::pin(sleep(IDLE_AFTER))).await;
            self.next_check = None;
            if !std::mem::take(self.is_used.get_mut()) {
                self.routes = HashMap::new();
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[test]
    fn a_route_cache_is_bounded_and_keeps_the_newest_route() {
        let mut cache = RouteCache::new();
        for key in 0..3 * ROUTES_MAX {
            cache.insert(key, key);
            assert!(cache.routes.len() <= ROUTES_MAX && cache.get(&key).is_some());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_cache_is_kept_while_it_is_used_and_freed_afterwards() {
        let mut cache = RouteCache::new();
        (0..1000).for_each(|key| cache.insert(key, key));
        for _ in 0..20 {
            assert_eq!(cache.get(&7), Some(&7));
            assert!(timeout(IDLE_AFTER / 3, cache.release_when_idle()).await.is_err());
        }
        assert!(timeout(2 * IDLE_AFTER, cache.release_when_idle()).await.is_ok());
        assert_eq!(cache.routes.capacity(), 0);
    }
}
