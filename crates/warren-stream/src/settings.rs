//! The server's limits, and what it announces to a client.

use std::time::Duration;

use warren_types::sasl::Mechanism;

/// The frame size that is accepted even if messages are limited to less, when no frame limit is set.
const UNLIMITED_FRAME_MIN_BYTES: usize = 16 << 20;
/// The room for a message's publishing id, filter value and frame header.
const MESSAGE_OVERHEAD_BYTES: usize = 128 << 10;

/// The limits of all stream connections. The defaults are the same as RabbitMQ's.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The maximum frame size that the server proposes, in bytes. With 0, the client chooses.
    pub frame_max: u32,
    /// The maximum frame size before a virtual host is open, in bytes.
    pub initial_frame_max: u32,
    /// The heartbeat interval that the server proposes, in seconds.
    pub heartbeat_s: u32,
    /// The number of unconfirmed entries at which a connection's publishes are paused.
    pub max_unconfirmed: u32,
    /// The maximum number of partitions of a new super stream.
    pub max_super_stream_partitions: u32,
    /// The maximum size of a sub-entry batch after decompression, in bytes.
    pub max_batch_bytes: u32,
    /// The maximum message size in bytes.
    pub max_message_bytes: usize,
    /// How long a client may take for each step of the handshake.
    pub handshake_timeout: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            frame_max: 1 << 20,
            initial_frame_max: 8192,
            heartbeat_s: 60,
            max_unconfirmed: 50_000,
            max_super_stream_partitions: 1000,
            max_batch_bytes: 64 << 20,
            max_message_bytes: 16 << 20,
            handshake_timeout: Duration::from_secs(10),
        }
    }
}

impl Settings {
    /// Returns the size of the largest frame that is accepted under `frame_max`. A frame is buffered whole, so there is
    /// a limit even if both sides have asked for none.
    pub(crate) fn frame_limit(&self, frame_max: u32) -> usize {
        let largest =
            self.max_message_bytes.saturating_add(MESSAGE_OVERHEAD_BYTES).max(UNLIMITED_FRAME_MIN_BYTES);
        if frame_max == 0 { largest } else { largest.min(frame_max as usize) }
    }
}

/// How the server presents itself to one client.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// The host that clients connect to for any stream.
    pub host: String,
    /// The port that clients connect to for any stream.
    pub port: u16,
    /// The number of replicas that a stream has besides its leader.
    pub followers: usize,
    /// The server properties.
    pub properties: Vec<(String, String)>,
    /// The SASL mechanisms to offer, in order.
    pub mechanisms: Vec<Mechanism>,
    /// Whether the client may select `EXTERNAL` even if it is not offered.
    pub accepts_external: bool,
}
