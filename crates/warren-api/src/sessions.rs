//! The sessions and links of AMQP 1.0 connections.

use serde_json::Value;

objects! {
    /// An AMQP 1.0 session.
    pub struct AmqpSession {
        /// The session's channel.
        pub channel_number: u16,
        /// The highest link handle that the client may use.
        pub handle_max: u32,
        /// The id of the client's next transfer frame.
        pub next_incoming_id: u32,
        /// Number of transfer frames that the client may still send.
        pub incoming_window: u32,
        /// The id of the server's next transfer frame.
        pub next_outgoing_id: u32,
        /// Number of transfer frames that the server may still send.
        pub remote_incoming_window: u32,
        /// The outgoing window that the client last announced.
        pub remote_outgoing_window: u32,
        /// Deliveries that the client has not settled.
        pub outgoing_unsettled_deliveries: u64,
        /// The publishers.
        pub incoming_links: Vec<IncomingLink>,
        /// The consumers.
        pub outgoing_links: Vec<OutgoingLink>,
    }

    /// A link on which the client publishes.
    pub struct IncomingLink {
        /// The link's handle.
        pub handle: u32,
        /// The link's name.
        pub link_name: String,
        /// The link's delivery count.
        pub delivery_count: u64,
        /// The remaining link credit.
        pub credit: u64,
        /// The settle mode: `settled`, `unsettled` or `mixed`.
        pub snd_settle_mode: String,
        /// The target's address. Null for an anonymous target.
        pub target_address: Option<String>,
        /// The maximum message size in bytes.
        pub max_message_size: u64,
        /// Messages whose outcome the server has not sent yet.
        pub unconfirmed_messages: u64,
    }

    /// A link on which the client consumes.
    pub struct OutgoingLink {
        /// The link's handle.
        pub handle: u32,
        /// The link's name.
        pub link_name: String,
        /// The link's delivery count.
        pub delivery_count: u64,
        /// The remaining link credit.
        pub credit: u64,
        /// The source's address.
        pub source_address: Option<String>,
        /// The queue. Empty for the management node.
        pub queue_name: String,
        /// Whether deliveries are settled when they are sent.
        pub send_settled: bool,
        /// The maximum message size in bytes, or `unlimited`.
        pub max_message_size: Value,
        /// Whether a delivery has exceeded the consumer timeout and is still unsettled.
        pub consumer_timeout: bool,
    }
}
