//! Ends the sessions that have exceeded a configured maximum, and evicts long-abandoned ones before their messages would
//! block a publisher.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};
use warren_api::calls::Traffic;
use warren_catalogue::is_internal;
use warren_catalogue::mqtt_sessions::{EVICTABLE_AFTER_MS, OfflineSession};
use warren_proto::catalogue::Command;
use warren_proto::session::{Counts, DeleteOutcome, SessionRequest, SessionResponse};
use warren_rpc::ClockVerdict;
use warren_types::table::integer;
use warren_types::{AMQPValue, AmqpError, QueueHost, QueueId, QueueSpec, ReplyCode};

use crate::context::Broker;
use crate::messages::history::pressure::MARGIN_BYTES;
use crate::session::ask::ask;

/// The interval between checks for a shortage.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after an attempt to relieve a quota, in which its usage is measured again.
const QUOTA_PAUSE: Duration = Duration::from_secs(1);
/// The same for a disk, which frees the space of deleted messages much later.
const DISK_PAUSE: Duration = Duration::from_secs(5);
/// The interval between checks for sessions that have exceeded the maximum.
const MAXIMUM_INTERVAL: Duration = Duration::from_secs(60);
/// Evictions keep `max-bytes` divided by this free.
const QUOTA_RESERVE_DIVISOR: u64 = 10;

/// Space that must be freed so that publishers are not blocked.
struct Shortage {
    /// The virtual host that is close to `max-bytes`, or `None` for this node's disk.
    vhost: Option<String>,
    bytes: u64,
}

/// Sessions that can only be evicted together, and the shared subscription whose only members they are.
struct Candidate<'a> {
    sessions: Vec<&'a OfflineSession>,
    group: Option<Arc<QueueSpec>>,
}

impl Candidate<'_> {
    fn queues(&self) -> impl Iterator<Item = &Arc<QueueSpec>> {
        self.sessions.iter().flat_map(|session| &session.queues).chain(&self.group)
    }
}

