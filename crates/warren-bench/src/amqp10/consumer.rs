//! A consuming session, which counts deliveries, accepts them in ranges and renews its links' credit.

use warren_amqp10::performative::{DeliveryState, Disposition, Flow, RECEIVER};

use crate::amqp10::client::Session;
use crate::amqp10::wire::{SESSION_WINDOW, Transfer, put_frame, read_message};
use crate::arguments::Plan;
use crate::measurements::Measurements;
use crate::stamp::Stamp;

/// The credit that stands for an unlimited prefetch count.
const UNLIMITED_CREDIT: u32 = 1_000_000;

/// The state of a consuming session.
#[derive(Debug)]
pub(super) struct Consumer {
    /// The links, by handle.
    links: Vec<Link>,
    /// The credit that a link has after it is renewed.
    full_credit: u32,
    /// The minimum number of deliveries per disposition.
    multi_ack: u32,
    next_incoming_id: u32,
    /// The first and last ID of the deliveries that have not been accepted yet.
    unsettled: Option<(u32, u32)>,
}

#[derive(Debug)]
struct Link {
    queue: usize,
    delivery_count: u32,
    credit: u32,
    /// A delivery whose last frame has not arrived.
    partial: Option<Delivery>,
}

#[derive(Debug)]
struct Delivery {
    id: u32,
    settled: bool,
    stamp: Option<Stamp>,
    redelivered: bool,
}

impl Consumer {
    /// Creates a consumer whose links are attached to `queues`, and have no credit yet.
    pub(super) fn new(plan: &Plan, queues: Vec<usize>, session: &Session) -> Self {
        let link = |(queue, &delivery_count)| Link { queue, delivery_count, credit: 0, partial: None };
        // As in AMQP 0-9-1, the prefetch count does not apply to automatic acknowledgements.
        let is_unlimited = plan.prefetch == 0 || plan.is_auto_ack();
        Self {
            links: queues.into_iter().zip(&session.delivery_counts).map(link).collect(),
            full_credit: if is_unlimited { UNLIMITED_CREDIT } else { plan.prefetch.into() },
            multi_ack: plan.multi_ack,
            next_incoming_id: session.next_outgoing_id,
            unsettled: None,
        }
    }

    /// Handles a transfer frame.
    ///
    /// # Errors
    /// Returns an error if the frame violates the protocol.
    #[inline]
    pub(super) fn on_transfer(
        &mut self,
        transfer: &Transfer<'_>,
        now_ns: u64,
        out: &mut Vec<u8>,
        measurements: &mut Measurements,
    ) -> Result<(), &'static str> {
        self.next_incoming_id = self.next_incoming_id.wrapping_add(1);
        let link =
            self.links.get_mut(transfer.handle as usize).ok_or("received a transfer for an unknown link")?;
        let delivery = match link.partial.take() {
            Some(delivery) => delivery,
            None => {
                link.credit =
                    link.credit.checked_sub(1).ok_or("received a delivery that exceeds the link credit")?;
                link.delivery_count = link.delivery_count.wrapping_add(1);
                let id = transfer.delivery_id.ok_or("received a delivery without an ID")?;
                let (stamp, redelivered) = read_message(transfer.payload);
                Delivery { id, settled: transfer.settled, stamp, redelivered }
            }
        };
        if transfer.more {
            link.partial = Some(delivery);
            return Ok(());
        }
        if measurements.ledger.on_delivered(link.queue, delivery.stamp, delivery.redelivered)
            && let Some(stamp) = delivery.stamp
        {
            measurements.delivery.record(stamp.sent_ns, now_ns);
        }
        measurements.on_delivery(now_ns);
        if !delivery.settled {
            if self.unsettled.is_some_and(|(_, last)| last.wrapping_add(1) != delivery.id) {
                self.accept(out);
            }
            self.unsettled = Some((self.unsettled.map_or(delivery.id, |(first, _)| first), delivery.id));
        }
        Ok(())
    }

    /// Accepts the deliveries of one read, and renews the credit of each link that has used half of it.
    pub(super) fn after_read(&mut self, out: &mut Vec<u8>) {
        if self.unsettled.is_some_and(|(first, last)| last.wrapping_sub(first) >= self.multi_ack - 1) {
            self.accept(out);
        }
        for (handle, link) in (0..).zip(&mut self.links) {
            if link.credit <= self.full_credit / 2 {
                link.credit = self.full_credit;
                let flow = Flow {
                    next_incoming_id: Some(self.next_incoming_id),
                    incoming_window: SESSION_WINDOW,
                    outgoing_window: SESSION_WINDOW,
                    handle: Some(handle),
                    delivery_count: Some(link.delivery_count),
                    link_credit: Some(link.credit),
                    ..Flow::default()
                };
                put_frame(out, flow);
            }
        }
    }

    /// Accepts the remaining deliveries, even if there are fewer than `multi_ack`.
    pub(super) fn accept(&mut self, out: &mut Vec<u8>) {
        if let Some((first, last)) = self.unsettled.take() {
            let state = Some(DeliveryState::Accepted);
            put_frame(
                out,
                Disposition { role: RECEIVER, first, last: Some(last), settled: Some(true), state },
            );
        }
    }
}
