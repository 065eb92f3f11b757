//! Recognizes a dead letter that a link returns to a queue that has dead-lettered it. The queue's deduplication window still
//! has the message's key, and must not drop it as a publisher's retry.

use warren_message::DeathSummary;
use warren_types::QueueId;

use super::router::Route;
use crate::client::caller::Caller;

/// Keeps these rounds apart from the small ones of dead-lettering, and from the random ones of moves.
const REDRIVE_FLAG: u32 = 1 << 30;

/// The queues to which a publish returns a dead letter. For the route's other queues, it is still a duplicate.
pub(super) struct Redrive {
    pub(super) queues: Vec<QueueId>,
    /// Each death starts a new deduplication round, so a message that a link resends is still a duplicate.
    pub(super) round: u32,
}

impl Redrive {
    /// Examines the `properties` that the caller has sent. Only a link's count, because any other client may have written
    /// `x-death` itself.
    pub(super) fn of(caller: &Caller, route: &Route, properties: &[u8]) -> Option<Self> {
        let deaths = caller.is_link.then(|| DeathSummary::of(properties)).flatten()?;
        let catalogue = caller.broker.catalogue().read();
        let has_died_in = |queue: &QueueId| {
            catalogue.queue_by_id(*queue).is_some_and(|spec| deaths.has_died_in(&spec.name))
        };
        let queues = Vec::from_iter(route.queues().filter(has_died_in));
        (!queues.is_empty()).then_some(Self { queues, round: REDRIVE_FLAG | (deaths.total % REDRIVE_FLAG) })
    }
}
