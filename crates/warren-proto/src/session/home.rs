//! Encodes and decodes the frames from a home node to a leader.

use bytes::Bytes;
use prost::Message as _;
use warren_types::link::Modification;
use warren_types::request::{Grant, Settlement};
use warren_types::{AckMode, Message, QueueId, RequestId, SessionPublish, SubscriptionId, UnixMillis};

use super::wire::{MAX_ITEMS, Ranges, check_length, check_limit, decode_short_str, malformed};
use super::{
    Attach, ConsumerCredit, Envelope, Held, HomeFrame, SessionRequest, StreamFilter, StreamOffset, Subscribe,
};
use crate::DecodeError;
use crate::convert::{Codec, Context, Wire};
use crate::error::{decode_all, message_format};
use crate::generated::session as wire;
use crate::generated::session::home_frame::Frame;
use crate::generated::session::request::Kind;
use crate::history::actor_from_wire;

const FRAME_NAME: &str = "session HomeFrame";
const CONTEXT: Context = Context::new(FRAME_NAME, MAX_ITEMS);

/// Maximum number of queues on one host that a single message is routed to.
const MAX_QUEUES: usize = 1 << 16;

impl HomeFrame {
    /// Encodes the frame (`proto/session.proto`). Each body is copied once.
    #[must_use]
    pub fn encode(&self, envelope: &Envelope) -> Bytes {
        let (term, omitted) = (envelope.term.map(|term| term.0), envelope.omitted_to_wire());
        wire::HomeFrame { frame: Some(self.to_wire()), term, omitted }.encode_to_vec().into()
    }

    /// Decodes a frame. Bodies and names are slices of `bytes`, so nothing is copied.
    ///
    /// # Errors
    /// Returns [`DecodeError`] if the frame is malformed, is of an unknown kind, or exceeds a limit. The
    /// caller must then close the stream, because the frame's contents are lost.
    pub fn decode(bytes: Bytes) -> Result<(Self, Envelope), DecodeError> {
        check_length(FRAME_NAME, bytes.len())?;
        let frame = wire::HomeFrame::decode(bytes).map_err(|error| malformed(FRAME_NAME, &error))?;
        let envelope = Envelope::from_wire(frame.term, &frame.omitted);
        Ok((Self::from_wire(frame.frame.ok_or_else(|| CONTEXT.unknown())?, CONTEXT)?, envelope))
    }
}

wire_oneof! {
    HomeFrame <=> Frame {
        Attach(attach) <=> Attach(attach),
        Subscribe(subscribe) <=> Subscribe(subscribe),
        Unsubscribe { subscription } <=> Unsubscribe(wire::Unsubscribe { subscription }),
        Settle { seq, queue, ranges via Ranges, rejected, failed, deferrable }
            <=> Settle(wire::Settle { seq, queue, ranges, rejected, failed, deferrable }),
        Return { seq, queue, ranges via Ranges, failed, delivered }
            <=> Return(wire::Return { seq, queue, ranges, failed, delivered }),
        Credit { subscription, messages, bytes } <=> Credit(wire::Credit { subscription, messages, bytes }),
        SetPrefetch { subscription, prefetch } <=> SetPrefetch(wire::SetPrefetch { subscription, prefetch }),
        Learned { up_to_seq } <=> Learned(wire::Learned { up_to_seq }),
        Relocated { queue } <=> Relocated(wire::Relocated { queue }),
    }
    to_wire {
        Self::Publish { first_seq, messages } => Frame::Publish(wire::PublishBatch {
            first_seq: *first_seq,
            messages: messages.iter().map(publish_to_wire).collect(),
        }),
        Self::Modify { seq, queue, ranges, modification } => Frame::Modify(wire::Modify {
            seq: *seq,
            queue: queue.0,
            ranges: Ranges::to_wire(ranges),
            rejected: matches!(modification.outcome, Settlement::Reject | Settlement::Discard),
            failed: matches!(
                modification.outcome,
                Settlement::Reject | Settlement::Requeue { failed: true }
            ),
            annotations: modification.annotations.clone(),
            not_before_ms: modification.not_before.0,
        }),
        Self::Grant { subscription, grant: Grant { limit, drain } } => {
            Frame::Grant(wire::Grant { subscription: subscription.0, limit: *limit, drain: *drain })
        }
        Self::Request { request, kind } => {
            Frame::Request(wire::Request { request: request.0, kind: Some(kind.to_wire()) })
        }
    }
    from_wire {
        Frame::Publish(batch) => publish_batch_from_wire(batch)?,
        Frame::Modify(modify) => Self::Modify {
            seq: modify.seq,
            queue: QueueId(modify.queue),
            ranges: Ranges::from_wire(modify.ranges, CONTEXT.field("ranges"))?,
            modification: Modification {
                outcome: match modify.rejected {
                    true if modify.failed => Settlement::Reject,
                    true => Settlement::Discard,
                    false => Settlement::Requeue { failed: modify.failed },
                },
                annotations: modify.annotations,
                not_before: warren_types::UnixMillis(modify.not_before_ms),
            },
        },
        Frame::Grant(wire::Grant { subscription, limit, drain }) => {
            Self::Grant { subscription: SubscriptionId(subscription), grant: Grant { limit, drain } }
        }
        Frame::Request(wire::Request { request, kind }) => Self::Request {
            request: RequestId(request),
            kind: Wire::from_wire(kind.ok_or(DecodeError::Unknown { what: "session Request" })?, CONTEXT)?,
        },
    }
}

