//! A local node's admin socket, as a transport for the HTTP client and for AMQP.

use std::io::{self, BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize as _;
use serde_json::Value;
use ureq::Error;
use ureq::config::Config;
use ureq::http::Uri;
use ureq::unversioned::resolver::{ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, Transport,
};
use warren_config::{ADMIN_SOCKET_AMQP_PATH, ADMIN_SOCKET_AMQP_PROTOCOL};
use warren_types::uri::escape;

/// Maximum size of the response to a request for AMQP.
const RESPONSE_MAX_BYTES: u64 = 4096;
/// The user ID of root.
const ROOT_UID: u32 = 0;

/// Specifies which users are trusted to own the process that listens on a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trust {
    /// Any user is trusted, because the path was chosen by the operator or the system's configuration.
    Explicit,
    /// Only root and the current user are trusted, because the socket was discovered automatically. Another
    /// user could have created it to capture passwords.
    Discovered,
}

/// The admin socket of a local node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Socket {
    /// The socket's path.
    pub(crate) path: PathBuf,
    /// The users that are trusted to own the listening process.
    pub(crate) trust: Trust,
}

/// A node's response to a request for AMQP.
pub(crate) enum Upgrade {
    Accepted(UnixStream),
    /// The node accepts no clients, for this reason.
    Refused(String),
    /// The node runs an earlier release.
    Unsupported,
}

impl Socket {
    /// Connects, and verifies the owner of the listening process.
    ///
    /// # Errors
    /// Returns an error if no process is listening on the socket, or if the process belongs to an untrusted
    /// user.
    pub(crate) fn connect(&self) -> io::Result<UnixStream> {
        let stream = warren_config::socket_path::with_short(&self.path, |path| UnixStream::connect(path))?;
        if self.trust == Trust::Discovered {
            let server = rustix::net::sockopt::socket_peercred(&stream)?.uid.as_raw();
            if server != ROOT_UID && server != rustix::process::geteuid().as_raw() {
                let text =
                    "the socket belongs to another user; pass its directory with --data-dir to trust it";
                return Err(io::Error::new(ErrorKind::PermissionDenied, text));
            }
        }
        Ok(stream)
    }

    /// Asks for a connection that carries AMQP. With `vhost`, it needs no password there.
    pub(crate) fn open_amqp(&self, vhost: Option<&str>, timeout: Duration) -> io::Result<Upgrade> {
        let mut stream = self.connect()?;
        stream.set_read_timeout(Some(timeout).filter(|timeout| !timeout.is_zero()))?;
        let request = format!(
            "GET {ADMIN_SOCKET_AMQP_PATH}{} HTTP/1.1\r\nhost: localhost\r\nconnection: upgrade\r\n\
             upgrade: {ADMIN_SOCKET_AMQP_PROTOCOL}\r\n\r\n",
            escape(vhost.unwrap_or_default())
        );
        stream.write_all(request.as_bytes())?;
        // After a 101, the node sends nothing until the client has begun the AMQP handshake.
        let mut response = BufReader::new((&stream).take(RESPONSE_MAX_BYTES));
        let mut lines = response.by_ref().lines();
        let status = lines.next().transpose()?.unwrap_or_default();
        while lines.next().transpose()?.is_some_and(|header| !header.is_empty()) {}
        Ok(match status.split(' ').nth(1) {
            Some("101") => Upgrade::Accepted(stream),
            Some("503") => {
                let body = Value::deserialize(&mut serde_json::Deserializer::from_reader(response))?;
                Upgrade::Refused(body.get("reason").and_then(Value::as_str).unwrap_or_default().to_owned())
            }
            _ => Upgrade::Unsupported,
        })
    }

    /// Returns the ID of the listening process.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::connect`].
    pub(crate) fn process(&self) -> io::Result<rustix::process::Pid> {
        Ok(rustix::net::sockopt::socket_peercred(self.connect()?)?.pid)
    }
}

impl Resolver for Socket {
    fn resolve(&self, _: &Uri, _: &Config, _: NextTimeout) -> Result<ResolvedSocketAddrs, Error> {
        Ok(self.empty())
    }
}

impl Connector for Socket {
    type Out = Connection;

    fn connect(&self, details: &ConnectionDetails, _: Option<()>) -> Result<Option<Connection>, Error> {
        let buffers =
            LazyBuffers::new(details.config.input_buffer_size(), details.config.output_buffer_size());
        Ok(Some(Connection { stream: self.connect()?, buffers, write_error: None }))
    }
}

/// A connection that carries one request.
#[derive(Debug)]
pub(crate) struct Connection {
    stream: UnixStream,
    buffers: LazyBuffers,
    /// Reported only if there is no response, because a server that rejects a request closes early.
    write_error: Option<io::Error>,
}

impl Transport for Connection {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), Error> {
        if self.write_error.is_none() {
            self.stream.set_write_timeout(timeout.not_zero().as_deref().copied())?;
            let output = self.buffers.output().get(..amount).unwrap_or_default();
            self.write_error = self.stream.write_all(output).err();
        }
        Ok(())
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        if timeout.after.is_zero() {
            return Err(Error::Timeout(timeout.reason));
        }
        self.stream.set_read_timeout(timeout.not_zero().as_deref().copied())?;
        match self.stream.read(self.buffers.input_append_buf()) {
            Ok(0) => self.write_error.take().map_or(Ok(false), |error| Err(error.into())),
            Ok(count) => {
                self.buffers.input_appended(count);
                Ok(true)
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => self.await_input(timeout),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Err(Error::Timeout(timeout.reason)),
            Err(error) => Err(error.into()),
        }
    }

    fn is_open(&mut self) -> bool {
        false
    }
}

/// Returns the admin socket of the node with this data directory.
pub(crate) fn socket_in_directory(directory: &Path, trust: Trust) -> Socket {
    Socket { path: directory.join(warren_config::ADMIN_SOCKET_NAME), trust }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;
    use crate::operator::api::{Api, Failure};

    /// Sends `body` to a server that responds after the first 4 KiB and closes the connection.
    fn fail(body: &str, response: &'static str) -> Failure {
        let folder = tempfile::tempdir().unwrap();
        let socket = socket_in_directory(folder.path(), Trust::Discovered);
        let listener = UnixListener::bind(&socket.path).unwrap();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let _length = stream.read(&mut [0; 4096]).unwrap();
            stream.write_all(response.as_bytes()).unwrap();
        });
        let api = Api::from_socket(socket, 60);
        if body.is_empty() { api.get("/").unwrap_err() } else { api.put("/", &body).unwrap_err() }
    }

    #[test]
    fn an_incomplete_response_is_rejected_and_an_early_one_is_read() {
        for broken in ["HTTP/1.0 200 OK\r\ncontent-length: 9\r\n\r\n{}", "HTTP/1.0 200 OK\r\n", "SSH-2.0", ""]
        {
            assert!(matches!(fail("", broken), Failure::InvalidResponse(_)), "{broken}");
        }
        let refusal = "HTTP/1.1 403 Forbidden\r\ncontent-length: 2\r\n\r\n{}";
        assert!(matches!(fail(&"x".repeat(4 << 20), refusal), Failure::AccessDenied(_)));
    }

    #[test]
    fn a_request_to_a_silent_server_times_out() {
        let folder = tempfile::tempdir().unwrap();
        let socket = socket_in_directory(folder.path(), Trust::Discovered);
        let _listener = UnixListener::bind(&socket.path).unwrap();
        assert_eq!(socket.process().unwrap(), rustix::process::getpid());
        assert!(matches!(Api::from_socket(socket, 1).get("/"), Err(Failure::Timeout { .. })));
    }
}
