//! Encodes and decodes the frames from a leader to a home node.

use bytes::Bytes;
use prost::Message as _;
use warren_types::{Message, Position, QueueId, RequestId, SessionId, SubscriptionId};

use super::wire::{MAX_ITEMS, check_length, check_limit, decode_short_str, malformed};
use super::{
    Counts, DeleteOutcome, Delivery, DeliveryWaits, Detail, Envelope, LeaderFrame, SessionResponse,
    SubscribeOutcome,
};
use crate::DecodeError;
use crate::convert::{Context, OmitDefault, Wire};
use crate::error::message_format;
use crate::generated::session as wire;
use crate::generated::session::reply::Response;

const FRAME_NAME: &str = "session LeaderFrame";
const CONTEXT: Context = Context::new(FRAME_NAME, MAX_ITEMS);

impl LeaderFrame {
    /// Encodes the frame (`proto/session.proto`). Each body is copied once.
    #[must_use]
    pub fn encode(&self, envelope: &Envelope) -> Bytes {
        use wire::leader_frame::Frame;
        let mut pace = None;
        let frame = match self {
            Self::Attached { epoch, last_seq, opened_at } => {
                Frame::Attached(wire::Attached { epoch: *epoch, last_seq: *last_seq, opened_at: *opened_at })
            }
            Self::Confirmed { up_to_seq, rejected } => {
                let (up_to_seq, rejected) = (*up_to_seq, rejected.clone());
                Frame::Confirmed(wire::Confirmed { up_to_seq, rejected, gone: Vec::new() })
            }
            Self::Gone { seqs } => {
                let gone = seqs.clone();
                Frame::Confirmed(wire::Confirmed { up_to_seq: 0, rejected: Vec::new(), gone })
            }
            Self::Settled { up_to_seq } => Frame::Settled(wire::Settled { up_to_seq: *up_to_seq }),
            Self::Deliver { subscription, queue, deliveries, active_since, more, uncommitted } => {
                Frame::Deliver(wire::Deliver {
                    subscription: subscription.0,
                    queue: queue.0,
                    deliveries: deliveries.to_wire(),
                    active_since: *active_since,
                    more: *more,
                    uncommitted: uncommitted.to_wire(),
                })
            }
            Self::Located { queue, deliveries } => {
                Frame::Located(wire::Located { queue: queue.0, deliveries: deliveries.to_wire() })
            }
            Self::Subscribed { subscription, outcome, next_offset, order, active_since } => {
                Frame::Subscribed(wire::SubscribeReply {
                    subscription: subscription.0,
                    outcome: outcome.to_wire(),
                    next_offset: *next_offset,
                    order: *order,
                    active_since: *active_since,
                })
            }
            Self::Drained { subscription, limit } => {
                Frame::Drained(wire::Drained { subscription: subscription.0, limit: *limit })
            }
            Self::Activity { subscription, is_active } => {
                Frame::Activity(wire::Activity { subscription: subscription.0, active: *is_active })
            }
            Self::Cancelled { subscription } => {
                Frame::Cancelled(wire::Cancelled { subscription: subscription.0 })
            }
            Self::Reply { request, response } => {
                Frame::Reply(wire::Reply { request: request.0, response: Some(response.to_wire()) })
            }
            Self::Pace { queue, pause_ms } => {
                pace = Some(wire::Pace { queue: queue.0, pause_ms: *pause_ms });
                Frame::Settled(wire::Settled { up_to_seq: 0 })
            }
            Self::NotLeader => Frame::NotLeader(wire::NotLeader {}),
        };
        wire::LeaderFrame { frame: Some(frame), pace, omitted: envelope.omitted_to_wire() }
            .encode_to_vec()
            .into()
    }

    /// Decodes a frame. Bodies and names are slices of `bytes`, so nothing is copied.
    ///
    /// # Errors
    /// Returns [`DecodeError`] if the frame is malformed, is of an unknown kind, or exceeds a limit. The
    /// caller must then close the stream, because the frame's contents are lost.
    pub fn decode(bytes: Bytes) -> Result<(Self, Envelope), DecodeError> {
        check_length(FRAME_NAME, bytes.len())?;
        let frame = wire::LeaderFrame::decode(bytes).map_err(|error| malformed(FRAME_NAME, &error))?;
        let envelope = Envelope::from_wire(None, &frame.omitted);
        Ok((Self::from_wire(frame)?, envelope))
    }

