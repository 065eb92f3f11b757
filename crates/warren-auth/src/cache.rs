//! The cache backend, which remembers another backend's logins and decisions on this node.

use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use ring::hmac;
use ring::rand::SystemRandom;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use crate::backend::{Account, Backend, Login, Origin, RemoteRules, Rules};
use crate::check::{Check, Decision, Refusal, Target, Wildcards};
use crate::keys::Keys;

const DEFAULT_TTL_MS: u64 = 15_000;
/// Maximum number of entries in one generation. A table has two, and a decision takes about 250 bytes.
const GENERATION_MAX: usize = 100_000;

/// A keyed hash of a call's arguments, so that the cache's keys reveal no passwords.
type Key = [u8; 32];
/// A result and the time when it was requested. Concurrent callers wait for the same request.
type Slot<T> = Arc<OnceCell<(Instant, Result<T, Refusal>)>>;

/// The settings and contents of the cache.
pub(crate) struct Cache {
    ttl: Duration,
    keeps_refusals: bool,
    secret: hmac::Key,
    accounts: Mutex<Table<Account>>,
    decisions: Mutex<Table<String>>,
}

/// Entries are added to `current`, which replaces `previous` when it is full or all of `previous` has expired.
struct Table<T> {
    current: HashMap<Key, Slot<T>>,
    previous: HashMap<Key, Slot<T>>,
    rotated_at: Option<Instant>,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self { current: HashMap::new(), previous: HashMap::new(), rotated_at: None }
    }
}

impl Cache {
    pub(crate) fn from_keys(keys: &mut Keys) -> Option<Self> {
        // RabbitMQ's modules differ only in their data structure.
        keys.take("auth_cache.cache_module");
        let ttl = keys.parse("auth_cache.cache_ttl", "a number of milliseconds").unwrap_or(DEFAULT_TTL_MS);
        let keeps_refusals = keys.boolean("auth_cache.cache_refusals").unwrap_or(false);
        let secret = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new())
            .map_err(|_| keys.error("auth_cache", "the system provides no random numbers"))
            .ok()?;
        let (accounts, decisions) = Default::default();
        Some(Self { ttl: Duration::from_millis(ttl), keeps_refusals, secret, accounts, decisions })
    }

    pub(crate) fn clear(&self) {
        // The entries are dropped after the locks have been released.
        let _accounts = std::mem::take(&mut *self.accounts.lock());
        let _decisions = std::mem::take(&mut *self.decisions.lock());
    }

    fn key(&self, arguments: impl Hash) -> Key {
        let mut hasher = KeyHasher(hmac::Context::with_key(&self.secret));
        arguments.hash(&mut hasher);
        let mut key = Key::default();
        key.copy_from_slice(hasher.0.sign().as_ref());
        key
    }

    /// Returns the cached result, or else runs `request`. A success is kept only if `is_kept` accepts it.
    async fn get<T: Clone>(
        &self,
        table: &Mutex<Table<T>>,
        key: Key,
        is_kept: fn(&T) -> bool,
        request: impl Future<Output = Result<T, Refusal>>,
    ) -> Result<T, Refusal> {
        let now = Instant::now();
        let is_usable = |slot: &&Slot<T>| {
            slot.get().is_none_or(|(requested_at, result)| {
                now.duration_since(*requested_at) < self.ttl
                    && match result {
                        Ok(value) => is_kept(value),
                        Err(Refusal::Denied(_) | Refusal::Disclosed(_)) => self.keeps_refusals,
                        Err(Refusal::Fault(_)) => false,
                    }
            })
        };
        let mut retired = HashMap::new();
        let slot = {
            let table = &mut *table.lock();
            let found =
                table.current.get(&key).or_else(|| table.previous.get(&key)).filter(is_usable).cloned();
            found.unwrap_or_else(|| {
                let age = now.duration_since(*table.rotated_at.get_or_insert(now));
                if table.current.len() >= GENERATION_MAX || age >= self.ttl {
                    retired = std::mem::replace(&mut table.previous, std::mem::take(&mut table.current));
                    table.rotated_at = Some(now);
                }
                Arc::clone(table.current.entry(key).insert_entry(Slot::default()).get())
            })
        };
        drop(retired);
        slot.get_or_init(|| async { (now, request.await) }).await.1.clone()
    }
}

/// Feeds a value's `Hash` representation, which is prefix-free, to an HMAC.
struct KeyHasher(hmac::Context);

impl Hasher for KeyHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn finish(&self) -> u64 {
        self.0.clone().sign().as_ref().first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes))
    }
}

/// A backend behind the cache.
pub(crate) struct Cached {
    pub(crate) name: &'static str,
    pub(crate) backend: Arc<dyn Backend>,
    pub(crate) cache: Arc<Cache>,
}

