//! Authenticates both sides of a new TCP connection, and explains failures.
//!
//! After the handshake the server sends one byte. In TLS 1.3 the client sends the last message, so it could not
//! otherwise know that its certificate was accepted. If the connection continues unencrypted, that byte also marks the
//! switch. The server then waits for the client's first plaintext byte, so that plaintext is never parsed as TLS.

use std::error::Error;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustls::pki_types::ServerName;
use rustls::server::Acceptor;
use rustls::{AlertDescription, CertificateError, CommonState, InvalidMessage};
#[cfg(target_os = "linux")]
use socket2::SockRef;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::{LazyConfigAcceptor, StartHandshake, TlsConnector};
use warren_dial::Dialer;
use warren_tls::cluster::{ALPN_AUTH_ONLY, Keys, NodeCertificate, host_of};

use super::admission::Proof;
use super::stream::{Socket, buffered};
use super::{Security, Wire, identity, pinned};

/// Timeout for authentication.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for connecting on a simulated network. It equals the dialer's timeout for one address.
const SIMULATED_CONNECT_TIMEOUT: Duration = Duration::from_millis(1000);
/// Delay before peeking again at an incomplete preface.
const PEEK_INTERVAL: Duration = Duration::from_millis(20);
/// The HTTP/2 connection preface (RFC 9113 §3.4).
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The first byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;
/// The byte that a server sends when it has accepted the client.
pub(super) const ACCEPT_BYTE: u8 = b'W';
/// The byte that a server sends instead if the client's certificate names none of the cluster's hosts.
const UNKNOWN_HOST_BYTE: u8 = b'H';

static DIALER: LazyLock<Dialer> = LazyLock::new(Dialer::for_peers);

/// The reason why an incoming connection was refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    /// The other side closed the connection without sending anything, as port scanners and health checks do.
    #[error("the peer closed the connection without sending anything")]
    Closed,
    #[error("the peer did not authenticate within {} s", HANDSHAKE_TIMEOUT.as_secs())]
    TimedOut,
    #[error("the peer has no cluster secret, but this node has one")]
    PeerHasNoSecret,
    #[error("the peer uses TLS, but this node has no cluster secret")]
    NoLocalSecret,
    #[error("the peer does not use Warren's cluster protocol")]
    UnknownProtocol,
    #[error("the peer belongs to a cluster that this cluster is not paired with")]
    NotPaired,
    #[error("the peer belongs to a cluster that has pinned a different certificate than this cluster's")]
    NotPinnedByPeer,
    #[error("{0}")]
    Unauthenticated(String),
    #[error("{0}")]
    Io(io::Error),
}

/// An error returned when a connection to a peer cannot be opened.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OpenError {
    #[error("{0}")]
    Io(#[source] io::Error),
    #[error("connection timed out")]
    TimedOut,
    /// One of the two sides does not accept the other's certificate.
    #[error("{0}")]
    Unauthenticated(String),
}

/// Disables Nagle's algorithm, and disables exponential retransmission backoff for small messages. On a lossy
/// link, a leader's heartbeats would otherwise arrive too rarely for it to make progress, yet too often for
/// it to be replaced.
fn configure_socket(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    // The option is best effort.
    #[cfg(target_os = "linux")]
    let _unsupported = SockRef::from(stream).set_tcp_thin_linear_timeouts(true);
    Ok(())
}

/// Authenticates an accepted connection as a member or as the paired cluster, within [`HANDSHAKE_TIMEOUT`].
/// `remote_keys` returns the keys of the pairing, if there is one.
pub(crate) async fn accept(
    stream: TcpStream,
    security: &Security,
    remote_keys: impl FnOnce() -> Option<identity::Keys>,
) -> Result<Wire, Refusal> {
    let accepting = async {
        configure_socket(&stream).map_err(Refusal::Io)?;
        let mut first = [0];
        let peeked = stream.peek(&mut first).await.map_err(Refusal::Io)?;
        match (peeked, first, security.keys()) {
            (0, _, _) => Err(Refusal::Closed),
            (_, [TLS_HANDSHAKE], keys) => {
                let start =
                    LazyConfigAcceptor::new(Acceptor::default(), buffered(stream)).await.map_err(refused)?;
                if pinned::is_requested(&start.client_hello()) {
                    return pinned::accept(start, remote_keys()).await;
                }
                let keys = keys.ok_or(Refusal::NoLocalSecret)?;
                accept_tls(start, &keys, security).await
            }
            (_, _, _) if security.admits(&Proof::None) => accept_plain(stream).await,
            (_, [byte], _) if PREFACE.first() == Some(&byte) => Err(Refusal::PeerHasNoSecret),
            (_, _, _) => Err(Refusal::UnknownProtocol),
        }
    };
    tokio::time::timeout(HANDSHAKE_TIMEOUT, accepting).await.unwrap_or(Err(Refusal::TimedOut))
}

