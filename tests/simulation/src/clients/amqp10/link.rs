//! A consumer's link. It grants credit, and checks the server's transfers and flows against that credit.

use std::io;

use bytes::{Bytes, BytesMut};
use warren_amqp10::performative::{Attach, Flow, Transfer};

use super::Connection;

/// A request that the server must answer with a flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FlowRequest {
    Drain,
    Echo,
}

/// The flow control state of a link. Counts start at 0, whatever the server's initial delivery count is.
#[derive(Default)]
pub(super) struct ReceiverLink {
    /// The server's initial delivery count, once it has attached the link.
    initial_count: Option<u32>,
    /// The number of deliveries received, including credit that was drained.
    count: u32,
    /// The count at which the latest credit is used up.
    limit: u32,
    /// The highest limit so far. Deliveries that are in flight may exceed a lowered limit, but not this one.
    highest_limit: u32,
    request: Option<FlowRequest>,
    /// The ID and the payload so far of a delivery with more frames to come.
    partial: Option<(u32, BytesMut)>,
}

impl ReceiverLink {
    pub(super) fn is_attached(&self) -> bool {
        self.initial_count.is_some()
    }

    pub(super) fn credit(&self) -> u32 {
        self.limit.saturating_sub(self.count)
    }

    /// Returns the request that the server has not answered yet.
    pub(super) fn request(&self) -> Option<FlowRequest> {
        self.request
    }

    /// Sets the link's credit, which may lower it.
    pub(super) fn grant(
        &mut self,
        connection: &mut Connection,
        handle: u32,
        mut credit: u32,
        request: Option<FlowRequest>,
    ) {
        if request == Some(FlowRequest::Drain) {
            // The delivery count after a drain is exact only if the drain does not lower the credit.
            credit = credit.max(self.highest_limit - self.count);
        }
        self.limit = self.count + credit;
        self.highest_limit = self.highest_limit.max(self.limit);
        self.request = request;
        connection.send(Flow {
            handle: Some(handle),
            delivery_count: self.initial_count.map(|initial| initial.wrapping_add(self.count)),
            link_credit: Some(credit),
            drain: Some(request == Some(FlowRequest::Drain)),
            echo: Some(request == Some(FlowRequest::Echo)),
            ..connection.flow()
        });
    }

    pub(super) fn on_attach(&mut self, attach: &Attach) {
        // A refusal has no source.
        self.initial_count = attach.source.code().and(attach.initial_delivery_count);
    }

    /// Checks a flow's delivery count, and returns the request that the flow answers.
    pub(super) fn on_flow(
        &mut self,
        connection: &Connection,
        flow: &Flow,
    ) -> io::Result<Option<FlowRequest>> {
        let count = flow.delivery_count.zip(self.initial_count).map(|(count, from)| count.wrapping_sub(from));
        let is_drained = count == Some(self.limit) && flow.link_credit == Some(0) && self.partial.is_none();
        match self.request {
            Some(FlowRequest::Drain) if is_drained => {
                self.count = self.limit;
                Ok(self.request.take())
            }
            // A flow must not overtake transfers, so any other flow has the client's count.
            _ if count == Some(self.count) => Ok(self.request.take_if(|asked| *asked == FlowRequest::Echo)),
            request => Err(connection.violation(format_args!(
                "delivery-count: {} with a limit of {} and request {request:?}, but {flow:?}",
                self.count, self.limit
            ))),
        }
    }

    /// Checks a transfer against the credit. Returns the delivery's ID and payload after its last frame.
    pub(super) fn on_transfer(
        &mut self,
        connection: &Connection,
        transfer: &Transfer,
        payload: &[u8],
    ) -> io::Result<Option<(u32, Bytes)>> {
        let (id, mut received) = match (self.partial.take(), transfer.delivery_id) {
            (Some((id, received)), repeated) if repeated.is_none_or(|repeated| repeated == id) => {
                (id, received)
            }
            (None, Some(id)) if self.count < self.highest_limit => {
                self.count += 1;
                (id, BytesMut::new())
            }
            (None, Some(id)) => {
                let limit = self.highest_limit;
                return Err(
                    connection.violation(format_args!("credit: delivery {id} exceeds {limit} credits"))
                );
            }
            _ => {
                return Err(connection.violation(format_args!("protocol: wrong delivery-id in {transfer:?}")));
            }
        };
        received.extend_from_slice(payload);
        if transfer.aborted == Some(true) {
            return Ok(None);
        }
        if transfer.more == Some(true) {
            self.partial = Some((id, received));
            return Ok(None);
        }
        Ok(Some((id, received.freeze())))
    }
}
