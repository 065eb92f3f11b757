//! The state machine of one open channel. It turns methods into requests, and replies into methods.
//! `connection` opens and closes channels.

mod ack;
mod confirm;
mod consume;
mod deliver;
mod flow;
mod ledger;
mod publish;
mod topology;
mod tx;

use std::collections::BTreeMap;

use amq_protocol::protocol::{AMQPClass, access, basic, channel, confirm as confirm_class, queue};
use bytes::{BufMut, BytesMut};
use warren_types::spare::Fifo;
use warren_types::table::ShortString;
use warren_types::{AckMode, ChannelNumber, DeliveryRef, ReplyCode, SubscriptionId};

pub(crate) use ack::Settle;
use confirm::Confirms;
pub use consume::CancelledConsumer;
use consume::Consumer;
pub(crate) use deliver::Delivery;
use deliver::Waiting;
pub use deliver::{Delivered, Reclaimed, SentDelivery};
pub(crate) use ledger::AckScope;
use ledger::Ledger;
use tx::Transaction;

use crate::action::Action;
use crate::connection::{ChannelInfo, ConnectionConfig};
use crate::content::Incoming;
use crate::error::{Fault, MethodId};
use crate::frame::{self, PublishMethod};
use warren_types::request::{Reply, Request};

/// The connection state that a channel needs to handle a frame.
pub(crate) struct Context<'a> {
    pub(crate) out: &'a mut BytesMut,
    /// The output that precedes `out`, or `None` if the caller writes only `out`.
    pub(crate) shared: Option<&'a mut Vec<bytes::Bytes>>,
    pub(crate) sent: &'a mut Vec<SentDelivery>,
    /// The paused consumers that can resume, each with its limit; 0 is unlimited.
    pub(crate) resumed: &'a mut Vec<(SubscriptionId, u16)>,
    pub(crate) config: &'a ConnectionConfig,
    pub(crate) frame_max: u32,
    /// The total number of bytes buffered by all channels of the connection.
    pub(crate) held_bytes: &'a mut u64,
    /// The current time in milliseconds.
    pub(crate) now_ms: u64,
}

impl Context<'_> {
    /// Accounts for a buffer whose size changed from `before` to `after` bytes, and enforces the connection's
    /// limit.
    fn update_buffered(&mut self, before: u64, after: u64, id: MethodId) -> Result<(), Fault> {
        *self.held_bytes = self.held_bytes.saturating_sub(before).saturating_add(after);
        let limit = self.config.max_held_bytes;
        if after > before && *self.held_bytes > limit {
            let text = format!("incomplete messages and transactions are larger than {limit} bytes");
            return Err(Fault::new(ReplyCode::ResourceError, text, id));
        }
        Ok(())
    }
}

#[derive(Debug)]
enum Mode {
    Plain,
    Confirm(Confirms),
    Transactional(Transaction),
}

/// The reply that a channel waits for.
#[derive(Debug)]
enum Expected {
    Done(AMQPClass),
    QueueDeclared,
    Purged,
    Deleted,
    Consumed { ack_mode: AckMode, replies: bool },
    Cancelled { tag: ShortString, subscription: SubscriptionId },
    Got { ack_mode: AckMode },
    Recovered,
    Committed,
}

#[derive(Debug)]
struct Pending {
    id: MethodId,
    no_wait: bool,
    expected: Expected,
}

/// An open channel.
#[derive(Debug)]
pub(crate) struct Channel {
    number: ChannelNumber,
    opening: u32,
    pub(crate) incoming: Incoming<PublishMethod>,
    mode: Mode,
    ledger: Ledger,
    consumers: BTreeMap<SubscriptionId, Consumer>,
    /// Whether a consumer with automatic acknowledgement has received a delivery.
    has_settled_deliveries: bool,
    tags: BTreeMap<String, SubscriptionId>,
    /// Deliveries that the channel-wide prefetch holds back.
    waiting: Fifo<Waiting>,
    /// Whether the channel's consumers are paused because the channel-wide prefetch is exhausted.
    is_paused: bool,
    /// The prefetch count for new consumers. 0 means no limit.
    prefetch: u16,
    /// The prefetch count shared by all consumers of the channel. 0 means no limit.
    channel_prefetch: u16,
    last_queue: Option<String>,
    pending: Option<Pending>,
}

