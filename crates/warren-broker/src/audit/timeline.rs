//! Adds the changes to queues and exchanges to the timeline.

use warren_api::timeline::{Change, ChangeKind, Origin, Readers};
use warren_catalogue::is_internal;
use warren_types::QueueSpec;
use warren_types::server_named::is_server_named;

use super::actor::Actor;
use super::topology::TopologyChange;
use crate::timeline::Timeline;

const QUEUE_DELETED: &str = "queue deleted";
/// The prefix of the queue names that the broker generates for STOMP subscriptions.
const STOMP_PREFIX: &str = "stomp-subscription-";

impl Actor {
    /// Identifies the actor in the timeline.
    #[must_use]
    pub fn origin(&self) -> Origin {
        Origin {
            user: self.user.clone(),
            protocol: self.protocol.clone(),
            address: self.from.map(|address| address.to_string()),
            connection: self.connection.clone(),
        }
    }
}

/// Records an audited change. Declarations and a protocol's own queues are routine, and are left out.
pub(crate) fn record_topology(
    timeline: &Timeline,
    change: &TopologyChange,
    actor: &Actor,
    messages: Option<u64>,
) {
    let (queue, action) = (change.queue.as_deref(), change.message);
    let (object, verb) = action.split_once(' ').unwrap_or((action, "changed"));
    let kind = match verb {
        "created" => return,
        "deleted" => ChangeKind::Deletion,
        "purged" => ChangeKind::Purge,
        _ => ChangeKind::Other,
    };
    if queue.is_some_and(is_internal) {
        return;
    }
    let name = queue.or(change.exchange.as_deref()).unwrap_or_default();
    let mut summary = format!("{object} '{name}' {verb}");
    summary.get_mut(..1).into_iter().for_each(str::make_ascii_uppercase);
    let recorded =
        Change { messages, origin: Some(actor.origin()), ..of_object(kind, action, name, summary) };
    timeline.record_change(Some(&change.vhost), queue, recorded);
}

/// Adds the number of ready messages to the record of a queue's deletion. Only the queue's leader knew it.
pub(crate) fn record_deleted_messages(timeline: &Timeline, spec: &QueueSpec, messages: u64) {
    if spec.exclusive.is_none() {
        timeline.set_messages(QUEUE_DELETED, &spec.vhost, &spec.name, messages);
    }
}

/// Records that the broker has deleted an unused queue, unless the queue served only one subscription.
pub(crate) fn record_unused(timeline: &Timeline, spec: &QueueSpec) {
    let name = &spec.name;
    let is_generated = is_server_named(name) || name.starts_with(STOMP_PREFIX);
    let is_routine = spec.exclusive.is_some() || (is_generated && (spec.auto_delete || !spec.durable));
    if is_routine || is_internal(name) || warren_catalogue::is_hidden(name) {
        return;
    }
    let (action, summary) = if spec.auto_delete {
        ("queue auto-deleted", format!("Auto-delete queue '{name}' deleted, because it had no consumers"))
    } else {
        ("queue expired", format!("Queue '{name}' expired and was deleted, because it was unused"))
    };
    let change = of_object(ChangeKind::Deletion, action, name, summary);
    timeline.record_change(Some(&spec.vhost), Some(name), change);
}

fn of_object(kind: ChangeKind, action: &str, name: &str, summary: String) -> Change {
    let (action, name) = (action.to_owned(), name.to_owned());
    Change { kind, action, name, summary, readers: Readers::All, ..Change::default() }
}
