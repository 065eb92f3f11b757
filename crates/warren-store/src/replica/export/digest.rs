//! Hashes the operations of an export. Two clusters compare the result, so it must not change between releases.

use warren_proto::history::HistoryOp;
use warren_proto::shard::{Import, Op, Record, holds_messages};
use warren_types::Message;

use crate::shard::Hasher;

/// The hash of an export and the number of its messages.
#[derive(Default)]
pub(super) struct Digest {
    /// The sum of the hashes of the queues' messages. Their order across queues, and which bodies are shared, depend on
    /// the replica's log.
    unordered: u64,
    /// Everything else, which every replica exports in the same order.
    ordered: Hasher,
    messages: u64,
}

impl Digest {
    pub(super) fn add(&mut self, op: &Op) {
        if let Op::Import(Import::Message(imported)) = op {
            let mut content = Hasher::default();
            add_message(&imported.message, &mut content);
            content.add(imported.time.0);
            for place in &imported.places {
                let mut hasher = content;
                for word in [place.queue.0, place.position.0, place.delivery_count.into()] {
                    hasher.add(word);
                }
                self.unordered = self.unordered.wrapping_add(hasher.finish());
                self.messages += u64::from(holds_messages(place.queue));
            }
        } else if let Op::Import(Import::Frame(frame)) = op {
            let start = frame.start;
            for word in [frame.queue.0, start.position.0, start.messages, start.bytes, frame.time.0] {
                self.ordered.add(word);
            }
            add_message(&frame.message, &mut self.ordered);
            self.messages += u64::from(frame.message.records());
        } else if !matches!(op, Op::History(HistoryOp::ImportPage { .. })) {
            // The pages may differ between replicas, but the archived positions do not.
            if let Op::History(HistoryOp::ImportArchived { ranges, .. }) = op {
                self.messages = self.messages.saturating_sub(ranges.iter().map(|range| range.count()).sum());
            }
            self.ordered.add_bytes(&Record::append_op(&[], op));
        }
    }

    pub(super) fn finish(mut self) -> (u64, u64) {
        self.ordered.add(self.unordered);
        (self.ordered.finish(), self.messages)
    }
}

fn add_message(message: &Message, hasher: &mut Hasher) {
    for part in [message.exchange.bytes(), message.routing_key.bytes(), &message.properties, &message.body] {
        hasher.add_bytes(part);
    }
    hasher.add(message.format.0.into());
}
