//! TLS for client and HTTP listeners: certificate files that may change at runtime, handshakes with a
//! timeout, and the names in client certificates.

mod certificate;
mod client_verifier;
mod identity;
mod options;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use rustls::{ProtocolVersion, ServerConfig};
use tokio::io::AsyncRead;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
pub use tokio_rustls::server::TlsStream;

pub use self::certificate::{Certificate, SanType, Subject};
use self::options::configure;
pub use self::options::{ClientCertificates, KeyPassword, TlsError, TlsFiles, TlsVersion};
use crate::pem::{FileError, read_certificates, read_small_file};

/// The first byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;

/// The reason why a client's TLS handshake failed. It is only used for logging.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The client closed the connection without sending anything, as port scanners and health checks do.
    #[error("client closed the connection without sending data")]
    Closed,
    /// The handshake took too long.
    #[error("TLS handshake timed out after {} ms", .0.as_millis())]
    TimedOut(Duration),
    /// The client did not start a TLS handshake.
    #[error("expected a TLS handshake, but the client sent plain text")]
    NoTls,
    /// The handshake failed with a TLS or I/O error.
    #[error("{0}")]
    Failed(io::Error),
}

/// The expiry times of a listener's certificates, as `2027-01-31T00:00:00Z`, with the files that contain
/// them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Expiries {
    /// The server's certificate file, and the expiry times of its certificate and intermediates.
    pub certificate: (PathBuf, Vec<String>),
    /// The CA file for client certificates and its expiry times, if the listener has one.
    pub authority: Option<(PathBuf, Vec<String>)>,
}

/// A listener's TLS configuration. It is cheap to clone, and each handshake uses the latest certificates.
#[derive(Clone)]
pub struct ServerTls(Arc<Inner>);

struct Inner {
    files: TlsFiles,
    current: RwLock<(Vec<Vec<u8>>, Arc<ServerConfig>)>,
}

impl std::fmt::Debug for ServerTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("ServerTls").field(&self.0.files).finish()
    }
}

impl ServerTls {
    /// Loads the certificate, key and CA files. This performs blocking I/O.
    ///
    /// # Errors
    /// Returns a [`TlsError`] if a file is missing, malformed or unusable.
    pub fn load(files: TlsFiles) -> Result<Self, TlsError> {
        let texts = read(&files)?;
        let config = Arc::new(configure(&files, &texts)?);
        Ok(Self(Arc::new(Inner { files, current: RwLock::new((texts, config)) })))
    }

    /// Reloads the files, so that later handshakes use the new contents. Returns true if the contents have
    /// changed. This performs blocking I/O.
    ///
    /// # Errors
    /// Returns a [`TlsError`] if a file is missing, malformed or unusable. The previous contents stay in use.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let texts = read(&self.0.files)?;
        if self.0.current.read().0 == texts {
            return Ok(false);
        }
        let config = Arc::new(configure(&self.0.files, &texts)?);
        *self.0.current.write() = (texts, config);
        Ok(true)
    }

    /// Returns the expiry times of the certificates in use.
    #[must_use]
    pub fn expiries(&self) -> Expiries {
        let current = self.0.current.read();
        let of = |path: &PathBuf, number: usize| {
            expiries_in(path, current.0.get(number).map(Vec::as_slice).unwrap_or_default())
        };
        Expiries {
            certificate: of(&self.0.files.certificate, 0),
            authority: self.0.files.authority.as_ref().map(|path| of(path, 2)),
        }
    }

    /// Performs the server side of a handshake.
    ///
    /// # Errors
    /// Returns a [`HandshakeError`] and closes the connection if the handshake fails or times out.
    pub async fn accept(
        &self,
        stream: TcpStream,
        timeout: Duration,
    ) -> Result<TlsStream<TcpStream>, HandshakeError> {
        let accepting = async {
            let mut first = [0];
            let count = stream.peek(&mut first).await.map_err(HandshakeError::Failed)?;
            match (count, first) {
                (0, _) => return Err(HandshakeError::Closed),
                (_, [TLS_HANDSHAKE]) => {}
                (_, _) => return Err(HandshakeError::NoTls),
            }
            let config = Arc::clone(&self.0.current.read().1);
            TlsAcceptor::from(config).accept(stream).await.map_err(HandshakeError::Failed)
        };
        tokio::time::timeout(timeout, accepting).await.unwrap_or(Err(HandshakeError::TimedOut(timeout)))
    }
}

/// Returns the path and the expiry times of a PEM file that has been loaded, and is therefore valid.
pub(crate) fn expiries_in(path: &Path, text: &[u8]) -> (PathBuf, Vec<String>) {
    let certificates = read_certificates(path, text).unwrap_or_default();
    let parsed = certificates.iter().filter_map(|der| Certificate::parse(der));
    (path.to_owned(), parsed.map(|certificate| certificate.expires).collect())
}

fn read(files: &TlsFiles) -> Result<Vec<Vec<u8>>, FileError> {
    [Some(&files.certificate), Some(&files.key), files.authority.as_ref()]
        .into_iter()
        .flatten()
        .map(|path| read_small_file(path))
        .collect()
}

/// The negotiated parameters of a TLS connection, named as in RabbitMQ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsInfo {
    /// The TLS version: `tlsv1.2` or `tlsv1.3`.
    pub protocol: &'static str,
    /// The key exchange algorithm, such as `ecdhe_rsa`, or `any` if the cipher suite does not specify one.
    pub key_exchange: String,
    /// The cipher, such as `aes_256_gcm`.
    pub cipher: String,
    /// The hash algorithm, such as `sha384`.
    pub hash: String,
    /// The client's certificate, if the client presented one.
    pub peer: Option<Certificate>,
    /// The host name that the client asked for with SNI, if any.
    pub server_name: Option<String>,
}

/// Returns the negotiated parameters and the client certificate of a TLS connection.
#[must_use]
pub fn info<S: AsyncRead>(stream: &TlsStream<S>) -> TlsInfo {
    let (_, session) = stream.get_ref();
    let suite = session.negotiated_cipher_suite().map(|suite| format!("{:?}", suite.suite()));
    let suite = suite.unwrap_or_default().to_lowercase();
    // TLS13_AES_256_GCM_SHA384, or TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384.
    let (key_exchange, rest) = match suite.split_once("_with_") {
        Some((exchange, rest)) => (exchange.trim_start_matches("tls_"), rest),
        None => ("any", suite.trim_start_matches("tls13_")),
    };
    let (cipher, hash) = rest.rsplit_once('_').unwrap_or((rest, ""));
    let protocol = match session.protocol_version() {
        Some(ProtocolVersion::TLSv1_3) => "tlsv1.3",
        Some(_) | None => "tlsv1.2",
    };
    let listed = session.peer_certificates().and_then(<[_]>::first);
    TlsInfo {
        protocol,
        key_exchange: key_exchange.to_owned(),
        cipher: cipher.to_owned(),
        hash: hash.to_owned(),
        peer: listed.and_then(|der| Certificate::parse(der)),
        server_name: session.server_name().map(str::to_owned),
    }
}
