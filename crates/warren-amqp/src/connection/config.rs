//! The capabilities and limits that a server offers its clients.

use warren_types::FieldTable;

use super::server_properties;
use warren_types::RABBITMQ_VERSION;

/// The server's capabilities and limits.
#[derive(Clone, Debug, PartialEq)]
pub struct ConnectionConfig {
    /// The server properties sent in `connection.start`. See [`server_properties`].
    pub server_properties: FieldTable,
    /// Maximum number of channels per connection; 0 means no limit. Default 2047.
    pub channel_max: u16,
    /// The maximum frame size in bytes, including overhead; 0 is unlimited. Default 131072.
    pub frame_max: u32,
    /// The maximum frame size before one has been negotiated. Default 8192.
    pub initial_frame_max: u32,
    /// Heartbeat interval proposed to clients, in seconds. Default 60.
    pub heartbeat_s: u16,
    /// The maximum message body size in bytes. Default 16 MiB.
    pub max_message_size: u64,
    /// The maximum number of consumers per channel. Default unlimited.
    pub consumers_per_channel: Option<u32>,
    /// Maximum bytes of incomplete messages and uncommitted transactions per connection. Exceeding it closes
    /// the connection (506). Default 256 MiB.
    pub max_held_bytes: u64,
    /// Whether the `PLAIN` mechanism is offered. Defaults to `true`.
    pub plain: bool,
    /// Whether the `AMQPLAIN` mechanism is offered. Defaults to `true`.
    pub amqplain: bool,
    /// Whether a client may log in with its certificate. Unavailable by default.
    pub external: External,
    /// Whether a client may log in without credentials (RabbitMQ 4's `ANONYMOUS`). Defaults to `false`.
    pub anonymous: bool,
}

/// How the `EXTERNAL` mechanism is offered. Some clients prefer it even if they have a password, so it is
/// only offered to clients whose certificate names an existing user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum External {
    /// The mechanism is unavailable.
    Unknown,
    /// The mechanism is not offered. If a client selects it anyway, the broker decides and logs the reason.
    Hidden,
    /// The mechanism is offered, because the client's certificate identifies a user.
    Offered,
}

impl Default for ConnectionConfig {
    fn default() -> Self {
        Self {
            server_properties: server_properties(RABBITMQ_VERSION, env!("CARGO_PKG_VERSION"), "warren"),
            channel_max: 2047,
            frame_max: 131_072,
            initial_frame_max: crate::frame::INITIAL_FRAME_MAX,
            heartbeat_s: 60,
            max_message_size: 16 * 1024 * 1024,
            consumers_per_channel: None,
            max_held_bytes: 256 * 1024 * 1024,
            plain: true,
            amqplain: true,
            external: External::Unknown,
            anonymous: false,
        }
    }
}
