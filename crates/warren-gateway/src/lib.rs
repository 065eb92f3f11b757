//! Client sockets: listeners, PROXY headers, TLS, WebSocket, and the driver that runs each protocol's state
//! machine against a [`warren_broker::Client`].
//!
//! `ARCHITECTURE.md` explains how to add a protocol.

pub mod address;
mod amqp;
mod amqp_port;
mod config;
mod driver;
mod gateway;
mod listener;
mod local;
mod mqtt;
mod mqtt_config;
mod origins;
mod protocol;
mod proxy;
mod service;
mod session;
mod simulated;

mod carrier;
mod socket;
mod stomp;
mod stream;
mod stream_config;
pub mod tls;
mod websocket;

pub use config::{Amqp10Config, CertificateNameSource, GatewayConfig, ProxyProtocol, StompConfig};
pub use gateway::{ActiveListener, Gateway, GatewayError, serve_simulated};
pub use local::LocalClients;
pub use mqtt_config::{MqttConfig, SessionQueues};
pub use protocol::Protocol;
pub use simulated::serve_simulated_protocols;
pub use stream_config::StreamConfig;
pub use websocket::{WebClient, WebSockets};