wire_oneof! {
    SessionRequest <=> Kind {
        CheckDelete { queue, if_unused, if_empty } <=> CheckDelete(wire::CheckDelete { queue, if_unused, if_empty }),
        List <=> List(_),
        Browse { queue, after, max_messages } <=> Browse(wire::Browse { queue, after, max_messages }),
    }
    to_wire {
        Self::Get { queue, ack_mode, user } => Kind::Get(wire::Get {
            queue: queue.0, automatic: ack_mode.to_wire(), user: user.user.to_wire(), connection: user.connection.to_wire(),
        }),
        Self::Purge { queue, user } => Kind::Purge(wire::PurgeQueue {
            queue: queue.0, user: user.user.to_wire(), connection: user.connection.to_wire(), operation: user.operation.to_wire(),
        }),
        Self::Info { queue, uses, after_deaths } => {
            Kind::Info(wire::QueueInfo { queue: queue.0, uses: *uses, after_deaths: *after_deaths, declaration: None })
        }
        Self::Declare { queue, uses, after_deliveries, declarer } => {
            let declarer = declarer.as_deref().unwrap_or_default().to_owned();
            let declaration = Some(wire::Declaration { after_deliveries: *after_deliveries, declarer });
            Kind::Info(wire::QueueInfo { queue: queue.0, uses: *uses, after_deaths: false, declaration })
        }
    }
    from_wire {
        Kind::Get(wire::Get { queue, automatic, user, connection }) => {
            let user = actor_from_wire(user, String::new(), connection, None)?;
            Self::Get { queue: QueueId(queue), ack_mode: Wire::from_wire(automatic, CONTEXT)?, user }
        }
        Kind::Purge(wire::PurgeQueue { queue, user, connection, operation }) => {
            Self::Purge { queue: QueueId(queue), user: actor_from_wire(user, String::new(), connection, operation)? }
        }
        Kind::Info(wire::QueueInfo { queue, uses, after_deaths, declaration }) => match declaration {
            None => Self::Info { queue: QueueId(queue), uses, after_deaths },
            Some(wire::Declaration { after_deliveries, declarer }) => {
                let declarer = (!declarer.is_empty()).then(|| declarer.into());
                Self::Declare { queue: QueueId(queue), uses, after_deliveries, declarer }
            }
        },
    }
}

wire_structs! {
    Attach <=> wire::Attach { session, epoch, node, incarnation, subscriptions, held, resends, early, generation, recovered_seq }
    Held <=> wire::Held { queue, subscription, ranges via Ranges }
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
        is_redrive: publish.is_redrive,
        is_move: publish.is_move,
        needs_previous: publish.needs_previous,
        awaits_commit: publish.awaits_commit,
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
            is_mandatory: false,
            has_trusted_id: publish.has_trusted_id,
            is_redrive: publish.is_redrive,
            is_move: publish.is_move,
            needs_previous: publish.needs_previous,
            awaits_commit: publish.awaits_commit,
        })
    })?;
    Ok(HomeFrame::Publish { first_seq: batch.first_seq, messages })
}

impl Wire<wire::Subscribe> for Subscribe {
    fn to_wire(&self) -> wire::Subscribe {
        wire::Subscribe {
            subscription: self.subscription.0,
            queue: self.queue.0,
            prefetch: self.prefetch,
            exclusive: self.exclusive,
            priority: self.priority,
            automatic: self.ack_mode.to_wire(),
            single_active: self.single_active,
            active: self.active.is_some(),
            active_since: self.active.unwrap_or_default(),
            is_new: self.order.is_none(),
            order: self.order.unwrap_or_default(),
            credit: self.credit.map(|ConsumerCredit { used, grant: Grant { limit, drain } }| {
                wire::ConsumerCredit { used, limit, drain }
            }),
            user: self.actor.user.to_wire(),
            tag: self.actor.consumer.to_wire(),
            connection: self.actor.connection.to_wire(),
            offset: self.offset.map(offset_to_wire),
            filter: self.filter.as_ref().map(|filter| wire::StreamFilter {
                values: filter.values.iter().map(|value| value.clone().into()).collect(),
                unfiltered: filter.unfiltered,
                expressions: filter.expressions.clone(),
            }),
        }
    }

    fn from_wire(wire: wire::Subscribe, at: Context) -> Result<Self, DecodeError> {
        Ok(Subscribe {
            actor: actor_from_wire(wire.user, wire.tag, wire.connection, None)?,
            subscription: SubscriptionId(wire.subscription),
            queue: QueueId(wire.queue),
            prefetch: wire.prefetch,
            exclusive: wire.exclusive,
            priority: wire.priority,
            ack_mode: Wire::from_wire(wire.automatic, at)?,
            single_active: wire.single_active,
            active: wire.active.then_some(wire.active_since),
            order: (!wire.is_new).then_some(wire.order),
            credit: wire.credit.map(|wire::ConsumerCredit { used, limit, drain }| ConsumerCredit {
                used,
                grant: Grant { limit, drain },
            }),
            offset: wire.offset.as_ref().map(offset_from_wire),
            filter: wire.filter.as_ref().map(|filter| StreamFilter {
                values: filter.values.iter().map(|value| value.to_vec()).collect(),
                unfiltered: filter.unfiltered,
                expressions: filter.expressions.clone(),
            }),
        })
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

impl Wire<bool> for AckMode {
    fn to_wire(&self) -> bool {
        *self == Self::Automatic
    }

    fn from_wire(wire: bool, _: Context) -> Result<Self, DecodeError> {
        Ok(if wire { Self::Automatic } else { Self::Manual })
    }
}