async fn accept_plain(stream: TcpStream) -> Result<Wire, Refusal> {
    let mut seen = [0; PREFACE.len()];
    loop {
        let count = stream.peek(&mut seen).await.map_err(Refusal::Io)?;
        let seen = seen.get(..count).unwrap_or_default();
        match seen.first() {
            None => return Err(Refusal::Closed),
            Some(_) if !PREFACE.starts_with(seen) => return Err(Refusal::UnknownProtocol),
            Some(_) if count == PREFACE.len() => return Ok(Wire::plain(stream)),
            Some(_) => tokio::time::sleep(PEEK_INTERVAL).await,
        }
    }
}

/// Classifies a failed handshake on an accepted connection.
fn refused(error: io::Error) -> Refusal {
    match explain(&error) {
        Some(text) => Refusal::Unauthenticated(text),
        None if error.kind() == io::ErrorKind::UnexpectedEof => Refusal::Closed,
        None => Refusal::Io(error),
    }
}

async fn accept_tls(
    start: StartHandshake<Socket>,
    keys: &Keys,
    security: &Security,
) -> Result<Wire, Refusal> {
    let mut tls = start.into_stream(Arc::clone(&keys.server)).await.map_err(refused)?;
    let protocol = tls.get_ref().1.alpn_protocol().map(<[u8]>::to_vec);
    let Some(protocol) = protocol else { return Err(Refusal::UnknownProtocol) };
    let proof = proof(tls.get_ref().1, keys);
    if let Proof::Certificate(certificate) = &proof
        && !security.admits(&proof)
    {
        // The refusal is logged even if the client has gone.
        drop(tls.write_all(&[UNKNOWN_HOST_BYTE]).await);
        drop(tls.shutdown().await);
        return Err(Refusal::Unauthenticated(unknown_host("the peer's", certificate)));
    }
    tls.write_all(&[ACCEPT_BYTE]).await.map_err(refused)?;
    tls.flush().await.map_err(refused)?;
    if protocol != ALPN_AUTH_ONLY {
        return Ok(Wire::tls(tls).with_proof(proof));
    }
    let stream = tls.into_inner().0.into_inner();
    let peeked = stream.peek(&mut [0]).await.map_err(Refusal::Io)?;
    match peeked {
        0 => Err(Refusal::Closed),
        _ => Ok(Wire::plain(stream).with_proof(proof)),
    }
}

/// Returns how the other side has authenticated in a completed handshake.
fn proof(connection: &CommonState, keys: &Keys) -> Proof {
    match (connection.peer_certificates().and_then(<[_]>::first), &keys.certificate) {
        (Some(der), Some(_)) => Proof::Certificate(NodeCertificate::from_der(der)),
        (Some(_), None) => Proof::Secret,
        (None, _) => Proof::None,
    }
}

fn unknown_host(whose: &str, certificate: &NodeCertificate) -> String {
    format!(
        "{whose} certificate {}, and matches no seed or member of the cluster; to let the node join, {} (see \
         docs/reference/upgrading.md, section 0.5.0)",
        certificate.describe(),
        certificate.remedy()
    )
}

