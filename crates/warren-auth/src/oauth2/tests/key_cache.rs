use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::oauth2::key_cache::{
    FETCH_BURST, FETCH_INTERVAL, FETCH_TIMEOUT, KeyCache, KeySource, LOGIN_TIMEOUT,
};
use crate::oauth2::signing_key::KeySet;

const REFRESH: Duration = Duration::from_secs(300);
const LATENCY: Duration = Duration::from_millis(10);

#[derive(Default)]
struct Provider {
    /// `None` makes requests fail.
    ids: Option<Vec<String>>,
    hangs: bool,
    fetches: u32,
}

#[async_trait]
impl KeySource for Arc<Mutex<Provider>> {
    async fn fetch(&self) -> Result<KeySet, String> {
        self.lock().fetches += 1;
        let (ids, hangs) = {
            let provider = self.lock();
            (provider.ids.clone(), provider.hangs)
        };
        sleep(if hangs { REFRESH * 100 } else { LATENCY }).await;
        Ok(ids.ok_or("down")?.into_iter().map(|id| (Some(id), Arc::from([]))).collect())
    }
}

struct World {
    provider: Arc<Mutex<Provider>>,
    cache: Arc<KeyCache>,
}

impl World {
    /// The key `old` has been fetched.
    async fn new() -> Self {
        let provider = Arc::<Mutex<Provider>>::default();
        let world = Self { cache: KeyCache::new(Box::new(Arc::clone(&provider)), REFRESH), provider };
        world.publish("old");
        assert_eq!(world.fetch("old").await, Ok(true));
        world.provider.lock().fetches = 0;
        world
    }

    fn publish(&self, id: &str) {
        self.provider.lock().ids = Some(vec![id.to_owned()]);
    }

    async fn fetch(&self, id: &str) -> Result<bool, String> {
        self.cache.fetch(&Some(id.to_owned())).await.map(|keys| keys.is_some())
    }

    fn knows(&self, id: &str) -> bool {
        self.cache.cached(&Some(id.to_owned())).is_some()
    }

    fn fetches(&self) -> u32 {
        self.provider.lock().fetches
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_logins_share_one_fetch_that_replaces_the_keys() {
    let world = World::new().await;
    world.publish("new");
    assert_eq!(join_all((0..20).map(|_| world.fetch("new"))).await, vec![Ok(true); 20]);
    assert_eq!((world.fetches(), world.knows("old")), (1, false));
}

#[tokio::test(start_paused = true)]
async fn unknown_ids_are_rate_limited_and_delay_a_rotation_by_at_most_one_interval() {
    let world = World::new().await;
    for _ in 0..100 {
        assert_eq!(world.fetch("unknown").await, Ok(false));
    }
    assert_eq!(world.fetches(), FETCH_BURST);
    world.publish("new");
    for _ in 0..100 {
        sleep(FETCH_INTERVAL / 100).await;
        assert_eq!(world.fetch("unknown").await, Ok(false));
    }
    assert!(world.knows("new"));
    assert!(world.fetches() <= FETCH_BURST + 2);
}

#[tokio::test(start_paused = true)]
async fn rotations_are_not_rate_limited() {
    let world = World::new().await;
    for id in (0..FETCH_BURST * 3).map(|n| n.to_string()) {
        world.publish(&id);
        assert_eq!(world.fetch(&id).await, Ok(true), "{id}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_published_during_a_fetch_is_found() {
    let world = World::new().await;
    let late = async {
        sleep(LATENCY / 2).await;
        world.publish("new");
        world.fetch("new").await
    };
    assert_eq!(tokio::join!(world.fetch("unknown"), late), (Ok(false), Ok(true)));
}

#[tokio::test(start_paused = true)]
async fn a_fetch_outlives_the_login_that_started_it() {
    let world = World::new().await;
    world.publish("new");
    assert!(timeout(LATENCY / 2, world.fetch("new")).await.is_err());
    sleep(LATENCY).await;
    assert!(world.knows("new"));
}

#[tokio::test(start_paused = true)]
async fn a_hung_provider_is_a_fault_until_it_recovers() {
    let world = World::new().await;
    world.provider.lock().hangs = true;
    let start = Instant::now();
    assert!(world.fetch("new").await.is_err());
    assert!(start.elapsed() < LOGIN_TIMEOUT + LATENCY && world.knows("old"));
    world.provider.lock().hangs = false;
    world.publish("new");
    sleep(FETCH_TIMEOUT).await;
    assert_eq!(world.fetch("new").await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn a_refresh_drops_withdrawn_keys_but_keeps_them_while_it_fails() {
    let world = World::new().await;
    world.provider.lock().ids = None;
    sleep(REFRESH + LATENCY * 2).await;
    assert_eq!((world.fetches(), world.knows("old")), (1, true));
    assert_eq!(world.fetch("new").await, Err("down".to_owned()));
    world.publish("new");
    sleep(REFRESH / 5).await;
    assert_eq!((world.knows("old"), world.knows("new")), (false, true));
}