/// The deliveries to requeue and the consumers to cancel after a channel is closed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ChannelCleanup {
    pub(crate) returned: Vec<DeliveryRef>,
    pub(crate) waiting: Vec<DeliveryRef>,
    pub(crate) subscriptions: Vec<SubscriptionId>,
}

/// The error for a method that only servers send, or that is not supported (503).
pub(crate) fn unimplemented_method(id: MethodId) -> Fault {
    Fault::new(ReplyCode::CommandInvalid, "unimplemented method", id)
}

impl Channel {
    pub(crate) fn new(number: ChannelNumber, opening: u32) -> Self {
        Self {
            number,
            opening,
            incoming: Incoming::Idle,
            mode: Mode::Plain,
            ledger: Ledger::default(),
            consumers: BTreeMap::new(),
            has_settled_deliveries: false,
            tags: BTreeMap::new(),
            waiting: Fifo::default(),
            is_paused: false,
            prefetch: 0,
            channel_prefetch: 0,
            last_queue: None,
            pending: None,
        }
    }

    pub(crate) fn opening(&self) -> u32 {
        self.opening
    }

    /// Handles any method except publishes, settlements, `basic.qos`, and opening or closing the channel.
    pub(crate) fn on_method(
        &mut self,
        method: AMQPClass,
        context: &mut Context<'_>,
    ) -> Result<Option<Action>, Fault> {
        let id = MethodId::new(method.get_amqp_class_id(), method.get_amqp_method_id());
        match method {
            AMQPClass::Exchange(method) => self.on_exchange(method, id).map(Some),
            AMQPClass::Queue(method) => self.on_queue(method, id).map(Some),
            AMQPClass::Basic(method) => self.on_basic(method, id, context),
            AMQPClass::Tx(method) => self.on_tx(&method, id, context),
            AMQPClass::Confirm(confirm_class::AMQPMethod::Select(select)) => {
                self.on_confirm_select(select.nowait, id, context)?;
                Ok(None)
            }
            AMQPClass::Channel(channel::AMQPMethod::Flow(flow)) => {
                self.on_flow(flow.active, id, context)?;
                Ok(None)
            }
            AMQPClass::Access(access::AMQPMethod::Request(_)) => {
                // Older clients request an access ticket. RabbitMQ always returns 1.
                let [c1, c0] = self.number.0.to_be_bytes();
                context.out.put_slice(&[1, c1, c0, 0, 0, 0, 6, 0, 30, 0, 11, 0, 1, 0xCE]);
                Ok(None)
            }
            AMQPClass::Connection(_)
            | AMQPClass::Confirm(confirm_class::AMQPMethod::SelectOk(_))
            | AMQPClass::Access(access::AMQPMethod::RequestOk(_))
            | AMQPClass::Channel(
                channel::AMQPMethod::Open(_)
                | channel::AMQPMethod::OpenOk(_)
                | channel::AMQPMethod::FlowOk(_)
                | channel::AMQPMethod::Close(_)
                | channel::AMQPMethod::CloseOk(_),
            ) => Err(unimplemented_method(id)),
        }
    }

    fn on_basic(
        &mut self,
        method: basic::AMQPMethod,
        id: MethodId,
        context: &mut Context<'_>,
    ) -> Result<Option<Action>, Fault> {
        use basic::AMQPMethod as M;
        match method {
            M::Consume(consume) => self.on_consume(consume, id, context).map(Some),
            M::Cancel(cancel) => Ok(self.on_cancel(&cancel.consumer_tag, cancel.nowait, id, context)),
            M::CancelOk(ok) => Ok(self.on_cancel(&ok.consumer_tag, true, id, context)),
            M::Get(get) => self.on_get(&get, id).map(Some),
            M::Recover(recover) => self.on_recover(id, recover.requeue, true).map(Some),
            M::RecoverAsync(recover) => self.on_recover(id, recover.requeue, false).map(Some),
            // `dispatch` handles the first five, which are decoded by hand.
            M::Qos(_)
            | M::Publish(_)
            | M::Ack(_)
            | M::Reject(_)
            | M::Nack(_)
            | M::QosOk(_)
            | M::ConsumeOk(_)
            | M::Return(_)
            | M::Deliver(_)
            | M::GetOk(_)
            | M::GetEmpty(_)
            | M::RecoverOk(_) => Err(unimplemented_method(id)),
        }
    }

