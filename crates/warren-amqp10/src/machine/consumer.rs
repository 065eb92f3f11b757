//! The state of a link on which the client consumes, and of its deliveries.

use std::time::Duration;

use bytes::Bytes;
use warren_types::DeliveryRef;
use warren_types::SubscriptionId;
use warren_types::connection::{Command, SentDelivery};
use warren_types::link::{LinkCommand, QueueType};
use warren_types::request::Grant;

use super::context::Context;

/// Where a link's messages come from.
#[derive(Debug)]
pub(super) enum Origin {
    Queue(SubscriptionId, QueueType),
    /// The management node. The link receives the responses to the requests on the link with the same name.
    Management {
        name: String,
        /// The responses that are waiting for credit.
        responses: Vec<Transfer>,
    },
}

#[derive(Debug)]
pub(super) struct Consumer {
    pub(super) origin: Origin,
    /// Whether deliveries are settled when they are sent.
    pub(super) is_settled: bool,
    pub(super) message_max_bytes: u64,
    /// The number of deliveries that have been queued for sending, plus the drained credit.
    pub(super) queued: u64,
    /// The same count as the client has been told it.
    pub(super) delivery_count: u64,
    /// The client's latest credit; `None` before its first flow.
    pub(super) grant: Option<Grant>,
    /// The number of flows that wait for the queue's length. A query is in flight for the first.
    pub(super) echoes: u8,
    /// Whether the consumer is active, if that is known, and what the client was last told.
    pub(super) is_active: Option<bool>,
    pub(super) reported_active: Option<bool>,
    /// The number of deliveries that exceeded the consumer timeout and that the client has not settled since.
    pub(super) overdue: usize,
}

/// A frame, or the frames of a message, that a session has yet to send.
#[derive(Debug)]
pub(super) enum Outgoing {
    Transfer(Box<Transfer>),
    /// A link's state, after the delivery count has advanced to `drained_to`.
    Flow {
        handle: u32,
        drained_to: Option<u64>,
        available: Option<u32>,
    },
}

#[derive(Debug)]
pub(super) struct Transfer {
    pub(super) handle: u32,
    /// The unsent part of the payload.
    pub(super) parts: [Bytes; 2],
    /// The delivery id, once the first frame has been sent.
    pub(super) delivery_id: Option<u32>,
    pub(super) is_settled: bool,
    pub(super) content: Content,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Content {
    Delivery(SentDelivery),
    /// The response to a management request from the link with this id.
    Response(u32),
}

impl Consumer {
    pub(super) fn new(
        origin: Origin,
        is_settled: bool,
        message_max_bytes: Option<u64>,
        is_active: Option<bool>,
    ) -> Self {
        Self {
            origin,
            is_settled,
            message_max_bytes: message_max_bytes.filter(|max| *max > 0).unwrap_or(u64::MAX),
            queued: 0,
            delivery_count: 0,
            grant: None,
            echoes: 0,
            is_active,
            reported_active: None,
            overdue: 0,
        }
    }

    pub(super) fn subscription(&self) -> Option<SubscriptionId> {
        if let Origin::Queue(subscription, _) = self.origin { Some(subscription) } else { None }
    }

    pub(super) fn is_quorum(&self) -> bool {
        matches!(self.origin, Origin::Queue(_, QueueType::Quorum))
    }

    pub(super) fn has_activity_to_report(&self) -> bool {
        self.grant.is_some() && self.is_active != self.reported_active
    }

    pub(super) fn query_available(&mut self, context: &mut Context) {
        if let (Some(subscription), 0) = (self.subscription(), self.echoes) {
            context.command(Command::Link(LinkCommand::QueryAvailable(subscription)));
        }
        // One more query serves all flows that arrive while the first is in flight.
        self.echoes = (self.echoes + 1).min(2);
    }
}

/// A delivery that the client has not settled.
#[derive(Debug)]
pub(super) struct Unsettled {
    pub(super) handle: u32,
    /// The delivery; `None` once it has been requeued because of the consumer timeout.
    pub(super) source: Option<DeliveryRef>,
    pub(super) since: Duration,
}

impl Unsettled {
    pub(super) fn new(handle: u32, source: DeliveryRef, since: Duration) -> Self {
        Self { handle, source: Some(source), since }
    }
}
