//! Shares a bounded number of connections between logins and checks, and fails over between servers.
//!
//! A bind without a response is never repeated, because each attempt may count towards an account lockout. The pool
//! therefore finds a responsive server before it sends a password.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use ldap3::LdapResult;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};

use super::connection::{Connection, Credentials, describe, is_busy};
use super::directory::{BIND_REFUSALS, Directory, Entry, Failure, Search};
use super::stored_login::StoredLogin;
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
    /// Unused connections to the preferred server, least recently used first.
    idle: Vec<Idle>,
    /// The slots of each user that has a session.
    users: HashMap<String, Arc<Semaphore>>,
}

/// An unused connection, which is still bound as its last user.
struct Idle {
    connection: Connection,
    /// The login whose background checks use this connection. Other sessions take it only if the pool is full.
    owner: Weak<StoredLogin>,
}

impl Idle {
    fn is_reserved(&self) -> bool {
        self.owner.strong_count() > 0
    }
}

impl State {
    fn reserved_for(&self, owner: &Weak<StoredLogin>) -> Option<usize> {
        self.idle.iter().position(|idle| idle.owner.ptr_eq(owner) && idle.connection.is_reusable())
    }
}

impl Pool {
    pub(super) fn new(servers: Vec<Server>, limits: Limits) -> Self {
        Self { servers, slots: Semaphore::new(limits.size), limits, state: Mutex::default() }
    }

    pub(super) fn timeout(&self) -> Duration {
        self.limits.timeout
    }

    /// Starts the clock for one login or check. The session takes a connection when it first needs one.
    pub(super) fn session<'a>(&'a self, user: &'a str) -> Session<'a> {
        let deadline = Instant::now() + self.limits.timeout;
        Session {
            pool: self,
            user,
            deadline,
            slots: None,
            connection: None,
            next_bind: None,
            owner: Weak::new(),
        }
    }

    /// Returns the preferred server's index, and a connection to it that may be rebound. The caller holds a slot.
    fn take_idle(&self) -> (usize, Option<Connection>) {
        let mut state = self.state.lock();
        state.idle.retain(|idle| idle.connection.is_reusable());
        let is_full = state.idle.len() > self.slots.available_permits();
        let position = state.idle.iter().rposition(|idle| !idle.is_reserved()).or(is_full.then_some(0));
        (state.preferred, position.map(|position| state.idle.remove(position).connection))
    }

    /// Returns the first connection that responds, and its server's index. It tries an idle connection and then each
    /// server. An attempt starts when an earlier one fails or is slow, and the slow one continues.
    async fn connect(&self, deadline: Instant) -> Result<(Connection, usize), String> {
        let ((first, idle), count) = (self.take_idle(), self.servers.len());
        let mut candidates = Vec::from_iter(idle.map(|connection| (first, Some(connection))));
        candidates.extend((first..count).chain(0..first).map(|index| (index, None)));
        // All attempts start within the first half of the timeout, which leaves the rest for the bind.
        let delay = self.limits.timeout / u32::try_from(2 * count + 2).unwrap_or(u32::MAX);
        let (mut candidates, mut attempts) = (candidates.into_iter(), FuturesUnordered::new());
        let mut errors = Vec::new();
        while Instant::now() < deadline {
            if let Some((index, idle)) = candidates.next() {
                attempts.push(self.attempt(index, idle));
            }
            match timeout_at(deadline.min(Instant::now() + delay), attempts.next()).await {
                Ok(Some(Ok((connection, index)))) => {
                    self.switch(first, index);
                    return Ok((connection, index));
                }
                Ok(Some(Err(error))) => errors.push(error),
                Ok(None) => return Err(errors.join("; ")),
                Err(_) => {}
            }
        }
        errors.push(self.timed_out("waiting for a response"));
        Err(errors.join("; "))
    }

    async fn attempt(&self, index: usize, idle: Option<Connection>) -> Result<(Connection, usize), String> {
        let server = self.servers.get(index).ok_or("no server is configured")?;
        let has_alternative = idle.is_some() || self.servers.len() > 1;
        let mut connection = match idle {
            Some(connection) => connection,
            None => Connection::open(server, self.limits.idle_timeout.max(self.limits.timeout))
                .await
                .map_err(|error| self.at_server(index, &error.to_string()))?,
        };
        if has_alternative {
            connection.probe().await.map_err(|error| self.at_server(index, &error))?;
        }
        Ok((connection, index))
    }

    fn fail_over(&self, failed: usize) {
        self.switch(failed, (failed + 1) % self.servers.len());
    }

    fn switch(&self, failed: usize, next: usize) {
        let mut state = self.state.lock();
        if state.preferred == failed && next != failed {
            state.preferred = next;
            state.idle.clear();
            let [failed, server] =
                [failed, next].map(|index| self.servers.get(index).map(|server| server.host.as_str()));
            tracing::warn!(server, failed, "switched LDAP servers");
        }
    }

    fn at_server(&self, index: usize, error: &str) -> String {
        self.servers.get(index).map_or_else(
            || error.to_owned(),
            |server| format!("{} port {}: {error}", server.host, server.port),
        )
    }

    fn timed_out(&self, activity: &str) -> String {
        format!("timed out {activity} (auth_ldap.timeout is {} ms)", self.limits.timeout.as_millis())
    }
}

