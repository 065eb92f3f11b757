//! Timers that survive the loss of their node. Each timer is a queue whose arguments hold its due time.
//! Deleting the queue cancels the timer.
//!
//! `mqtt-will-ID` holds a delayed will. `mqtt-expiry-ID` ends a session whose expiry interval no longer
//! matches the `x-expires` of its queues, which cannot be changed. Until it fires, that timer keeps the
//! session's queues from expiring. While the client is connected, the timer names the client's node instead of a
//! due time, and starts when that node is lost.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};
use warren_broker::client::{Authorizer, Need};
use warren_broker::{Broker, Journals};
use warren_mqtt::stored::names;
use warren_mqtt::stored::will::StoredWill;
use warren_types::table::integer;
use warren_types::{AmqpError, QueueId, QueueSpec, ReplyCode};

use super::reader::Reader;
use super::{RETRY_DELAY, Store, Stores, is_lost, is_running};
use crate::driver::wall_clock;

/// The arguments of a timer queue: its due time in Unix milliseconds, and the interval for renewing the
/// session's queues.
const DUE_ARGUMENT: &str = "x-mqtt-due";
const RENEW_INTERVAL_ARGUMENT: &str = "x-mqtt-renew-interval";
/// The arguments of an expiry timer whose client is connected: the client's node and its incarnation, and the
/// session expiry interval in milliseconds.
const NODE: &str = "x-mqtt-node";
const INCARNATION: &str = "x-mqtt-incarnation";
const INTERVAL: &str = "x-mqtt-interval";
/// The due time of a timer that has not started or never fires.
const NEVER: u64 = i64::MAX.cast_unsigned();
const TICK: Duration = Duration::from_millis(250);
/// The extra delay before nodes other than the queue's leader act on a timer. They are a fallback in case the
/// leader fails to act.
const FOLLOWER_DELAY_MS: u64 = 15_000;
/// How long a node must be unreachable before its clients count as lost.
const LOST_AFTER_MS: u64 = 15_000;
/// The delay before a failed timer job is retried.
const RETRY_MS: u64 = 3000;
/// The interval between the checks of a delayed will at a backend's server.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
const JOBS_MAX: usize = 256;

fn argument(queue: &QueueSpec, name: &str) -> Option<u64> {
    queue.arguments.inner().get(name).and_then(integer).map(i64::cast_unsigned)
}

/// Returns how often a session's queues must be renewed, if they would expire before the session does.
fn renew_ms(after_s: Option<u32>, shortest_ms: Option<u64>) -> Option<u64> {
    shortest_ms.filter(|ms| after_s.is_none_or(|s| u64::from(s) * 1000 > *ms)).map(|ms| ms / 4)
}

/// Returns the current time plus `delay`, in Unix milliseconds.
pub(super) fn deadline_after(delay: Duration) -> u64 {
    wall_clock().0.saturating_add(u64::try_from(delay.as_millis()).unwrap_or_default())
}

impl Store {
    async fn set_timer(&self, name: &str, due: u64, renew_ms: Option<u64>) -> Result<(), AmqpError> {
        self.clear_timer(name).await?;
        self.journals
            .create_queue(name, &[(DUE_ARGUMENT, Some(due)), (RENEW_INTERVAL_ARGUMENT, renew_ms)])
            .await
    }

    /// Deletes a timer, if it exists.
    pub(in crate::mqtt) async fn clear_timer(&self, name: &str) -> Result<(), AmqpError> {
        let Ok(timer) = self.journals.find(name) else { return Ok(()) };
        self.journals.delete(&timer).await
    }

    /// Moves a will to a timer. `own` is its number in this node's log.
    pub(super) async fn delay_will(
        &self,
        will: &StoredWill,
        mut due: u64,
        own: Option<u64>,
    ) -> Result<(), AmqpError> {
        let name = format!("{}{}", names::DELAYED_WILL, will.client_id);
        loop {
            let started = Instant::now();
            self.set_timer(&name, due, None).await?;
            // A new connection first takes the will from the log and then cancels the timer. Either it sees
            // this timer, or this check sees that the will was taken. An empty timer publishes nothing.
            if let Some(number) = own
                && !self.logs.is_own(number, will).await
            {
                return Ok(());
            }
            let is_stored = match self.journals.append(&name, vec![will.record(0)]).await {
                Err(error) if error.code == ReplyCode::NotFound => false,
                result => result?,
            };
            if wall_clock().0 < due {
                if is_stored && self.journals.find(&name).is_ok() {
                    return Ok(());
                }
                sleep(RETRY_DELAY).await;
            } else {
                // The timer may have fired while it was empty, so create a new one with a later due time.
                due = deadline_after(2 * started.elapsed() + RETRY_DELAY);
            }
        }
    }

