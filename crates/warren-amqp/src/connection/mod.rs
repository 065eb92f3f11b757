//! The state machine of a connection. It passes each frame to its channel, opens and closes channels, and
//! emits actions in order. It is independent of sockets, clocks, users and queues.

mod close;
mod config;
mod dispatch;
mod drain;
mod handshake;
mod heartbeat;
mod inputs;
mod tune;
mod waiting_channels;

use std::sync::Arc;

use bytes::BytesMut;
pub use warren_types::connection::ChannelQuota;
use warren_types::sasl::Mechanism;
use warren_types::spare::Fifo;
use warren_types::{ChannelNumber, DeliveryRef, FieldTable, SubscriptionId};

pub use config::{ConnectionConfig, External};
pub use handshake::server_properties;
pub use heartbeat::{Heartbeat, HeartbeatAction};
pub use tune::Limits;
use waiting_channels::WaitingChannels;

use crate::action::Action;
use crate::channel::{Channel, Context, SentDelivery};
use crate::error::{Fault, MethodId};
use crate::frame::{self, Frame, method_id, next_frame};
use warren_types::request::Settlement;

/// Maximum number of deliveries that one [`Action::Settle`] collects from several frames.
const SETTLE_BATCH_MAX: usize = 1024;

/// The state of a connection, as shown in connection listings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionState {
    /// The client has not logged in yet.
    Starting,
    /// The limits are being negotiated.
    Tuning,
    /// The virtual host has not been opened yet.
    Opening,
    /// The connection is open.
    Running,
    /// The connection is open, but reading is paused because of a resource alarm.
    Blocked,
    /// One side has sent `connection.close`.
    Closing,
    /// The connection has ended.
    Closed,
}

/// Information about a channel, as shown in channel listings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChannelInfo {
    /// The channel's number.
    pub number: ChannelNumber,
    /// The channel's generation, which distinguishes channels that reuse the same number.
    pub opening: u32,
    /// The number of consumers on the channel.
    pub consumers: usize,
    /// The number of unacknowledged deliveries.
    pub unacknowledged: usize,
    /// The number of deliveries held back by the channel-wide prefetch.
    pub waiting: usize,
    /// The number of unconfirmed publishes, or `None` if the channel is not in confirm mode.
    pub unconfirmed: Option<u64>,
    /// Whether the channel is in transactional mode.
    pub transactional: bool,
    /// The prefetch count for new consumers. 0 means no limit.
    pub prefetch: u16,
    /// The prefetch count shared by all consumers of the channel. 0 means no limit.
    pub channel_prefetch: u16,
    /// The number of publishes in the open transaction.
    pub uncommitted_publishes: u64,
    /// The number of deliveries that the open transaction settles.
    pub uncommitted_acks: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    AwaitingHeader,
    Starting,
    Authenticating {
        mechanism: Mechanism,
    },
    Tuning,
    AwaitingOpen,
    Opening,
    Running,
    /// The client sent `connection.close`, and the caller is cleaning up.
    ClosingByClient,
    /// The server sent `connection.close`.
    AwaitingCloseOk,
    /// The connection has ended, and all further input is discarded.
    Ended,
}

/// The state of a graceful close.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Drain {
    Off,
    /// Frames are processed as usual until the client sends a publish that it would retry. Publishes without
    /// confirms are still accepted, because the client would not notice if they were lost.
    Started,
    /// A publish was discarded, and so is everything after it. A reply to a later method would suggest that the publish
    /// was accepted, and a later ack may be for the delivery whose result it was.
    Discarding,
}

#[derive(Debug)]
enum Slot {
    Free,
    Open(Box<Channel>),
    /// The client sent `channel.close`. `close-ok` is written when the caller has cleaned up.
    ClosingByClient,
    /// The server sent `channel.close`. Everything is ignored until `close-ok`.
    AwaitingCloseOk {
        /// Whether the client closed the channel at the same time. If so, it may consider the channel closed
        /// as soon as it receives our `close-ok`.
        client_closed: bool,
    },
}

#[derive(Debug)]
enum Item {
    Action(Action),
    ChannelCloseOk(ChannelNumber),
}

