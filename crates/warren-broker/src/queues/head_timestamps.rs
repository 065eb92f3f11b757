//! Finds the `timestamp` of each queue's oldest message if the leader does not have that message in memory.
//!
//! Alerts use it to detect stuck queues. A message is therefore read only once two listings have found it at the
//! head, and a later listing reports the result. A queue that makes progress causes no reads.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use warren_message::Properties;
use warren_proto::shard::StoredMessage;
use warren_queue::StoredAt;
use warren_types::{Position, QueueId};

/// Maximum number of messages that one listing reads.
const READS_MAX: usize = 256;

type Timestamp = Arc<OnceLock<u64>>;

/// The head of each queue at the last listing, and its timestamp once a read has started.
#[derive(Default)]
pub(super) struct HeadTimestamps(BTreeMap<QueueId, (StoredAt, Option<Timestamp>)>);

/// A request for the first message of `lane` that follows `after`.
pub(super) struct HeadRead {
    pub(super) lane: QueueId,
    pub(super) after: Position,
    result: Timestamp,
}

impl HeadTimestamps {
    /// Returns the timestamp of the message at `head` if it is known, and otherwise may add to `reads`.
    pub(super) fn lookup(
        &mut self,
        queue: QueueId,
        head: StoredAt,
        reads: &mut Vec<HeadRead>,
    ) -> Option<u64> {
        let Some((_, timestamp)) = self.0.get_mut(&queue).filter(|(seen, _)| *seen == head) else {
            self.0.insert(queue, (head, None));
            return None;
        };
        if timestamp.is_none() && reads.len() < READS_MAX {
            let (after, result) =
                (Position(head.position.0.saturating_sub(1)), timestamp.get_or_insert_default());
            reads.push(HeadRead { lane: head.lane, after, result: Arc::clone(result) });
        }
        timestamp.as_ref()?.get().copied()
    }

    pub(super) fn retain(&mut self, has_messages: impl Fn(QueueId) -> bool) {
        self.0.retain(|queue, _| has_messages(*queue));
    }
}

impl HeadRead {
    pub(super) fn complete(self, messages: &[StoredMessage]) {
        if let Some(timestamp) =
            messages.first().and_then(|head| Properties::new(&head.message.properties).timestamp())
        {
            self.result.get_or_init(|| timestamp);
        }
    }
}
