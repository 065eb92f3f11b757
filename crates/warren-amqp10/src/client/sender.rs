//! The sending link: waits for credit, splits messages into frames, and reports their outcomes.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;

use super::session::{CHANNEL, Session};
use super::{Event, Failure, LinkOptions};
use crate::Value;
use crate::frame::{TRANSFER_OVERHEAD_BYTES, TransferHeader, encode_transfer};
use crate::performative::{Attach, DeliveryState, Disposition, Flow, SENDER};

pub(super) const HANDLE: u32 = 0;

/// A message to send.
#[derive(Clone, Debug, Default)]
pub struct Outgoing {
    /// The encoded message is the concatenation of these parts.
    pub parts: [Bytes; 2],
    /// Whether the message is sent only after all earlier ones have their outcomes. Use it for a message that may
    /// make the peer detach the link, which would leave those outcomes unknown.
    pub awaits_outcomes: bool,
}

impl Outgoing {
    fn len(&self) -> usize {
        self.parts.iter().map(Bytes::len).sum()
    }
}

/// A message that exceeds the peer's `max-message-size`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Oversized {
    /// The size of the message.
    pub size_bytes: u64,
    /// The peer's limit.
    pub max_bytes: u64,
}

#[derive(Debug, Default)]
pub(super) struct Sender {
    remote_handle: Option<u32>,
    is_settled: bool,
    max_message_size: Option<u64>,
    delivery_count: u32,
    credit: u32,
    /// The number of deliveries that were started. The low 32 bits are the next delivery id.
    started: u64,
    /// The rest of the last delivery that was started, if the session window has interrupted it.
    partial: Option<Outgoing>,
    pending: VecDeque<Outgoing>,
    pending_bytes: usize,
    /// The ids of the deliveries without an outcome, extended to 64 bits.
    unsettled: BTreeSet<u64>,
}

impl Sender {
    pub(super) fn attach(options: LinkOptions, session: &mut Session) -> Self {
        let is_settled = options.is_settled;
        session.send(Attach { initial_delivery_count: Some(0), ..options.attach(HANDLE, SENDER, None) });
        Self { is_settled, ..Self::default() }
    }

    /// Returns whether the peer has accepted the link.
    pub(super) fn on_attach(&mut self, attach: &Attach) -> Result<bool, Failure> {
        if self.remote_handle.replace(attach.handle).is_some() {
            return Err(Failure::Violation("second attach for a link"));
        }
        self.max_message_size = attach.max_message_size.filter(|max| *max > 0);
        Ok(attach.target != Value::Null)
    }

    pub(super) fn has_handle(&self, handle: u32) -> bool {
        self.remote_handle == Some(handle)
    }

    pub(super) fn pending_bytes(&self) -> usize {
        self.pending_bytes
    }

    pub(super) fn oversized(&self) -> Option<Oversized> {
        let (size_bytes, max_bytes) = (self.pending.front()?.len() as u64, self.max_message_size?);
        (size_bytes > max_bytes).then_some(Oversized { size_bytes, max_bytes })
    }

    pub(super) fn send(&mut self, message: Outgoing, session: &mut Session) -> u64 {
        self.pending_bytes += message.len();
        self.pending.push_back(message);
        self.transmit(session);
        self.started + self.pending.len() as u64
    }

    /// Encodes as many frames as the credit and the session window allow.
    pub(super) fn transmit(&mut self, session: &mut Session) {
        while session.remote_window > 0 {
            let Some(mut message) = self.partial.take().or_else(|| self.start_delivery()) else { return };
            let mut capacity = (session.frame_max as usize).saturating_sub(TRANSFER_OVERHEAD_BYTES);
            let [head, tail] = message.parts.each_mut().map(|part| {
                let chunk = part.split_to(capacity.min(part.len()));
                capacity -= chunk.len();
                chunk
            });
            let (delivery_id, more) = ((self.started - 1) as u32, message.len() > 0);
            let header = TransferHeader { handle: HANDLE, delivery_id, settled: self.is_settled, more };
            encode_transfer(CHANNEL, header, [&head, &tail], &mut session.output);
            session.next_outgoing_id = session.next_outgoing_id.wrapping_add(1);
            session.remote_window -= 1;
            self.pending_bytes -= head.len() + tail.len();
            self.partial = more.then_some(message);
        }
    }

    fn start_delivery(&mut self) -> Option<Outgoing> {
        if self.credit == 0 || self.oversized().is_some() {
            return None;
        }
        let message = self.pending.pop_front_if(|next| !next.awaits_outcomes || self.unsettled.is_empty())?;
        if !self.is_settled {
            self.unsettled.insert(self.started);
        }
        self.started += 1;
        self.credit -= 1;
        self.delivery_count = self.delivery_count.wrapping_add(1);
        Some(message)
    }

    pub(super) fn on_flow(&mut self, flow: &Flow) {
        if let Some(credit) = flow.link_credit {
            let in_flight = self.delivery_count.wrapping_sub(flow.delivery_count.unwrap_or_default());
            self.credit = credit.saturating_sub(in_flight);
        }
    }

    /// Uses up the remaining credit if the peer asks for that and no message is waiting.
    pub(super) fn drain(&mut self, flow: &Flow, session: &mut Session) {
        let is_idle = self.pending_bytes == 0 && session.output.len() < super::ECHO_OUTPUT_MAX_BYTES;
        if flow.drain == Some(true) && self.credit > 0 && is_idle {
            self.delivery_count = self.delivery_count.wrapping_add(std::mem::take(&mut self.credit));
            session.send_flow(Flow { drain: Some(true), ..self.state() });
        }
    }

    pub(super) fn state(&self) -> Flow {
        let (delivery_count, link_credit) = (Some(self.delivery_count), Some(self.credit));
        Flow { handle: Some(HANDLE), delivery_count, link_credit, ..Flow::default() }
    }

    pub(super) fn on_disposition(
        &mut self,
        disposition: &Disposition,
        session: &mut Session,
        events: &mut VecDeque<Event>,
    ) {
        let &Disposition { first, last, settled, ref state, .. } = disposition;
        let state = state.as_ref().and_then(outcome);
        if state.is_none() && settled != Some(true) {
            return;
        }
        // The ids are serial numbers. A range that ends before it starts, or starts in the future, covers nothing.
        let age = (self.started as u32).wrapping_sub(first).cast_signed();
        let span = last.unwrap_or(first).wrapping_sub(first).cast_signed();
        let (Ok(age), Ok(span)) = (u64::try_from(age), u64::try_from(span)) else { return };
        let Some(end) = (self.started + span).checked_sub(age) else { return };
        let before = events.len();
        let ids = self.unsettled.extract_if(self.started.saturating_sub(age)..=end, |_| true);
        events.extend(ids.map(|id| Event::Outcome { number: id + 1, state: state.clone() }));
        if settled != Some(true) && events.len() > before {
            session.send(Disposition { role: SENDER, first, last, settled: Some(true), state });
        }
        self.transmit(session);
    }
}

/// Returns a terminal state without its unbounded fields, since it is copied for each delivery in a range.
fn outcome(state: &DeliveryState) -> Option<DeliveryState> {
    Some(match state {
        DeliveryState::Accepted | DeliveryState::Released => state.clone(),
        DeliveryState::Modified(_) => DeliveryState::Modified(Default::default()),
        DeliveryState::Rejected(rejected) => {
            let error = rejected.error.as_ref().map(super::truncated);
            DeliveryState::Rejected(crate::performative::Rejected { error })
        }
        DeliveryState::Other(_) => return None,
    })
}
