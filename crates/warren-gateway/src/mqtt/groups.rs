//! Ends shared subscriptions that have no members left.
//!
//! A member that unsubscribes or disconnects cleans up after itself. That does not happen when its session expires,
//! is taken over, or is lost with its node, so the leader of each group's queue also checks periodically.

use std::sync::Arc;
use std::time::Duration;

use warren_broker::{Broker, Journals};
use warren_mqtt::connection::GROUP_MEMBER;
use warren_mqtt::stored::names;
use warren_types::request::Binding;
use warren_types::{AMQPValue, AmqpError, QueueId, QueueSpec};

/// The interval between checks. A group is first checked after one full interval, which gives its first member time
/// to start consuming.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Returns whether this binding marks a persistent member whose session still exists, or `None` if it marks no member.
fn has_session(journals: &Journals, binding: &Binding) -> Option<bool> {
    let AMQPValue::LongString(client_id) = binding.arguments.inner().get(GROUP_MEMBER)? else { return None };
    let queues = names::session_queues(&String::from_utf8_lossy(client_id.as_bytes()));
    Some(queues.iter().any(|name| journals.find(name).is_ok()))
}

/// Returns whether a persistent session is subscribed to the group.
pub(super) fn has_persistent_member(journals: &Journals, group: &QueueSpec, exchange: &str) -> bool {
    let bindings = journals.broker().queue_bindings(group, exchange);
    bindings.iter().any(|binding| has_session(journals, binding) == Some(true))
}

/// Removes the members whose sessions have ended, and deletes the group if it has no member or consumer.
async fn sweep(journals: &Journals, group: &Arc<QueueSpec>, exchange: &str) -> Result<(), AmqpError> {
    for binding in journals.broker().queue_bindings(group, exchange) {
        if has_session(journals, &binding) == Some(false) {
            journals.unbind(&binding).await?;
            // The client may have joined again with a new session in the meantime.
            if has_session(journals, &binding) == Some(true) {
                journals.bind(&binding).await?;
            }
        }
    }
    if has_persistent_member(journals, group, exchange) {
        return Ok(());
    }
    journals.delete_if_unused(group).await
}

/// Checks the groups whose queues this node leads, until the node stops.
pub(super) async fn run(broker: Arc<Broker>, exchange: String) {
    let mut newest_checked = QueueId(0);
    while !broker.is_stopping() {
        let known_before = newest_checked;
        for vhost in broker.vhosts() {
            let journals = Journals::new(&broker, &vhost);
            for group in journals.with_prefix(names::GROUP) {
                newest_checked = newest_checked.max(group.id);
                // A migration imports a group before its members move here.
                if group.id <= known_before && journals.is_led_here(&group) && !journals.is_migrating(&group)
                {
                    // This fails while the group has consumers. After any other error, the next check retries.
                    let _in_use = sweep(&journals, &group, &exchange).await;
                }
            }
        }
        tokio::time::sleep(SWEEP_INTERVAL).await;
    }
}
