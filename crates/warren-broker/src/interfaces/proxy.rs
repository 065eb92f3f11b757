//! The PROXY protocol, versions 1 and 2: a load balancer sends its client's address ahead of the client's
//! data. Where it is configured, the header is mandatory and trusted, so only the load balancer should be
//! able to reach that port.

use std::net::SocketAddr;
use std::time::Duration;

use proxy_header::{Error, ParseConfig, Protocol, ProxyHeader};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

/// How long the header may take to arrive. A load balancer sends it immediately.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between checks of a connection that has sent only the first bytes of a possible header.
const PEEK_INTERVAL: Duration = Duration::from_millis(50);
/// The maximum length of a header: in version 2, the fixed part and then the addresses and extensions.
const HEADER_MAX_BYTES: usize = 16 + 2048;
/// The signature and command of a version 2 header for the load balancer's own connection, such as a health check.
const LOCAL_START: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x20";

/// An error from reading a PROXY header.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProxyError {
    /// The header has not arrived in time.
    #[error("no PROXY header within {} s", TIMEOUT.as_secs())]
    TimedOut,
    /// The peer has closed the connection.
    #[error("closed before a PROXY header")]
    Closed,
    /// The connection starts with other data, or with an invalid header.
    #[error("missing or malformed PROXY header, but this listener requires one")]
    Invalid,
}

/// The addresses of the client's connection, as reported by the load balancer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Addresses {
    /// The client's address.
    pub client: SocketAddr,
    /// The address that the client has connected to.
    pub server: SocketAddr,
}

/// Reads the PROXY header without consuming any bytes after it. Returns `None` if the load balancer opened
/// the connection for itself, or if the client's address is unknown.
///
/// # Errors
/// Returns a [`ProxyError`] if the header is missing, malformed or does not arrive in time. The caller must
/// then close the connection.
pub async fn read(stream: &mut TcpStream) -> Result<Option<Addresses>, ProxyError> {
    tokio::time::timeout(TIMEOUT, read_header(stream)).await.unwrap_or(Err(ProxyError::TimedOut))
}

/// Consumes a PROXY header if the connection starts with a valid one, and returns whether it did. The caller must set a
/// timeout.
///
/// # Errors
/// Returns [`ProxyError::Closed`] if the connection is closed.
pub async fn skip(stream: &mut TcpStream) -> Result<bool, ProxyError> {
    match read_header(stream).await {
        Ok(_) => Ok(true),
        Err(ProxyError::Invalid) => Ok(false),
        Err(error @ (ProxyError::Closed | ProxyError::TimedOut)) => Err(error),
    }
}