/// Connects to `HOST:PORT`, with mutual authentication.
pub(crate) async fn open(address: &str, security: &Security) -> Result<Wire, OpenError> {
    if let Some(network) = security.network() {
        let stream = tokio::time::timeout(SIMULATED_CONNECT_TIMEOUT, network.connect(address)).await;
        return Ok(Wire::other(stream.map_err(|_| OpenError::TimedOut)?.map_err(OpenError::Io)?));
    }
    let stream = DIALER.connect_address(address).await.map_err(OpenError::Io)?;
    configure_socket(&stream).map_err(OpenError::Io)?;
    match security.requires_authentication().then(|| security.keys()).flatten() {
        None => Ok(Wire::plain(stream)),
        Some(keys) => {
            let authenticating =
                tokio::time::timeout(HANDSHAKE_TIMEOUT, authenticate(stream, address, &keys, security));
            authenticating.await.unwrap_or(Err(OpenError::TimedOut))
        }
    }
}

async fn authenticate(
    stream: TcpStream,
    address: &str,
    keys: &Keys,
    security: &Security,
) -> Result<Wire, OpenError> {
    let failed = |error: io::Error| match explain(&error) {
        Some(text) => OpenError::Unauthenticated(text),
        // A node without a secret closes the connection when it sees TLS.
        None if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => {
            OpenError::Unauthenticated(
                "the peer closed the connection during the TLS handshake; it may have no cluster secret"
                    .to_owned(),
            )
        }
        None => OpenError::Io(error),
    };
    // The handshake does not verify the server's name, because any member may be listening at the address.
    let name = ServerName::from(IpAddr::V4(Ipv4Addr::LOCALHOST));
    let connector = TlsConnector::from(Arc::clone(&keys.client));
    let mut tls = connector.connect(name, buffered(stream)).await.map_err(failed)?;
    let mut welcome = [0];
    tls.read_exact(&mut welcome).await.map_err(failed)?;
    if let ([UNKNOWN_HOST_BYTE], Some(own)) = (welcome, &keys.certificate) {
        return Err(OpenError::Unauthenticated(unknown_host("this node's", own)));
    }
    let proof = proof(tls.get_ref().1, keys);
    // A member that has just joined may be missing from this node's hosts.
    if let Proof::Certificate(certificate) = &proof
        && !security.admits(&proof)
        && !host_of(address).is_some_and(|host| certificate.is_valid_for(&host))
    {
        return Err(OpenError::Unauthenticated(unknown_host("the peer's", certificate)));
    }
    if welcome != [ACCEPT_BYTE] {
        return Err(OpenError::Unauthenticated("the peer does not use Warren's cluster protocol".to_owned()));
    }
    if tls.get_ref().1.alpn_protocol() == Some(ALPN_AUTH_ONLY) {
        return Ok(Wire::plain(tls.into_inner().0.into_inner()));
    }
    Ok(Wire::tls(tls))
}

/// Explains a TLS error to the operator. Returns `None` for other errors.
fn explain(error: &io::Error) -> Option<String> {
    let error = error.get_ref()?.downcast_ref::<rustls::Error>()?;
    Some(match error {
        rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => "the peer's certificate is not trusted; it uses a different cluster secret or CA".to_owned(),
        rustls::Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => "the peer's certificate matches none of the names in cluster_tls_names".to_owned(),
        rustls::Error::InvalidCertificate(error) => format!("the peer's certificate is invalid: {error:?}"),
        rustls::Error::NoCertificatesPresented => "the peer presented no certificate".to_owned(),
        rustls::Error::AlertReceived(
            AlertDescription::UnknownCA
            | AlertDescription::BadCertificate
            | AlertDescription::DecryptError
            | AlertDescription::CertificateUnknown,
        ) => "the peer rejected this node's certificate; it uses a different cluster secret or CA".to_owned(),
        rustls::Error::AlertReceived(AlertDescription::CertificateExpired) => {
            "the peer reports that this node's certificate has expired".to_owned()
        }
        rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "the peer responded without TLS; it may have no cluster secret".to_owned()
        }
        other => other.to_string(),
    })
}

/// Returns the first error of type `E` in the chain of sources, starting with `error` itself.
pub(crate) fn cause<'a, E: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a E> {
    let mut cause = Some(error);
    while let Some(error) = cause {
        if let Some(found) = error.downcast_ref::<E>() {
            return Some(found);
        }
        cause = error.source();
    }
    None
}