    /// Cancels a client's delayed will if a backend's server revokes `publish` during the delay. Only this node has
    /// the client's login, so the node that fires the timer cannot check it.
    pub(in crate::mqtt) fn watch_delayed_will(
        self: &Arc<Self>,
        client_id: &str,
        authorizer: Authorizer,
        publish: Need,
    ) {
        let Ok(timer) = self.journals.find(&format!("{}{client_id}", names::DELAYED_WILL)) else { return };
        let store = Arc::clone(self);
        self.journals.broker().spawn_serving(async move {
            while store.journals.find(&timer.name).is_ok_and(|found| found.id == timer.id) {
                let needs = vec![((), Need::Vhost), ((), publish.clone())];
                let revoked = Box::pin(authorizer.find_revoked(needs)).await.pop();
                if let Some(((), error)) = revoked {
                    info!(queue = %timer.name, error = error.text, "cancelling a will whose permission was revoked");
                    if let Err(error) = store.finish_timer(&timer, false).await {
                        warn!(queue = %timer.name, error = error.text, "failed to cancel will; retrying");
                    }
                }
                sleep(RECHECK_INTERVAL).await;
            }
        });
    }

    /// Schedules a session to expire after `after_s` seconds, or never if that is `None`. `shortest_ms` is
    /// the shortest `x-expires` of the session's queues.
    pub(in crate::mqtt) async fn schedule_expiry(
        &self,
        client_id: &str,
        after_s: Option<u32>,
        shortest_ms: Option<u64>,
    ) -> Result<(), AmqpError> {
        let due = after_s.map_or(NEVER, |s| deadline_after(Duration::from_secs(s.into())));
        self.set_timer(&format!("{}{client_id}", names::EXPIRY), due, renew_ms(after_s, shortest_ms)).await
    }

    /// Like [`Self::schedule_expiry`], but the interval starts when this node is lost.
    pub(in crate::mqtt) async fn schedule_expiry_on_node_loss(
        &self,
        client_id: &str,
        after_s: Option<u32>,
        shortest_ms: Option<u64>,
    ) -> Result<(), AmqpError> {
        let (name, (node, incarnation)) =
            (format!("{}{client_id}", names::EXPIRY), self.journals.broker().start());
        let arguments = [
            (DUE_ARGUMENT, Some(NEVER)),
            (RENEW_INTERVAL_ARGUMENT, renew_ms(after_s, shortest_ms)),
            (NODE, Some(node)),
            (INCARNATION, Some(incarnation)),
            (INTERVAL, after_s.map(|s| u64::from(s) * 1000)),
        ];
        self.clear_timer(&name).await?;
        self.journals.create_queue(&name, &arguments).await
    }

    /// Returns a client's will whose delay has not elapsed.
    pub(super) async fn delayed_will(&self, client_id: &str) -> Result<Option<StoredWill>, AmqpError> {
        let timer = self.journals.find(&format!("{}{client_id}", names::DELAYED_WILL)).ok();
        let is_pending =
            |timer: &Arc<QueueSpec>| argument(timer, DUE_ARGUMENT).is_some_and(|due| due > wall_clock().0);
        let Some(timer) = timer.filter(is_pending) else { return Ok(None) };
        let mut reader = Reader::new(&self.journals, &timer);
        reader.sync(Vec::new()).await?;
        Ok(reader.state.get(0).cloned())
    }

    /// Fires or cancels the timers of a client that has reconnected. Returns true if a delayed will was
    /// cancelled.
    pub(super) async fn resolve_timers(&self, client_id: &str, clean_start: bool) -> Result<bool, AmqpError> {
        let mut was_cancelled = false;
        for prefix in [names::DELAYED_WILL, names::EXPIRY] {
            let Ok(timer) = self.journals.find(&format!("{prefix}{client_id}")) else { continue };
            let Some(due) = argument(&timer, DUE_ARGUMENT) else {
                // An older release created this queue. It would dead-letter a lease record into the will's
                // topic.
                self.journals.delete(&timer).await?;
                continue;
            };
            // A clean start ends the session, which makes its will due.
            let fires = due <= wall_clock().0 || clean_start && prefix == names::DELAYED_WILL;
            // A session with an interval of 0 has ended with its previous connection.
            let fires = fires || argument(&timer, INTERVAL) == Some(0);
            while !self.finish_timer(&timer, fires).await? {
                sleep(RETRY_DELAY).await;
            }
            was_cancelled |= !fires && prefix == names::DELAYED_WILL;
        }
        Ok(was_cancelled)
    }

    /// Fires or cancels a timer, and deletes it. Returns false if another node holds the timer's lease.
    async fn finish_timer(&self, timer: &Arc<QueueSpec>, fires: bool) -> Result<bool, AmqpError> {
        let mut reader = Reader::new(&self.journals, timer);
        let token = reader.lease(&[0]).await?;
        if !reader.state.is_held_by(0, token) {
            return Ok(!reader.exists());
        }
        if let Some(will) = reader.state.get(0).filter(|_| fires) {
            self.publish(will).await?;
        }
        // If the session has a consumer, it was resumed on a node that runs an older release, and must be
        // kept.
        if let Some(client_id) = timer.name.strip_prefix(names::EXPIRY).filter(|_| fires)
            && self.renew_session(client_id).await? == 0
        {
            for name in names::session_queues(client_id) {
                if let Ok(queue) = self.journals.find(&name) {
                    self.journals.delete_if_unused(&queue).await?;
                }
            }
        }
        self.journals.delete(timer).await.map(|()| true)
    }