    fn on_confirm_select(
        &mut self,
        no_wait: bool,
        id: MethodId,
        context: &mut Context<'_>,
    ) -> Result<(), Fault> {
        match self.mode {
            Mode::Transactional(_) => {
                let text = "cannot switch from tx to confirm mode";
                return Err(Fault::new(ReplyCode::PreconditionFailed, text, id));
            }
            Mode::Plain => self.mode = Mode::Confirm(Confirms::default()),
            // The channel is already in confirm mode, so the sequence numbers are not reset.
            Mode::Confirm(_) => {}
        }
        if !no_wait {
            let ok = confirm_class::AMQPMethod::SelectOk(confirm_class::SelectOk {});
            self.send_reply(AMQPClass::Confirm(ok), context);
        }
        Ok(())
    }

    fn send_reply(&self, method: AMQPClass, context: &mut Context<'_>) {
        frame::method(self.number, method, context.out);
    }

    /// Records the reply that the channel is waiting for, and returns the request as an action.
    fn start_request(&mut self, id: MethodId, no_wait: bool, expected: Expected, request: Request) -> Action {
        debug_assert!(self.pending.is_none(), "a channel has one request at a time");
        self.pending = Some(Pending { id, no_wait, expected });
        Action::Request { channel: self.number, opening: self.opening, request }
    }

    /// The method that is waiting for a reply.
    pub(crate) fn pending_id(&self) -> MethodId {
        self.pending.as_ref().map_or(MethodId::NONE, |pending| pending.id)
    }

    /// Handles the reply to the channel's request. `no_wait` only suppresses the response frame, not its
    /// effects.
    pub(crate) fn on_reply(&mut self, reply: Reply, context: &mut Context<'_>) -> Result<(), Fault> {
        let Some(Pending { id, no_wait, expected }) = self.pending.take() else {
            return Err(Fault::mismatched_reply(MethodId::NONE));
        };
        let ok = match (expected, reply) {
            (Expected::Done(ok), Reply::Done) => ok,
            (Expected::QueueDeclared, Reply::QueueDeclared { name, messages, consumers }) => {
                let shown = ShortString::try_new(name.as_str()).map_err(|_| Fault::mismatched_reply(id))?;
                self.last_queue = Some(name);
                AMQPClass::Queue(queue::AMQPMethod::DeclareOk(queue::DeclareOk {
                    queue: shown,
                    message_count: saturating_u32(messages),
                    consumer_count: saturating_u32(consumers),
                }))
            }
            (Expected::Purged, Reply::Purged(count)) => {
                AMQPClass::Queue(queue::AMQPMethod::PurgeOk(queue::PurgeOk {
                    message_count: saturating_u32(count),
                }))
            }
            (Expected::Deleted, Reply::Deleted(count)) => {
                AMQPClass::Queue(queue::AMQPMethod::DeleteOk(queue::DeleteOk {
                    message_count: saturating_u32(count),
                }))
            }
            (Expected::Consumed { ack_mode, replies }, Reply::Consumed { tag, subscription }) => {
                return if self.complete_consume(&tag, subscription, (ack_mode, replies), no_wait, context) {
                    Ok(())
                } else {
                    Err(Fault::mismatched_reply(id))
                };
            }
            (Expected::Cancelled { tag, subscription }, Reply::Done) => {
                // The caller has already ended the consumer and taken its waiting deliveries.
                let ended = self.end_consumer(subscription);
                debug_assert!(ended.is_none_or(|ended| ended.waiting.is_empty()), "deliveries are lost");
                self.send_cancel_ok(tag, no_wait, context);
                // Removing the consumer's deliveries may allow those of other consumers to be written.
                self.deliver_waiting(context);
                return Ok(());
            }
            (Expected::Got { ack_mode }, Reply::Got(got)) => {
                self.got(got, ack_mode, context);
                return Ok(());
            }
            (Expected::Recovered, Reply::Done) => {
                self.complete_recover(no_wait, context);
                return Ok(());
            }
            (Expected::Committed, Reply::Done) => {
                self.committed(context);
                return Ok(());
            }
            (
                Expected::Done(_)
                | Expected::QueueDeclared
                | Expected::Purged
                | Expected::Deleted
                | Expected::Consumed { .. }
                | Expected::Cancelled { .. }
                | Expected::Got { .. }
                | Expected::Recovered
                | Expected::Committed,
                _,
            ) => return Err(Fault::mismatched_reply(id)),
        };
        if !no_wait {
            self.send_reply(ok, context);
        }
        Ok(())
    }

