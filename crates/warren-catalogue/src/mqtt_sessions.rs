//! How long the persistent MQTT sessions have been offline.
//!
//! The catalogue stores when each session's client was last seen. Nodes refresh that time only when it is
//! [`REFRESH_MS`] old, so a client that reconnects all the time costs no more than one that stays. The time needs no
//! record of a disconnect, and is therefore also right after the loss of a node.

use std::collections::BTreeMap;
use std::sync::Arc;

use warren_proto::catalogue::{ParameterRecord, SeenQueues};
use warren_types::{QueueHost, QueueId, QueueSpec, UnixMillis};

use crate::feature::Feature;
use crate::state::Catalogue;

const DAY_MS: u64 = 86_400_000;
/// The offline time from which a session is reported. It is longer than a weekend, and leaves time to act.
pub const ABANDONED_AFTER_MS: u64 = 7 * DAY_MS;
/// The offline time from which a session is evicted before it would block a publisher.
pub const EVICTABLE_AFTER_MS: u64 = 30 * DAY_MS;
/// The age at which a session's time is refreshed, and the interval at which leaders check for connected clients.
pub const REFRESH_MS: u64 = 600_000;
/// How long after its recorded time a client may still have been connected, if a check has been missed too.
const UNCERTAINTY_MS: u64 = 3 * REFRESH_MS;
/// The global parameter with the highest queue id from before log format 12. It exists until those sessions have lost
/// their former default expiry.
pub const OLDER_SESSIONS: &str = "internal_older_mqtt_sessions";

/// The start of the names of all queues of sessions and shared subscriptions.
const PREFIX: &str = "mqtt-subscription-";
/// The ends of the names of a session's queues.
const SUFFIXES: [&str; 3] = ["qos1", "qos0", "qos2"];

/// A persistent session whose client has not been seen for some time.
#[derive(Clone, Debug, PartialEq)]
pub struct OfflineSession {
    /// The virtual host.
    pub vhost: Arc<str>,
    /// The client identifier.
    pub client_id: String,
    /// The time since the client was last seen, in milliseconds.
    pub offline_ms: u64,
    /// The session's queues.
    pub queues: Vec<Arc<QueueSpec>>,
}

/// Returns the client identifier, if this is a queue of a persistent session.
#[must_use]
pub fn client_id(queue: &QueueSpec) -> Option<&str> {
    let rest = queue.name.strip_prefix(PREFIX).filter(|rest| !rest.starts_with("$share/"))?;
    SUFFIXES.into_iter().find_map(|suffix| rest.strip_suffix(suffix)).filter(|_| is_stored(queue))
}

/// Whether the queue belongs to a persistent session or to a shared subscription.
#[must_use]
pub fn is_stored(queue: &QueueSpec) -> bool {
    queue.name.starts_with(PREFIX) && matches!(queue.host, QueueHost::Shard(_))
}

impl Catalogue {
    /// Returns the queues of a persistent session.
    pub fn session_queues(&self, vhost: &str, client_id: &str) -> impl Iterator<Item = &Arc<QueueSpec>> {
        let queues = SUFFIXES.map(|suffix| self.queue(vhost, &format!("{PREFIX}{client_id}{suffix}")));
        queues.into_iter().flatten().filter(|queue| is_stored(queue))
    }

    /// Returns when the client of a session's queue was last seen, if that has been recorded.
    #[must_use]
    pub fn last_seen(&self, queue: QueueId) -> Option<UnixMillis> {
        self.last_seen.get(&queue).copied()
    }

    /// Whether it must be recorded that the client of a session's queue is connected `now`.
    #[must_use]
    pub fn needs_sighting(&self, queue: QueueId, now: UnixMillis) -> bool {
        self.last_seen(queue).is_none_or(|seen| now.0.saturating_sub(seen.0) >= REFRESH_MS)
            && self.supports(Feature::UnlimitedSessions)
    }

    /// Returns the sessions that have been offline for at least `min_ms`, the longest first. A session that is being
    /// migrated may be connected to the other broker, and is left out. The cost is linear in the number of sessions.
    #[must_use]
    pub fn offline_sessions(&self, now: UnixMillis, min_ms: u64) -> Vec<OfflineSession> {
        let is_old = |seen: UnixMillis| now.0.saturating_sub(seen.0) >= min_ms.saturating_add(UNCERTAINTY_MS);
        let session = |id: QueueId| {
            let queue = self.queue_by_id(id)?;
            let client_id = client_id(queue)?;
            let queues: Vec<_> = self.session_queues(&queue.vhost, client_id).cloned().collect();
            // A queue without a time is new, so its client has just been connected.
            let seen = queues
                .iter()
                .try_fold(UnixMillis(0), |latest, queue| Some(latest.max(self.last_seen(queue.id)?)))?;
            let is_linked = queues.iter().any(|queue| self.awaits_backlog(queue).is_some());
            (queues.first()?.id == id && is_old(seen) && !is_linked).then(|| OfflineSession {
                vhost: Arc::clone(&queue.vhost),
                client_id: client_id.to_owned(),
                offline_ms: now.0.saturating_sub(seen.0),
                queues,
            })
        };
        let old = self.last_seen.iter().filter(|(_, seen)| is_old(**seen));
        let mut sessions: Vec<_> = old.filter_map(|(id, _)| session(*id)).collect();
        sessions.sort_by_key(|session| std::cmp::Reverse(session.offline_ms));
        sessions
    }

    /// Returns whether any time has changed.
    pub(crate) fn record_seen(&mut self, seen: &SeenQueues) -> bool {
        let mut has_changed = false;
        for queue in &seen.queues {
            if self.queue_by_id(*queue).is_some() && self.last_seen(*queue) < Some(seen.time) {
                self.last_seen.insert(*queue, seen.time);
                has_changed = true;
            }
        }
        has_changed
    }

    /// Returns the times for a snapshot.
    pub(crate) fn seen_queues(&self) -> Vec<SeenQueues> {
        let mut by_time = BTreeMap::<UnixMillis, Vec<QueueId>>::new();
        self.last_seen.iter().for_each(|(queue, time)| by_time.entry(*time).or_default().push(*queue));
        by_time.into_iter().map(|(time, queues)| SeenQueues { queues, time }).collect()
    }

    /// Sets [`OLDER_SESSIONS`] if there are any. A node does the rest, because it depends on the node's settings.
    pub(crate) fn mark_older_sessions(&mut self) {
        if self.vhosts.values().flat_map(|vhost| vhost.queues.values()).any(|queue| is_stored(queue)) {
            let (name, value) = (OLDER_SESSIONS.to_owned(), self.last_queue_id.to_string());
            let record = ParameterRecord { vhost: None, component: String::new(), name: name.clone(), value };
            self.parameters.insert((None, String::new(), name), record);
        }
    }
}