impl Broker {
    /// Ends offline MQTT sessions until the future is dropped. `max_s` is the configured maximum of their age.
    pub fn end_offline_mqtt_sessions(self: Arc<Self>, max_s: Option<u32>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (mut pause, mut next_maximum_check) = (CHECK_INTERVAL, Instant::now());
            loop {
                sleep(std::mem::replace(&mut pause, CHECK_INTERVAL)).await;
                for shortage in self.shortages() {
                    pause = pause.max(if shortage.vhost.is_some() { QUOTA_PAUSE } else { DISK_PAUSE });
                    if let Err(error) = self.relieve(&shortage).await {
                        debug!(%error, "failed to evict MQTT sessions; retrying");
                    }
                }
                if let Some(max_s) =
                    max_s.filter(|_| Instant::now() >= next_maximum_check && self.maintains_sessions())
                {
                    match self.enforce_maximum(u64::from(max_s) * 1000).await {
                        Ok(()) => next_maximum_check = Instant::now() + MAXIMUM_INTERVAL,
                        Err(error) => debug!(%error, "failed to end expired MQTT sessions; retrying"),
                    }
                }
            }
        })
    }

    fn shortages(&self) -> Vec<Shortage> {
        let quotas = self.quotas.all().into_iter().filter_map(|quota| {
            let status = quota.status();
            let max = status.max_bytes?;
            let bytes = status.used_bytes.saturating_sub(max - max / QUOTA_RESERVE_DIVISOR);
            (bytes > 0 && self.maintains_sessions()).then_some(Shortage { vhost: Some(status.vhost), bytes })
        });
        let bytes = self.alarms.disk_headroom.load(Ordering::Relaxed);
        let disk = (bytes < MARGIN_BYTES).then(|| Shortage { vhost: None, bytes: MARGIN_BYTES - bytes });
        quotas.chain(disk).collect()
    }

    /// Returns the sessions that have been offline for `min_ms`, according to a current catalogue and a right clock.
    async fn offline_sessions(&self, min_ms: u64) -> Result<Vec<OfflineSession>, AmqpError> {
        let read = || {
            let now = self.majority_time();
            self.catalogue().read().offline_sessions(now, min_ms)
        };
        if self.peers().clock_verdict() == ClockVerdict::Skewed || read().is_empty() {
            return Ok(Vec::new());
        }
        self.linearize().await?;
        Ok(read())
    }

    /// Ends the sessions that were stored under a higher maximum. The others expire by their queues' `x-expires`.
    async fn enforce_maximum(&self, max_ms: u64) -> Result<(), AmqpError> {
        let outlasts = |queue: &Arc<QueueSpec>| {
            let expires_ms = queue.arguments.inner().get("x-expires").and_then(integer);
            expires_ms.is_none_or(|ms| ms.cast_unsigned() > max_ms)
        };
        for session in self.offline_sessions(max_ms).await? {
            if session.queues.iter().any(outlasts) && self.end_session(&session).await?.is_some() {
                let (vhost, client) = (&*session.vhost, &session.client_id);
                info!(vhost, client, "ended an MQTT session that exceeded mqtt_session_expiry_max_s");
            }
        }
        Ok(())
    }

    /// Evicts the sessions that have been offline longest, until their messages cover the shortage.
    async fn relieve(&self, shortage: &Shortage) -> Result<(), AmqpError> {
        let mut sessions = self.offline_sessions(EVICTABLE_AFTER_MS).await?;
        sessions.retain(|session| shortage.vhost.as_deref().is_none_or(|vhost| *vhost == *session.vhost));
        let singles = sessions.iter().map(|session| Candidate { sessions: vec![session], group: None });
        let candidates: Vec<_> = singles.chain(self.abandoned_groups(&sessions)).collect();
        let mut counts = HashMap::<QueueId, Counts>::new();
        let hosts: BTreeSet<_> =
            candidates.iter().flat_map(Candidate::queues).map(|queue| queue.host).collect();
        for host in hosts {
            // A shard without a leader must not keep the sessions of the others from being evicted.
            counts.extend(self.counts_of_host(host).await.unwrap_or_default());
        }
        let mut missing = shortage.bytes;
        for candidate in &candidates {
            if missing == 0 {
                break;
            }
            let is_in_use =
                candidate.queues().filter_map(|queue| counts.get(&queue.id)).any(|one| one.consumers > 0);
            let relieving =
                candidate.queues().filter(|queue| shortage.vhost.is_some() || self.has_replica(queue));
            let bytes =
                relieving.filter_map(|queue| Some(backlog_bytes(queue, counts.get(&queue.id)?))).sum();
            if bytes > 0 && !is_in_use {
                self.evict(candidate, shortage).await?;
                missing = missing.saturating_sub(bytes);
                for queue in candidate.queues() {
                    counts.remove(&queue.id);
                }
            }
        }
        Ok(())
    }

    fn has_replica(&self, queue: &QueueSpec) -> bool {
        matches!(queue.host, QueueHost::Shard(shard) if self.raft().replica(shard).is_some())
    }

    /// Returns the shared subscriptions whose persistent members are all among `sessions`.
    fn abandoned_groups<'a>(&self, sessions: &'a [OfflineSession]) -> Vec<Candidate<'a>> {
        let by_id: HashMap<_, _> =
            sessions.iter().map(|session| ((&*session.vhost, session.client_id.as_str()), session)).collect();
        let (catalogue, mut found) = (self.catalogue().read(), Vec::new());
        for vhost in sessions.iter().map(|session| &session.vhost).collect::<BTreeSet<_>>() {
            for group in self.internal_queues.with_prefix(&catalogue, vhost, "mqtt-subscription-$share/") {
                let members = catalogue.bindings_of_queue(group.id).filter_map(|binding| {
                    let AMQPValue::LongString(id) = binding.arguments.inner().get("x-mqtt-member")? else {
                        return None;
                    };
                    let id = String::from_utf8_lossy(id.as_bytes());
                    catalogue.session_queues(vhost, &id).next()?;
                    Some(by_id.get(&(&**vhost, &*id)).copied())
                });
                let members = members.collect::<Option<Vec<_>>>().filter(|members| !members.is_empty());
                found.extend(members.map(|sessions| Candidate { sessions, group: Some(group) }));
            }
        }
        found
    }

    async fn evict(&self, candidate: &Candidate<'_>, shortage: &Shortage) -> Result<(), AmqpError> {
        let (cause, mut evicted) = match shortage.vhost {
            Some(_) => (
                "its virtual host is close to max-bytes",
                Traffic { evict_session_max_bytes: 1, ..Traffic::default() },
            ),
            None => ("a node is low on disk space", Traffic { evict_session_disk: 1, ..Traffic::default() }),
        };
        for session in &candidate.sessions {
            if let Some(messages) = self.end_session(session).await? {
                evicted.evict_session_messages = messages;
                self.clients.traffic().add(evicted);
                let (vhost, client, offline_days) =
                    (&*session.vhost, &session.client_id, session.offline_ms / 86_400_000);
                warn!(vhost, client, offline_days, messages, "evicted an abandoned MQTT session: {cause}");
            }
        }
        let has_member = |session: &&OfflineSession| {
            self.catalogue().read().session_queues(&session.vhost, &session.client_id).next().is_some()
        };
        if let Some(group) = candidate.group.as_ref().filter(|_| !candidate.sessions.iter().any(has_member))
            && let Some(messages) = self.delete_unused(group).await?
        {
            self.clients.traffic().add(Traffic { evict_session_messages: messages, ..Traffic::default() });
            warn!(
                vhost = &*group.vhost,
                queue = &*group.name,
                messages,
                "evicted an abandoned shared subscription: {cause}"
            );
        }
        Ok(())
    }

    /// Deletes a session, and returns its number of messages. Returns `None` if its client has returned, or if another
    /// node is deleting it.
    async fn end_session(&self, session: &OfflineSession) -> Result<Option<u64>, AmqpError> {
        let OfflineSession { vhost, client_id, .. } = session;
        let mut total = None;
        for queue in &session.queues {
            let Some(messages) = self.delete_unused(queue).await? else {
                // A client that has consumed from the first queue keeps all of them.
                if total.is_none() {
                    return Ok(None);
                }
                continue;
            };
            *total.get_or_insert(0) += if is_internal(&queue.name) { 0 } else { messages };
        }
        let timer = self.catalogue().read().queue(vhost, &format!("mqtt-expiry-{client_id}")).cloned();
        if let Some(timer) = timer {
            self.delete_unused(&timer).await?;
        }
        Ok(total)
    }

    /// Deletes a queue that has no consumer. Returns its number of messages if this call has deleted it.
    async fn delete_unused(&self, queue: &QueueSpec) -> Result<Option<u64>, AmqpError> {
        let check = SessionRequest::CheckDelete { queue: queue.id, if_unused: true, if_empty: false };
        let messages = match ask(&self.sessions, queue, check).await {
            Ok(SessionResponse::CheckDelete(DeleteOutcome::Allowed { messages })) => messages,
            Err(error) if error.code != ReplyCode::NotFound => return Err(error),
            Ok(_) | Err(_) => return Ok(None),
        };
        let deletion = self.deletion(queue.id, crate::context::ParkedMessages::Keep).await;
        let applied = self.change(Command::DeleteQueue { queue: queue.id, deletion }).await?;
        Ok((!applied.deleted_queues.is_empty()).then_some(messages))
    }
}

/// Estimates the space that deleting a queue frees. A message without a body takes space too.
fn backlog_bytes(queue: &QueueSpec, counts: &Counts) -> u64 {
    let messages = counts.ready + counts.unacked + counts.delayed;
    // A session's log is small, and does not count towards `max-bytes`.
    if is_internal(&queue.name) { 0 } else { counts.ready_bytes + counts.unacked_bytes + messages }
}
