//! Encodes and decodes the frames from a home node to a leader.

use bytes::Bytes;
use prost::Message as _;
use warren_types::link::Modification;
use warren_types::request::{Grant, Settlement};
use warren_types::{
    AckMode, Message, NodeId, Position, QueueId, RequestId, SessionId, SessionPublish, SubscriptionId,
    UnixMillis,
};

use super::wire::{
    MAX_ITEMS, check_length, check_limit, decode_short_str, malformed, ranges_from_wire, ranges_to_wire,
};
use super::{Attach, ConsumerCredit, Held, HomeFrame, SessionRequest, StreamFilter, StreamOffset, Subscribe};
use crate::DecodeError;
use crate::error::{decode_all, message_format};
use crate::generated::session as wire;

const FRAME_NAME: &str = "session HomeFrame";

/// Maximum number of queues on one host that a single message is routed to.
const MAX_QUEUES: usize = 1 << 16;

impl HomeFrame {
    /// Encodes the frame (`proto/session.proto`). Each body is copied once.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        use wire::home_frame::Frame;
        let frame = match self {
            Self::Attach(attach) => Frame::Attach(attach_to_wire(attach)),
            Self::Publish { first_seq, messages } => Frame::Publish(wire::PublishBatch {
                first_seq: *first_seq,
                messages: messages.iter().map(publish_to_wire).collect(),
            }),
            Self::Subscribe(subscribe) => Frame::Subscribe(subscribe_to_wire(subscribe)),
            Self::Unsubscribe { subscription } => {
                Frame::Unsubscribe(wire::Unsubscribe { subscription: subscription.0 })
            }
            Self::Settle { seq, queue, ranges, rejected, deferrable } => Frame::Settle(wire::Settle {
                seq: *seq,
                queue: queue.0,
                rejected: *rejected,
                ranges: ranges_to_wire(ranges),
                deferrable: *deferrable,
            }),
            Self::Return { seq, queue, ranges, failed, delivered } => Frame::Return(wire::Return {
                seq: *seq,
                queue: queue.0,
                failed: *failed,
                delivered: *delivered,
                ranges: ranges_to_wire(ranges),
            }),
            Self::Modify { seq, queue, ranges, modification } => Frame::Modify(wire::Modify {
                seq: *seq,
                queue: queue.0,
                ranges: ranges_to_wire(ranges),
                rejected: modification.outcome == Settlement::Reject,
                failed: modification.outcome == Settlement::Requeue { failed: true },
                annotations: modification.annotations.clone(),
                not_before_ms: modification.not_before.0,
            }),
            Self::Credit { subscription, messages, bytes } => Frame::Credit(wire::Credit {
                subscription: subscription.0,
                messages: *messages,
                bytes: *bytes,
            }),
            Self::SetPrefetch { subscription, prefetch } => {
                Frame::SetPrefetch(wire::SetPrefetch { subscription: subscription.0, prefetch: *prefetch })
            }
            Self::Grant { subscription, grant: Grant { limit, drain } } => {
                Frame::Grant(wire::Grant { subscription: subscription.0, limit: *limit, drain: *drain })
            }
            Self::Learned { up_to_seq } => Frame::Learned(wire::Learned { up_to_seq: *up_to_seq }),
            Self::Request { request, kind } => {
                Frame::Request(wire::Request { request: request.0, kind: Some(request_to_wire(kind)) })
            }
        };
        wire::HomeFrame { frame: Some(frame) }.encode_to_vec().into()
    }

    /// Decodes a frame. Bodies and names are slices of `bytes`, so nothing is copied.
    ///
    /// # Errors
    /// Returns [`DecodeError`] if the frame is malformed, is of an unknown kind, or exceeds a limit. The
    /// caller must then close the stream, because the frame's contents are lost.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        use wire::home_frame::Frame;
        check_length(FRAME_NAME, bytes.len())?;
        let frame = wire::HomeFrame::decode(bytes).map_err(|error| malformed(FRAME_NAME, &error))?;
        Ok(match frame.frame.ok_or(DecodeError::Unknown { what: FRAME_NAME })? {
            Frame::Attach(attach) => Self::Attach(attach_from_wire(attach)?),
            Frame::Publish(batch) => publish_batch_from_wire(batch)?,
            Frame::Subscribe(subscribe) => Self::Subscribe(subscribe_from_wire(&subscribe)),
            Frame::Unsubscribe(frame) => {
                Self::Unsubscribe { subscription: SubscriptionId(frame.subscription) }
            }
            Frame::Settle(settle) => Self::Settle {
                seq: settle.seq,
                queue: QueueId(settle.queue),
                ranges: ranges_from_wire(FRAME_NAME, &settle.ranges)?,
                rejected: settle.rejected,
                deferrable: settle.deferrable,
            },
            Frame::Return(returned) => Self::Return {
                seq: returned.seq,
                queue: QueueId(returned.queue),
                ranges: ranges_from_wire(FRAME_NAME, &returned.ranges)?,
                failed: returned.failed,
                delivered: returned.delivered,
            },
            Frame::Modify(modify) => Self::Modify {
                seq: modify.seq,
                queue: QueueId(modify.queue),
                ranges: ranges_from_wire(FRAME_NAME, &modify.ranges)?,
                modification: Modification {
                    outcome: match modify.rejected {
                        true => Settlement::Reject,
                        false => Settlement::Requeue { failed: modify.failed },
                    },
                    annotations: modify.annotations,
                    not_before: warren_types::UnixMillis(modify.not_before_ms),
                },
            },
            Frame::Credit(credit) => Self::Credit {
                subscription: SubscriptionId(credit.subscription),
                messages: credit.messages,
                bytes: credit.bytes,
            },
            Frame::SetPrefetch(set) => {
                Self::SetPrefetch { subscription: SubscriptionId(set.subscription), prefetch: set.prefetch }
            }
            Frame::Grant(wire::Grant { subscription, limit, drain }) => {
                Self::Grant { subscription: SubscriptionId(subscription), grant: Grant { limit, drain } }
            }
            Frame::Learned(learned) => Self::Learned { up_to_seq: learned.up_to_seq },
            Frame::Request(request) => Self::Request {
                request: RequestId(request.request),
                kind: request_from_wire(
                    request.kind.ok_or(DecodeError::Unknown { what: "session Request" })?,
                ),
            },
        })
    }
}

