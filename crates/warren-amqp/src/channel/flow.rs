//! Handles `channel.flow` and `basic.qos`, which limit the unacknowledged deliveries to a client (0-9-1
//! §1.5.2.3, §1.8.3.1). The queue's leader enforces the per-consumer limit, and the channel enforces the
//! channel-wide limit. A leader never sends one consumer more than the channel-wide limit.

use amq_protocol::protocol::{AMQPClass, basic, channel};
use warren_types::{AckMode, ReplyCode};

use super::{Channel, Context};
use crate::action::Action;
use crate::error::{Fault, MethodId};
use crate::frame;

impl Channel {
    /// Whether the channel may have received a `tx.commit-ok`, or deliveries that are already settled.
    pub(crate) fn must_read(&self) -> bool {
        self.info().transactional || self.has_settled_deliveries
    }

    /// Handles `basic.qos`. With `global`, the limit applies immediately to the whole channel. Otherwise it
    /// applies to each consumer that starts later. This follows RabbitMQ's interpretation of the flag, which
    /// differs from 0-9-1.
    pub(crate) fn on_qos(
        &mut self,
        size: u32,
        count: u16,
        global: bool,
        context: &mut Context<'_>,
    ) -> Result<Option<Action>, Fault> {
        if size != 0 {
            let text = format!("prefetch_size!=0 ({size})");
            return Err(Fault::new(ReplyCode::NotImplemented, text, MethodId::new(60, 10)));
        }
        frame::method(self.number, AMQPClass::Basic(basic::AMQPMethod::QosOk(basic::QosOk {})), context.out);
        if global {
            self.channel_prefetch = count;
        } else {
            self.prefetch = count;
            // As in RabbitMQ, setting a per-consumer limit clears the channel-wide limit.
            if std::mem::take(&mut self.channel_prefetch) == 0 {
                return Ok(None);
            }
        }
        self.ledger.count_all();
        self.deliver_waiting(context);
        let limits: Vec<_> = self
            .consumers
            .iter()
            .filter(|(_, consumer)| consumer.ack_mode == AckMode::Manual)
            .map(|(subscription, consumer)| {
                (*subscription, self.effective_prefetch(consumer.ack_mode, consumer.prefetch))
            })
            .collect();
        Ok((!limits.is_empty()).then_some(Action::Prefetch { limits }))
    }

    /// Maximum number of unacknowledged deliveries that a leader may have outstanding to one consumer: the
    /// consumer's own limit, capped by the channel's. Deliveries beyond the channel's limit would wait here,
    /// out of reach of `basic.get` and of other consumers.
    pub(super) fn effective_prefetch(&self, ack_mode: AckMode, prefetch: u16) -> u16 {
        match (ack_mode, prefetch, self.channel_prefetch) {
            (AckMode::Automatic, own, _) => own,
            (AckMode::Manual, 0, limit) | (AckMode::Manual, limit, 0) => limit,
            (AckMode::Manual, own, channel) => own.min(channel),
        }
    }

    /// Handles `channel.flow`. Only `active=true` is supported.
    pub(super) fn on_flow(&self, active: bool, id: MethodId, context: &mut Context<'_>) -> Result<(), Fault> {
        if !active {
            return Err(Fault::new(ReplyCode::NotImplemented, "active=false", id));
        }
        let ok = AMQPClass::Channel(channel::AMQPMethod::FlowOk(channel::FlowOk { active: true }));
        frame::method(self.number, ok, context.out);
        Ok(())
    }
}
