//! Answers the state machine's questions about queues from the catalogue.

use std::sync::Arc;

use warren_catalogue::{Catalogue, holding_exchange, is_hidden, is_internal, is_stream};
use warren_queue::QueueDirectory;
use warren_store::simulation::{InjectedBug, is_bug_injected};
use warren_types::history::HistoryLimits;
use warren_types::parking::ParkedLimits;
use warren_types::{QueueHost, QueueId, QueueSettings, QueueSpec};

/// The state machine's view of the catalogue.
pub(super) struct Directory<'a>(pub(super) &'a Catalogue, pub(super) QueueHost);

impl Directory<'_> {
    /// Returns the queue's effective settings, from its arguments and policies.
    fn effective(&self, spec: &QueueSpec) -> QueueSettings {
        self.0.queue_settings(spec)
    }
}

impl QueueDirectory for Directory<'_> {
    fn queue(&self, id: QueueId) -> Option<Arc<QueueSpec>> {
        self.0.queue_by_id(id).cloned()
    }

    /// Returns whether the queue has moved to another host. Only transient queues move, after their node has
    /// been unreachable for a long time.
    fn is_on_other_host(&self, id: QueueId) -> bool {
        matches!(self.1, QueueHost::Node(..))
            && self.0.queue_by_id(id).is_some_and(|spec| spec.host != self.1)
    }

    fn allows_segments(&self, id: QueueId) -> bool {
        self.0.queue_by_id(id).is_some_and(|spec| is_stream(&spec.arguments) && !is_internal(&spec.name))
    }

    /// All consumers of an MQTT session's queue are exclusive.
    fn may_share(&self, id: QueueId) -> bool {
        self.0
            .queue_by_id(id)
            .is_none_or(|spec| spec.exclusive.is_none() && !spec.name.starts_with("mqtt-subscription-"))
    }

    fn stores_deletions(&self) -> bool {
        !is_bug_injected(InjectedBug::IgnorePreconditions)
    }

    fn allows_scheduling(&self, id: QueueId) -> bool {
        self.0.queue_by_id(id).is_some_and(|spec| {
            holding_exchange(&spec.name).is_some() || (!is_internal(&spec.name) && !is_hidden(&spec.name))
        })
    }

    fn newest(&self) -> QueueId {
        QueueId(self.0.next_queue_id().0.saturating_sub(1))
    }

    fn settings(&self, id: QueueId) -> Option<Arc<QueueSettings>> {
        self.0.queue_by_id(id).map(|spec| Arc::new(self.effective(spec)))
    }

    fn history(&self, id: QueueId) -> Option<HistoryLimits> {
        self.0.history_limits(id)
    }

    fn parked_limits(&self, id: QueueId) -> Option<ParkedLimits> {
        self.0.parked_limits(id)
    }

    fn keeps_parked(&self, id: QueueId) -> bool {
        self.0.deleted_queue(id).is_some_and(|deleted| deleted.deletion.keeps_parked)
    }

    fn charged_vhost(&self, id: QueueId) -> Option<Arc<str>> {
        let deleted = || self.0.deleted_queue(id).map(|deleted| &deleted.spec);
        // MQTT's logs keep obsolete records until a publish compacts them, so they could block publishers permanently.
        let spec = self.0.queue_by_id(id).or_else(deleted).filter(|spec| !is_internal(&spec.name))?;
        Some(Arc::clone(&spec.vhost))
    }

    fn deleted_by(&self, id: QueueId) -> Option<String> {
        self.0.deleted_queue(id).map(|deleted| deleted.deletion.user.clone())
    }

    fn revision(&self) -> u64 {
        self.0.revision()
    }

    fn settings_revision(&self) -> u64 {
        self.0.settings_revision()
    }

    fn settings_changed_since(&self, settings_revision: u64) -> Option<Vec<QueueId>> {
        self.0.settings_changed_since(settings_revision)
    }

    fn leases(&self, host: QueueHost, after: QueueId, limit: usize) -> Vec<(QueueId, Option<u64>)> {
        let queues = self.0.queues_of_host_after(host, after).take(limit);
        queues
            .map(|spec| {
                // Computing a queue's settings is slow, so skip it if nothing can set an expiry.
                let may_expire =
                    spec.arguments.contains_key("x-expires") || self.0.has_expiry_policy(&spec.vhost);
                (spec.id, may_expire.then(|| self.effective(spec).expires_ms).flatten())
            })
            .collect()
    }
}
