//! The interfaces between `warren-gateway`, `warren-links` and `warren-management`. These crates do not depend on
//! each other, so they compile in parallel, and the binary connects them.

pub mod address;
pub mod held_links;
pub mod links;
pub mod proxy;

use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::io::DuplexStream;
use warren_auth::ClientAddress;
pub use warren_rpc::network::Wire;
use warren_tls::server::TlsInfo;

use crate::access::Principal;
use crate::context::Broker;

/// Opens a connection to another broker.
pub type Connect<'a> = &'a (dyn Fn() -> BoxFuture<'a, Result<Box<dyn Wire>, String>> + Sync);

/// The gateway's in-process clients, through which links and local commands reach this cluster.
#[async_trait::async_trait]
pub trait LocalClients: Send + Sync {
    /// Returns the broker that serves these connections.
    fn broker(&self) -> &Arc<Broker>;

    /// Opens a connection that listings show as `name`. The EXTERNAL mechanism logs in as `user` without a
    /// password, and fails if an internal user does not exist. If the node refuses clients, the stream is closed.
    fn connect(&self, user: Principal, from: ClientAddress, vhost: &str, name: &str) -> DuplexStream;

    /// Opens a connection for a command on the admin socket, which is listed and audited like a client on this host. With
    /// `operator`, the EXTERNAL mechanism logs in as that user.
    fn connect_command(&self, operator: Option<Principal>, name: &str) -> DuplexStream;

    /// Copies another broker's retained MQTT messages that match the filters, and returns their number.
    /// `login` has the user name and the password.
    ///
    /// A topic that a client has set or cleared here stays so. An earlier copy is replaced, or removed if the other broker
    /// no longer has it.
    ///
    /// # Errors
    /// Returns an error message if the messages cannot be read or stored.
    async fn copy_retained(
        &self,
        vhost: &str,
        connect: Connect<'_>,
        login: [&str; 2],
        filters: &[String],
    ) -> Result<usize, String>;
}

/// The gateway's WebSocket endpoint on the HTTP API's port.
pub trait WebSocketEndpoint: Send + Sync {
    /// Responds to an upgrade request, and spawns a task that serves the client. The request must have arrived on a
    /// `TcpStream`, or on a `TlsStream` around one if `client.tls` is set.
    fn accept(&self, request: http::Request<()>, client: WebClient) -> http::Response<()>;
}

/// The addresses and TLS details of an HTTP connection that is being upgraded.
#[derive(Clone, Debug)]
pub struct WebClient {
    /// The client's address.
    pub peer: SocketAddr,
    /// The address that the client has connected to.
    pub local: SocketAddr,
    /// The source of the connection, which a PROXY header makes indirect.
    pub origin: ClientAddress,
    /// The result of the TLS handshake; `None` without TLS.
    pub tls: Option<TlsInfo>,
}