/// Consumes nothing unless the header is valid.
async fn read_header(stream: &mut TcpStream) -> Result<Option<Addresses>, ProxyError> {
    let mut buffer = vec![0; HEADER_MAX_BYTES];
    let (addresses, header_bytes) = loop {
        let length = stream.peek(&mut buffer).await.ok().filter(|length| *length > 0);
        let seen = length.and_then(|length| buffer.get_mut(..length)).ok_or(ProxyError::Closed)?;
        // The specification has the address family of a LOCAL header ignored, but the parser checks it.
        if seen.starts_with(LOCAL_START)
            && let Some(family) = seen.get_mut(LOCAL_START.len())
        {
            *family = 0;
        }
        match ProxyHeader::parse(seen, ParseConfig::default()) {
            Ok((header, length)) => {
                let tcp = header.proxied_address().filter(|found| found.protocol == Protocol::Stream);
                break (tcp.map(|tcp| Addresses { client: tcp.source, server: tcp.destination }), length);
            }
            Err(Error::BufferTooShort) if seen.len() < HEADER_MAX_BYTES => {}
            Err(_) => return Err(ProxyError::Invalid),
        }
        // A socket with unread bytes is always readable, so there is no event to wait for.
        tokio::time::sleep(PEEK_INTERVAL).await;
    };
    buffer.truncate(header_bytes);
    stream.read_exact(&mut buffer).await.map_err(|_| ProxyError::Closed)?;
    Ok(addresses)
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;

    use super::*;

    /// Returns the server's end of a connection on which the client has sent `bytes`, and the client's end.
    async fn receive(bytes: &[u8]) -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        client.write_all(bytes).await.unwrap();
        (listener.accept().await.unwrap().0, client)
    }

    async fn unread(mut stream: TcpStream, client: TcpStream) -> Vec<u8> {
        drop(client);
        let mut rest = Vec::new();
        stream.read_to_end(&mut rest).await.unwrap();
        rest
    }

    async fn addresses(bytes: &[u8]) -> Result<Option<Addresses>, ProxyError> {
        let (mut stream, client) = receive(bytes).await;
        let addresses = read_header(&mut stream).await?;
        assert_eq!(unread(stream, client).await, b"AMQP", "what follows is left");
        Ok(addresses)
    }

    fn v2(version_and_command: u8, family: u8, block: &[u8]) -> Vec<u8> {
        let length = u16::try_from(block.len()).unwrap().to_be_bytes();
        [&b"\r\n\r\n\0\r\nQUIT\n"[..], &[version_and_command, family], &length, block, b"AMQP"].concat()
    }

    #[tokio::test]
    async fn both_versions_report_the_client_address() {
        let four = Addresses {
            client: "192.0.2.1:40000".parse().unwrap(),
            server: "192.0.2.2:5672".parse().unwrap(),
        };
        let line = b"PROXY TCP4 192.0.2.1 192.0.2.2 40000 5672\r\nAMQP";
        assert_eq!(addresses(line).await, Ok(Some(four)));
        let block = [192, 0, 2, 1, 192, 0, 2, 2, 0x9c, 0x40, 0x16, 0x28, 3, 0, 1, 0];
        assert_eq!(addresses(&v2(0x21, 0x11, &block)).await, Ok(Some(four)));
        let six = Addresses {
            client: "[2001:db8::1]:1".parse().unwrap(),
            server: "[2001:db8::2]:2".parse().unwrap(),
        };
        assert_eq!(addresses(b"PROXY TCP6 2001:db8::1 2001:db8::2 1 2\r\nAMQP").await, Ok(Some(six)));
        let mut block = [0; 36];
        (block[0], block[1], block[2], block[3], block[15]) = (0x20, 1, 0x0d, 0xb8, 1);
        (block[16], block[17], block[18], block[19], block[31]) = (0x20, 1, 0x0d, 0xb8, 2);
        (block[33], block[35]) = (1, 2);
        assert_eq!(addresses(&v2(0x21, 0x21, &block)).await, Ok(Some(six)));
    }

    #[tokio::test]
    async fn local_and_unknown_connections_have_no_address() {
        assert_eq!(addresses(b"PROXY UNKNOWN\r\nAMQP").await, Ok(None));
        assert_eq!(addresses(&v2(0x20, 0, &[])).await, Ok(None));
        assert_eq!(addresses(&v2(0x20, 0x11, &[])).await, Ok(None));
        assert_eq!(addresses(&v2(0x20, 0x11, &[0; 2048])).await, Ok(None));
        assert_eq!(addresses(&v2(0x21, 0x12, &[0; 12])).await, Ok(None));
        assert_eq!(addresses(&v2(0x21, 0x31, &[0; 216])).await, Ok(None));
    }

    #[tokio::test]
    async fn rejects_invalid_headers() {
        for bytes in [
            b"AMQP\0\0\x09\x01".to_vec(),
            b"PROXY TCP4 192.0.2.1 192.0.2.2 40000\r\nGET / HTTP/1.1\r\n".to_vec(),
            b"PROXY TCP4 2001:db8::1 192.0.2.2 1 2\r\n".to_vec(),
            b"PROXY TCP4 192.0.2.1 192.0.2.2 70000 1\r\n".to_vec(),
            [b"PROXY TCP4 ".as_slice(), &[b'1'; 200]].concat(),
            v2(0x31, 0x11, &[0; 12]),
            v2(0x21, 0x11, &[0; 11]),
            v2(0x21, 0x11, &[0; 2049]),
        ] {
            assert_eq!(addresses(&bytes).await, Err(ProxyError::Invalid), "{bytes:?}");
        }
    }

    #[tokio::test]
    async fn a_header_may_arrive_in_parts() {
        let (mut stream, mut client) = receive(b"PROXY UNK").await;
        stream.readable().await.unwrap();
        let (skipped, sent) = tokio::join!(skip(&mut stream), client.write_all(b"NOWN\r\nGET"));
        assert_eq!((skipped, sent.ok()), (Ok(true), Some(())));
        assert_eq!(unread(stream, client).await, b"GET");
    }

    #[tokio::test]
    async fn an_incomplete_header_times_out() {
        let (mut stream, _client) = receive(b"PROXY").await;
        tokio::time::pause();
        assert_eq!(read(&mut stream).await, Err(ProxyError::TimedOut));
    }

    #[tokio::test]
    async fn a_request_that_starts_like_a_header_is_left_unread() {
        for request in ["PUT / HTTP/1.0\r\n\r\n", "\r\nGET / HTTP/1.0\r\n\r\n"] {
            let (mut stream, client) = receive(request.as_bytes()).await;
            assert_eq!(skip(&mut stream).await, Ok(false), "{request:?}");
            assert_eq!(unread(stream, client).await, request.as_bytes());
        }
    }
}