/// A batch of settlements that the next frame may extend.
#[derive(Debug)]
struct SettlementBatch {
    channel: ChannelNumber,
    outcome: Settlement,
    deliveries: Vec<DeliveryRef>,
}

/// A frame or fault that waits until every publish before it is routed.
#[derive(Debug)]
enum Deferred {
    Frame(Frame),
    /// A fault in a settlement or a content frame.
    Fault {
        number: ChannelNumber,
        opening: u32,
        fault: Fault,
    },
}

/// The server side of one connection, without its socket.
///
/// The caller reads into a buffer and calls [`Self::next`] until it returns `None`, performs each [`Action`],
/// and writes the bytes appended to `out`. After any other call that may close a channel or the connection,
/// it calls `next` again, even without new input.
#[derive(Debug)]
pub struct Connection {
    config: Arc<ConnectionConfig>,
    phase: Phase,
    limits: Limits,
    heartbeat: Heartbeat,
    user: String,
    vhost: String,
    client_properties: FieldTable,
    blocked: bool,
    drain: Drain,
    /// Indexed by channel number, up to the highest number used so far.
    channels: Vec<Slot>,
    /// The number of channel slots in use.
    slots_in_use: usize,
    quota: Option<ChannelQuota>,
    last_generation: u32,
    items: Fifo<Item>,
    settling: Option<SettlementBatch>,
    /// Whether a publish was emitted since the last action that makes the caller route its publishes.
    published: bool,
    /// Channels that the client has closed while more of their frames were already buffered. Those frames are
    /// ignored.
    just_closed: Vec<ChannelNumber>,
    /// Channels that may have an incomplete message in the read buffer.
    publishing: Vec<ChannelNumber>,
    held: Option<Deferred>,
    waiting_channels: WaitingChannels,
    sent: Vec<SentDelivery>,
    /// While this is set, deliveries add their large bodies to it instead of copying them.
    pub(crate) shared_output: Option<Vec<bytes::Bytes>>,
    resumed: Vec<(SubscriptionId, u16)>,
    /// The log lines for the errors that were sent to the client. An action that reports the close follows each.
    pub(crate) errors: Vec<String>,
    /// The number of bytes buffered for incomplete messages and uncommitted transactions, across all
    /// channels.
    held_bytes: u64,
    /// Whether a content frame was decoded since the last check.
    saw_content: bool,
    /// Whether a publish arrived after `connection.close`.
    has_discarded_publish: bool,
    /// Whether a reset after the server's `connection.close` could destroy frames that the client depends on.
    must_read: bool,
    /// The current time in milliseconds.
    now_ms: u64,
}

/// Whether the connection itself may respond to the frame. Such a frame must wait for earlier publishes,
/// since a failed publish closes the channel and nothing after it gets a response. Content, settlements and
/// publishes do not wait, or messages would be routed one by one.
fn must_follow_publishes(frame: &Frame) -> bool {
    match frame {
        Frame::Method(_, payload) => {
            !matches!(method_id(payload), Some(MethodId { class: 60, method: 40 | 80 | 90 | 120 }))
        }
        Frame::Header(..) | Frame::Body(..) | Frame::Heartbeat => false,
    }
}

impl Connection {
    /// Creates a connection that is waiting for the protocol header.
    #[must_use]
    pub fn new(config: Arc<ConnectionConfig>) -> Self {
        Self {
            limits: Limits { channel_max: 0, frame_max: config.initial_frame_max, heartbeat_s: 0 },
            config,
            phase: Phase::AwaitingHeader,
            heartbeat: Heartbeat::new(0),
            user: String::new(),
            vhost: String::new(),
            client_properties: FieldTable::default(),
            blocked: false,
            drain: Drain::Off,
            channels: Vec::new(),
            slots_in_use: 0,
            quota: None,
            last_generation: 0,
            items: Fifo::default(),
            settling: None,
            published: false,
            just_closed: Vec::new(),
            publishing: Vec::new(),
            held: None,
            waiting_channels: WaitingChannels::default(),
            sent: Vec::new(),
            shared_output: None,
            resumed: Vec::new(),
            errors: Vec::new(),
            held_bytes: 0,
            saw_content: false,
            has_discarded_publish: false,
            must_read: false,
            now_ms: 0,
        }
    }

