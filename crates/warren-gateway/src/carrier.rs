//! The transport of a listener's protocol: directly on the socket, or over WebSocket.

use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};
use warren_broker::Broker;
use warren_config::Protocol;

use crate::service::Services;
use crate::socket::Socket;
use crate::websocket::{self, OfferedProtocols};

/// Whether a listener serves its protocol directly on the socket or over WebSocket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ListenerTransport {
    Plain(Protocol),
    /// WebSocket, with the protocol negotiated in the handshake.
    WebSocket(OfferedProtocols),
}

impl ListenerTransport {
    /// Serves one client until it disconnects.
    pub(crate) async fn serve<S>(self, services: Services, broker: Arc<Broker>, stream: S, socket: Socket)
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        match self {
            Self::Plain(protocol) => services.serve(protocol, broker, stream, socket).await,
            // Boxed, so that the tasks of plain connections stay small.
            Self::WebSocket(offer) => {
                Box::pin(websocket::serve(services, offer, broker, stream, socket)).await
            }
        }
    }
}
