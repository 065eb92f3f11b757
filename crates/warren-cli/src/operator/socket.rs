//! HTTP over the Unix socket of a node on this machine. One request a connection, in the version 1.0, whose
//! answers end with the connection.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::api::ANSWER_MAX_BYTES;

/// The user number of root.
const ROOT: u32 = 0;

/// Whose socket it may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trust {
    /// Anybody's: somebody who may decide that has named the place.
    Named,
    /// Only root's and one's own: others could have put it there to hear passwords.
    Found,
}

/// A node's socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Socket {
    /// The socket's file.
    pub(crate) path: PathBuf,
    /// Whose it may be.
    pub(crate) trust: Trust,
}

/// An answer as it came.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Answer {
    /// The HTTP status.
    pub(crate) status: u16,
    /// The header `date`.
    pub(crate) date: Option<String>,
    /// The body, which is JSON if there is any.
    pub(crate) body: String,
}

impl Socket {
    /// Connects, unless the socket belongs to somebody who must not hear what is said.
    ///
    /// # Errors
    /// Nobody listens there, or a stranger does.
    pub(crate) fn connect(&self) -> io::Result<UnixStream> {
        let stream = UnixStream::connect(&self.path)?;
        if self.trust == Trust::Found {
            let server = rustix::net::sockopt::socket_peercred(&stream)?.uid.as_raw();
            if server != ROOT && server != rustix::process::geteuid().as_raw() {
                let text = "it belongs to another user's process: name its directory with --data-dir";
                return Err(io::Error::new(ErrorKind::PermissionDenied, text));
            }
        }
        Ok(stream)
    }

    /// The number of the process that listens there.
    ///
    /// # Errors
    /// As [`Self::connect`].
    pub(crate) fn process(&self) -> io::Result<rustix::process::Pid> {
        Ok(rustix::net::sockopt::socket_peercred(self.connect()?)?.pid)
    }

    /// Sends a request and reads the answer, all within `patience`.
    ///
    /// # Errors
    /// As [`Self::connect`]; [`ErrorKind::TimedOut`] when the answer is late, [`ErrorKind::InvalidData`] when
    /// it is none.
    pub(crate) fn ask(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: Option<&str>,
        patience: Duration,
    ) -> io::Result<Answer> {
        let until = Instant::now() + patience;
        let mut stream = self.connect()?;
        stream.set_write_timeout(Some(patience.max(Duration::from_millis(1))))?;
        let mut request = format!("{method} {path} HTTP/1.0\r\nhost: localhost\r\n");
        for (name, value) in headers {
            request += &format!("{name}: {value}\r\n");
        }
        if let Some(body) = body {
            request += &format!("content-type: application/json\r\ncontent-length: {}\r\n", body.len());
        }
        request += "\r\n";
        request += body.unwrap_or_default();
        // A server that refuses closes early, and its answer says more than a broken pipe.
        let sent = stream.write_all(request.as_bytes());
        let octets = read(&mut stream, until)?;
        match parse(&octets) {
            Some(answer) => Ok(answer),
            None => Err(sent.err().unwrap_or_else(|| {
                io::Error::new(ErrorKind::InvalidData, "the answer is no HTTP, or only a part of it")
            })),
        }
    }
}

fn read(stream: &mut UnixStream, until: Instant) -> io::Result<Vec<u8>> {
    let mut octets = Vec::new();
    let mut chunk = vec![0; 64 * 1024];
    loop {
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(ErrorKind::TimedOut.into());
        }
        stream.set_read_timeout(Some(left))?;
        match stream.read(&mut chunk) {
            Ok(0) => return Ok(octets),
            Ok(count) => octets.extend_from_slice(chunk.get(..count).unwrap_or_default()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(ErrorKind::TimedOut.into()),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            // What is there may be a whole answer to a request that was not read to its end.
            Err(error) if error.kind() == ErrorKind::ConnectionReset && !octets.is_empty() => {
                return Ok(octets);
            }
            Err(error) => return Err(error),
        }
        if octets.len() as u64 > ANSWER_MAX_BYTES {
            return Err(io::Error::new(ErrorKind::InvalidData, "the answer is too long"));
        }
    }
}

/// `None` for what is no whole answer.
fn parse(octets: &[u8]) -> Option<Answer> {
    let text = std::str::from_utf8(octets).ok()?;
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
    Some(Answer { status, date, body: body.to_owned() })
}

/// The socket of the node that keeps its data in this directory.
pub(crate) fn of_directory(directory: &Path, trust: Trust) -> Socket {
    Socket { path: directory.join(warren_config::ADMIN_SOCKET_NAME), trust }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_read_whole_or_not_at_all() {
        let answer = "HTTP/1.0 404 Not Found\r\nDate: now\r\ncontent-length: 2\r\n\r\n{}";
        assert_eq!(
            parse(answer.as_bytes()),
            Some(Answer { status: 404, date: Some("now".to_owned()), body: "{}".to_owned() })
        );
        for broken in ["HTTP/1.0 200 OK\r\ncontent-length: 9\r\n\r\n{}", "HTTP/1.0 200 OK\r\n", "SSH-2.0", ""]
        {
            assert_eq!(parse(broken.as_bytes()), None, "{broken}");
        }
    }

    #[test]
    fn a_server_that_says_nothing_is_not_waited_for_without_end() {
        let folder = tempfile::tempdir().unwrap();
        let socket = of_directory(folder.path(), Trust::Found);
        let _silent = std::os::unix::net::UnixListener::bind(&socket.path).unwrap();
        let asked = socket.ask("GET", "/", &[], None, Duration::from_millis(20));
        assert_eq!(asked.unwrap_err().kind(), ErrorKind::TimedOut);
        assert_eq!(socket.process().unwrap(), rustix::process::getpid());
    }
}