    /// Confirms publishes with `basic.ack` if `accepted` is set, and with `basic.nack` otherwise. A nack has
    /// the requeue bit set, as in RabbitMQ.
    pub(crate) fn confirm(&mut self, numbers: &[u64], accepted: bool, out: &mut BytesMut) {
        let Mode::Confirm(confirms) = &mut self.mode else { return };
        let channel = self.number;
        confirms.done(numbers, |number, multiple| {
            if accepted {
                frame::ack(channel, number, multiple, out);
            } else {
                frame::nack(channel, number, multiple, true, out);
            }
        });
    }

    pub(crate) fn is_in_confirm_mode(&self) -> bool {
        matches!(self.mode, Mode::Confirm(_))
    }

    pub(crate) fn has_uncommitted_publishes(&self) -> bool {
        matches!(&self.mode, Mode::Transactional(transaction) if transaction.has_publishes())
    }

    /// Returns whether the client is still waiting for a confirm or a `commit-ok`.
    pub(crate) fn awaits_confirms(&self) -> bool {
        matches!(&self.mode, Mode::Confirm(confirms) if confirms.outstanding() > 0)
            || matches!(self.pending, Some(Pending { expected: Expected::Committed, .. }))
    }

    /// Returns the number of bytes buffered for incomplete messages and uncommitted transactions.
    pub(crate) fn held_bytes(&self) -> u64 {
        let transaction = match &self.mode {
            Mode::Transactional(transaction) => transaction.held_bytes(),
            Mode::Plain | Mode::Confirm(_) => 0,
        };
        transaction + self.incoming.held_bytes()
    }

    /// Closes the channel and returns its remaining deliveries and consumers.
    pub(crate) fn close(mut self) -> ChannelCleanup {
        let mut subscriptions: Vec<SubscriptionId> = self.consumers.keys().copied().collect();
        // A cancel request in flight may never complete.
        if let Some(Pending { expected: Expected::Cancelled { subscription, .. }, .. }) = self.pending
            && !subscriptions.contains(&subscription)
        {
            subscriptions.push(subscription);
        }
        ChannelCleanup {
            returned: self.ledger.drain(),
            waiting: self.waiting.drain(..).map(|delivery| delivery.source).collect(),
            subscriptions,
        }
    }

    /// Describes the channel for listings.
    pub(crate) fn info(&self) -> ChannelInfo {
        let unconfirmed = match &self.mode {
            Mode::Confirm(confirms) => Some(confirms.outstanding()),
            Mode::Plain | Mode::Transactional(_) => None,
        };
        let (uncommitted_publishes, uncommitted_acks) = match &self.mode {
            Mode::Transactional(transaction) => transaction.uncommitted(),
            Mode::Plain | Mode::Confirm(_) => (0, 0),
        };
        ChannelInfo {
            number: self.number,
            uncommitted_publishes,
            uncommitted_acks,
            opening: self.opening,
            consumers: self.consumers.len(),
            unacknowledged: self.ledger.outstanding(),
            waiting: self.waiting.len(),
            unconfirmed,
            transactional: matches!(self.mode, Mode::Transactional(_)),
            prefetch: self.prefetch,
            channel_prefetch: self.channel_prefetch,
        }
    }
}

fn saturating_u32(count: u64) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
