//! Blocking sockets with short read timeouts, used for setup and teardown.

use std::io::ErrorKind;
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use crate::error::BenchError;
use crate::uri::BrokerUri;

/// The response timeout in seconds. A declaration may have to wait for a leader election.
pub(crate) const RESPONSE_TIMEOUT_S: u64 = 60;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long one read waits before deadlines are checked again.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_millis(200);

/// Connects to the first of the host's addresses that accepts the connection.
///
/// # Errors
/// Returns [`BenchError::Unreachable`] if the host name does not resolve or no address accepts the
/// connection.
pub(crate) fn connect(uri: &BrokerUri) -> Result<TcpStream, BenchError> {
    connect_any(uri).map_err(|source| BenchError::Unreachable { address: uri.address(), source })
}

fn connect_any(uri: &BrokerUri) -> std::io::Result<TcpStream> {
    let mut last = std::io::Error::new(ErrorKind::NotFound, "the host name did not resolve");
    for address in (uri.host.as_str(), uri.port).to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                stream.set_read_timeout(Some(READ_TIMEOUT))?;
                return Ok(stream);
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Whether an operation that failed with this error should be retried.
pub(crate) fn is_retryable(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted)
}