fn attach_to_wire(attach: &Attach) -> wire::Attach {
    wire::Attach {
        session: attach.session.0,
        epoch: attach.epoch,
        node: attach.node.0,
        incarnation: attach.incarnation,
        subscriptions: attach.subscriptions.iter().map(subscribe_to_wire).collect(),
        held: attach
            .held
            .iter()
            .map(|held| wire::Held {
                queue: held.queue.0,
                subscription: held.subscription.map(|subscription| subscription.0),
                ranges: ranges_to_wire(&held.ranges),
            })
            .collect(),
    }
}

fn attach_from_wire(attach: wire::Attach) -> Result<Attach, DecodeError> {
    check_limit(FRAME_NAME, "attach.subscriptions", attach.subscriptions.len(), MAX_ITEMS)?;
    check_limit(FRAME_NAME, "attach.held", attach.held.len(), MAX_ITEMS)?;
    let held = attach
        .held
        .iter()
        .map(|held| {
            Ok(Held {
                queue: QueueId(held.queue),
                subscription: held.subscription.map(SubscriptionId),
                ranges: ranges_from_wire(FRAME_NAME, &held.ranges)?,
            })
        })
        .collect::<Result<_, DecodeError>>()?;
    Ok(Attach {
        session: SessionId(attach.session),
        epoch: attach.epoch,
        node: NodeId(attach.node),
        incarnation: attach.incarnation,
        subscriptions: attach.subscriptions.iter().map(subscribe_from_wire).collect(),
        held,
    })
}

fn publish_to_wire(publish: &SessionPublish) -> wire::Publish {
    wire::Publish {
        queues: publish.queues.iter().map(|queue| queue.0).collect(),
        exchange: publish.message.exchange.bytes().clone(),
        routing_key: publish.message.routing_key.bytes().clone(),
        properties: publish.message.properties.clone(),
        body: publish.message.body.clone(),
        format: publish.message.format.0.into(),
        delay_ms: publish.delay_ms,
        round: publish.round,
        backlog: publish.is_backlog.then(wire::Backlog::default),
        has_trusted_id: publish.has_trusted_id,
    }
}

fn publish_batch_from_wire(batch: wire::PublishBatch) -> Result<HomeFrame, DecodeError> {
    check_limit(FRAME_NAME, "publish.messages", batch.messages.len(), MAX_ITEMS)?;
    // Sequence numbers start at 1 and never wrap, so the batch's last one must not overflow.
    if batch.first_seq == 0 || batch.first_seq.checked_add(batch.messages.len() as u64).is_none() {
        return Err(DecodeError::Field { what: FRAME_NAME, field: "publish.first_seq" });
    }
    let messages = decode_all(batch.messages, |publish| {
        check_limit(FRAME_NAME, "publish.queues", publish.queues.len(), MAX_QUEUES)?;
        if publish.queues.is_empty() {
            return Err(DecodeError::Field { what: FRAME_NAME, field: "publish.queues" });
        }
        Ok(SessionPublish {
            queues: publish.queues.into_iter().map(QueueId).collect(),
            message: Message {
                exchange: decode_short_str(FRAME_NAME, "publish.exchange", publish.exchange)?,
                routing_key: decode_short_str(FRAME_NAME, "publish.routing_key", publish.routing_key)?,
                properties: publish.properties,
                body: publish.body,
                format: message_format(FRAME_NAME, publish.format)?,
            },
            delay_ms: publish.delay_ms,
            round: publish.round,
            is_backlog: publish.backlog.is_some(),
            has_trusted_id: publish.has_trusted_id,
        })
    })?;
    Ok(HomeFrame::Publish { first_seq: batch.first_seq, messages })
}

