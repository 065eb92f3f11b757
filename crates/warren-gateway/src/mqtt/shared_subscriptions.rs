//! Ends shared subscriptions that have no members left.
//!
//! A member that unsubscribes or disconnects cleans up after itself. That does not happen when its session expires,
//! is taken over, or is lost with its node, so the leader of each group's queue also checks periodically.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use warren_broker::{Broker, Journals};
use warren_mqtt::connection::GROUP_MEMBER;
use warren_mqtt::stored::names;
use warren_types::request::Binding;
use warren_types::{AMQPValue, AmqpError, QueueSpec};

/// The interval between checks.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// How long a group must be unused before it is deleted. A new leader does not see a consumer until the
/// consumer's node reattaches.
const UNUSED_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns whether this binding marks a persistent member whose session still exists, or `None` if it marks no member.
fn has_session(journals: &Journals, binding: &Binding) -> Option<bool> {
    let AMQPValue::LongString(client_id) = binding.arguments.inner().get(GROUP_MEMBER)? else { return None };
    let queues = names::session_queues(&String::from_utf8_lossy(client_id.as_bytes()));
    Some(queues.iter().any(|name| journals.find(name).is_ok()))
}

/// Returns whether a persistent session is subscribed to the group.
pub(super) fn has_persistent_member(journals: &Journals, group: &QueueSpec) -> bool {
    let bindings = journals.broker().queue_bindings(group, None);
    bindings.iter().any(|binding| has_session(journals, binding) == Some(true))
}

/// Removes the members whose sessions have ended, and returns whether the group has no member or consumer.
async fn sweep(journals: &Journals, group: &QueueSpec) -> Result<bool, AmqpError> {
    for binding in journals.broker().queue_bindings(group, None) {
        if has_session(journals, &binding) == Some(false) {
            journals.unbind(&binding).await?;
            // The client may have joined again with a new session in the meantime.
            if has_session(journals, &binding) == Some(true) {
                journals.bind(&binding).await?;
            }
        }
    }
    Ok(!has_persistent_member(journals, group) && matches!(journals.renew(&group.name).await, Ok(0)))
}

/// Checks the groups whose queues this node leads, until the node stops.
pub(super) async fn run(broker: Arc<Broker>) {
    let mut unused_since = HashMap::new();
    while !broker.is_stopping() {
        broker.wait_until_serving().await;
        let previous = std::mem::take(&mut unused_since);
        for vhost in broker.vhosts() {
            let journals = Journals::new(&broker, &vhost);
            for group in journals.with_prefix(names::GROUP) {
                // A migration imports a group before its members move here.
                if journals.is_led_here(&group)
                    && !journals.is_migrating(&group)
                    && matches!(sweep(&journals, &group).await, Ok(true))
                {
                    let since: Instant = previous.get(&group.id).copied().unwrap_or_else(Instant::now);
                    unused_since.insert(group.id, since);
                    if since.elapsed() >= UNUSED_TIMEOUT {
                        // This fails if a consumer has joined. After any other error, the next check retries.
                        let _in_use = journals.delete_if_unused(&group).await;
                    }
                }
            }
        }
        tokio::time::sleep(SWEEP_INTERVAL).await;
    }
}
