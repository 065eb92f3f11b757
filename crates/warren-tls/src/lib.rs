//! TLS configurations: [`server`] for listeners, [`cluster`] for connections between nodes, and this module for
//! connections to other brokers and to authentication servers.

mod ciphers;
pub mod cluster;
mod files;
mod pem;
pub mod server;
mod signatures;
mod v1;
mod verifier;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, SupportedProtocolVersion};

pub use self::files::FILE_MAX_BYTES;
pub use self::pem::FileError;
use self::verifier::{Trust, Verifier};

/// The usual locations of the operating system's CA bundle.
const SYSTEM_CA_FILES: &[&str] = &[
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// The name that a server's certificate must have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerNameIndication {
    /// The host that the client connects to.
    Host,
    /// The given name instead of the host.
    Name(String),
    /// No name is sent or checked. The certificate chain is still verified.
    Disabled,
}

/// A client's TLS options.
#[derive(Clone, Copy)]
pub struct Options<'a> {
    /// The file with the trusted CA certificates. Defaults to the operating system's CA bundle.
    pub cacertfile: Option<&'a str>,
    /// The client certificate.
    pub certfile: Option<&'a str>,
    /// The client certificate's key. The default is `certfile`.
    pub keyfile: Option<&'a str>,
    /// The password of an encrypted key.
    pub key_password: Option<&'a str>,
    /// Whether the server's certificate is verified.
    pub verify: bool,
    /// Maximum number of intermediate certificates in the server's chain.
    pub depth: Option<usize>,
    /// The name that the server's certificate must have.
    pub server_name: &'a ServerNameIndication,
    /// The protocol versions to offer.
    pub versions: &'a [&'static SupportedProtocolVersion],
    /// The cipher suites to offer, by their IANA or OpenSSL names. An empty list offers all suites.
    pub ciphers: &'a [String],
    /// Whether a subject alternative name such as `*.example.com` can match the server's name.
    pub accepts_wildcards: bool,
}

/// The reason why the certificates or the key are unusable.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct TlsError(pub String);

/// Builds a client's TLS configuration. `locate` turns a file name from `options` into a path, or refuses it.
/// This performs blocking I/O.
///
/// # Errors
/// Returns the error of `locate`, or a [`TlsError`] that names the unusable file.
pub fn client_config<E: From<TlsError>>(
    options: Options<'_>,
    locate: impl Fn(&str) -> Result<PathBuf, E>,
) -> Result<ClientConfig, E> {
    let provider = Arc::new(ciphers::provider(options.ciphers));
    let mut versions = options.versions.to_vec();
    versions.retain(|version| provider.cipher_suites.iter().any(|suite| suite.version() == *version));
    let trust = options.verify.then(|| trust(options, &locate)).transpose()?;
    let verifier = Verifier { trust, algorithms: provider.signature_verification_algorithms };
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&versions)
        .map_err(|_| TlsError(server::TlsError::NoCipherSuite.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match options.certfile {
        Some(certfile) => {
            let identity = identity(certfile, options, &locate, &provider)?;
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
        }
        None => builder.with_no_client_auth(),
    };
    config.enable_sni = *options.server_name != ServerNameIndication::Disabled;
    Ok(config)
}

/// Builds the TLS configuration of a command that trusts these certificates. Each one is a CA's, or else the server's own,
/// which is then valid under any host name. A certificate for a public name can thus verify a pod.
///
/// # Errors
/// Returns a [`TlsError`] if none of the certificates is usable.
pub fn pinning_config(trusted: Vec<CertificateDer<'static>>) -> Result<ClientConfig, TlsError> {
    let trust = Trust::pinning(trusted)
        .ok_or_else(|| TlsError("the file contains no valid certificate".to_owned()))?;
    let provider = Arc::new(ciphers::provider(&[]));
    let verifier = Verifier { trust: Some(trust), algorithms: provider.signature_verification_algorithms };
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| TlsError(error.to_string()))?;
    Ok(builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth())
}

/// Returns whether the operating system has a CA bundle.
#[must_use]
pub fn has_system_cas() -> bool {
    SYSTEM_CA_FILES.iter().any(|file| Path::new(file).is_file())
}

fn trust<E: From<TlsError>>(
    options: Options<'_>,
    locate: impl Fn(&str) -> Result<PathBuf, E>,
) -> Result<Trust, E> {
    let (file, ca_certificates) = match options.cacertfile {
        Some(file) => {
            (file, files::certificates(&locate(file)?).map_err(|reason| file_error(file, &reason))?)
        }
        None => {
            let read = |file: &&'static str| Some((*file, files::certificates(Path::new(file)).ok()?));
            let missing = || TlsError("this system has no CA certificates; set cacertfile".to_owned());
            SYSTEM_CA_FILES.iter().find_map(read).ok_or_else(missing)?
        }
    };
    Trust::new(ca_certificates, options)
        .ok_or_else(|| file_error(file, "it contains no valid CA certificate").into())
}

/// Loads the client certificate and its key. If `keyfile` is not set, the key is read from `certfile`.
fn identity<E: From<TlsError>>(
    certfile: &str,
    options: Options<'_>,
    locate: impl Fn(&str) -> Result<PathBuf, E>,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, E> {
    let chain = files::certificates(&locate(certfile)?).map_err(|reason| file_error(certfile, &reason))?;
    let keyfile = options.keyfile.unwrap_or(certfile);
    let key = files::private_key(&locate(keyfile)?, options.key_password)
        .map_err(|reason| file_error(keyfile, &reason))?;
    let key = provider
        .key_provider
        .load_private_key(key)
        .map_err(|error| file_error(keyfile, &error.to_string()))?;
    // rustls would compare the two itself, but it cannot parse X.509 v1 certificates.
    let leaf = chain.first().and_then(|leaf| verifier::parse(leaf).ok());
    let leaf = leaf.ok_or_else(|| file_error(certfile, "its first certificate is malformed"))?;
    if key.public_key().is_some_and(|public| public.as_ref() != leaf.public_key().raw) {
        return Err(file_error(keyfile, "the key does not match the certificate").into());
    }
    Ok(CertifiedKey::new(chain, key))
}

fn file_error(file: &str, reason: &str) -> TlsError {
    TlsError(format!("failed to load the certificates or key in {file}: {reason}"))
}
