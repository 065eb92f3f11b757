//! Client sockets: listeners, PROXY headers, TLS, WebSocket, and the driver that runs each protocol's state
//! machine against a [`warren_broker::Client`].
//!
//! `ARCHITECTURE.md` explains how to add a protocol.

mod amqp;
mod amqp_port;
mod driver;
mod gateway;
mod listener;
mod local;
mod mqtt;
mod origins;
mod service;
mod session;
mod simulated;

mod carrier;
mod socket;
mod stomp;
mod stream;
mod websocket;

pub use gateway::{ActiveListener, Gateway, GatewayError, serve_simulated};
pub use simulated::{serve_simulated_protocols, simulated_local_clients};
pub use websocket::WebSockets;
