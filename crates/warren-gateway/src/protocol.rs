//! The client protocols.

/// A client protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// AMQP 0-9-1 or AMQP 1.0, as the client's protocol header asks.
    Amqp,
    /// MQTT.
    Mqtt,
    /// STOMP.
    Stomp,
    /// RabbitMQ's stream protocol.
    Stream,
}