    /// Restarts the expiry timers of a session's queues, and returns their total number of consumers.
    async fn renew_session(&self, client_id: &str) -> Result<u32, AmqpError> {
        let names = names::session_queues(client_id);
        let renewed = join_all(names.iter().map(|name| self.journals.renew(name))).await;
        renewed
            .into_iter()
            .filter(|result| !matches!(result, Err(error) if error.code == ReplyCode::NotFound))
            .sum()
    }
}

enum Job {
    Fire,
    Renew,
    Sweep(Duration),
}

/// This node's scheduling state for a timer or a will log.
struct JobSchedule {
    since: Instant,
    not_before: u64,
    /// A handle that the running job holds a clone of. Its reference count shows whether a job is running.
    running: Arc<()>,
}

impl JobSchedule {
    fn next_job(
        &mut self,
        journals: &Journals,
        queue: &QueueSpec,
        now: u64,
        has_majority: bool,
    ) -> Option<Job> {
        let writer = names::will_log_writer(&queue.name);
        if writer.is_some_and(|writer| is_running(journals.broker(), writer, queue)) {
            self.since = Instant::now();
            return None;
        }
        let home = argument(queue, NODE).zip(argument(queue, INCARNATION));
        // While this node is partitioned, a peer's silence is not evidence of a failure.
        if home.is_some_and(|home| is_running(journals.broker(), home, queue)) || !has_majority {
            self.since = Instant::now();
        }
        if Arc::strong_count(&self.running) > 1 {
            return None;
        }
        let delay_ms = if journals.is_led_here(queue) { 0 } else { FOLLOWER_DELAY_MS };
        let has_lapsed = |ms: u64| {
            self.since.elapsed() >= Duration::from_millis(ms.max(LOST_AFTER_MS) + delay_ms)
                && writer.or(home).is_none_or(|creator| is_lost(journals.broker(), creator, queue))
        };
        let (job, pause_ms) = match argument(queue, DUE_ARGUMENT) {
            Some(_) if argument(queue, INTERVAL).is_some_and(has_lapsed) => (Job::Fire, RETRY_MS),
            Some(due) if now >= due.saturating_add(delay_ms) => (Job::Fire, RETRY_MS),
            Some(due) => (Job::Renew, argument(queue, RENEW_INTERVAL_ARGUMENT)?.min(due.saturating_sub(now))),
            // Other nodes do not look for wills in this node's log of an earlier period, so it is swept at once.
            None if writer == Some(journals.broker().start())
                || queue.name.starts_with(names::WILL_LOG) && has_lapsed(0) =>
            {
                (Job::Sweep(self.since.elapsed()), RETRY_MS)
            }
            None => return None,
        };
        (now >= self.not_before).then(|| {
            self.not_before = now + pause_ms;
            job
        })
    }
}

/// Fires timers and publishes the wills of lost nodes, until this node stops.
pub(in crate::mqtt) async fn run(stores: Arc<Stores>, broker: Arc<Broker>) {
    let (mut watched, jobs) = (HashMap::<QueueId, JobSchedule>::new(), Arc::new(Semaphore::new(JOBS_MAX)));
    while !broker.is_stopping() {
        broker.wait_until_serving().await;
        let (mut previous, has_majority) = (std::mem::take(&mut watched), broker.has_majority());
        for vhost in broker.vhosts() {
            let journals = Journals::new(&broker, &vhost);
            let prefixes = [names::DELAYED_WILL, names::EXPIRY, names::WILL_LOG];
            for queue in prefixes.into_iter().flat_map(|prefix| journals.with_prefix(prefix)) {
                let new = || JobSchedule { since: Instant::now(), not_before: 0, running: Arc::new(()) };
                let state = watched.entry(queue.id).or_insert(previous.remove(&queue.id).unwrap_or_else(new));
                let Some(job) = state.next_job(&journals, &queue, wall_clock().0, has_majority) else {
                    continue;
                };
                let (store, running, jobs) =
                    (stores.for_vhost(&broker, &vhost), Arc::clone(&state.running), Arc::clone(&jobs));
                broker.spawn_serving(async move {
                    let _held = (running, jobs.acquire().await);
                    let result = match job {
                        Job::Fire => store.finish_timer(&queue, true).await.map(drop),
                        Job::Sweep(lost_for) => store.sweep(&queue, lost_for).await,
                        Job::Renew => {
                            let client_id = queue.name.strip_prefix(names::EXPIRY).unwrap_or_default();
                            store.renew_session(client_id).await.map(drop)
                        }
                    };
                    if let Err(error) = result {
                        warn!(queue = %queue.name, error = error.text, "failed to process MQTT timer; retrying");
                    }
                });
            }
        }
        sleep(TICK).await;
    }
}
