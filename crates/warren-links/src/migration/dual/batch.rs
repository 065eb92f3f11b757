//! Pairs the AMQP 1.0 deliveries of a batch with their AMQP 0-9-1 redeliveries. This module performs no I/O.

use std::collections::VecDeque;

use bytes::Bytes;
use warren_message::amqp10::to_amqp_091;
use warren_types::MessageFormat;

use super::view::View;
use crate::client::Delivery;
use crate::migration::transfer::Tag;

/// Messages in the order of their first delivery.
#[derive(Default)]
pub(super) struct Batch {
    slots: Vec<Slot>,
    /// The indexes of the slots that wait for a second delivery.
    waiting: VecDeque<usize>,
    bytes: usize,
    /// Whether the queue has other consumers. They can take a released message, and requeue a similar one in its place.
    pub(super) is_shared: bool,
}

struct Slot {
    tag: u64,
    acquired_count: i64,
    /// The first delivery, unless the broker's conversion is not valid AMQP 1.0.
    view: Option<View>,
    result: Option<(Tag, Delivery)>,
}

impl Batch {
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn ends_with_requeued(&self) -> bool {
        self.slots.last().is_some_and(|slot| slot.view.as_ref().is_none_or(View::was_acquired))
    }

    /// Adds an AMQP 1.0 delivery.
    pub(super) fn push(&mut self, tag: u64, payload: &Bytes) {
        let view = View::parse(tag, payload);
        let result = view
            .as_ref()
            .filter(|view| view.is_final())
            .map(|view| (Tag::Amqp10(tag), view.delivery.clone()));
        if result.is_none() {
            self.waiting.push_back(self.slots.len());
        }
        self.bytes += payload.len();
        let previous = self.slots.last().map_or(0, |slot| slot.acquired_count);
        let acquired_count = view.as_ref().map_or(previous, View::acquired_count);
        self.slots.push(Slot { tag, acquired_count, view, result });
    }

    /// Removes the leading messages that need a second delivery, and those that follow them and do not.
    ///
    /// When a link fails, a RabbitMQ quorum queue requeues the messages of its two connections in either order. Only the
    /// oldest messages are ever released, so they have the highest counts, and sorting by count restores the order.
    pub(super) fn take_oldest(&mut self) -> Self {
        let mut slots = std::mem::take(&mut self.slots);
        slots.sort_by_key(|slot| std::cmp::Reverse(slot.acquired_count));
        let released = slots.iter().take_while(|slot| slot.result.is_none()).count();
        let kept = slots.iter().skip(released).take_while(|slot| slot.result.is_some()).count();
        *self = Self::of(slots.split_off(released + kept));
        Self::of(slots)
    }

    fn of(slots: Vec<Slot>) -> Self {
        let waiting = slots
            .iter()
            .enumerate()
            .filter(|(_, slot)| slot.result.is_none())
            .map(|(index, _)| index)
            .collect();
        Self { slots, waiting, bytes: 0, is_shared: false }
    }

    /// Returns the AMQP 1.0 tags of the messages that still have to be read with AMQP 0-9-1.
    pub(super) fn missing(&self) -> impl Iterator<Item = u64> {
        self.waiting.iter().filter_map(|index| Some(self.slots.get(*index)?.tag))
    }

    /// Adds AMQP 0-9-1 deliveries, and returns the tags of those that are not part of the batch.
    pub(super) fn pair(&mut self, mut deliveries: Vec<Delivery>, keeps_size: bool) -> Vec<u64> {
        deliveries.iter_mut().for_each(|second| to_amqp_091(&mut second.message));
        deliveries.retain(|second| !self.fill(second, |view| view?.merge(second, keeps_size)));
        // The views of a message may disagree where a broker converts differently. The message then keeps its place, but
        // gets nothing from a view that may be another message's.
        deliveries.retain(|second| {
            self.is_shared
                || !self.fill(second, |view| {
                    view.is_none_or(|view| view.has_body_of(&second.message)).then(|| second.clone())
                })
        });
        deliveries.iter().map(|other| other.tag).collect()
    }

    /// Whether a wrong pair could alter a message. That needs other consumers, and content that AMQP 0-9-1 does not show.
    pub(super) fn is_unverifiable(&self) -> bool {
        let results = || self.slots.iter().filter_map(|slot| slot.result.as_ref());
        self.is_shared
            && results().any(|(tag, _)| matches!(tag, Tag::Amqp091(_)))
            && results().any(|(_, delivery)| delivery.message.format == MessageFormat::AMQP_10)
    }

    /// Undoes the pairs that may be wrong because another consumer has taken a similar message. Returns their tags.
    pub(super) fn unpair_ambiguous(&mut self) -> Vec<u64> {
        let taken: Vec<View> =
            self.waiting.iter().filter_map(|index| self.slots.get_mut(*index)?.view.take()).collect();
        let mut tags = Vec::new();
        for slot in &mut self.slots {
            if let (Some((Tag::Amqp091(tag), _)), Some(view)) = (&slot.result, &slot.view)
                && taken.iter().any(|other| view.is_confusable_with(other))
            {
                tags.push(*tag);
                slot.result = None;
            }
        }
        tags
    }

    /// Returns the messages, except those that were not delivered again.
    pub(super) fn into_deliveries(self) -> Vec<(Tag, Delivery)> {
        self.slots.into_iter().filter_map(|slot| slot.result).collect()
    }

    /// Fills the first waiting slot for which `merge` has a result. Returns whether there is one.
    fn fill(&mut self, second: &Delivery, merge: impl Fn(Option<&View>) -> Option<Delivery>) -> bool {
        let filled = self.waiting.iter().position(|index| {
            let Some(slot) = self.slots.get_mut(*index).filter(|_| second.redelivered) else { return false };
            slot.result = merge(slot.view.as_ref()).map(|merged| (Tag::Amqp091(second.tag), merged));
            slot.result.is_some()
        });
        filled.and_then(|at| self.waiting.remove(at)).is_some()
    }
}

#[cfg(test)]
mod tests {
    use warren_message::amqp10::{MessageProperties, Value};

    use super::*;

    #[test]
    fn similar_messages_are_paired_only_if_all_of_them_return() {
        // AMQP 0-9-1 rounds both times to the same second.
        let payloads = [5001, 5002].map(|ms| {
            let properties =
                MessageProperties { creation_time: Value::Timestamp(ms), ..MessageProperties::default() };
            Bytes::from([&properties.into_section().to_bytes()[..], b"\0\x53\x75\xa0\x01m"].concat())
        });
        let mut second = View::parse(7, &payloads[1]).unwrap().delivery;
        to_amqp_091(&mut second.message);
        for (returned, requeued, moved) in [(2, 0, 2), (1, 1, 0)] {
            let mut batch = Batch::default();
            (1..).zip(&payloads).for_each(|(tag, payload)| batch.push(tag, payload));
            assert!(batch.pair(vec![second.clone(); returned], false).is_empty());
            assert_eq!((batch.unpair_ambiguous().len(), batch.into_deliveries().len()), (requeued, moved));
        }
    }
}