    /// Decodes frames from `input` until there is an action, or no complete frame is left (`None`). The
    /// connection's own replies are appended to `out`. Frames of a channel that is waiting for a response are
    /// buffered, up to a limit ([`Self::wants_input`]).
    pub fn next(&mut self, input: &mut BytesMut, out: &mut BytesMut) -> Option<Action> {
        let action = self.next_action(input, out);
        match &action {
            Some(Action::Publish(_)) => self.published = true,
            // A settlement is queued behind the publishes and waits with them.
            Some(Action::Settle { .. }) | None => {}
            // The caller routes the publishes before any other action.
            Some(_) => self.published = false,
        }
        action
    }

    /// Returns the next action if it only settles or requeues deliveries. Does not decode any input.
    pub(crate) fn next_cleanup(&mut self) -> Option<Action> {
        let is_cleanup = |item: &mut Item| {
            matches!(item, Item::Action(Action::Settle { .. } | Action::ChannelClosed { .. }))
        };
        match self.items.pop_front_if(is_cleanup)? {
            Item::Action(action) => Some(action),
            Item::ChannelCloseOk(_) => None,
        }
    }

    /// Whether [`Self::next`] can process more input before the broker responds.
    #[must_use]
    pub fn wants_input(&self) -> bool {
        self.waiting_channels.wants_input()
    }

    /// Whether any frames are buffered until the broker responds.
    #[must_use]
    pub fn has_buffered_frames(&self) -> bool {
        !self.waiting_channels.is_empty()
    }

    fn next_action(&mut self, input: &mut BytesMut, out: &mut BytesMut) -> Option<Action> {
        loop {
            match self.items.pop_front() {
                Some(Item::Action(action)) => return Some(action),
                Some(Item::ChannelCloseOk(number)) => {
                    self.finish_channel_close(number, out);
                    continue;
                }
                None => {}
            }
            if let Some(settling) = &self.settling
                && (self.held.is_some()
                    || !self.waiting_channels.is_empty()
                    || settling.deliveries.len() >= SETTLE_BATCH_MAX
                    || !frame::next_is_settle(input, settling.channel))
            {
                self.flush_settlements();
                continue;
            }
            match self.phase {
                Phase::AwaitingHeader => {
                    if !self.on_protocol_header(input, out) {
                        return None;
                    }
                    continue;
                }
                Phase::Authenticating { .. } | Phase::Opening | Phase::ClosingByClient => return None,
                Phase::Ended => {
                    input.clear();
                    return None;
                }
                Phase::Starting
                | Phase::Tuning
                | Phase::AwaitingOpen
                | Phase::Running
                | Phase::AwaitingCloseOk => {}
            }
            if self.held.is_some() && self.published {
                return Some(Action::Route);
            }
            let frame = match self.held.take() {
                None => match self.waiting_channels.next() {
                    Some(frame) => Ok(Some(frame)),
                    None if !self.waiting_channels.wants_input() => return None,
                    None => match next_frame(input, self.limits.frame_limit()) {
                        Ok(Some(frame)) => match self.waiting_channels.buffer_if_waiting(frame) {
                            Some(frame) => Ok(Some(frame)),
                            None => continue,
                        },
                        other => other,
                    },
                },
                Some(Deferred::Frame(frame)) => Ok(Some(frame)),
                Some(Deferred::Fault { number, opening, fault }) => {
                    if self.is_open(number, opening) {
                        self.fail(number, fault, out);
                    }
                    continue;
                }
            };
            let action = match frame {
                Ok(None) => {
                    self.just_closed.clear();
                    self.detach_partial_messages();
                    return None;
                }
                Ok(Some(frame))
                    if self.drain != Drain::Off
                        && self.phase == Phase::Running
                        && self.discards_while_draining(&frame) =>
                {
                    continue;
                }
                Ok(Some(frame)) if self.published && must_follow_publishes(&frame) => {
                    self.held = Some(Deferred::Frame(frame));
                    continue;
                }
                Ok(Some(frame)) => self.on_frame(frame, out),
                Err(error) => {
                    self.on_frame_error(&error, out);
                    None
                }
            };
            if let Some(action) = action {
                if let Action::Request { channel, opening, .. } = &action {
                    self.waiting_channels.start_request(*channel, *opening);
                }
                // No item is queued while frames are read.
                debug_assert!(self.items.is_empty());
                return Some(action);
            }
        }
    }

