//! The interface through which the simulator replaces the system's network.

use std::io;

use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};

/// A bidirectional byte stream.
pub trait Wire: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Wire for T {}

/// Opens connections.
pub trait Network: Send + Sync {
    /// Connects to `HOST:PORT`.
    ///
    /// The future fails with the same errors as the system call, such as [`io::ErrorKind::ConnectionRefused`]
    /// if nothing is listening at the address.
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Wire>>>;
}
