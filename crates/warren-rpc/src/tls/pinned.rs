//! The TLS handshake between two paired clusters. Each side accepts exactly one certificate, so there are no CAs,
//! host names or expiry dates to check. As between members, the server confirms the handshake with one byte.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use bytes::Bytes;
use rustls::client::Resumption;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, ResolvesServerCert, ResolvesServerCertUsingSni};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{AlertDescription, CertificateError, ClientConfig, DistinguishedName, Error, ServerConfig};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::{StartHandshake, TlsConnector};
use warren_tls::cluster::crypto;

use super::connect::{ACCEPT_BYTE, Refusal};
use super::identity::{Identity, Keys};
use super::stream::{PinnedCertificates, Socket, Wire, buffered};
use crate::remote::error::RemoteError;

/// The ALPN protocol name that distinguishes the other cluster from a member.
const ALPN_REMOTE: &[u8] = b"warren-remote/1";

/// Whether a client asks for the link between clusters.
pub(super) fn is_requested(hello: &ClientHello<'_>) -> bool {
    hello.alpn().is_some_and(|mut protocols| protocols.any(|protocol| protocol == ALPN_REMOTE))
}

/// Completes the server's side of the handshake. `keys` is `None` if this cluster is not paired.
pub(super) async fn accept(start: StartHandshake<Socket>, keys: Option<Keys>) -> Result<Wire, Refusal> {
    let invalid =
        |error: Error| Refusal::Unauthenticated(RemoteError::InvalidKeys(error.to_string()).to_string());
    let Some(keys) = keys else {
        // A server without a certificate sends the alert `access_denied`, from which the client learns the cause.
        let config = server_config(Arc::new(ResolvesServerCertUsingSni::new()), Bytes::new());
        let _denied = start.into_stream(config.map_err(invalid)?).await;
        return Err(Refusal::NotPaired);
    };
    let own = certified_key(&keys.identity).map_err(invalid)?;
    let config = server_config(own, keys.peer_certificate.clone()).map_err(invalid)?;
    let refused = |error: io::Error| match tls_error(&error) {
        Some(Error::InvalidCertificate(_) | Error::NoCertificatesPresented) => Refusal::NotPaired,
        Some(Error::AlertReceived(AlertDescription::AccessDenied)) => Refusal::NotPinnedByPeer,
        Some(_) | None => Refusal::Io(error),
    };
    let mut tls = start.into_stream(config).await.map_err(refused)?;
    tls.write_all(&[ACCEPT_BYTE]).await.map_err(refused)?;
    tls.flush().await.map_err(refused)?;
    let pinned = PinnedCertificates { client: keys.peer_certificate, server: keys.identity.certificate };
    Ok(Wire::tls(tls).with_pinned(pinned))
}

/// Performs the client's side of the handshake. `address` is only for errors.
pub(crate) async fn connect(stream: TcpStream, address: &str, keys: &Keys) -> Result<Wire, RemoteError> {
    let config = client_config(keys).map_err(|error| RemoteError::InvalidKeys(error.to_string()))?;
    let failed = |error: io::Error| explain(&error, address.to_owned());
    stream.set_nodelay(true).map_err(failed)?;
    // The name is neither sent nor verified.
    let name = ServerName::from(IpAddr::V4(Ipv4Addr::LOCALHOST));
    let mut tls = TlsConnector::from(config).connect(name, buffered(stream)).await.map_err(failed)?;
    if tls.get_ref().1.alpn_protocol() != Some(ALPN_REMOTE)
        || tls.read_u8().await.map_err(failed)? != ACCEPT_BYTE
    {
        return Err(RemoteError::Unsupported { address: address.to_owned() });
    }
    Ok(Wire::tls(tls))
}

fn explain(error: &io::Error, address: String) -> RemoteError {
    let is_closed = matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset);
    match tls_error(error) {
        Some(Error::InvalidCertificate(_)) => RemoteError::OtherCertificate { address },
        Some(Error::AlertReceived(AlertDescription::AccessDenied)) => RemoteError::NotPaired { address },
        Some(Error::AlertReceived(AlertDescription::NoApplicationProtocol) | Error::InvalidMessage(_)) => {
            RemoteError::Unsupported { address }
        }
        // An older release without a cluster secret does this, but so does a proxy whose backend is down.
        None if is_closed => RemoteError::Unreachable {
            address,
            reason:
                "the connection was closed during the TLS handshake; the node may be down, or run an older \
                     release of Warren"
                    .to_owned(),
        },
        Some(_) | None => RemoteError::Unreachable { address, reason: error.to_string() },
    }
}

fn tls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

fn certified_key(identity: &Identity) -> Result<Arc<SingleCertAndKey>, Error> {
    let chain = vec![CertificateDer::from(identity.certificate.to_vec())];
    let key = PrivatePkcs8KeyDer::from(identity.key.to_vec());
    Ok(Arc::new(CertifiedKey::from_der(chain, key.into(), &crypto())?.into()))
}

fn server_config(
    own: Arc<dyn ResolvesServerCert>,
    peer_certificate: Bytes,
) -> Result<Arc<ServerConfig>, Error> {
    let mut config = ServerConfig::builder_with_provider(Arc::new(crypto()))
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(PinVerifier::new(peer_certificate))
        .with_cert_resolver(own);
    config.alpn_protocols = vec![ALPN_REMOTE.to_vec()];
    // A resumed session would skip the verifier.
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

fn client_config(keys: &Keys) -> Result<Arc<ClientConfig>, Error> {
    let mut config = ClientConfig::builder_with_provider(Arc::new(crypto()))
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(PinVerifier::new(keys.peer_certificate.clone()))
        .with_client_cert_resolver(certified_key(&keys.identity)?);
    config.alpn_protocols = vec![ALPN_REMOTE.to_vec()];
    config.resumption = Resumption::disabled();
    config.enable_sni = false;
    Ok(Arc::new(config))
}

/// Accepts one certificate, from a peer that proves that it has the certificate's private key.
#[derive(Debug)]
struct PinVerifier {
    certificate: Bytes,
    algorithms: WebPkiSupportedAlgorithms,
}

impl PinVerifier {
    fn new(certificate: Bytes) -> Arc<Self> {
        Arc::new(Self { certificate, algorithms: crypto().signature_verification_algorithms })
    }

    /// rustls reports this error to the peer with the alert `access_denied`.
    fn check(&self, presented: &CertificateDer<'_>) -> Result<(), Error> {
        match self.certificate == presented.as_ref() {
            true => Ok(()),
            false => Err(CertificateError::ApplicationVerificationFailure.into()),
        }
    }
}

impl ServerCertVerifier for PinVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(end_entity).map(|()| ServerCertVerified::assertion())
    }

    warren_tls::verify_signatures_with!(rustls::crypto);
}

impl ClientCertVerifier for PinVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(end_entity).map(|()| ClientCertVerified::assertion())
    }

    warren_tls::verify_signatures_with!(rustls::crypto);
}
