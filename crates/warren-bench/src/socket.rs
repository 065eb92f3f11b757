//! Blocking sockets with short read timeouts, used for setup and teardown.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use crate::clock::{SECOND_NS, monotonic_ns};
use crate::error::BenchError;
use crate::uri::BrokerUri;

/// The response timeout in seconds. A declaration may have to wait for a leader election.
pub(crate) const RESPONSE_TIMEOUT_S: u64 = 60;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long one read waits before deadlines are checked again.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_millis(200);

/// A connection that is passed between its blocking client and the engine.
#[derive(Debug)]
pub(crate) struct Socket {
    pub(crate) stream: TcpStream,
    /// The broker's address as `host:port`, for error messages.
    pub(crate) address: String,
    /// Bytes that have been read but not yet parsed.
    pub(crate) input: Vec<u8>,
}

impl Socket {
    pub(crate) fn open(uri: &BrokerUri) -> Result<Self, BenchError> {
        let socket = Self { stream: connect(uri)?, address: uri.address(), input: Vec::new() };
        socket
            .stream
            .set_write_timeout(Some(Duration::from_secs(RESPONSE_TIMEOUT_S)))
            .map_err(|source| socket.io_error("setting the write timeout", source))?;
        Ok(socket)
    }

    /// Sends `out` without waiting for a response.
    pub(crate) fn send(&mut self, out: &[u8]) -> Result<(), BenchError> {
        match self.stream.write_all(out) {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Err(BenchError::Timeout {
                address: self.address.clone(),
                request: "a write",
                waited_s: RESPONSE_TIMEOUT_S,
            }),
            Err(source) => Err(self.io_error("writing", source)),
        }
    }

    /// Reads once, with a short timeout. Fails if more than `waited_s` seconds have passed since `since_ns`.
    pub(crate) fn fill(
        &mut self,
        request: &'static str,
        since_ns: u64,
        waited_s: u64,
    ) -> Result<(), BenchError> {
        if monotonic_ns() > since_ns + waited_s * SECOND_NS {
            return Err(BenchError::Timeout { address: self.address.clone(), request, waited_s });
        }
        let mut chunk = [0; 16_384];
        let closed = || io::Error::new(ErrorKind::UnexpectedEof, "closed by the broker");
        match self.stream.read(&mut chunk) {
            Ok(0) => return Err(self.io_error(request, closed())),
            Ok(count) => self.input.extend(chunk.iter().take(count)),
            Err(error) if is_retryable(error.kind()) => {}
            Err(source) => return Err(self.io_error(request, source)),
        }
        Ok(())
    }

    /// Puts frames back in front of the input.
    pub(crate) fn unread(self, frames: Vec<u8>) -> Self {
        Self { input: [frames, self.input].concat(), ..self }
    }

    pub(crate) fn io_error(&self, operation: &'static str, source: io::Error) -> BenchError {
        BenchError::Io { address: self.address.clone(), operation, source }
    }
}

/// Connects to the first of the host's addresses that accepts the connection.
///
/// # Errors
/// Returns [`BenchError::Unreachable`] if the host name does not resolve or no address accepts the
/// connection.
pub(crate) fn connect(uri: &BrokerUri) -> Result<TcpStream, BenchError> {
    connect_any(uri).map_err(|source| BenchError::Unreachable { address: uri.address(), source })
}

fn connect_any(uri: &BrokerUri) -> io::Result<TcpStream> {
    let mut last = io::Error::new(ErrorKind::NotFound, "the host name did not resolve");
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
