//! HTTP over a local node's admin socket. It uses HTTP/1.0 with one request per connection, so a response ends when the
//! connection closes.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::api::RESPONSE_MAX_BYTES;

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

/// An HTTP response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Response {
    /// The HTTP status.
    pub(crate) status: u16,
    /// The `Date` header.
    pub(crate) date: Option<String>,
    /// The body, which is JSON or empty.
    pub(crate) body: String,
}

impl Socket {
    /// Connects, and verifies the owner of the listening process.
    ///
    /// # Errors
    /// Returns an error if no process is listening on the socket, or if the process belongs to an untrusted
    /// user.
    pub(crate) fn connect(&self) -> io::Result<UnixStream> {
        let stream = UnixStream::connect(&self.path)?;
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

    /// Returns the ID of the listening process.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::connect`].
    pub(crate) fn process(&self) -> io::Result<rustix::process::Pid> {
        Ok(rustix::net::sockopt::socket_peercred(self.connect()?)?.pid)
    }

    /// Sends a request and reads the response, within `timeout`.
    ///
    /// # Errors
    /// Returns [`ErrorKind::TimedOut`] if the timeout expires, [`ErrorKind::InvalidData`] if the response is
    /// malformed, or any error from [`Self::connect`].
    pub(crate) fn request(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: Option<&str>,
        timeout: Duration,
    ) -> io::Result<Response> {
        let deadline = Instant::now() + timeout;
        let mut stream = self.connect()?;
        stream.set_write_timeout(Some(timeout.max(Duration::from_millis(1))))?;
        let mut request = format!("{method} {path} HTTP/1.0\r\nhost: localhost\r\n");
        for (name, value) in headers {
            request += &format!("{name}: {value}\r\n");
        }
        if let Some(body) = body {
            request += &format!("content-type: application/json\r\ncontent-length: {}\r\n", body.len());
        }
        request += "\r\n";
        request += body.unwrap_or_default();
        // A server that rejects a request closes early, and its response is more useful than a broken pipe error.
        let sent = stream.write_all(request.as_bytes());
        let bytes = read(&mut stream, deadline)?;
        match parse(&bytes) {
            Some(response) => Ok(response),
            None => Err(sent.err().unwrap_or_else(|| {
                io::Error::new(ErrorKind::InvalidData, "malformed or incomplete HTTP response")
            })),
        }
    }
}

fn read(stream: &mut UnixStream, deadline: Instant) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut chunk = vec![0; 64 * 1024];
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(ErrorKind::TimedOut.into());
        }
        stream.set_read_timeout(Some(left))?;
        match stream.read(&mut chunk) {
            Ok(0) => return Ok(bytes),
            Ok(count) => bytes.extend_from_slice(chunk.get(..count).unwrap_or_default()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(ErrorKind::TimedOut.into()),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            // The server may have sent a complete response without reading the whole request.
            Err(error) if error.kind() == ErrorKind::ConnectionReset && !bytes.is_empty() => {
                return Ok(bytes);
            }
            Err(error) => return Err(error),
        }
        if bytes.len() as u64 > RESPONSE_MAX_BYTES {
            return Err(io::Error::new(ErrorKind::InvalidData, "the response is too large"));
        }
    }
}

/// Parses a response. Returns `None` if it is malformed or incomplete.
fn parse(bytes: &[u8]) -> Option<Response> {
    let text = std::str::from_utf8(bytes).ok()?;
    let (head, body) = text.split_once("\r\n\r\n")?;
    let mut lines = head.split("\r\n");
    let status = lines.next()?.strip_prefix("HTTP/1.")?.split(' ').nth(1)?.parse().ok()?;
    let mut date = None;
    for (name, value) in lines.filter_map(|line| line.split_once(':')) {
        match name.to_ascii_lowercase().as_str() {
            "content-length" if value.trim().parse() != Ok(body.len()) => return None,
            "date" => date = Some(value.trim().to_owned()),
            _ => {}
        }
    }
    Some(Response { status, date, body: body.to_owned() })
}

/// Returns the admin socket of the node with this data directory.
pub(crate) fn socket_in_directory(directory: &Path, trust: Trust) -> Socket {
    Socket { path: directory.join(warren_config::ADMIN_SOCKET_NAME), trust }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incomplete_response_is_rejected() {
        let response = "HTTP/1.0 404 Not Found\r\nDate: now\r\ncontent-length: 2\r\n\r\n{}";
        assert_eq!(
            parse(response.as_bytes()),
            Some(Response { status: 404, date: Some("now".to_owned()), body: "{}".to_owned() })
        );
        for broken in ["HTTP/1.0 200 OK\r\ncontent-length: 9\r\n\r\n{}", "HTTP/1.0 200 OK\r\n", "SSH-2.0", ""]
        {
            assert_eq!(parse(broken.as_bytes()), None, "{broken}");
        }
    }

    #[test]
    fn a_request_to_a_silent_server_times_out() {
        let folder = tempfile::tempdir().unwrap();
        let socket = socket_in_directory(folder.path(), Trust::Discovered);
        let _listener = std::os::unix::net::UnixListener::bind(&socket.path).unwrap();
        let result = socket.request("GET", "/", &[], None, Duration::from_millis(20));
        assert_eq!(result.unwrap_err().kind(), ErrorKind::TimedOut);
        assert_eq!(socket.process().unwrap(), rustix::process::getpid());
    }
}