    /// Splits the borrow of `self` into the channels and the context that a channel needs.
    fn split<'a>(&'a mut self, out: &'a mut BytesMut) -> (&'a mut Vec<Slot>, Context<'a>) {
        let context = Context {
            out,
            shared: self.shared_output.as_mut(),
            sent: &mut self.sent,
            resumed: &mut self.resumed,
            config: &self.config,
            frame_max: self.limits.frame_limit(),
            held_bytes: &mut self.held_bytes,
            now_ms: self.now_ms,
        };
        (&mut self.channels, context)
    }

    /// Queues an action behind the settlements that were read before it.
    fn push(&mut self, action: Action) {
        self.flush_settlements();
        self.items.push_back(Item::Action(action));
    }

    fn flush_settlements(&mut self) {
        if let Some(SettlementBatch { channel, outcome, deliveries }) = self.settling.take()
            && !deliveries.is_empty()
        {
            self.items.push_back(Item::Action(Action::Settle { channel, outcome, deliveries }));
        }
    }

    /// Returns the connection's state.
    #[must_use]
    pub fn state(&self) -> ConnectionState {
        match self.phase {
            Phase::AwaitingHeader | Phase::Starting | Phase::Authenticating { .. } => {
                ConnectionState::Starting
            }
            Phase::Tuning => ConnectionState::Tuning,
            Phase::AwaitingOpen | Phase::Opening => ConnectionState::Opening,
            Phase::Running if self.blocked => ConnectionState::Blocked,
            Phase::Running => ConnectionState::Running,
            Phase::ClosingByClient | Phase::AwaitingCloseOk => ConnectionState::Closing,
            Phase::Ended => ConnectionState::Closed,
        }
    }

    /// Returns the user name, which is empty until the client has logged in.
    #[must_use]
    pub fn user(&self) -> &str {
        &self.user
    }

    /// The requested virtual host; empty before `connection.open`.
    #[must_use]
    pub fn vhost(&self) -> &str {
        &self.vhost
    }

    /// The properties that the client sent in `start-ok`.
    #[must_use]
    pub fn client_properties(&self) -> &FieldTable {
        &self.client_properties
    }

    /// Returns the limits that are currently in effect.
    #[must_use]
    pub fn limits(&self) -> Limits {
        self.limits
    }

    /// Number of open channels.
    #[must_use]
    pub fn open_channels(&self) -> usize {
        self.slots_in_use
    }

    /// Whether a publish arrived after `connection.close`.
    pub(crate) fn has_discarded_publish(&self) -> bool {
        self.has_discarded_publish
    }

    /// Whether a closed channel had transactions, or deliveries with automatic acknowledgement.
    pub(crate) fn must_read(&self) -> bool {
        self.must_read
    }

    /// Whether any content frame was decoded since the last call.
    pub fn take_saw_content(&mut self) -> bool {
        std::mem::take(&mut self.saw_content)
    }

    /// Returns the number of bytes buffered for incomplete messages and uncommitted transactions, across all
    /// channels.
    #[must_use]
    pub fn held_bytes(&self) -> u64 {
        self.held_bytes
    }

    /// Sets the limit on the user's channels across all connections. `None` removes the limit.
    pub fn set_channel_quota(&mut self, quota: Option<ChannelQuota>) {
        self.quota = quota;
    }

    /// Returns the open channels, ordered by number.
    pub fn channels(&self) -> impl Iterator<Item = ChannelInfo> {
        self.channels.iter().filter_map(|slot| match slot {
            Slot::Open(channel) => Some(channel.info()),
            Slot::Free | Slot::ClosingByClient | Slot::AwaitingCloseOk { .. } => None,
        })
    }
}
