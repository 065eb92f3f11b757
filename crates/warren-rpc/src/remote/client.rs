//! Calls the other cluster over one connection. The caller chooses the address and retries.

use std::error::Error;
use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use tower::service_fn;
use warren_dial::Dialer;

use super::{CONNECTION_WINDOW, FRAME_MAX_BYTES, Keys, RemoteError, STREAM_WINDOW};
use crate::generated::remote::{RemoteRequest, remote_client, remote_reply};
use crate::network::Network;
use crate::tls::{self, CloseGuard, Wire, close_guard};
use crate::{MAX_MESSAGE_BYTES, Peers};

/// Timeout for opening a connection, including name resolution and the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A connection that has received nothing for the interval is pinged, and closed if the response takes longer than
/// the timeout. Together they bound the time to detect a failed peer.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(4);

static DIALER: LazyLock<Dialer> = LazyLock::new(Dialer::for_servers);

/// A client of the other cluster's [`RemoteService`](super::RemoteService). Concurrent calls share its connection.
pub struct RemoteClient {
    /// The simulated network, if any.
    network: Option<Arc<dyn Network>>,
    connection: Mutex<Option<Arc<Connection>>>,
}

/// A connection that is opened by its first call. It closes once it has been replaced and its calls have finished.
struct Connection {
    address: String,
    keys: Keys,
    client: remote_client::RemoteClient<Channel>,
    _open: CloseGuard,
}

impl RemoteClient {
    /// Creates a client on the same network as `peers`. It keeps no reference to them.
    #[must_use]
    pub fn new(peers: &Peers) -> Self {
        Self { network: peers.shared().security.network().cloned(), connection: Mutex::default() }
    }

    /// Sends a request to the cluster port at `address`, `HOST:PORT`. `timeout` includes the time to connect.
    ///
    /// The connection is replaced when the address or the keys change, and after every error except
    /// [`RemoteError::Refused`]. A peer that stops responding fails the call within about five seconds.
    ///
    /// # Errors
    /// Returns [`RemoteError`] with the cause.
    pub fn call(
        &self,
        address: &str,
        keys: &Keys,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, RemoteError>> {
        let (address, keys) = (address.to_owned(), keys.clone());
        Box::pin(async move {
            let mut request = Request::new(RemoteRequest { payload: request });
            if self.network.is_some() {
                keys.write_headers(request.metadata_mut());
            }
            let connection = self.connection_to(&address, keys);
            let mut client = connection.client.clone();
            let error = match tokio::time::timeout(timeout, client.call(request)).await {
                Ok(Ok(reply)) => match reply.into_inner().result {
                    Some(remote_reply::Result::Payload(payload)) => return Ok(payload),
                    Some(remote_reply::Result::Refusal(reason)) => return Err(RemoteError::Refused(reason)),
                    None => RemoteError::Broken { address, reason: "the response is empty".to_owned() },
                },
                Ok(Err(status)) => classify(&status, address),
                Err(_) => RemoteError::TimedOut { address, timeout },
            };
            self.connection.lock().take_if(|current| Arc::ptr_eq(current, &connection));
            Err(error)
        })
    }

    fn connection_to(&self, address: &str, keys: Keys) -> Arc<Connection> {
        let mut current = self.connection.lock();
        current.take_if(|current| current.address != address || current.keys != keys);
        let create = || Arc::new(Connection::new(address.to_owned(), keys, self.network.clone()));
        Arc::clone(current.get_or_insert_with(create))
    }
}

impl Connection {
    fn new(address: String, keys: Keys, network: Option<Arc<dyn Network>>) -> Self {
        let (open_guard, control) = close_guard();
        let target = (address.clone(), keys.clone(), network);
        // tonic calls the connector again if the connection broke while it was idle. That is safe, because every
        // handshake checks the pins.
        let connector = service_fn(move |_| {
            let ((address, keys, network), control) = (target.clone(), Arc::clone(&control));
            async move {
                let wire = open(&address, &keys, network).await?;
                Ok::<_, RemoteError>(TokioIo::new(wire.with_control(control)))
            }
        });
        // The connector ignores this URI.
        let channel = Endpoint::from_static("http://warren")
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_frame_size(FRAME_MAX_BYTES)
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(true)
            .connect_with_connector_lazy(connector);
        let client = remote_client::RemoteClient::new(channel)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        Self { address, keys, client, _open: open_guard }
    }
}

async fn open(address: &str, keys: &Keys, network: Option<Arc<dyn Network>>) -> Result<Wire, RemoteError> {
    let failed = |error: io::Error| match error.kind() {
        io::ErrorKind::ConnectionRefused => RemoteError::ConnectionRefused { address: address.to_owned() },
        _ => RemoteError::Unreachable { address: address.to_owned(), reason: error.to_string() },
    };
    let opening = async {
        match network {
            Some(network) => network.connect(address).await.map(Wire::other).map_err(failed),
            None => {
                let stream = DIALER.connect_address(address).await.map_err(failed)?;
                tls::pinned::connect(stream, address, keys).await
            }
        }
    };
    let timed_out = |_| Err(failed(io::Error::new(io::ErrorKind::TimedOut, "connection timed out")));
    tokio::time::timeout(CONNECT_TIMEOUT, opening).await.unwrap_or_else(timed_out)
}

/// Finds the cause of a failed call.
fn classify(status: &Status, address: String) -> RemoteError {
    if let Some(error) = tls::cause::<RemoteError>(status) {
        return error.clone();
    }
    // A status with a source comes from the local transport. Its innermost error is the most specific.
    if let Some(cause) = std::iter::successors(status.source(), |&error| error.source()).last() {
        return RemoteError::Broken { address, reason: cause.to_string() };
    }
    match status.code() {
        Code::PermissionDenied => RemoteError::NotPaired { address },
        Code::FailedPrecondition => RemoteError::OtherCertificate { address },
        Code::Unimplemented => RemoteError::Unsupported { address },
        _ => RemoteError::Broken { address, reason: status.message().to_owned() },
    }
}
