//! The state that a connection's sessions share, including the commands for the broker.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use warren_types::connection::{Command, SentDelivery, Severity};
use warren_types::request::{Publish, Settlement};
use warren_types::spare::Fifo;
use warren_types::{ChannelNumber, DeliveryRef};

use super::Settings;

/// The memory that a held publish needs, besides its message.
const PUBLISH_OVERHEAD_BYTES: usize = 256;

#[derive(Debug)]
pub(super) struct Context {
    pub(super) settings: Arc<Settings>,
    pub(super) now: Duration,
    pub(super) commands: Fifo<Command>,
    /// The client's container id.
    pub(super) container_id: String,
    /// The maximum size of the frames that the server sends.
    pub(super) frame_max_bytes: usize,
    /// Whether a resource alarm blocks publishes.
    pub(super) is_blocked: bool,
    /// Whether the server is closing the connection. Publishes that the client will resend are then ignored.
    pub(super) is_draining: bool,
    /// The size of the messages whose last frame has not arrived.
    pub(super) incomplete_bytes: usize,
    /// The size of the publishes in `held`.
    pub(super) held_bytes: usize,
    /// A wrapping count of the output bytes that are deliveries.
    pub(super) delivered_bytes: usize,
    /// The deliveries that have been encoded, and whose credit has not been returned to their queues yet.
    pub(super) sent: Vec<SentDelivery>,
    /// A reusable buffer for the header and annotations of a delivery.
    pub(super) scratch: BytesMut,
    /// When the broker last replied to a management request that deletes a queue.
    pub(super) last_queue_deletion: Option<Duration>,
    /// The publishes that the broker has not taken yet.
    held: Fifo<Publish>,
    /// Consecutive accepted deliveries of one session, which become one command.
    accepted: (ChannelNumber, Vec<DeliveryRef>),
    last_link_id: u32,
}

impl Context {
    pub(super) fn new(settings: Arc<Settings>) -> Self {
        Self {
            frame_max_bytes: settings.frame_max_bytes as usize,
            settings,
            now: Duration::ZERO,
            commands: Fifo::default(),
            container_id: String::new(),
            is_blocked: false,
            is_draining: false,
            incomplete_bytes: 0,
            held_bytes: 0,
            delivered_bytes: 0,
            sent: Vec::new(),
            scratch: BytesMut::new(),
            last_queue_deletion: None,
            held: Fifo::default(),
            accepted: (ChannelNumber(0), Vec::new()),
            last_link_id: 0,
        }
    }

    /// Queues a command behind everything that was collected before it.
    pub(super) fn command(&mut self, command: Command) {
        self.flush();
        self.commands.push_back(command);
    }

    pub(super) fn log(&mut self, severity: Severity, text: &str) {
        // The text may quote the client, which must not be able to forge log lines.
        self.command(Command::Log(severity, text.replace(char::is_control, " ").into()));
    }

    /// Turns the collected deliveries and settlements into commands.
    pub(super) fn flush(&mut self) {
        if !self.sent.is_empty() {
            self.commands.push_back(Command::Credit(std::mem::take(&mut self.sent)));
        }
        if let (channel, deliveries) = &mut self.accepted
            && !deliveries.is_empty()
        {
            let (channel, deliveries) = (*channel, std::mem::take(deliveries));
            self.commands.push_back(Command::Settle { channel, outcome: Settlement::Ack, deliveries });
        }
    }

    pub(super) fn accept(&mut self, channel: ChannelNumber, deliveries: impl Iterator<Item = DeliveryRef>) {
        if self.accepted.0 != channel {
            self.flush();
            self.accepted.0 = channel;
        }
        self.accepted.1.extend(deliveries);
    }

    pub(super) fn publish(&mut self, publish: Publish) {
        self.flush();
        self.held_bytes += publish.message.size() + PUBLISH_OVERHEAD_BYTES;
        self.held.push_back(publish);
    }

    pub(super) fn take_publish(&mut self) -> Option<Publish> {
        let publish = self.held.pop_front()?;
        self.held_bytes -= publish.message.size() + PUBLISH_OVERHEAD_BYTES;
        Some(publish)
    }

    /// Returns an id for a new link. Unlike a handle, it is not reused, so late events cannot reach another link.
    pub(super) fn next_link_id(&mut self) -> u32 {
        self.last_link_id = self.last_link_id.checked_add(1).unwrap_or(1);
        self.last_link_id
    }
}

/// The broker numbers channels from 1, and AMQP 1.0 from 0.
pub(super) fn broker_channel(channel: u16) -> ChannelNumber {
    ChannelNumber(channel.wrapping_add(1))
}

pub(super) fn session_channel(channel: ChannelNumber) -> u16 {
    channel.0.wrapping_sub(1)
}

/// The number of frames or messages after which a session or link counts as busy. Its window or credit then grows,
/// because RabbitMQ's values would keep too few messages in flight to fill the log's batches.
const BUSY_AFTER: u32 = 4096;
const BUSY_FACTOR: u32 = 16;

/// Returns the window or credit for a session or link that has received this many frames or messages.
pub(super) fn scaled(initial: u32, received: u32) -> u32 {
    if received < BUSY_AFTER { initial } else { initial * BUSY_FACTOR }
}
