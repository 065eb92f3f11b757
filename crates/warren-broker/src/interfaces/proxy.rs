//! The PROXY protocol, versions 1 and 2: a load balancer sends its client's address ahead of the client's
//! data. Where it is configured, the header is mandatory and trusted, so only the load balancer should be
//! able to reach that port.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::net::TcpStream;

/// How long the header may take to arrive. A load balancer sends it immediately.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The signature of a version 2 header.
const SIGNATURE: &[u8; 12] = b"\r\n\r\n\0\r\nQUIT\n";
/// The start of a version 1 header.
const LINE_START: &[u8] = b"PROXY ";
/// The interval between checks of a connection that has sent only the first bytes of a possible header.
const PEEK_INTERVAL: Duration = Duration::from_millis(50);
/// The maximum length of a version 1 header, including its line ending.
const LINE_MAX: usize = 107;
/// The maximum length of the addresses and extensions in a version 2 header.
const BLOCK_MAX: usize = 2048;

/// An error from reading a PROXY header.
#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    /// The header has not arrived in time.
    #[error("no PROXY header within {} s", TIMEOUT.as_secs())]
    TimedOut,
    /// The peer has closed the connection.
    #[error("closed before a PROXY header")]
    Closed,
    /// The connection starts with other data.
    #[error("no PROXY header, but this listener requires one")]
    Missing,
    /// The header is invalid.
    #[error("malformed PROXY header: {0}")]
    Malformed(&'static str),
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
pub async fn read<S: AsyncRead + Unpin>(stream: &mut S) -> Result<Option<Addresses>, ProxyError> {
    tokio::time::timeout(TIMEOUT, read_header(stream)).await.unwrap_or(Err(ProxyError::TimedOut))
}

/// Consumes a PROXY header if the connection starts with one, and returns whether it did. The caller must set a timeout.
///
/// # Errors
/// Returns a [`ProxyError`] if the header is malformed or the connection is closed.
pub async fn skip(stream: &mut TcpStream) -> Result<bool, ProxyError> {
    let (mut buffer, starts) = ([0; SIGNATURE.len()], [SIGNATURE.as_slice(), LINE_START]);
    loop {
        let length = stream.peek(&mut buffer).await.ok().filter(|length| *length > 0);
        let seen = length.and_then(|length| buffer.get(..length)).ok_or(ProxyError::Closed)?;
        if starts.iter().any(|start| seen.starts_with(start)) {
            return read(stream).await.map(|_| true);
        }
        if !starts.iter().any(|start| start.starts_with(seen)) {
            return Ok(false);
        }
        // A socket with unread bytes is always readable, so there is no event to wait for.
        tokio::time::sleep(PEEK_INTERVAL).await;
    }
}

async fn read_header<S: AsyncRead + Unpin>(stream: &mut S) -> Result<Option<Addresses>, ProxyError> {
    let mut start = [0; 12];
    fill(stream, &mut start).await?;
    if &start == SIGNATURE {
        let mut rest = [0; 4];
        fill(stream, &mut rest).await?;
        let [version_and_command, family, high, low] = rest;
        let length = usize::from(u16::from_be_bytes([high, low]));
        if length > BLOCK_MAX {
            return Err(ProxyError::Malformed("too long"));
        }
        let mut block = vec![0; length];
        fill(stream, &mut block).await?;
        return parse_v2(version_and_command, family, &block);
    }
    if !start.starts_with(LINE_START) {
        return Err(ProxyError::Missing);
    }
    let mut line = start.to_vec();
    while !line.ends_with(b"\r\n") {
        if line.len() >= LINE_MAX {
            return Err(ProxyError::Malformed("missing line ending"));
        }
        let mut byte = [0];
        fill(stream, &mut byte).await?;
        line.extend_from_slice(&byte);
    }
    parse_v1(&line)
}

async fn fill<S: AsyncRead + Unpin>(stream: &mut S, bytes: &mut [u8]) -> Result<(), ProxyError> {
    stream.read_exact(bytes).await.map(drop).map_err(|_| ProxyError::Closed)
}

/// Parses a version 1 header, such as `PROXY TCP4 192.0.2.1 192.0.2.2 40000 5672\r\n`.
fn parse_v1(line: &[u8]) -> Result<Option<Addresses>, ProxyError> {
    let line = std::str::from_utf8(line).map_err(|_| ProxyError::Malformed("not ASCII"))?;
    let words: Vec<&str> = line.trim_end_matches("\r\n").split(' ').collect();
    let address = |ip: &str, port: &str| -> Result<SocketAddr, ProxyError> {
        let ip: IpAddr = ip.parse().map_err(|_| ProxyError::Malformed("invalid address"))?;
        let port = port.parse().map_err(|_| ProxyError::Malformed("invalid port"))?;
        Ok(SocketAddr::new(ip, port))
    };
    match words.as_slice() {
        ["PROXY", "UNKNOWN", ..] => Ok(None),
        ["PROXY", family @ ("TCP4" | "TCP6"), from, to, from_port, to_port] => {
            let addresses = Addresses { client: address(from, from_port)?, server: address(to, to_port)? };
            if addresses.client.is_ipv4() != (*family == "TCP4")
                || addresses.client.is_ipv4() != addresses.server.is_ipv4()
            {
                return Err(ProxyError::Malformed("address family mismatch"));
            }
            Ok(Some(addresses))
        }
        _ => Err(ProxyError::Malformed("expected six fields")),
    }
}

fn parse_v2(version_and_command: u8, family: u8, block: &[u8]) -> Result<Option<Addresses>, ProxyError> {
    match version_and_command {
        0x20 => return Ok(None),
        0x21 => {}
        _ => return Err(ProxyError::Malformed("unknown version or command")),
    }
    let port =
        |at: usize| block.get(at..at + 2).and_then(|bytes| Some(u16::from_be_bytes(bytes.try_into().ok()?)));
    let v4 = |at: usize| {
        block.get(at..at + 4).and_then(|bytes| Some(Ipv4Addr::from(<[u8; 4]>::try_from(bytes).ok()?)))
    };
    let v6 = |at: usize| {
        block.get(at..at + 16).and_then(|bytes| Some(Ipv6Addr::from(<[u8; 16]>::try_from(bytes).ok()?)))
    };
    let addresses = match family {
        0x11 => v4(0).zip(v4(4)).zip(port(8).zip(port(10))).map(|((from, to), (from_port, to_port))| {
            Addresses { client: SocketAddr::from((from, from_port)), server: SocketAddr::from((to, to_port)) }
        }),
        0x21 => v6(0).zip(v6(16)).zip(port(32).zip(port(34))).map(|((from, to), (from_port, to_port))| {
            Addresses { client: SocketAddr::from((from, from_port)), server: SocketAddr::from((to, to_port)) }
        }),
        // Other address families have no IP addresses.
        _ => return Ok(None),
    };
    addresses.map(Some).ok_or(ProxyError::Malformed("truncated addresses"))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn addresses(bytes: &[u8]) -> Result<Option<Addresses>, String> {
        let mut stream = bytes;
        let addresses = read(&mut stream).await.map_err(|error| error.to_string())?;
        assert_eq!(stream, b"AMQP", "what follows is left");
        Ok(addresses)
    }

    fn v2(version_and_command: u8, family: u8, block: &[u8]) -> Vec<u8> {
        let length = u16::try_from(block.len()).unwrap().to_be_bytes();
        [SIGNATURE, &[version_and_command, family][..], &length, block, b"AMQP"].concat()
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
        assert_eq!(addresses(&v2(0x21, 0x31, &[0; 216])).await, Ok(None));
    }

    #[tokio::test]
    async fn rejects_invalid_headers() {
        for bytes in [
            b"AMQP\0\0\x09\x01 and so on".to_vec(),
            b"PROXY TCP4 192.0.2.1 192.0.2.2 40000\r\n".to_vec(),
            b"PROXY TCP4 2001:db8::1 192.0.2.2 1 2\r\n".to_vec(),
            b"PROXY TCP4 192.0.2.1 192.0.2.2 70000 1\r\n".to_vec(),
            [b"PROXY TCP4 ".as_slice(), &[b'1'; 200]].concat(),
            v2(0x31, 0x11, &[0; 12]),
            v2(0x21, 0x11, &[0; 11]),
            v2(0x21, 0x11, &[0; 4000]),
            b"PROXY".to_vec(),
        ] {
            let mut stream = bytes.as_slice();
            assert!(read(&mut stream).await.is_err(), "{bytes:?}");
        }
    }
}
