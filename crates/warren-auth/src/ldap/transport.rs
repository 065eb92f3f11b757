//! Connects to a server, and relays validated messages between it and `ldap3`.

use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio_rustls::TlsConnector;
use warren_dial::Dialer;

use super::response::{self, Response};

/// The maximum size of all responses to one request.
const RESPONSES_MAX_BYTES: usize = 8 << 20;
/// A tag and a length of up to four bytes with its prefix.
const HEADER_MAX_BYTES: usize = 6;
/// The StartTLS request (RFC 4511 §4.14.1).
const START_TLS: &[u8] = b"\x30\x1d\x02\x01\x01\x77\x18\x80\x161.3.6.1.4.1.1466.20037";

static DIALER: LazyLock<Dialer> = LazyLock::new(Dialer::for_servers);

pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

pub(super) struct Server {
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) tls: Option<Tls>,
}

pub(super) struct Tls {
    pub(super) config: Arc<ClientConfig>,
    /// The name that the server's certificate must have.
    pub(super) name: ServerName<'static>,
    /// Whether the connection starts as plain LDAP and is upgraded.
    pub(super) start_tls: bool,
}

impl Server {
    pub(super) async fn connect(&self) -> io::Result<Box<dyn Stream>> {
        let mut tcp = DIALER.connect(&self.host, self.port).await?;
        let Some(tls) = &self.tls else { return Ok(Box::new(tcp)) };
        if tls.start_tls {
            tcp.write_all(START_TLS).await?;
            // This read is not buffered, so no plaintext can pass for part of the TLS session.
            let message = read_message(&mut tcp, RESPONSES_MAX_BYTES).await?;
            match response::sanitize(START_TLS, &message) {
                Some(Response::Done { code: 0, .. }) => {}
                Some(Response::Done { code, .. }) => {
                    return Err(io::Error::other(format!(
                        "the server refused StartTLS with result code {code}"
                    )));
                }
                Some(Response::Entry(_) | Response::Reference) | None => return Err(invalid()),
            }
        }
        let handshake = TlsConnector::from(tls.config.clone()).connect(tls.name.clone(), tcp);
        let stream =
            handshake.await.map_err(|error| io::Error::other(format!("TLS handshake failed: {error}")))?;
        Ok(Box::new(stream))
    }
}

/// Forwards one request at a time, and its responses. Returns when the connection has been idle for `idle`.
pub(super) async fn relay(
    client: &mut BufReader<UnixStream>,
    server: Box<dyn Stream>,
    idle: Duration,
) -> io::Result<()> {
    let mut server = BufReader::new(server);
    loop {
        tokio::select! {
            ready = client.fill_buf() => ready.map(drop)?,
            // The only unsolicited message is the notice of disconnection.
            _ = server.fill_buf() => return Err(closed()),
            () = tokio::time::sleep(idle) => return Ok(()),
        }
        let request = read_message(client, usize::MAX).await?;
        server.write_all(&request).await?;
        server.flush().await?;
        let mut budget = RESPONSES_MAX_BYTES;
        loop {
            let message = read_message(&mut server, budget).await?;
            budget = budget.saturating_sub(message.len());
            match response::sanitize(&request, &message).ok_or_else(invalid)? {
                Response::Entry(message) => client.write_all(&message).await?,
                Response::Reference => {}
                Response::Done { message, .. } => break client.write_all(&message).await?,
            }
        }
    }
}

async fn read_message(stream: &mut (impl AsyncRead + Unpin), max_bytes: usize) -> io::Result<Vec<u8>> {
    let explain =
        |error: io::Error| if error.kind() == io::ErrorKind::UnexpectedEof { closed() } else { error };
    let mut message = Vec::new();
    let (header, length) = loop {
        message.push(stream.read_u8().await.map_err(explain)?);
        if message.first() != Some(&0x30) || message.len() > HEADER_MAX_BYTES {
            return Err(invalid());
        }
        if let Some(sizes) = response::header(&message) {
            break sizes;
        }
    };
    if length > max_bytes {
        return Err(io::Error::other(format!("the response exceeds {RESPONSES_MAX_BYTES} bytes")));
    }
    message.resize(header + length, 0);
    stream.read_exact(message.split_at_mut(header).1).await.map_err(explain)?;
    Ok(message)
}

fn closed() -> io::Error {
    io::Error::other("the server closed the connection")
}

fn invalid() -> io::Error {
    io::Error::other("the server sent an invalid LDAP response")
}
