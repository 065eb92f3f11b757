//! Encodes and decodes the frames from a leader to a home node.

use bytes::Bytes;
use prost::Message as _;
use warren_types::{Message, Position, QueueId, RequestId, SessionId, SubscriptionId};

use super::wire::{MAX_ITEMS, check_length, check_limit, decode_short_str, malformed};
use super::{
    Counts, DeleteOutcome, Delivery, Detail, LeaderFrame, QueueCounters, SessionResponse, SubscribeOutcome,
};
use crate::DecodeError;
use crate::error::{decode_all, message_format};
use crate::generated::session as wire;

const FRAME_NAME: &str = "session LeaderFrame";

impl LeaderFrame {
    /// Encodes the frame (`proto/session.proto`). Each body is copied once.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        use wire::leader_frame::Frame;
        let mut pace = None;
        let frame = match self {
            Self::Attached { epoch, last_seq } => {
                Frame::Attached(wire::Attached { epoch: *epoch, last_seq: *last_seq })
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
            Self::Deliver { subscription, queue, deliveries, active_since, more } => {
                Frame::Deliver(wire::Deliver {
                    subscription: subscription.0,
                    queue: queue.0,
                    deliveries: deliveries.iter().map(delivery_to_wire).collect(),
                    active_since: *active_since,
                    more: *more,
                })
            }
            Self::Subscribed { subscription, outcome, next_offset } => {
                Frame::Subscribed(wire::SubscribeReply {
                    subscription: subscription.0,
                    outcome: subscribe_outcome_to_wire(*outcome).into(),
                    next_offset: *next_offset,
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
                Frame::Reply(wire::Reply { request: request.0, response: Some(response_to_wire(response)) })
            }
            Self::Pace { queue, pause_ms } => {
                pace = Some(wire::Pace { queue: queue.0, pause_ms: *pause_ms });
                Frame::Settled(wire::Settled { up_to_seq: 0 })
            }
            Self::NotLeader => Frame::NotLeader(wire::NotLeader {}),
        };
        wire::LeaderFrame { frame: Some(frame), pace }.encode_to_vec().into()
    }

    /// Decodes a frame. Bodies and names are slices of `bytes`, so nothing is copied.
    ///
    /// # Errors
    /// Returns [`DecodeError`] if the frame is malformed, is of an unknown kind, or exceeds a limit. The
    /// caller must then close the stream, because the frame's contents are lost.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        use wire::leader_frame::Frame;
        check_length(FRAME_NAME, bytes.len())?;
        let frame = wire::LeaderFrame::decode(bytes).map_err(|error| malformed(FRAME_NAME, &error))?;
        if let Some(pace) = frame.pace {
            return Ok(Self::Pace { queue: QueueId(pace.queue), pause_ms: pace.pause_ms });
        }
        Ok(match frame.frame.ok_or(DecodeError::Unknown { what: FRAME_NAME })? {
            Frame::Attached(attached) => {
                Self::Attached { epoch: attached.epoch, last_seq: attached.last_seq }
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
            Frame::Deliver(deliver) => {
                check_limit(FRAME_NAME, "deliver.deliveries", deliver.deliveries.len(), MAX_ITEMS)?;
                Self::Deliver {
                    subscription: SubscriptionId(deliver.subscription),
                    queue: QueueId(deliver.queue),
                    deliveries: decode_all(deliver.deliveries, delivery_from_wire)?,
                    active_since: deliver.active_since,
                    more: deliver.more,
                }
            }
            Frame::Subscribed(reply) => Self::Subscribed {
                subscription: SubscriptionId(reply.subscription),
                outcome: subscribe_outcome_from_wire(reply.outcome)?,
                next_offset: reply.next_offset,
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
                response: response_from_wire(
                    reply.response.ok_or(DecodeError::Unknown { what: "session Reply" })?,
                )?,
            },
            Frame::NotLeader(wire::NotLeader {}) => Self::NotLeader,
        })
    }
}

fn delivery_to_wire(delivery: &Delivery) -> wire::Delivery {
    wire::Delivery {
        position: delivery.position.0,
        redelivered: delivery.redelivered,
        delivery_count: delivery.delivery_count,
        acquired_count: delivery.acquired_count,
        exchange: delivery.message.exchange.bytes().clone(),
        routing_key: delivery.message.routing_key.bytes().clone(),
        properties: delivery.message.properties.clone(),
        body: delivery.message.body.clone(),
        format: delivery.message.format.0.into(),
    }
}

fn delivery_from_wire(delivery: wire::Delivery) -> Result<Delivery, DecodeError> {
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

fn subscribe_outcome_to_wire(outcome: SubscribeOutcome) -> wire::SubscribeOutcome {
    match outcome {
        SubscribeOutcome::Subscribed => wire::SubscribeOutcome::Subscribed,
        SubscribeOutcome::ExclusiveUse => wire::SubscribeOutcome::ExclusiveUse,
        SubscribeOutcome::NoQueue => wire::SubscribeOutcome::NoQueue,
    }
}

fn subscribe_outcome_from_wire(outcome: i32) -> Result<SubscribeOutcome, DecodeError> {
    match wire::SubscribeOutcome::try_from(outcome) {
        Ok(wire::SubscribeOutcome::Subscribed) => Ok(SubscribeOutcome::Subscribed),
        Ok(wire::SubscribeOutcome::ExclusiveUse) => Ok(SubscribeOutcome::ExclusiveUse),
        Ok(wire::SubscribeOutcome::NoQueue) => Ok(SubscribeOutcome::NoQueue),
        Err(_) => Err(DecodeError::Field { what: FRAME_NAME, field: "subscribed.outcome" }),
    }
}

fn response_to_wire(response: &SessionResponse) -> wire::reply::Response {
    match response {
        SessionResponse::Got { delivery, remaining } => wire::reply::Response::Get(wire::GetReply {
            delivery: delivery.as_ref().map(delivery_to_wire),
            remaining: *remaining,
        }),
        SessionResponse::Info(counts) => wire::reply::Response::Info(counts_to_wire(counts)),
        SessionResponse::Purged(count) => wire::reply::Response::Purged(*count),
        SessionResponse::CheckDelete(outcome) => {
            wire::reply::Response::CheckDelete(delete_outcome_to_wire(*outcome))
        }
        SessionResponse::List(queues) => wire::reply::Response::List(wire::ListReply {
            queues: queues.iter().map(counts_to_wire).collect(),
        }),
        SessionResponse::Browsed { deliveries, last } => wire::reply::Response::Browse(wire::BrowseReply {
            deliveries: deliveries.iter().map(delivery_to_wire).collect(),
            last: last.0,
        }),
        SessionResponse::NoQueue => wire::reply::Response::NoQueue(true),
    }
}

fn response_from_wire(response: wire::reply::Response) -> Result<SessionResponse, DecodeError> {
    Ok(match response {
        wire::reply::Response::Get(get) => SessionResponse::Got {
            delivery: get.delivery.map(delivery_from_wire).transpose()?,
            remaining: get.remaining,
        },
        wire::reply::Response::Info(counts) => SessionResponse::Info(Box::new(counts_from_wire(&counts))),
        wire::reply::Response::Purged(count) => SessionResponse::Purged(count),
        wire::reply::Response::CheckDelete(reply) => {
            SessionResponse::CheckDelete(delete_outcome_from_wire(reply)?)
        }
        wire::reply::Response::List(list) => {
            check_limit(FRAME_NAME, "list.queues", list.queues.len(), MAX_ITEMS)?;
            SessionResponse::List(list.queues.iter().map(counts_from_wire).collect())
        }
        wire::reply::Response::Browse(reply) => {
            check_limit(FRAME_NAME, "browse.deliveries", reply.deliveries.len(), MAX_ITEMS)?;
            let deliveries = reply.deliveries.into_iter().map(delivery_from_wire);
            SessionResponse::Browsed {
                deliveries: deliveries.collect::<Result<_, DecodeError>>()?,
                last: Position(reply.last),
            }
        }
        wire::reply::Response::NoQueue(_) => SessionResponse::NoQueue,
    })
}

impl Counts {
    /// Encodes the counts of several queues.
    #[must_use]
    pub fn encode_list(list: &[Self]) -> Bytes {
        wire::ListReply { queues: list.iter().map(counts_to_wire).collect() }.encode_to_vec().into()
    }

    /// Decodes the result of [`Self::encode_list`]. No bytes give an empty list.
    ///
    /// # Errors
    /// Returns [`DecodeError`] if the list is malformed or exceeds a limit.
    pub fn decode_list(bytes: Bytes) -> Result<Vec<Self>, DecodeError> {
        const NAME: &str = "list of queue counts";
        check_length(NAME, bytes.len())?;
        let list = wire::ListReply::decode(bytes).map_err(|error| malformed(NAME, &error))?;
        check_limit(NAME, "queues", list.queues.len(), MAX_ITEMS)?;
        Ok(list.queues.iter().map(counts_from_wire).collect())
    }
}

fn counts_to_wire(counts: &Counts) -> wire::Counts {
    wire::Counts {
        queue: counts.queue.0,
        ready: counts.ready,
        unacked: counts.unacked,
        consumers: counts.consumers,
        ready_bytes: counts.ready_bytes,
        delayed: counts.delayed,
        active: counts.active.map(|(session, subscription)| wire::ActiveConsumer {
            session: session.0,
            subscription: subscription.0,
        }),
        total: counts.total.to_wire(),
        inherited: counts.inherited.to_wire(),
        recent: counts.recent.to_wire(),
        recent_ms: counts.recent_ms,
        unacked_bytes: counts.unacked_bytes,
        detail: (counts.detail != Detail::default()).then_some(wire::Detail {
            loaded: counts.detail.loaded,
            loaded_bytes: counts.detail.loaded_bytes,
            capacity: counts.detail.capacity,
            head_timestamp: counts.detail.head_timestamp,
            active_at_ms: counts.detail.active_at,
            is_paused: counts.detail.is_paused,
            oldest_ready_at_ms: counts.detail.oldest_ready_at,
            groups: counts.detail.groups,
            ungrouped: counts.detail.ungrouped,
        }),
    }
}

fn counts_from_wire(counts: &wire::Counts) -> Counts {
    Counts {
        queue: QueueId(counts.queue),
        ready: counts.ready,
        unacked: counts.unacked,
        consumers: counts.consumers,
        ready_bytes: counts.ready_bytes,
        delayed: counts.delayed,
        active: counts.active.map(|active| (SessionId(active.session), SubscriptionId(active.subscription))),
        total: QueueCounters::from_wire(counts.total),
        inherited: QueueCounters::from_wire(counts.inherited),
        recent: QueueCounters::from_wire(counts.recent),
        recent_ms: counts.recent_ms,
        unacked_bytes: counts.unacked_bytes,
        detail: counts.detail.as_ref().map_or_else(Detail::default, |detail| Detail {
            loaded: detail.loaded,
            loaded_bytes: detail.loaded_bytes,
            capacity: detail.capacity,
            head_timestamp: detail.head_timestamp,
            active_at: detail.active_at_ms,
            is_paused: detail.is_paused,
            oldest_ready_at: detail.oldest_ready_at_ms,
            groups: detail.groups,
            ungrouped: detail.ungrouped,
        }),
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
