//! Builds the TLS configuration for an `amqps` URI.

mod files;
#[cfg(test)]
mod tests;
mod verifier;

use std::path::Path;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use warren_broker::LinkLimits;

use self::verifier::{Trust, Verifier};
use super::error::ClientError;
use crate::limits::allowed_path;
use crate::uri::{ServerNameIndication, TlsOptions};

/// The usual locations of the operating system's CA bundle.
const SYSTEM_CA_FILES: &[&str] = &[
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Builds the client's TLS configuration from the files in `options`. This performs blocking I/O.
pub(super) fn config(options: &TlsOptions, limits: &LinkLimits) -> Result<ClientConfig, ClientError> {
    let provider = Arc::new(ring::default_provider());
    let trust = options.verify.then(|| trust(options, limits)).transpose()?;
    let verifier = Verifier { trust, algorithms: provider.signature_verification_algorithms };
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(|error| ClientError::Certificates(error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match &options.certfile {
        Some(certfile) => {
            let identity = identity(certfile, options, limits, &provider)?;
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
        }
        None => builder.with_no_client_auth(),
    };
    config.enable_sni = options.server_name != ServerNameIndication::Disabled;
    Ok(config)
}

fn trust(options: &TlsOptions, limits: &LinkLimits) -> Result<Trust, ClientError> {
    let (file, ca_certificates) = match &options.cacertfile {
        Some(file) => (file.as_str(), certificates(file, limits)?),
        None => {
            let read = |file: &&'static str| Some((*file, files::certificates(Path::new(file)).ok()?));
            SYSTEM_CA_FILES.iter().find_map(read).ok_or_else(|| {
                ClientError::Certificates("this system has no CA certificates; set cacertfile".to_owned())
            })?
        }
    };
    Trust::new(ca_certificates, options)
        .ok_or_else(|| file_error(file, "it contains no valid CA certificate"))
}

/// Loads the client certificate and its key. If `keyfile` is not set, the key is read from `certfile`.
fn identity(
    certfile: &str,
    options: &TlsOptions,
    limits: &LinkLimits,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, ClientError> {
    let chain = certificates(certfile, limits)?;
    let keyfile = options.keyfile.as_deref().unwrap_or(certfile);
    let key = files::private_key(&allowed_path(limits, keyfile)?, options.key_password.as_ref())
        .map_err(|reason| file_error(keyfile, &reason))?;
    let key = provider
        .key_provider
        .load_private_key(key)
        .map_err(|error| file_error(keyfile, &error.to_string()))?;
    // rustls would compare the two itself, but it cannot parse X.509 v1 certificates.
    let leaf = chain.first().and_then(|leaf| verifier::parse(leaf).ok());
    let leaf = leaf.ok_or_else(|| file_error(certfile, "its first certificate is malformed"))?;
    if key.public_key().is_some_and(|public| public.as_ref() != leaf.public_key().raw) {
        return Err(file_error(keyfile, "the key does not match the certificate"));
    }
    Ok(CertifiedKey::new(chain, key))
}

fn certificates(file: &str, limits: &LinkLimits) -> Result<Vec<CertificateDer<'static>>, ClientError> {
    files::certificates(&allowed_path(limits, file)?).map_err(|reason| file_error(file, &reason))
}

fn file_error(file: &str, reason: &str) -> ClientError {
    ClientError::Certificates(format!("failed to load the certificates or key in {file}: {reason}"))
}
