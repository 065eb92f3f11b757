//! The options of a TLS listener, and their conversion to a rustls configuration.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::ServerConfig;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::SingleCertAndKey;

use super::client_verifier::ClientVerifier;
use super::identity::{certified_key, complete_chain};
use crate::pem::{FileError, read_ca_certificates, read_certificates, read_key};

/// Whether the server requests client certificates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientCertificates {
    /// The server does not request a client certificate.
    #[default]
    NotRequested,
    /// A client may present a certificate, which the CA must have signed.
    Optional,
    /// A client without a valid certificate is refused.
    Required,
}

/// A TLS protocol version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsVersion {
    /// TLS 1.2.
    V12,
    /// TLS 1.3.
    V13,
}

/// The password of a private key. It is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct KeyPassword(pub String);

impl std::fmt::Debug for KeyPassword {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("***")
    }
}

/// The files and options of a TLS listener.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// The server's certificate chain (PEM).
    pub certificate: PathBuf,
    /// The certificate's private key (PEM).
    pub key: PathBuf,
    /// The password, if the key is encrypted.
    pub key_password: Option<KeyPassword>,
    /// The CA of client certificates (PEM), which is required to verify clients. Its intermediate certificates
    /// also complete the server's chain.
    pub authority: Option<PathBuf>,
    /// Whether the server requests a client certificate.
    pub clients: ClientCertificates,
    /// Maximum number of intermediate certificates that a client may present; `None` keeps rustls's limit.
    pub verify_depth: Option<usize>,
    /// The allowed TLS versions. An empty list allows all versions.
    pub versions: Vec<TlsVersion>,
    /// The allowed cipher suites, by their IANA or OpenSSL names. An empty list allows all suites. Suites
    /// that rustls does not support are ignored.
    pub ciphers: Vec<String>,
}

/// An error in a listener's TLS options.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file is missing or malformed.
    #[error(transparent)]
    File(#[from] FileError),
    /// The files do not match each other.
    #[error("{}: certificate and key cannot be used: {reason}", certificate.display())]
    Unusable {
        /// The certificate's file.
        certificate: PathBuf,
        /// The reason.
        reason: String,
    },
    /// No supported cipher suite matches the allowed versions and suites, so no handshake could succeed.
    #[error(
        "none of the allowed cipher suites is supported with the allowed TLS versions; allow an ECDHE or TLS 1.3 \
         suite with AES-GCM or ChaCha20-Poly1305"
    )]
    NoCipherSuite,
}

/// Builds the configuration from the contents of the certificate, key and CA files, in that order.
pub(super) fn configure(files: &TlsFiles, texts: &[Vec<u8>]) -> Result<ServerConfig, TlsError> {
    let text = |index: usize| texts.get(index).map(Vec::as_slice).unwrap_or_default();
    let unusable = |reason: &dyn ToString| TlsError::Unusable {
        certificate: files.certificate.clone(),
        reason: reason.to_string(),
    };
    let mut chain = read_certificates(&files.certificate, text(0))?;
    // If clients are verified, `read_ca_certificates` reports a malformed file. Otherwise the file is optional.
    let cas =
        files.authority.as_ref().and_then(|path| read_certificates(path, text(2)).ok()).unwrap_or_default();
    complete_chain(&mut chain, &cas);
    let key = private_key(&files.key, text(1), files.key_password.as_ref())?;
    let mut provider = crate::ciphers::provider(&files.ciphers);
    provider.cipher_suites.retain(|suite| {
        let version = if suite.tls13().is_some() { TlsVersion::V13 } else { TlsVersion::V12 };
        files.versions.is_empty() || files.versions.contains(&version)
    });
    // Disable versions that have no cipher suite. Otherwise a client could negotiate one and fail.
    let mut versions = rustls::ALL_VERSIONS.to_vec();
    versions.retain(|version| provider.cipher_suites.iter().any(|suite| suite.version() == *version));
    let identity = certified_key(chain, key, &provider).map_err(|reason| unusable(&reason))?;
    let algorithms = provider.signature_verification_algorithms;
    let provider = Arc::new(provider);
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&versions)
        .map_err(|_| TlsError::NoCipherSuite)?;
    let builder = match (files.clients, &files.authority) {
        (ClientCertificates::NotRequested, _) => builder.with_no_client_auth(),
        (ClientCertificates::Optional | ClientCertificates::Required, None) => {
            return Err(unusable(&"client certificates are verified, but no CA is configured"));
        }
        (ClientCertificates::Optional | ClientCertificates::Required, Some(path)) => {
            let roots = Arc::new(read_ca_certificates(path, text(2))?);
            let mut verifier = WebPkiClientVerifier::builder_with_provider(roots, provider);
            if files.clients == ClientCertificates::Optional {
                verifier = verifier.allow_unauthenticated();
            }
            let inner = verifier.build().map_err(|error| unusable(&error))?;
            let depth = files.verify_depth.unwrap_or(usize::MAX);
            builder.with_client_cert_verifier(Arc::new(ClientVerifier { inner, depth, cas, algorithms }))
        }
    };
    Ok(builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(identity))))
}

fn private_key(
    path: &Path,
    bytes: &[u8],
    password: Option<&KeyPassword>,
) -> Result<PrivateKeyDer<'static>, FileError> {
    let error = |reason: String| FileError { path: path.to_owned(), reason };
    let convert = "convert it with `openssl pkcs8 -topk8 -v2 aes-256-cbc`";
    let text = crate::pem::decode(bytes).map_err(|invalid| error(invalid.to_string()))?;
    if text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(error(format!("the key is encrypted in OpenSSL's legacy format; {convert}")));
    }
    let Some((_, rest)) = text.split_once("-----BEGIN ENCRYPTED PRIVATE KEY-----") else {
        return read_key(path, bytes);
    };
    let password =
        password.ok_or_else(|| error("the key is encrypted, but no password is set".to_owned()))?;
    let encoded: String = rest.split('-').next().unwrap_or_default().split_whitespace().collect();
    let der = STANDARD.decode(encoded).map_err(|cause| error(format!("not PEM: {cause}")))?;
    let encrypted = pkcs8::EncryptedPrivateKeyInfoRef::try_from(der.as_slice())
        .map_err(|cause| error(format!("the key's encryption is not supported ({cause}); {convert}")))?;
    let key = encrypted
        .decrypt(&password.0)
        .map_err(|cause| error(format!("failed to decrypt the key ({cause}); check the password")))?;
    Ok(PrivatePkcs8KeyDer::from(key.as_bytes().to_vec()).into())
}