    fn from_wire(frame: wire::LeaderFrame) -> Result<Self, DecodeError> {
        use wire::leader_frame::Frame;
        if let Some(pace) = frame.pace {
            return Ok(Self::Pace { queue: QueueId(pace.queue), pause_ms: pace.pause_ms });
        }
        Ok(match frame.frame.ok_or(DecodeError::Unknown { what: FRAME_NAME })? {
            Frame::Attached(wire::Attached { epoch, last_seq, opened_at }) => {
                Self::Attached { epoch, last_seq, opened_at }
            }
            Frame::Confirmed(wire::Confirmed { gone, .. }) if !gone.is_empty() => {
                check_limit(FRAME_NAME, "confirmed.gone", gone.len(), MAX_ITEMS)?;
                Self::Gone { seqs: gone }
            }
            Frame::Confirmed(confirmed) => {
                check_limit(FRAME_NAME, "confirmed.rejected", confirmed.rejected.len(), MAX_ITEMS)?;
                if !confirmed.rejected.is_sorted() {
                    return Err(DecodeError::Field { what: FRAME_NAME, field: "confirmed.rejected" });
                }
                Self::Confirmed { up_to_seq: confirmed.up_to_seq, rejected: confirmed.rejected }
            }
            Frame::Settled(settled) => Self::Settled { up_to_seq: settled.up_to_seq },
            Frame::Deliver(deliver) => Self::Deliver {
                subscription: SubscriptionId(deliver.subscription),
                queue: QueueId(deliver.queue),
                deliveries: Wire::from_wire(deliver.deliveries, CONTEXT.field("deliver.deliveries"))?,
                active_since: deliver.active_since,
                more: deliver.more,
                uncommitted: Wire::from_wire(deliver.uncommitted, CONTEXT.field("deliver.uncommitted"))?,
            },
            Frame::Located(located) => Self::Located {
                queue: QueueId(located.queue),
                deliveries: Wire::from_wire(located.deliveries, CONTEXT.field("located.deliveries"))?,
            },
            Frame::Subscribed(reply) => Self::Subscribed {
                subscription: SubscriptionId(reply.subscription),
                outcome: Wire::from_wire(reply.outcome, CONTEXT.field("subscribed.outcome"))?,
                next_offset: reply.next_offset,
                order: reply.order,
                active_since: reply.active_since,
            },
            Frame::Drained(wire::Drained { subscription, limit }) => {
                Self::Drained { subscription: SubscriptionId(subscription), limit }
            }
            Frame::Activity(wire::Activity { subscription, active }) => {
                Self::Activity { subscription: SubscriptionId(subscription), is_active: active }
            }
            Frame::Cancelled(cancelled) => {
                Self::Cancelled { subscription: SubscriptionId(cancelled.subscription) }
            }
            Frame::Reply(reply) => Self::Reply {
                request: RequestId(reply.request),
                response: Wire::from_wire(
                    reply.response.ok_or(DecodeError::Unknown { what: "session Reply" })?,
                    CONTEXT,
                )?,
            },
            Frame::NotLeader(wire::NotLeader {}) => Self::NotLeader,
        })
    }
}

impl Wire<wire::Delivery> for Delivery {
    fn to_wire(&self) -> wire::Delivery {
        wire::Delivery {
            position: self.position.0,
            redelivered: self.redelivered,
            delivery_count: self.delivery_count,
            acquired_count: self.acquired_count,
            exchange: self.message.exchange.bytes().clone(),
            routing_key: self.message.routing_key.bytes().clone(),
            properties: self.message.properties.clone(),
            body: self.message.body.clone(),
            format: self.message.format.0.into(),
        }
    }

    fn from_wire(delivery: wire::Delivery, _: Context) -> Result<Self, DecodeError> {
        if delivery.position == 0 {
            return Err(DecodeError::Field { what: FRAME_NAME, field: "delivery.position" });
        }
        Ok(Delivery {
            position: Position(delivery.position),
            redelivered: delivery.redelivered,
            delivery_count: delivery.delivery_count,
            acquired_count: delivery.acquired_count,
            message: Message {
                exchange: decode_short_str(FRAME_NAME, "delivery.exchange", delivery.exchange)?,
                routing_key: decode_short_str(FRAME_NAME, "delivery.routing_key", delivery.routing_key)?,
                properties: delivery.properties,
                body: delivery.body,
                format: message_format(FRAME_NAME, delivery.format)?,
            },
        })
    }
}

