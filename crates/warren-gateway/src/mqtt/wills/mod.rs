//! Stores and publishes MQTT will messages. [`warren_mqtt::stored::will`] describes their records.
//!
//! Before a client receives its CONNACK, the will of its previous connection is published or cancelled. The
//! previous connection does this if its node is reachable. Otherwise [`Store::resolve_previous`] does. A
//! paused or partitioned node may publish the same will later, but queues and the retained store drop that
//! duplicate by its publish id.
//!
//! A node that leases a will may fail before it publishes it. The will's own node therefore remains responsible
//! until the log has an end record. If that node is lost too, [`Store::sweep`] publishes the will after the lease
//! has expired.

mod log;
mod reader;
#[cfg(test)]
mod tests;
pub(super) mod timers;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};
use warren_broker::{Broker, InjectedBug, Journals, is_bug_injected};
use warren_mqtt::Reason;
use warren_mqtt::stored::names;
use warren_mqtt::stored::retained::Limits;
use warren_mqtt::stored::will::StoredWill;
use warren_mqtt::topic::Sparkplug;
use warren_types::{AmqpError, QueueSpec, ReplyCode};

use self::log::WillLogs;
pub(super) use self::reader::Successor;
use super::retained::RetainedStore;
use crate::driver::wall_clock;

/// How long a connecting client waits for the queues to confirm its previous will. Even after a timeout, the
/// will is ordered before the client's publishes.
const CONFIRM_WAIT: Duration = Duration::from_secs(5);
/// The retry delay for a will that another node has leased, or that could not be published.
const RETRY_DELAY: Duration = Duration::from_millis(100);

type StoresByVhost = HashMap<Arc<str>, Arc<Store>>;

/// The stores of all virtual hosts.
#[derive(Debug)]
pub(super) struct Stores {
    sparkplug: Sparkplug,
    limits: Limits,
    /// The number of a period of service, and the stores that were opened in it. Their tasks end with the period.
    open: Mutex<(u64, StoresByVhost)>,
}

impl Stores {
    pub(super) fn new(sparkplug: Sparkplug, limits: Limits) -> Self {
        Self { sparkplug, limits, open: Mutex::default() }
    }

    pub(super) fn for_vhost(&self, broker: &Arc<Broker>, vhost: &str) -> Arc<Store> {
        let (opened_in, open) = &mut *self.open.lock();
        let period = broker.serving_period().number();
        if std::mem::replace(opened_in, period) != period {
            open.clear();
        }
        let store = open.entry(Arc::from(vhost)).or_insert_with(|| {
            let journals = Journals::new(broker, vhost);
            let retained = RetainedStore::spawn(journals.clone(), self.sparkplug, self.limits);
            Arc::new(Store {
                logs: WillLogs::spawn(journals.clone()),
                retained,
                journals,
                changes: Arc::default(),
            })
        });
        Arc::clone(store)
    }
}

/// The MQTT state of one virtual host that is shared between connections.
#[derive(Debug)]
pub(super) struct Store {
    pub(super) journals: Journals,
    pub(super) retained: RetainedStore,
    pub(super) changes: Arc<super::changes::PendingChanges>,
    logs: WillLogs,
}

