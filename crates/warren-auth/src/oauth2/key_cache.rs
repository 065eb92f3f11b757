//! Caches a provider's JWKS and decides when to fetch it again.
//!
//! A login with a known key ID never waits. An unknown ID causes a fetch, which all waiting logins share. Any
//! client can send unknown IDs, so fetches that find no new key are rate limited. A flood of them cannot lock
//! out a real rotation, because the fetches that it causes load the new key too.

use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::signing_key::{Candidates, KeySet};

/// The number of fetches that may find no new key before the rate limit applies.
pub(super) const FETCH_BURST: u32 = 3;
/// The time between fetches under the rate limit, and so the longest delay that it adds to a rotation.
pub(super) const FETCH_INTERVAL: Duration = Duration::from_secs(2);
/// Covers discovery and the JWKS request together.
pub(super) const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// Leaves the chain's next backend time within the handshake timeout. The fetch continues in the background.
pub(super) const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before a failed refresh is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// Downloads a JWKS.
#[async_trait]
pub(super) trait KeySource: Send + Sync {
    /// The error is logged. Cancel safe.
    async fn fetch(&self) -> Result<KeySet, String>;
}

pub(super) struct KeyCache {
    source: Box<dyn KeySource>,
    refresh_interval: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    keys: KeySet,
    /// Why the last fetch failed, if it did.
    failure: Option<String>,
    /// The channel of the latest fetch, which is closed when the fetch ends. `None` before the first one.
    fetch: Option<watch::Receiver<()>>,
    /// When the whole burst is available again. Each fetch for a login adds one interval.
    burst_restored_at: Option<Instant>,
}

impl KeyCache {
    pub(super) fn new(source: Box<dyn KeySource>, refresh_interval: Duration) -> Arc<Self> {
        Arc::new(Self { source, refresh_interval, state: Mutex::default() })
    }

    pub(super) fn cached(&self, id: &Option<String>) -> Option<Candidates> {
        self.state.lock().keys.get(id).cloned()
    }

    /// Looks for a key that is not cached, and fails if the provider is unavailable. Cancel safe.
    pub(super) async fn fetch(self: &Arc<Self>, id: &Option<String>) -> Result<Option<Candidates>, String> {
        let search = async {
            // A fetch that is already in flight may have been answered before the key was published, so a miss
            // needs one more.
            let earlier = self.state.lock().in_flight();
            if let Some(earlier) = earlier {
                wait_for(earlier).await;
                if self.state.lock().failure.is_some() {
                    return;
                }
            }
            if let Some(fetch) = self.start_for_login(id) {
                wait_for(fetch).await;
            }
        };
        if timeout(LOGIN_TIMEOUT, search).await.is_err() {
            return Err(format!("the provider did not respond within {} s", LOGIN_TIMEOUT.as_secs()));
        }
        let state = self.state.lock();
        match (state.keys.get(id), &state.failure) {
            (None, Some(failure)) => Err(failure.clone()),
            (keys, _) => Ok(keys.cloned()),
        }
    }

    /// Starts a fetch in the background after a published key failed to verify a token, because the provider may
    /// have replaced the key without changing its ID. It runs only while the whole burst is available, so that
    /// forged tokens leave the rest for unknown IDs.
    pub(super) fn check_for_replacement(self: &Arc<Self>, id: &Option<String>) {
        let (mut state, now) = (self.state.lock(), Instant::now());
        if state.keys.contains_key(id)
            && state.in_flight().is_none()
            && state.burst_restored_at.is_none_or(|at| at <= now)
        {
            state.burst_restored_at = Some(now + FETCH_INTERVAL);
            self.start(&mut state);
        }
    }

    /// Joins or starts a fetch, unless the key has arrived or the rate limit applies.
    fn start_for_login(self: &Arc<Self>, id: &Option<String>) -> Option<watch::Receiver<()>> {
        let (mut state, now) = (self.state.lock(), Instant::now());
        if state.keys.contains_key(id) {
            return None;
        }
        if let Some(fetch) = state.in_flight() {
            return Some(fetch);
        }
        let restored_at = state.burst_restored_at.map_or(now, |at| at.max(now)) + FETCH_INTERVAL;
        if restored_at > now + FETCH_INTERVAL * FETCH_BURST {
            return None;
        }
        state.burst_restored_at = Some(restored_at);
        if state.fetch.is_none() {
            tokio::spawn(Self::refresh_periodically(Arc::downgrade(self)));
        }
        Some(self.start(&mut state))
    }

    /// The fetch has its own task, so that it completes even if the client that caused it disconnects.
    fn start(self: &Arc<Self>, state: &mut State) -> watch::Receiver<()> {
        let (in_flight, fetch) = watch::channel(());
        let cache = Arc::clone(self);
        tokio::spawn(async move {
            let result = timeout(FETCH_TIMEOUT, cache.source.fetch()).await.unwrap_or_else(|_| {
                Err(format!("the provider did not respond within {} s", FETCH_TIMEOUT.as_secs()))
            });
            cache.state.lock().update(result);
            drop(in_flight);
        });
        state.fetch.insert(fetch).clone()
    }

    /// Without this, a key that the provider has withdrawn would work until a client presents an unknown one.
    async fn refresh_periodically(cache: Weak<Self>) {
        let mut delay = cache.upgrade().map(|cache| cache.refresh_interval);
        while let Some(duration) = delay {
            sleep(duration).await;
            let Some(cache) = cache.upgrade() else { return };
            let fetch = {
                let mut state = cache.state.lock();
                state.in_flight().unwrap_or_else(|| cache.start(&mut state))
            };
            wait_for(fetch).await;
            let failed = cache.state.lock().failure.is_some();
            delay = Some(if failed {
                cache.refresh_interval.min(RETRY_INTERVAL)
            } else {
                cache.refresh_interval
            });
        }
    }
}

impl State {
    fn in_flight(&self) -> Option<watch::Receiver<()>> {
        self.fetch.clone().filter(|fetch| fetch.has_changed().is_ok())
    }

    fn update(&mut self, fetched: Result<KeySet, String>) {
        match fetched {
            Ok(keys) => {
                if self.failure.take().is_some() || !keys.keys().eq(self.keys.keys()) {
                    tracing::info!(keys = keys.len(), "loaded OAuth 2.0 signing keys");
                }
                // Only the provider can add keys, so a rotation does not count against the rate limit.
                if keys.keys().any(|id| !self.keys.contains_key(id)) {
                    self.burst_restored_at =
                        self.burst_restored_at.and_then(|at| at.checked_sub(FETCH_INTERVAL));
                }
                self.keys = keys;
            }
            Err(error) => {
                if self.failure.as_ref() != Some(&error) {
                    tracing::warn!(%error, cached_keys = self.keys.len(), "failed to fetch OAuth 2.0 signing keys");
                }
                self.failure = Some(error);
            }
        }
    }
}

async fn wait_for(mut fetch: watch::Receiver<()>) {
    while fetch.changed().await.is_ok() {}
}