fn subscribe_to_wire(subscribe: &Subscribe) -> wire::Subscribe {
    wire::Subscribe {
        subscription: subscribe.subscription.0,
        queue: subscribe.queue.0,
        prefetch: subscribe.prefetch,
        exclusive: subscribe.exclusive,
        priority: subscribe.priority,
        automatic: subscribe.ack_mode == AckMode::Automatic,
        single_active: subscribe.single_active,
        active: subscribe.active.is_some(),
        active_since: subscribe.active.unwrap_or_default(),
        credit: subscribe.credit.map(|ConsumerCredit { used, grant: Grant { limit, drain } }| {
            wire::ConsumerCredit { used, limit, drain }
        }),
        offset: subscribe.offset.map(offset_to_wire),
        filter: subscribe.filter.as_ref().map(|filter| wire::StreamFilter {
            values: filter.values.iter().map(|value| value.clone().into()).collect(),
            unfiltered: filter.unfiltered,
            expressions: filter.expressions.clone(),
        }),
    }
}

fn offset_to_wire(offset: StreamOffset) -> wire::StreamOffset {
    use wire::stream_offset::At;
    let at = match offset {
        StreamOffset::First => At::First(true),
        StreamOffset::Last => At::Last(true),
        StreamOffset::Next => At::Next(true),
        StreamOffset::Offset(offset) => At::Offset(offset),
        StreamOffset::Since(since) => At::SinceMs(since.0),
    };
    wire::StreamOffset { at: Some(at) }
}

fn offset_from_wire(offset: &wire::StreamOffset) -> StreamOffset {
    use wire::stream_offset::At;
    match offset.at {
        Some(At::First(_)) => StreamOffset::First,
        Some(At::Last(_)) => StreamOffset::Last,
        Some(At::Offset(offset)) => StreamOffset::Offset(offset),
        Some(At::SinceMs(since)) => StreamOffset::Since(UnixMillis(since)),
        Some(At::Next(_)) | None => StreamOffset::Next,
    }
}

fn subscribe_from_wire(subscribe: &wire::Subscribe) -> Subscribe {
    Subscribe {
        subscription: SubscriptionId(subscribe.subscription),
        queue: QueueId(subscribe.queue),
        prefetch: subscribe.prefetch,
        exclusive: subscribe.exclusive,
        priority: subscribe.priority,
        ack_mode: ack_mode(subscribe.automatic),
        single_active: subscribe.single_active,
        active: subscribe.active.then_some(subscribe.active_since),
        credit: subscribe.credit.map(|wire::ConsumerCredit { used, limit, drain }| ConsumerCredit {
            used,
            grant: Grant { limit, drain },
        }),
        offset: subscribe.offset.as_ref().map(offset_from_wire),
        filter: subscribe.filter.as_ref().map(|filter| StreamFilter {
            values: filter.values.iter().map(|value| value.to_vec()).collect(),
            unfiltered: filter.unfiltered,
            expressions: filter.expressions.clone(),
        }),
    }
}

fn ack_mode(automatic: bool) -> AckMode {
    if automatic { AckMode::Automatic } else { AckMode::Manual }
}

fn request_to_wire(kind: &SessionRequest) -> wire::request::Kind {
    match kind {
        SessionRequest::Get { queue, ack_mode } => {
            wire::request::Kind::Get(wire::Get { queue: queue.0, automatic: *ack_mode == AckMode::Automatic })
        }
        SessionRequest::Info { queue, uses, after_deaths } => wire::request::Kind::Info(wire::QueueInfo {
            queue: queue.0,
            uses: *uses,
            after_deaths: *after_deaths,
        }),
        SessionRequest::Purge { queue } => wire::request::Kind::Purge(wire::PurgeQueue { queue: queue.0 }),
        SessionRequest::CheckDelete { queue, if_unused, if_empty } => {
            wire::request::Kind::CheckDelete(wire::CheckDelete {
                queue: queue.0,
                if_unused: *if_unused,
                if_empty: *if_empty,
            })
        }
        SessionRequest::List => wire::request::Kind::List(wire::ListQueues {}),
        SessionRequest::Browse { queue, after, max_messages } => wire::request::Kind::Browse(wire::Browse {
            queue: queue.0,
            after: after.0,
            max_messages: *max_messages,
        }),
    }
}

fn request_from_wire(kind: wire::request::Kind) -> SessionRequest {
    match kind {
        wire::request::Kind::Get(get) => {
            SessionRequest::Get { queue: QueueId(get.queue), ack_mode: ack_mode(get.automatic) }
        }
        wire::request::Kind::Info(info) => SessionRequest::Info {
            queue: QueueId(info.queue),
            uses: info.uses,
            after_deaths: info.after_deaths,
        },
        wire::request::Kind::Purge(purge) => SessionRequest::Purge { queue: QueueId(purge.queue) },
        wire::request::Kind::CheckDelete(check) => SessionRequest::CheckDelete {
            queue: QueueId(check.queue),
            if_unused: check.if_unused,
            if_empty: check.if_empty,
        },
        wire::request::Kind::List(wire::ListQueues {}) => SessionRequest::List,
        wire::request::Kind::Browse(browse) => SessionRequest::Browse {
            queue: QueueId(browse.queue),
            after: Position(browse.after),
            max_messages: browse.max_messages,
        },
    }
}