impl Cached {
    /// `authorized` is the user that another backend has authenticated, if any.
    async fn account(&self, authorized: Option<&str>, login: Login<'_>) -> Result<Account, Refusal> {
        let Login { user, password, origin } = login;
        let key = self.cache.key((self.name, authorized, user, password, &origin.vhost, &origin.client_id));
        let request = async {
            match authorized {
                Some(user) => self.backend.authorize(user, login).await,
                None => self.backend.authenticate(login).await,
            }
        };
        // A token is verified without I/O, and may expire sooner than the entry.
        let is_kept = |account: &Account| matches!(account.rules, Rules::Remote(_));
        let mut account = self.cache.get(&self.cache.accounts, key, is_kept, request).await?;
        if let Rules::Remote(rules) = account.rules {
            account.rules = Rules::Remote(self.wrap(&account.name, rules));
        }
        Ok(account)
    }

    fn wrap(&self, user: &str, rules: Arc<dyn RemoteRules>) -> Arc<dyn RemoteRules> {
        let (cache, user) = (Arc::clone(&self.cache), user.to_owned());
        Arc::new(CachedRules { backend: self.name, user, rules, cache })
    }
}

#[async_trait]
impl Backend for Cached {
    async fn authenticate(&self, login: Login<'_>) -> Result<Account, Refusal> {
        self.account(None, login).await
    }

    async fn authorize(&self, user: &str, login: Login<'_>) -> Result<Account, Refusal> {
        self.account(Some(user), login).await
    }

    fn resume(&self, user: &str, account: &str) -> Option<Arc<dyn RemoteRules>> {
        self.backend.resume(user, account).map(|rules| self.wrap(user, rules))
    }
}

struct CachedRules {
    backend: &'static str,
    user: String,
    rules: Arc<dyn RemoteRules>,
    cache: Arc<Cache>,
}

#[async_trait]
impl RemoteRules for CachedRules {
    async fn check(&self, check: &Check<'_>, tags: &[String], origin: &Origin) -> Decision<'static> {
        self.decide(check, tags, origin, self.rules.check(check, tags, origin)).await
    }

    async fn confirm(&self, check: &Check<'_>, tags: &[String], origin: &Origin) -> Decision<'static> {
        self.decide(check, tags, origin, self.rules.confirm(check, tags, origin)).await
    }

    fn account(&self) -> Option<&str> {
        self.rules.account()
    }

    async fn allows_all(
        &self,
        check: &Check<'_>,
        wildcards: Wildcards,
        origin: &Origin,
    ) -> Result<bool, Refusal> {
        self.rules.allows_all(check, wildcards, origin).await
    }
}

impl CachedRules {
    async fn decide(
        &self,
        check: &Check<'_>,
        tags: &[String],
        origin: &Origin,
        request: BoxFuture<'_, Decision<'static>>,
    ) -> Decision<'static> {
        // Backends see the client's address only in checks of the virtual host.
        let address = (check.target == Target::Vhost).then_some(origin.address);
        let user = (&self.user, self.rules.account());
        let key = self.cache.key((self.backend, user, check, tags, address, &origin.client_id));
        let request = async { request.await.map(String::from) };
        self.cache.get(&self.cache.decisions, key, |_| true, request).await.map(Into::into)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    struct Rig(Cache, AtomicUsize);

    impl Rig {
        fn new(keeps_refusals: &str) -> Self {
            let mut keys = [("auth_cache.cache_refusals", keeps_refusals)].into_iter().collect();
            Self(Cache::from_keys(&mut keys).unwrap(), AtomicUsize::new(0))
        }

        /// Looks up a key, and returns the number of requests so far.
        async fn get(&self, key: usize, result: Result<String, Refusal>) -> usize {
            let request = async {
                self.1.fetch_add(1, Ordering::Relaxed);
                tokio::task::yield_now().await;
                result.clone()
            };
            assert_eq!(self.0.get(&self.0.decisions, self.0.key(key), |_| true, request).await, result);
            self.1.load(Ordering::Relaxed)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_grant_is_shared_and_kept_until_it_expires_or_is_cleared() {
        let rig = Rig::new("false");
        let get = || rig.get(1, Ok(String::new()));
        assert_eq!(tokio::join!(get(), get()), (1, 1));
        tokio::time::advance(Duration::from_millis(DEFAULT_TTL_MS - 1)).await;
        assert_eq!(get().await, 1);
        tokio::time::advance(Duration::from_millis(1)).await;
        assert_eq!((get().await, get().await), (2, 2));
        rig.0.clear();
        assert_eq!(get().await, 3);
    }

    #[tokio::test(start_paused = true)]
    async fn refusals_are_kept_on_request_and_faults_never() {
        let (denied, fault) = (Refusal::Denied(String::new()), Refusal::Fault(String::new()));
        for (setting, refusal, requests) in [("false", &denied, 2), ("true", &denied, 1), ("true", &fault, 2)]
        {
            let rig = Rig::new(setting);
            rig.get(1, Err(refusal.clone())).await;
            assert_eq!(rig.get(1, Err(refusal.clone())).await, requests, "{setting} {refusal:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn expired_entries_are_dropped() {
        let rig = Rig::new("false");
        for key in 0..10 {
            rig.get(key, Ok(String::new())).await;
            tokio::time::advance(Duration::from_millis(DEFAULT_TTL_MS)).await;
        }
        let table = rig.0.decisions.lock();
        assert_eq!(table.current.len() + table.previous.len(), 2);
    }
}
