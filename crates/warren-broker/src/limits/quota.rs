//! The virtual hosts that have `max-bytes` or `max-publish-rate`. This module adds the clock and the locks to
//! [`QuotaMachine`], and `context/quota_rounds.rs` runs the rounds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::debug;
use warren_api::calls::ConnectionInfo;
use warren_catalogue::quota::{QuotaMachine, ROUND, Ticket};
use warren_proto::catalogue::VhostLimits;
use warren_proto::operate::QuotaRound;
use warren_types::{NodeId, QueueId};

use crate::cluster::Cluster;
use crate::cluster::abandoned::AbandonedPublishes;
use crate::connections::registry::{ClientEvent, Clients};

/// A node's view of a virtual host that limits its publishers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaStatus {
    /// The virtual host.
    pub vhost: String,
    /// The value of `max-bytes`.
    pub max_bytes: Option<u64>,
    /// The bytes that count towards `max-bytes`, across the cluster.
    pub used_bytes: u64,
    /// The name and value of the limit that blocks the publishers, if there is one.
    pub blocking_limit: Option<(&'static str, u64)>,
    /// Whether publishers are using all of `max-publish-rate`.
    pub is_throttled: bool,
}

/// The publish limits of one virtual host, which its connections on this node share.
pub(crate) struct Quota {
    pub(crate) vhost: String,
    created: Instant,
    machine: Mutex<QuotaMachine>,
    /// The size of the histories that are not pinned. Every round sets it.
    pub(crate) history_bytes: watch::Sender<u64>,
    /// The parts of `history_bytes`, as each shard's leader has last reported them.
    history_by_shard: Mutex<BTreeMap<u32, u64>>,
    /// Separate from the node's, so that a blocked virtual host cannot delay or displace the publishes of others.
    pub(crate) abandoned: Arc<AbandonedPublishes>,
}

impl Quota {
    fn new(node: NodeId, vhost: String) -> Self {
        let machine = Mutex::new(QuotaMachine::new(node));
        Self {
            vhost,
            created: Instant::now(),
            machine,
            history_bytes: watch::Sender::new(0),
            history_by_shard: Mutex::default(),
            abandoned: Arc::default(),
        }
    }

    /// Records the histories of the shards that have reported in a round. A shard between two leaders keeps its size,
    /// or a replay would take that space for free, and displace its entries.
    pub(crate) fn record_histories(&self, reported: impl Iterator<Item = (u32, u64)>) {
        let mut by_shard = self.history_by_shard.lock();
        by_shard.extend(reported);
        self.history_bytes.send_replace(by_shard.values().copied().fold(0, u64::saturating_add));
    }

    /// Calls `step` with the state machine and the time.
    pub(crate) fn with<T>(&self, step: impl FnOnce(&mut QuotaMachine, Duration) -> T) -> T {
        let mut machine = self.machine.lock();
        step(&mut machine, self.created.elapsed())
    }

    /// Like [`Self::with`], for a step that may block or unblock the publishers. Notifies their connections.
    pub(crate) fn update(&self, clients: &Clients, step: impl FnOnce(&mut QuotaMachine, Duration)) {
        let (was_blocked, is_blocked, has_exemptions) = self.with(|machine, now| {
            let was_blocked = machine.blocking_limit().is_some();
            step(machine, now);
            (was_blocked, machine.blocking_limit().is_some(), machine.has_waiting_queues())
        });
        if is_blocked && has_exemptions {
            let is_waiting = |info: &ConnectionInfo| info.blocked && info.vhost == self.vhost;
            for connection in clients.all().into_iter().filter(|one| is_waiting(&one.info.lock())) {
                let _gone = connection.mailbox.push(ClientEvent::AlarmsCleared);
            }
        }
        if was_blocked == is_blocked {
            return;
        }
        // With slow consumers, this happens several times per second.
        debug!(vhost = self.vhost, is_blocked, "vhost crossed a publish limit");
        for connection in clients.all().into_iter().filter(|one| one.info.lock().vhost == self.vhost) {
            if !is_blocked {
                let _gone = connection.mailbox.push(ClientEvent::AlarmsCleared);
            } else if connection.uses_links() {
                let _gone = connection.mailbox.push(ClientEvent::AlarmRaised);
            }
        }
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.machine.lock().blocking_limit().is_some()
    }

    /// Returns whether messages with these queues and sizes must wait.
    pub(crate) fn refuses(&self, copies: impl IntoIterator<Item = (QueueId, u64)>) -> bool {
        self.machine.lock().refuses(copies)
    }

    /// Returns whether every publish must wait, whatever its queues are.
    pub(crate) fn refuses_all(&self) -> bool {
        self.machine.lock().limits().max_publish_rate == Some(0)
    }

    /// Returns the reason for blocked clients. It omits the virtual host's name, because it must fit in 255 bytes.
    pub(crate) fn blocking_reason(&self) -> Option<Arc<str>> {
        let (limit, value) = self.machine.lock().blocking_limit()?;
        Some(format!("vhost limit {limit} ({value}) is reached").into())
    }

