//! The interface through which the simulator replaces the system's network.

use std::io;

use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};

/// Both directions of a connection.
pub trait Wire: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Wire for T {}

/// Opens connections.
pub trait Network: Send + Sync {
    /// Connects to `HOST:PORT`.
    ///
    /// The future fails as a system call would: [`io::ErrorKind::ConnectionRefused`] when nothing listens at
    /// the address.
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Wire>>>;
}
