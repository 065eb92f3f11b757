//! Holds the settings of all protocols, and dispatches each connection to its protocol.

use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};
use warren_broker::{Broker, BrokerConfig};
use warren_config::{GatewayConfig, Protocol};

use crate::origins::Origins;
use crate::socket::Socket;
use crate::{amqp, mqtt, stomp, stream};

/// The settings of all protocols. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Services {
    amqp: Arc<amqp::Settings>,
    mqtt: Arc<mqtt::Settings>,
    stomp: Arc<stomp::Settings>,
    stream: Arc<stream::Settings>,
    origins: Arc<Origins>,
}

impl Services {
    pub(crate) fn new(config: &GatewayConfig, broker: &BrokerConfig) -> Self {
        Self {
            amqp: Arc::new(amqp::Settings::new(config, broker)),
            mqtt: Arc::new(mqtt::Settings::new(config, broker)),
            stomp: Arc::new(stomp::Settings::new(config, broker)),
            stream: Arc::new(stream::Settings::new(config, broker)),
            origins: Arc::new(Origins::new(&config.web_origins)),
        }
    }

    /// Starts the protocols' background tasks.
    pub(crate) fn start(&self, broker: &Arc<Broker>) {
        mqtt::start(&self.mqtt, broker);
    }

    /// Returns the MQTT settings.
    pub(crate) fn mqtt(&self) -> &Arc<mqtt::Settings> {
        &self.mqtt
    }

    /// Returns the AMQP settings.
    pub(crate) fn amqp(&self) -> &Arc<amqp::Settings> {
        &self.amqp
    }

    /// The origins that may open a WebSocket.
    pub(crate) fn origins(&self) -> &Origins {
        &self.origins
    }

    /// Serves one client until it disconnects.
    pub(crate) async fn serve<S>(self, protocol: Protocol, broker: Arc<Broker>, stream: S, socket: Socket)
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        // Box the futures. Otherwise every connection's task would be as large as that of the largest
        // protocol.
        match protocol {
            Protocol::Amqp => Box::pin(amqp::serve(self.amqp, broker, stream, socket)).await,
            Protocol::Mqtt => Box::pin(mqtt::serve(self.mqtt, broker, stream, socket)).await,
            Protocol::Stomp => Box::pin(stomp::serve(self.stomp, broker, stream, socket)).await,
            Protocol::Stream => Box::pin(stream::serve(self.stream, broker, stream, socket)).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    /// The size of a function's return value.
    fn size<A, B, C, D, R>(_: fn(A, B, C, D) -> R) -> usize {
        size_of::<R>()
    }

    #[test]
    fn connection_tasks_are_small() {
        let amqp =
            size(|settings, broker, stream: TcpStream, socket| amqp::serve(settings, broker, stream, socket));
        let stomp = size(|settings, broker, stream: TcpStream, socket| {
            stomp::serve(settings, broker, stream, socket)
        });
        let carrier = size(
            |carrier: crate::carrier::ListenerTransport,
             services,
             broker,
             (stream, socket): (TcpStream, Socket)| {
                carrier.serve(services, broker, stream, socket)
            },
        );
        println!("amqp {amqp}, stomp {stomp}, before the protocol {carrier}");
        assert!(stomp < 8192 && carrier < 4096, "amqp {amqp}, stomp {stomp}, before the protocol {carrier}");
    }
}