/// The account that runs a session's searches.
#[derive(Clone, Copy)]
pub(super) enum Searcher<'a> {
    /// A service account, or the anonymous one.
    Service(&'a Credentials),
    /// The user, after a new bind that verifies the account.
    User(&'a Arc<StoredLogin>),
    /// The user, without a new bind if a connection is still bound as the user.
    BoundUser(&'a Arc<StoredLogin>),
}

/// The exclusive use of at most one connection. Every method returns by the deadline and is cancel safe.
pub(super) struct Session<'a> {
    pool: &'a Pool,
    user: &'a str,
    deadline: Instant,
    slots: Option<(OwnedSemaphorePermit, SemaphorePermit<'a>)>,
    /// A connection that this session has bound, and its server's index.
    connection: Option<(Connection, usize)>,
    next_bind: Option<Searcher<'a>>,
    /// The stored login that the connection is bound as, if any.
    owner: Weak<StoredLogin>,
}

impl<'a> Session<'a> {
    /// Makes the following searches run as this account. The bind is postponed until the first of them.
    pub(super) fn search_as(&mut self, searcher: Searcher<'a>) {
        self.next_bind = Some(searcher);
    }

    /// Returns whether a search has run with a stored login.
    pub(super) fn is_bound_as_user(&self) -> bool {
        self.owner.strong_count() > 0
    }

    /// Binds, and returns the server's answer.
    pub(super) async fn bind(&mut self, credentials: &Credentials) -> Result<LdapResult, Failure> {
        self.next_bind = None;
        let result = if let Some((connection, _)) = &mut self.connection {
            let result = timeout_at(self.deadline, connection.bind(credentials)).await;
            result.unwrap_or_else(|_| Err(self.pool.timed_out("waiting for a response")))
        } else {
            self.reserve().await?;
            self.connect_and_bind(credentials).await
        };
        result.map_err(|reason| Failure::Unavailable(format!("LDAP bind failed: {reason}")))
    }

    async fn reserve(&mut self) -> Result<(), Failure> {
        let pool = self.pool;
        if self.slots.is_none() {
            let share = || Arc::new(Semaphore::new(pool.limits.size.div_ceil(USER_SHARE)));
            let own = pool.state.lock().users.entry(self.user.to_owned()).or_insert_with(share).clone();
            let acquire =
                async move { Some((own.acquire_owned().await.ok()?, pool.slots.acquire().await.ok()?)) };
            let slots = timeout_at(self.deadline, acquire).await.ok().flatten();
            self.slots =
                Some(slots.ok_or_else(|| {
                    Failure::Unavailable(pool.timed_out("waiting for a free LDAP connection"))
                })?);
        }
        Ok(())
    }

    async fn connect_and_bind(&mut self, credentials: &Credentials) -> Result<LdapResult, String> {
        let (pool, mut errors) = (self.pool, Vec::new());
        while errors.len() < pool.servers.len() {
            let (mut connection, index) = pool.connect(self.deadline).await?;
            let result = timeout_at(self.deadline, connection.bind(credentials)).await;
            match result.unwrap_or_else(|_| Err(pool.timed_out("waiting for a response"))) {
                // This server has not checked the password, so the next one may receive it.
                Ok(result) if is_busy(&result) => {
                    pool.fail_over(index);
                    errors.push(pool.at_server(index, &describe(&result)));
                }
                Ok(result) => {
                    self.connection = Some((connection, index));
                    return Ok(result);
                }
                Err(error) => {
                    pool.fail_over(index);
                    return Err(pool.at_server(index, &error));
                }
            }
        }
        Err(errors.join("; "))
    }

    async fn bind_as(&mut self, searcher: Searcher<'a>) -> Result<(), Failure> {
        let login = match searcher {
            Searcher::Service(account) => return require_success(account, &self.bind(account).await?),
            Searcher::User(login) => login,
            Searcher::BoundUser(login) => {
                self.reserve().await?;
                let mut state = self.pool.state.lock();
                let position = state.reserved_for(&Arc::downgrade(login));
                self.connection =
                    position.map(|position| (state.idle.remove(position).connection, state.preferred));
                login
            }
        };
        if self.connection.is_none() {
            // Every session takes its slots before the login's lock, so that none can deadlock.
            self.reserve().await?;
            let result = login.rebind(self.deadline, self.bind(&login.credentials)).await?;
            require_success(&login.credentials, &result)?;
        }
        self.owner = Arc::downgrade(login);
        Ok(())
    }
}

fn require_success(credentials: &Credentials, result: &LdapResult) -> Result<(), Failure> {
    let reason = || format!("LDAP bind as {:?} failed: {}", credentials.name, describe(result));
    match result.rc {
        0 => Ok(()),
        code if BIND_REFUSALS.contains(&code) => Err(Failure::BindRefused(reason())),
        _ => Err(Failure::Unavailable(reason())),
    }
}

#[async_trait]
impl Directory for Session<'_> {
    async fn search(&mut self, search: Search<'_>) -> Result<Vec<Entry>, Failure> {
        if let Some(searcher) = self.next_bind.take() {
            self.bind_as(searcher).await?;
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
                    let owner = if state.reserved_for(&self.owner).is_none() {
                        self.owner.clone()
                    } else {
                        Weak::new()
                    };
                    state.idle.push(Idle { connection, owner });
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
