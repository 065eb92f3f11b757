//! Shares a bounded number of connections between logins and checks, and fails over between servers.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ldap3::LdapResult;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};

use super::connection::{Connection, Credentials, describe};
use super::directory::{BIND_REFUSALS, Directory, Entry, Failure, Search};
use super::transport::Server;

/// One user name can occupy this fraction of the pool, so that its hung requests leave room for other users.
const USER_SHARE: usize = 4;

pub(super) struct Limits {
    /// The maximum number of connections.
    pub(super) size: usize,
    /// The time limit of a whole login or check.
    pub(super) timeout: Duration,
    /// How long an unused connection stays open. Zero disables reuse.
    pub(super) idle_timeout: Duration,
}

pub(super) struct Pool {
    servers: Vec<Server>,
    limits: Limits,
    slots: Semaphore,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The index of the server that is tried first. It changes only when that server fails.
    preferred: usize,
    /// Unused connections to the preferred server. Each is still bound as its last user.
    idle: Vec<Connection>,
    /// The slots of each user that has a session.
    users: HashMap<String, Arc<Semaphore>>,
}

impl Pool {
    pub(super) fn new(servers: Vec<Server>, limits: Limits) -> Self {
        Self { servers, slots: Semaphore::new(limits.size), limits, state: Mutex::default() }
    }

    /// Starts the clock for one login or check. The session takes a connection when it first needs one.
    pub(super) fn session<'a>(&'a self, user: &'a str) -> Session<'a> {
        let deadline = Instant::now() + self.limits.timeout;
        Session { pool: self, user, deadline, slots: None, connection: None, next_bind: None }
    }

    fn fail_over(&self, failed: usize) {
        let mut state = self.state.lock();
        if state.preferred == failed {
            state.preferred = (failed + 1) % self.servers.len();
            state.idle.clear();
        }
    }

    fn timed_out(&self, activity: &str) -> String {
        format!("timed out {activity} (auth_ldap.timeout is {} ms)", self.limits.timeout.as_millis())
    }
}

/// The exclusive use of at most one connection. Every method returns by the deadline and is cancel safe.
pub(super) struct Session<'a> {
    pool: &'a Pool,
    user: &'a str,
    deadline: Instant,
    slots: Option<(OwnedSemaphorePermit, SemaphorePermit<'a>)>,
    /// A connection that this session has bound, and its server's index.
    connection: Option<(Connection, usize)>,
    next_bind: Option<&'a Credentials>,
}

impl<'a> Session<'a> {
    /// Makes the following searches run with these credentials. The bind is postponed until the first of them.
    pub(super) fn search_as(&mut self, credentials: &'a Credentials) {
        self.next_bind = Some(credentials);
    }

    /// Binds, and returns the server's answer.
    pub(super) async fn bind(&mut self, credentials: &Credentials) -> Result<LdapResult, Failure> {
        self.next_bind = None;
        let result = if let Some((connection, _)) = &mut self.connection {
            let result = timeout_at(self.deadline, connection.bind(credentials)).await;
            result.unwrap_or_else(|_| Err(self.pool.timed_out("waiting for a response")))
        } else {
            match timeout_at(self.deadline, self.reserve()).await {
                Ok(Some(())) => self.connect_and_bind(credentials).await,
                Ok(None) | Err(_) => Err(self.pool.timed_out("waiting for a free connection")),
            }
        };
        result.map_err(|reason| Failure::Unavailable(format!("LDAP bind failed: {reason}")))
    }

    async fn reserve(&mut self) -> Option<()> {
        let share = || Arc::new(Semaphore::new(self.pool.limits.size.div_ceil(USER_SHARE)));
        let own = self.pool.state.lock().users.entry(self.user.to_owned()).or_insert_with(share).clone();
        self.slots = Some((own.acquire_owned().await.ok()?, self.pool.slots.acquire().await.ok()?));
        Some(())
    }

    /// Tries an idle connection, and then each server. The attempts share the remaining time equally, so a
    /// server that hangs leaves time for the next one.
    async fn connect_and_bind(&mut self, credentials: &Credentials) -> Result<LdapResult, String> {
        let (pool, deadline) = (self.pool, self.deadline);
        let share = |attempts: usize| {
            let now = Instant::now();
            now + deadline.saturating_duration_since(now) / u32::try_from(attempts).unwrap_or(u32::MAX)
        };
        let (first, idle) = {
            let mut state = pool.state.lock();
            state.idle.retain(Connection::is_reusable);
            (state.preferred, state.idle.pop())
        };
        let count = pool.servers.len();
        if let Some(mut connection) = idle {
            if let Ok(Ok(result)) = timeout_at(share(count + 1), connection.bind(credentials)).await {
                self.connection = Some((connection, first));
                return Ok(result);
            }
            // A firewall or a restart that broke this connection has probably broken the others too.
            pool.state.lock().idle.clear();
        }
        let mut errors = Vec::new();
        for (index, server) in pool.servers.iter().enumerate().cycle().skip(first).take(count) {
            let attempt = async {
                let idle = pool.limits.idle_timeout.max(pool.limits.timeout);
                let mut connection =
                    Connection::open(server, idle).await.map_err(|error| error.to_string())?;
                connection.bind(credentials).await.map(|result| (connection, result))
            };
            let outcome = timeout_at(share(count - errors.len()), Box::pin(attempt)).await;
            match outcome.unwrap_or_else(|_| Err(pool.timed_out("waiting for a response"))) {
                Ok((connection, result)) => {
                    if !errors.is_empty() {
                        tracing::warn!(
                            server = server.host,
                            failed = errors.join("; "),
                            "switched LDAP servers"
                        );
                    }
                    self.connection = Some((connection, index));
                    return Ok(result);
                }
                Err(error) => errors.push(format!("{} port {}: {error}", server.host, server.port)),
            }
            pool.fail_over(index);
        }
        Err(errors.join("; "))
    }
}

#[async_trait]
impl Directory for Session<'_> {
    async fn search(&mut self, search: Search<'_>) -> Result<Vec<Entry>, Failure> {
        if let Some(credentials) = self.next_bind {
            let result = self.bind(credentials).await?;
            if result.rc != 0 {
                let reason = format!("LDAP bind as {:?} failed: {}", credentials.name, describe(&result));
                let is_refused = BIND_REFUSALS.contains(&result.rc);
                return Err(if is_refused {
                    Failure::BindRefused(reason)
                } else {
                    Failure::Unavailable(reason)
                });
            }
        }
        let Some((connection, _)) = &mut self.connection else {
            return Err(Failure::Unavailable("LDAP search failed: not connected".into()));
        };
        let result = timeout_at(self.deadline, connection.search(&search))
            .await
            .unwrap_or_else(|_| Err(Failure::Unavailable(self.pool.timed_out("waiting for an LDAP search"))));
        let entries = result.as_ref().map(Vec::len);
        tracing::debug!(base = ?search.base, filter = ?search.filter, ?entries, "searched the LDAP directory");
        result
    }
}

impl Drop for Session<'_> {
    fn drop(&mut self) {
        let pool = self.pool;
        if let Some((connection, server)) = self.connection.take() {
            if connection.is_reusable() {
                let mut state = pool.state.lock();
                if state.preferred == server && !pool.limits.idle_timeout.is_zero() {
                    state.idle.push(connection);
                }
            } else if connection.is_closed() || Instant::now() >= self.deadline {
                pool.fail_over(server);
            }
        }
        self.slots = None;
        let mut state = pool.state.lock();
        if state.users.get(self.user).is_some_and(|slots| Arc::strong_count(slots) == 1) {
            state.users.remove(self.user);
        }
    }
}
