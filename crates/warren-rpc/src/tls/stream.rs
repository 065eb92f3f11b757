//! A single stream type for plaintext and encrypted connections between nodes.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use tokio::io::{AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio_rustls::TlsStream;
use tonic::transport::server::Connected;

use super::admission::Proof;
use crate::network;

/// rustls reads at most 4 KiB at a time, which without a buffer is one system call for every four messages of 1 KiB.
const TLS_READ_BYTES: usize = 64 << 10;
/// The encrypted data that may wait for one write. With rustls' default of 64 KiB, a large entry needs several.
const TLS_WRITE_BYTES: usize = 256 << 10;

/// The socket below a TLS connection.
pub(super) type Socket = BufReader<TcpStream>;

pub(super) fn buffered(stream: TcpStream) -> Socket {
    BufReader::with_capacity(TLS_READ_BYTES, stream)
}

/// A guard that closes a connection when dropped.
pub(crate) struct CloseGuard(Arc<ConnectionControl>);

/// The shared state through which a connection is closed locally and its read activity is monitored.
#[derive(Default)]
pub(crate) struct ConnectionControl {
    ended: AtomicBool,
    reader: AtomicWaker,
    /// Whether a read has completed since the last [`ConnectionControl::take_activity`].
    has_read: AtomicBool,
    is_watched: AtomicBool,
}

impl ConnectionControl {
    /// Makes the connection's reads fail.
    pub(crate) fn close(&self) {
        self.ended.store(true, Ordering::Release);
        self.reader.wake();
    }

    /// Returns whether any data has arrived since the last call, and resets the flag.
    pub(crate) fn take_activity(&self) -> bool {
        self.has_read.swap(false, Ordering::Relaxed)
    }

    /// Whether [`ConnectionControl::start_watching`] has been called.
    pub(crate) fn is_watched(&self) -> bool {
        self.is_watched.load(Ordering::Relaxed)
    }

    /// Marks the connection as watched. Returns `true` only for the first call.
    pub(crate) fn start_watching(&self) -> bool {
        !self.is_watched.swap(true, Ordering::Relaxed)
    }
}

/// Creates a guard that closes a connection when dropped, and the shared state to attach to the connection
/// with [`Wire::with_control`].
pub(crate) fn close_guard() -> (CloseGuard, Arc<ConnectionControl>) {
    let control = Arc::new(ConnectionControl::default());
    (CloseGuard(Arc::clone(&control)), control)
}

impl Drop for CloseGuard {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// The certificates that authenticated a connection from the paired cluster.
#[derive(Clone)]
pub(crate) struct PinnedCertificates {
    pub(crate) client: Bytes,
    pub(crate) server: Bytes,
}

/// The properties of a connection that the server attaches to each of its requests.
#[derive(Clone)]
pub(crate) struct ConnectionInfo {
    pub(crate) control: Option<Arc<ConnectionControl>>,
    pub(crate) pinned: Option<PinnedCertificates>,
}

/// An authenticated connection.
pub(crate) struct Wire {
    kind: Kind,
    control: Option<Arc<ConnectionControl>>,
    /// Set only if the connection comes from the paired cluster.
    pinned: Option<PinnedCertificates>,
    /// Set only on an accepted connection.
    proof: Proof,
    /// The connection's permit from the connection limit.
    _permit: Option<OwnedSemaphorePermit>,
}

enum Kind {
    Plain(TcpStream),
    Tls(Box<TlsStream<Socket>>),
    Other(Box<dyn network::Wire>),
}

impl Wire {
    fn new(kind: Kind) -> Self {
        Self { kind, control: None, pinned: None, proof: Proof::None, _permit: None }
    }

    pub(super) fn plain(stream: TcpStream) -> Self {
        Self::new(Kind::Plain(stream))
    }

    pub(super) fn tls(stream: impl Into<TlsStream<Socket>>) -> Self {
        let mut stream = stream.into();
        match &mut stream {
            TlsStream::Client(client) => client.get_mut().1.set_buffer_limit(Some(TLS_WRITE_BYTES)),
            TlsStream::Server(server) => server.get_mut().1.set_buffer_limit(Some(TLS_WRITE_BYTES)),
        }
        Self::new(Kind::Tls(Box::new(stream)))
    }

    pub(crate) fn other(stream: Box<dyn network::Wire>) -> Self {
        Self::new(Kind::Other(stream))
    }

    pub(super) fn with_pinned(self, pinned: PinnedCertificates) -> Self {
        Self { pinned: Some(pinned), ..self }
    }

    pub(super) fn with_proof(self, proof: Proof) -> Self {
        Self { proof, ..self }
    }

    pub(super) fn proof(&self) -> &Proof {
        &self.proof
    }

    pub(super) fn control(&self) -> Option<&Arc<ConnectionControl>> {
        self.control.as_ref()
    }

    /// Whether the connection comes from the paired cluster instead of a member.
    pub(crate) fn is_remote(&self) -> bool {
        self.pinned.is_some()
    }

    pub(crate) fn with_permit(self, permit: OwnedSemaphorePermit) -> Self {
        Self { _permit: Some(permit), ..self }
    }

    /// Attaches `control`, so that reads fail once the connection is closed through it.
    pub(crate) fn with_control(self, control: Arc<ConnectionControl>) -> Self {
        Self { control: Some(control), ..self }
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(control) = &self.control {
            control.reader.register(cx.waker());
            if control.ended.load(Ordering::Acquire) {
                return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
            }
        }
        let read = match &mut self.kind {
            Kind::Plain(stream) => Pin::new(stream).poll_read(cx, buf),
            Kind::Tls(stream) => Pin::new(stream).poll_read(cx, buf),
            Kind::Other(stream) => Pin::new(stream).poll_read(cx, buf),
        };
        if read.is_ready()
            && let Some(control) = &self.control
        {
            control.has_read.store(true, Ordering::Relaxed);
        }
        read
    }
}

impl AsyncWrite for Wire {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.kind {
            Kind::Plain(stream) => Pin::new(stream).poll_write(cx, buf),
            Kind::Tls(stream) => Pin::new(stream).poll_write(cx, buf),
            Kind::Other(stream) => Pin::new(stream).poll_write(cx, buf),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut self.kind {
            Kind::Plain(stream) => Pin::new(stream).poll_write_vectored(cx, bufs),
            Kind::Tls(stream) => Pin::new(stream).poll_write_vectored(cx, bufs),
            Kind::Other(stream) => Pin::new(stream).poll_write_vectored(cx, bufs),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match &self.kind {
            Kind::Plain(stream) => stream.is_write_vectored(),
            Kind::Tls(stream) => stream.is_write_vectored(),
            Kind::Other(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.kind {
            Kind::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Kind::Tls(stream) => Pin::new(stream).poll_flush(cx),
            Kind::Other(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.kind {
            Kind::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Kind::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
            Kind::Other(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}

impl Connected for Wire {
    type ConnectInfo = ConnectionInfo;

    fn connect_info(&self) -> Self::ConnectInfo {
        ConnectionInfo { control: self.control.clone(), pinned: self.pinned.clone() }
    }
}