impl Store {
    /// Stores the will of a new connection, if its user may publish it. `on_taken` is notified if another
    /// node leases, publishes or cancels the will.
    pub(super) async fn store_will(
        &self,
        number: u64,
        will: &StoredWill,
        on_taken: oneshot::Sender<()>,
    ) -> Result<(), AmqpError> {
        if !self.is_authorized(will) {
            return Ok(());
        }
        match self.logs.add(number, will.record(number), on_taken).await {
            Err(error) if is_transient(&error) => Err(error),
            // A virtual host that is at its queue limit cannot create a will log. This node still publishes
            // the will.
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Handles the will of a closed connection. The will is published after `delay_s` seconds, or discarded
    /// if that is `None`.
    pub(super) async fn end_will(self: &Arc<Self>, number: u64, will: StoredWill, delay_s: Option<u32>) {
        let Some(delay_s) = delay_s else { return self.logs.remove(number).await };
        let due = timers::deadline_after(Duration::from_secs(delay_s.into()));
        if self.publish_own(number, &will, due).await {
            return;
        }
        // The will stays in the log, where the next primary finds it. This node continues if it serves again first.
        let store = Arc::clone(self);
        self.journals.broker().spawn_serving(async move {
            loop {
                store.journals.broker().wait_until_serving().await;
                if store.publish_own(number, &will, due).await {
                    return;
                }
            }
        });
    }

    /// Publishes or delays a will in this node's log, and removes it from the log. Returns false if that has failed
    /// and the node no longer serves clients.
    async fn publish_own(&self, number: u64, will: &StoredWill, due: u64) -> bool {
        // If this node was unreachable, the client may have reconnected elsewhere and taken the will.
        while self.logs.is_own(number, will).await && self.publish_at(will, due, Some(number)).await.is_err()
        {
            if !self.journals.broker().is_admitting_clients() {
                return false;
            }
            sleep(RETRY_DELAY).await;
        }
        self.logs.remove(number).await;
        true
    }

    fn is_authorized(&self, will: &StoredWill) -> bool {
        self.journals.authorize(&will.user, &will.client_id, &will.message).is_ok()
    }

    /// Publishes a will, or moves it to a timer if it is not due yet. `own` is its number in this node's log.
    async fn publish_at(&self, will: &StoredWill, due: u64, own: Option<u64>) -> Result<(), AmqpError> {
        if due > wall_clock().0 && self.is_authorized(will) && !is_bug_injected(InjectedBug::SkipWillDelay) {
            match self.delay_will(will, due, own).await {
                // A primary that is yielding refuses to create the timer, which must not cut the delay short.
                Err(error) if !is_transient(&error) && self.journals.broker().is_admitting_clients() => {
                    warn!(
                        client = will.client_id,
                        error = error.text,
                        "failed to delay will; publishing it now"
                    );
                }
                result => return result,
            }
        }
        self.publish(will).await
    }

    /// Publishes a will with its user's current permissions. The caller must retry after an error.
    async fn publish(&self, will: &StoredWill) -> Result<(), AmqpError> {
        self.retain(will).await?;
        self.route(will).await
    }

    async fn retain(&self, will: &StoredWill) -> Result<(), AmqpError> {
        if !will.is_retained() || !self.is_authorized(will) {
            return Ok(());
        }
        match self.retained.put(vec![will.message_at(wall_clock())]).await.pop() {
            Some(Err(failure)) if failure.reason == Reason::ServerUnavailable => {
                Err(AmqpError::new(ReplyCode::InternalError, failure.text))
            }
            Some(_) | None => Ok(()),
        }
    }

    async fn route(&self, will: &StoredWill) -> Result<(), AmqpError> {
        match self.journals.publish_as(&will.user, &will.client_id, will.message_at(wall_clock())).await {
            Err(error) if is_transient(&error) => return Err(error),
            Err(error) => info!(client = will.client_id, error = error.text, "failed to publish will"),
            Ok(_) => {}
        }
        Ok(())
    }

    /// Publishes or cancels the wills left by a client's earlier connections, including a delayed will.
    /// `cleared` lists the nodes that have already closed those connections. `may_end` authorizes each will first. The
    /// catalogue must be current. Returns true if a delayed will was cancelled.
    pub(super) async fn resolve_previous<F: Future<Output = Result<(), AmqpError>>>(
        self: &Arc<Self>,
        successor: &Successor,
        clean_start: bool,
        cleared: &[u64],
        may_end: impl Fn(&StoredWill) -> F,
    ) -> Result<bool, AmqpError> {
        let (broker, mut was_cancelled, mut has_lost_logs) = (self.journals.broker(), false, false);
        for log in self.journals.with_prefix(names::WILL_LOG) {
            let Some(writer @ (node, incarnation)) = names::will_log_writer(&log.name) else { continue };
            if is_running(broker, (node, incarnation), &log) && cleared.contains(&node)
                || is_bug_injected(InjectedBug::SkipLostWills)
            {
                continue;
            }
            has_lost_logs = true;
            let except = successor.own_will.filter(|_| writer == broker.start());
            loop {
                let taken = self.logs.take(&log, Some(successor.clone()), except).await?;
                for (number, will) in taken.wills {
                    // After a refusal, the lease expires and the sweep publishes the will.
                    may_end(&will).await?;
                    if will.delay_s > 0 && !clean_start {
                        successor.check_not_aborted()?;
                        was_cancelled = true;
                        self.logs.end(&log, number).await?;
                    } else {
                        self.publish_before_connack(&log, number, will).await?;
                    }
                }
                if !taken.has_more {
                    break;
                }
                successor.check_not_aborted()?;
                sleep(RETRY_DELAY).await;
            }
        }
        if has_lost_logs {
            // The previous lease holder may have moved the will to a timer in the meantime.
            self.journals.refresh().await?;
        }
        if let Some(will) = self.delayed_will(&successor.client_id).await? {
            may_end(&will).await?;
        }
        successor.check_not_aborted()?;
        Ok(self.resolve_timers(&successor.client_id, clean_start).await? || was_cancelled)
    }

    /// Publishes a leased will and marks it as published. A subscriber's queue that is slow to confirm does
    /// not block the login.
    async fn publish_before_connack(
        self: &Arc<Self>,
        log: &Arc<QueueSpec>,
        number: u64,
        will: StoredWill,
    ) -> Result<(), AmqpError> {
        self.retain(&will).await?;
        let (store, log) = (Arc::clone(self), Arc::clone(log));
        let finish = self.journals.broker().spawn_serving(async move {
            store.route(&will).await?;
            store.logs.end(&log, number).await
        });
        let Some(finish) = finish else { return Ok(()) };
        timeout(CONFIRM_WAIT, finish).await.ok().and_then(Result::ok).unwrap_or(Ok(()))
    }

    /// Publishes the wills in the log of a node that has been lost for `lost_for`, and deletes the log.
    async fn sweep(&self, log: &Arc<QueueSpec>, lost_for: Duration) -> Result<(), AmqpError> {
        info!(vhost = %log.vhost, log = %log.name, "publishing the wills of a failed node's clients");
        loop {
            // The node may have returned in the meantime.
            self.journals.refresh().await?;
            if names::will_log_writer(&log.name)
                .is_some_and(|writer| !is_lost(self.journals.broker(), writer, log))
            {
                return Ok(());
            }
            let taken = self.logs.take(log, None, None).await?;
            if taken.wills.is_empty() {
                if !taken.has_more {
                    return self.journals.delete(log).await;
                }
                sleep(RETRY_DELAY).await;
            }
            let publish = |(number, will): (u64, StoredWill)| async move {
                let delay = Duration::from_secs(will.delay_s.into()).saturating_sub(lost_for);
                self.publish_at(&will, timers::deadline_after(delay), None).await?;
                self.logs.end(log, number).await
            };
            futures_util::future::try_join_all(taken.wills.into_iter().map(publish)).await?;
        }
    }
}

/// Returns whether the node and incarnation that created a will log or a timer may still have its clients. A node
/// that has stopped and resumed serving later has lost them, but only that node knows it.
fn is_running(broker: &Broker, creator: (u64, u64), queue: &QueueSpec) -> bool {
    let is_inherited = creator == broker.start() && broker.serving_period().has_inherited(queue.id);
    !is_inherited && broker.runs(creator.0, creator.1)
}

/// Returns whether the node that created a will log or a timer has lost its clients. A peer that this node cannot reach may be neither running nor lost.
fn is_lost(broker: &Broker, creator: (u64, u64), queue: &QueueSpec) -> bool {
    !is_running(broker, creator, queue)
        && (creator == broker.start() || broker.has_incarnation_ended(creator.0, creator.1))
}

/// Whether the error means that the cluster did not respond, in which case a retry may succeed.
fn is_transient(error: &AmqpError) -> bool {
    error.code == ReplyCode::InternalError
}
