//! The settings of the stream protocol.

/// The stream protocol's settings. The limits have the same defaults as RabbitMQ's.
#[derive(Clone, Debug)]
pub struct StreamConfig {
    /// The host name that clients are told to connect to. If unset (the default), it is the address that the
    /// client connected to.
    pub advertised_host: Option<String>,
    /// The port that clients without TLS are told to connect to. If unset (the default), it is the port that
    /// the client connected to.
    pub advertised_port: Option<u16>,
    /// The host name that TLS clients are told to connect to. If unset (the default), `advertised_host`
    /// applies.
    pub advertised_tls_host: Option<String>,
    /// The port that TLS clients are told to connect to. If unset (the default), it is the port that the
    /// client connected to.
    pub advertised_tls_port: Option<u16>,
    /// The maximum frame size proposed to clients, in bytes. Defaults to 1 MiB.
    pub frame_max: u32,
    /// The maximum frame size during the handshake, in bytes. Defaults to 8 KiB.
    pub initial_frame_max: u32,
    /// The heartbeat interval proposed to clients, in seconds, or 0 to disable heartbeats. Defaults to 60.
    pub heartbeat_s: u32,
    /// The number of unconfirmed messages at which the node stops reading from a connection. Defaults to
    /// 50,000.
    pub max_unconfirmed: u32,
    /// The maximum number of partitions of a super stream. Defaults to 1,000.
    pub max_super_stream_partitions: u32,
    /// The maximum uncompressed size of a sub-entry batch, in bytes. Defaults to 64 MiB.
    pub max_batch_bytes: u32,
}
