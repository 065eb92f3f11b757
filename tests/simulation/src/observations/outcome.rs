//! Finds the confirmed messages that have not reached a consumer.

use std::collections::{BTreeMap, BTreeSet};

use super::{Inner, Message, MessageId, Observations, PublishState};
use crate::kinds::{Kind, Traits};

impl Observations {
    /// Returns the confirmed messages that no client has acked yet, by queue. For a stream, returns the
    /// messages that the final readers have not read.
    pub(crate) fn outstanding(&self) -> BTreeMap<usize, Vec<MessageId>> {
        let inner = self.0.lock();
        let mut left: BTreeMap<usize, Vec<MessageId>> = BTreeMap::new();
        let dead = inner.kinds.iter().position(|kind| *kind == Kind::DeadLetters);
        let died =
            inner.messages.iter().filter(|(id, _)| dead.is_some_and(|dead| inner.acks(dead, **id) > 0));
        let dead_keys: BTreeSet<(usize, u64)> = died
            .flat_map(|(_, Message { published, .. })| {
                published.queues.iter().filter_map(|queue| Some((*queue, published.key?)))
            })
            .collect();
        for (id, message) in
            inner.messages.iter().filter(|(_, message)| message.state == PublishState::Confirmed)
        {
            // Each ack on the dead-letter queue accounts for one of the queues that the message was routed to.
            let mut deaths = dead.map_or(0, |dead| inner.acks(dead, *id));
            for queue in &message.published.queues {
                // The queue may have dropped the message as a duplicate, and then dead-lettered the original.
                let Traits { deduplicates, dead_letters, .. } = inner.kind(*queue).traits();
                let has_dead_original = deduplicates
                    && dead_letters
                    && message.published.key.is_some_and(|key| dead_keys.contains(&(*queue, key)));
                if has_dead_original || inner.is_done(*queue, *id, message) {
                    continue;
                }
                if dead_letters && deaths > 0 {
                    deaths -= 1;
                } else {
                    left.entry(*queue).or_default().push(*id);
                }
            }
        }
        left
    }

    /// Reports every outstanding message as lost. Called once the broker reports all queues as empty.
    pub(crate) fn check_outcome(&self) {
        let left = self.outstanding();
        let mut inner = self.0.lock();
        for (queue, ids) in left {
            let first: Vec<String> = ids.iter().take(5).map(ToString::to_string).collect();
            inner.violation(format_args!(
                "lost: {} confirmed messages of q{queue}: {}",
                ids.len(),
                first.join(" ")
            ));
        }
    }
}

impl Inner {
    fn acks(&self, queue: usize, id: MessageId) -> usize {
        self.copies.get(&(queue, id)).map_or(0, |copy| copy.acks.len())
    }

    /// Whether a client has consumed the message from the queue, or an earlier message with its deduplication key.
    fn is_done(&self, queue: usize, id: MessageId, message: &Message) -> bool {
        if let Some(stream) = self.streams.get(&queue) {
            return stream.was_in_final_read(id);
        }
        let first = message.published.key.and_then(|key| self.keys.get(&(queue, key)));
        self.acks(queue, *first.unwrap_or(&id)) > 0
    }
}
