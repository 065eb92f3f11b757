//! Recognizes a dead letter that a link returns to a queue that has dead-lettered it. The queue's deduplication window still
//! has the message's key, and must not drop it as a publisher's retry.

use warren_message::DeathSummary;

use super::router::Route;
use crate::client::caller::Caller;

/// Keeps these rounds apart from the small ones of dead-lettering, and from the random ones of moves.
const REDRIVE_FLAG: u32 = 1 << 30;

/// Returns the deduplication round of a publish with the `properties` that the caller has sent. Each death starts a new round,
/// so a message that a link resends is still a duplicate.
///
/// Any other client's publish is in round 0, because the client may have written `x-death` itself.
pub(super) fn redrive_round(caller: &Caller, route: &Route, properties: &[u8]) -> u32 {
    let Some(deaths) = caller.is_link.then(|| DeathSummary::of(properties)).flatten() else { return 0 };
    let catalogue = caller.broker.catalogue().read();
    let mut queues = route.queues().filter_map(|queue| catalogue.queue_by_id(queue));
    if queues.any(|queue| deaths.has_died_in(&queue.name)) {
        REDRIVE_FLAG | (deaths.total % REDRIVE_FLAG)
    } else {
        0
    }
}
