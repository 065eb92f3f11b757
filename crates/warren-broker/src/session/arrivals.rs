//! Buffers deliveries between a leader and this node's connections.
//!
//! A leader sends deliveries one consumer at a time. This module collects everything that the leader sends
//! from one queue in one loop iteration, and passes it to each connection as a single batch. The connection
//! can then write the messages in queue order, regardless of how many consumers it has.

use std::sync::Arc;

use warren_proto::session::LeaderFrame;
use warren_types::{Position, QueueId, SubscriptionId};

use crate::connections::registry::ClientEvent;
use crate::mailbox::Mailbox;

/// A consumer whose connection has closed, with its undelivered messages.
pub(super) type Undelivered = (SubscriptionId, QueueId, Vec<Position>);

#[derive(Default)]
pub(super) struct DeliveryBuffer {
    events: Vec<(Arc<Mailbox<ClientEvent>>, ClientEvent)>,
    /// Whether the leader has announced more deliveries from the same loop iteration.
    more: bool,
}

impl DeliveryBuffer {
    /// Records whether more deliveries follow `frame`. Call this before the frame's deliveries are
    /// [added](Self::add).
    pub(super) fn announce(&mut self, frame: &LeaderFrame) {
        if let LeaderFrame::Deliver { more, .. } = frame {
            self.more = *more;
        }
    }

    /// Records that the stream has ended, so no more deliveries will follow.
    pub(super) fn end(&mut self) {
        self.more = false;
    }

    pub(super) fn add(&mut self, mailbox: &Arc<Mailbox<ClientEvent>>, event: ClientEvent) {
        self.events.push((Arc::clone(mailbox), event));
    }

    /// Forwards the buffered deliveries, unless the leader is about to send more.
    pub(super) fn flush(&mut self) -> Vec<Undelivered> {
        if self.more { Vec::new() } else { self.flush_all() }
    }

    /// Forwards the buffered deliveries.
    pub(super) fn flush_all(&mut self) -> Vec<Undelivered> {
        let mut undelivered = Vec::new();
        if self.events.len() > 1 {
            // The sort is stable, so it preserves the order within each connection.
            self.events.sort_by_key(|(mailbox, _)| mailbox.id());
        }
        let mut events = self.events.drain(..).peekable();
        while let Some((mailbox, event)) = events.next() {
            let mut together = vec![event];
            while let Some((_, next)) = events.next_if(|(next, _)| Arc::ptr_eq(next, &mailbox)) {
                together.push(next);
            }
            if !mailbox.push_all(&mut together) {
                undelivered.extend(together.iter().filter_map(to_undelivered));
            }
        }
        undelivered
    }
}

fn to_undelivered(event: &ClientEvent) -> Option<Undelivered> {
    let ClientEvent::Deliver { subscription, queue, deliveries, .. } = event else { return None };
    Some((*subscription, *queue, deliveries.iter().map(|delivery| delivery.position).collect()))
}

#[cfg(test)]
mod tests {
    use warren_proto::session::Delivery;
    use warren_types::{Message, NodeId, QueueHost};

    use super::*;

    fn frame(more: bool) -> LeaderFrame {
        let (subscription, queue) = (SubscriptionId(1), QueueId(1));
        LeaderFrame::Deliver {
            subscription,
            queue,
            deliveries: Vec::new(),
            active_since: 0,
            more,
            uncommitted: None,
        }
    }

    fn event(subscription: u64, position: u64) -> ClientEvent {
        let delivery = Delivery {
            position: Position(position),
            redelivered: false,
            delivery_count: 0,
            acquired_count: 0,
            message: Message::default(),
        };
        ClientEvent::Deliver {
            subscription: SubscriptionId(subscription),
            host: QueueHost::Node(NodeId(1), Default::default()),
            queue: QueueId(1),
            deliveries: vec![delivery],
        }
    }

    fn positions(mailbox: &Mailbox<ClientEvent>) -> Vec<u64> {
        let mut events = Vec::new();
        mailbox.try_recv_many(&mut events, usize::MAX);
        events
            .iter()
            .filter_map(to_undelivered)
            .flat_map(|(.., positions)| positions)
            .map(|at| at.0)
            .collect()
    }

    #[test]
    fn deliveries_are_batched_per_connection_in_order() {
        let (one, two) = (Arc::new(Mailbox::new()), Arc::new(Mailbox::new()));
        let mut arrivals = DeliveryBuffer::default();
        for (at, to) in [&one, &two, &one, &two, &one].into_iter().enumerate() {
            let is_last = at == 4;
            arrivals.announce(&frame(!is_last));
            arrivals.add(to, event(at as u64, at as u64));
            assert_eq!(arrivals.flush(), []);
            assert_eq!(one.len() > 0, is_last);
        }
        assert_eq!((positions(&one), positions(&two)), (vec![0, 2, 4], vec![1, 3]));
    }

    #[test]
    fn deliveries_are_flushed_when_the_leader_is_lost() {
        let mailbox = Arc::new(Mailbox::new());
        let mut arrivals = DeliveryBuffer::default();
        arrivals.announce(&frame(true));
        arrivals.add(&mailbox, event(1, 1));
        arrivals.end();
        arrivals.flush();
        assert_eq!(positions(&mailbox), [1]);
    }

    #[test]
    fn deliveries_to_a_closed_connection_are_reported() {
        let mailbox = Arc::new(Mailbox::new());
        mailbox.close();
        let mut arrivals = DeliveryBuffer::default();
        arrivals.add(&mailbox, event(1, 5));
        arrivals.add(&mailbox, event(2, 6));
        let of =
            |subscription, position| (SubscriptionId(subscription), QueueId(1), vec![Position(position)]);
        assert_eq!(arrivals.flush(), [of(1, 5), of(2, 6)]);
    }
}