wire_oneof! {
    SessionResponse <=> Response {
        Got { delivery, remaining } <=> Get(wire::GetReply { delivery, remaining }),
        Purged(count) <=> Purged(count),
        List(queues) <=> List(wire::ListReply { queues }),
        Browsed { deliveries, last } <=> Browse(wire::BrowseReply { deliveries, last }),
    }
    to_wire {
        Self::Info(counts) => Response::Info(counts.to_wire()),
        Self::CheckDelete(outcome) => Response::CheckDelete(delete_outcome_to_wire(*outcome)),
        Self::NoQueue => Response::NoQueue(true),
    }
    from_wire {
        Response::Info(counts) => Self::Info(Box::new(Counts::from_wire(counts, CONTEXT)?)),
        Response::CheckDelete(reply) => Self::CheckDelete(delete_outcome_from_wire(reply)?),
        Response::NoQueue(_) => Self::NoQueue,
    }
}

impl Counts {
    /// Encodes the counts of several queues.
    #[must_use]
    pub fn encode_list(list: &[Self]) -> Bytes {
        wire::ListReply { queues: list.iter().map(Self::to_wire).collect() }.encode_to_vec().into()
    }

    /// Decodes the result of [`Self::encode_list`]. No bytes give an empty list.
    ///
    /// # Errors
    /// Returns [`DecodeError`] if the list is malformed or exceeds a limit.
    pub fn decode_list(bytes: Bytes) -> Result<Vec<Self>, DecodeError> {
        const NAME: &str = "list of queue counts";
        check_length(NAME, bytes.len())?;
        let list = wire::ListReply::decode(bytes).map_err(|error| malformed(NAME, &error))?;
        Wire::from_wire(list.queues, Context::new(NAME, MAX_ITEMS).field("queues"))
    }
}

fn delete_outcome_to_wire(outcome: DeleteOutcome) -> wire::DeleteReply {
    let (outcome, messages) = match outcome {
        DeleteOutcome::Allowed { messages } => (wire::DeleteOutcome::MayDelete, messages),
        DeleteOutcome::InUse => (wire::DeleteOutcome::InUse, 0),
        DeleteOutcome::NotEmpty => (wire::DeleteOutcome::NotEmpty, 0),
    };
    wire::DeleteReply { outcome: outcome.into(), messages }
}

fn delete_outcome_from_wire(reply: wire::DeleteReply) -> Result<DeleteOutcome, DecodeError> {
    match wire::DeleteOutcome::try_from(reply.outcome) {
        Ok(wire::DeleteOutcome::MayDelete) => Ok(DeleteOutcome::Allowed { messages: reply.messages }),
        Ok(wire::DeleteOutcome::InUse) => Ok(DeleteOutcome::InUse),
        Ok(wire::DeleteOutcome::NotEmpty) => Ok(DeleteOutcome::NotEmpty),
        Err(_) => Err(DecodeError::Field { what: FRAME_NAME, field: "check_delete.outcome" }),
    }
}

wire_structs! {
    Counts <=> wire::Counts {
        queue, ready, unacked, consumers, ready_bytes, unacked_bytes, delayed, active, total via OmitDefault,
        inherited via OmitDefault, recent via OmitDefault, recent_ms, detail via OmitDefault
    }
    Detail <=> wire::Detail {
        loaded, loaded_bytes, capacity, head_timestamp, active_at as active_at_ms, is_paused,
        oldest_ready_at as oldest_ready_at_ms, groups, ungrouped, dead_letters, retrying, held_groups, held,
        is_polled, dead_letters_on_expiry, oldest_delivery_ms, slowest_ack_ms, looping_number, looping_redeliveries,
        priorities, parked, evicted, ready_growth, unacked_growth, retrying_growth, waits via OmitDefault
    }
    DeliveryWaits <=> wire::DeliveryWaits {
        deliveries, p50_ms, p90_ms, p95_ms, p99_ms, max_ms, total_deliveries, total_ms
    }
}

wire_enums! { SubscribeOutcome <=> wire::SubscribeOutcome { Subscribed, ExclusiveUse, NoQueue } }

impl Wire<wire::ActiveConsumer> for (SessionId, SubscriptionId) {
    fn to_wire(&self) -> wire::ActiveConsumer {
        wire::ActiveConsumer { session: self.0.to_wire(), subscription: self.1.to_wire() }
    }

    fn from_wire(wire: wire::ActiveConsumer, _: Context) -> Result<Self, DecodeError> {
        Ok((SessionId(wire.session), SubscriptionId(wire.subscription)))
    }
}
