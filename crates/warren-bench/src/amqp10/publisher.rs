//! A publishing session. It limits the producer to the broker's link credit and session window, and reports outcomes
//! to it as confirms.

use warren_amqp10::performative::{DeliveryState, Disposition, Flow};

use crate::amqp10::client::Session;
use crate::amqp10::template::Template;
use crate::measurements::Measurements;
use crate::producer::Producer;

/// A session whose links take the producer's messages in turn.
#[derive(Debug)]
pub(super) struct Publisher {
    pub(super) producer: Producer<Template>,
    frames_per_message: u64,
    /// The number of frames that the session may send in total.
    frame_limit: u64,
    /// The number of messages that each link may send in total, by handle.
    link_limits: Vec<u64>,
    /// Whether the broker has closed the session window, as it does during a resource alarm.
    is_blocked: bool,
}

impl Publisher {
    /// Wraps a producer, which waits until the broker grants credit.
    pub(super) fn new(mut producer: Producer<Template>, frames_per_message: u64, session: &Session) -> Self {
        producer.allow(0);
        Self {
            producer,
            frames_per_message,
            frame_limit: session.incoming_window.into(),
            link_limits: vec![0; session.delivery_counts.len()],
            is_blocked: false,
        }
    }

    /// Applies the broker's session window and link credit.
    pub(super) fn on_flow(&mut self, flow: &Flow, measurements: &mut Measurements) {
        let (sent, links) = (self.producer.sent(), self.link_limits.len() as u64);
        self.frame_limit = limit(sent * self.frames_per_message, flow.next_incoming_id, flow.incoming_window);
        if let (Some(handle), Some(credit)) = (flow.handle, flow.link_credit)
            && let Some(link_limit) = self.link_limits.get_mut(handle as usize)
        {
            let sent_on_link = sent.saturating_sub(handle.into()).div_ceil(links);
            *link_limit = limit(sent_on_link, flow.delivery_count, credit);
        }
        // Message `n` uses link `n % links`, so this is the first message for which each link has no credit.
        let first_without_credit = (0..).zip(&self.link_limits).map(|(handle, limit)| limit * links + handle);
        self.producer.allow(first_without_credit.fold(self.frame_limit / self.frames_per_message, u64::min));
        let is_blocked = flow.incoming_window == 0;
        measurements.blocked += u64::from(is_blocked && !self.is_blocked);
        self.is_blocked = is_blocked;
    }

    /// Counts the outcome `accepted` as a confirm, and any other as a nack.
    ///
    /// # Errors
    /// Returns an error if the disposition covers a message that was not sent, or was sent settled.
    pub(super) fn on_disposition(
        &mut self,
        disposition: &Disposition,
        now_ns: u64,
        measurements: &mut Measurements,
    ) -> Result<(), &'static str> {
        let (first, last) =
            (u64::from(disposition.first), u64::from(disposition.last.unwrap_or(disposition.first)));
        if last >= self.producer.sent() {
            return Err("received a disposition for a message that was not sent");
        }
        let is_accepted = matches!(disposition.state, Some(DeliveryState::Accepted));
        // Delivery IDs start at 0, and confirm numbers at 1.
        for number in first + 1..=last + 1 {
            if is_accepted {
                self.producer.on_confirmed(number, false, now_ns, measurements)?;
            } else {
                self.producer.on_nacked(number, false, now_ns, measurements)?;
            }
        }
        Ok(())
    }
}

/// Returns the total that may be sent, given that the broker allows `allowance` more after the serial number `received`.
fn limit(sent: u64, received: Option<u32>, allowance: u32) -> u64 {
    let in_transit = (sent as u32).wrapping_sub(received.unwrap_or(0));
    sent.saturating_sub(in_transit.into()) + u64::from(allowance)
}