    /// Reserves credit for messages. If they must wait, returns a future that completes when they may be routed.
    pub(crate) fn admit(self: &Arc<Self>, messages: u64) -> Option<impl Future<Output = ()> + Send + use<>> {
        let ticket = self.reserve(messages)?;
        let quota = Arc::clone(self);
        Some(async move { quota.admitted(ticket).await })
    }

    /// Like [`Self::admit`], for messages that are discarded if the future is dropped. That releases their credit.
    pub(crate) fn admit_commit(
        self: &Arc<Self>,
        messages: u64,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let ticket = self.reserve(messages)?;
        let reservation = Reservation { quota: Arc::clone(self), ticket, messages };
        Some(async move {
            reservation.quota.admitted(reservation.ticket).await;
            drop(reservation);
        })
    }

    /// Reserves credit for messages, and returns their ticket if they must wait.
    fn reserve(&self, messages: u64) -> Option<Ticket> {
        self.with(|machine, now| {
            let ticket = machine.reserve(now, messages);
            machine.delay(now, ticket).map(|_| ticket)
        })
    }

    async fn admitted(&self, ticket: Ticket) {
        while let Some(delay) = self.with(|machine, now| machine.delay(now, ticket)) {
            // The node's share or the limit may change during a long delay.
            tokio::time::sleep(delay.clamp(Duration::from_millis(1), ROUND)).await;
        }
    }

    /// Returns the estimated time until all waiting publishes are admitted.
    pub(crate) fn backlog(&self) -> Duration {
        self.with(|machine, now| {
            let last = machine.reserve(now, 0);
            machine.delay(now, last).unwrap_or_default()
        })
    }

    pub(crate) fn status(&self) -> QuotaStatus {
        self.with(|machine, _| QuotaStatus {
            vhost: self.vhost.clone(),
            max_bytes: machine.limits().max_bytes,
            used_bytes: machine.used_bytes(),
            blocking_limit: machine.blocking_limit(),
            is_throttled: machine.is_throttled(),
        })
    }
}

/// Cancels a ticket when it is dropped, unless the ticket has been admitted.
struct Reservation {
    quota: Arc<Quota>,
    ticket: Ticket,
    messages: u64,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.quota.with(|machine, _| machine.cancel(self.ticket, self.messages));
    }
}

/// The quotas of a node. A virtual host without publish limits has none.
#[derive(Default)]
pub(crate) struct Quotas {
    by_vhost: Mutex<BTreeMap<String, Arc<Quota>>>,
    /// Increases when a quota is added or removed, so that connections can cache their lookup.
    generation: AtomicU64,
    /// The catalogue revision of the last sync. Its lock serializes the syncs.
    revision: Mutex<Option<u64>>,
    /// The last round that the coordinating node has sent.
    pub(crate) received_round: watch::Sender<QuotaRound>,
}

impl Quotas {
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Relaxed)
    }

    pub(crate) fn get(&self, vhost: &str) -> Option<Arc<Quota>> {
        self.by_vhost.lock().get(vhost).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Quota>> {
        self.by_vhost.lock().values().cloned().collect()
    }

    /// Discards all quotas, which is necessary before the queue data is replaced.
    pub(crate) fn clear(&self) {
        let mut revision = self.revision.lock();
        self.by_vhost.lock().clear();
        *revision = None;
    }

    /// Applies the limits in the catalogue.
    pub(crate) fn sync(&self, cluster: &Cluster, clients: &Clients) {
        let mut revision = self.revision.lock();
        let limited: BTreeMap<String, VhostLimits> = {
            let catalogue = cluster.catalogue().read();
            if revision.replace(catalogue.revision()) == Some(catalogue.revision()) {
                return;
            }
            catalogue.publish_limits().map(|(vhost, limits)| (vhost.to_owned(), limits)).collect()
        };
        let quotas: Vec<Arc<Quota>> = {
            let mut by_vhost = self.by_vhost.lock();
            if !by_vhost.keys().eq(limited.keys()) {
                self.generation.fetch_add(1, Ordering::Relaxed);
            }
            for vhost in limited.keys() {
                by_vhost
                    .entry(vhost.clone())
                    .or_insert_with(|| Arc::new(Quota::new(cluster.node(), vhost.clone())));
            }
            // A removed quota is updated once more, to release the publishers that wait for it.
            let quotas = by_vhost.values().cloned().collect();
            by_vhost.retain(|vhost, _| limited.contains_key(vhost));
            quotas
        };
        for quota in quotas {
            let limits = limited.get(&quota.vhost).copied().unwrap_or_default();
            quota.update(clients, |machine, now| machine.set_limits(now, limits));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_without_a_leader_keeps_the_size_of_its_histories() {
        let quota = Quota::new(NodeId(1), "/".to_owned());
        let rounds = [&[(1, 300), (2, 40)][..], &[(2, 50)], &[(1, 0), (2, 50)]];
        let totals = rounds.map(|round| {
            quota.record_histories(round.iter().copied());
            *quota.history_bytes.borrow()
        });
        assert_eq!(totals, [340, 350, 50]);
    }
}
