//! Builds the client and server TLS configurations from a node's credentials.

use std::path::Path;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, ring as provider};
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use super::names::NodeCertificate;
use super::secret::{self, Secrets};
use super::verify::{ClientVerifier, Identities, Identity, Membership, ServerVerifier};
use super::{Credentials, Encryption, SecurityError};
use crate::pem::{read_ca_certificates, read_certificates, read_key, read_small_file};
use crate::server::{Expiries, expiries_in};

/// The ALPN protocol of a connection that stays encrypted.
const ALPN_ENCRYPTED: &[u8] = b"warren/1";
/// The ALPN protocol of a connection that continues without encryption after the handshake.
pub const ALPN_AUTH_ONLY: &[u8] = b"warren-proof-only/1";

/// The client and server TLS configurations, and a digest of the credentials that they were built from.
pub struct Keys {
    source_digest: Vec<u8>,
    /// The configuration for accepted connections.
    pub server: Arc<ServerConfig>,
    /// The configuration for outgoing connections.
    pub client: Arc<ClientConfig>,
    /// The expiry times of the configured certificates, or `None` if the node uses a secret.
    pub expiries: Option<Expiries>,
    /// This node's configured certificate, or `None` if the node uses a secret.
    pub certificate: Option<NodeCertificate>,
}

fn keys_error(error: impl ToString) -> SecurityError {
    SecurityError::Keys(error.to_string())
}

impl Keys {
    /// Loads the credentials. Returns `None` if there are none, or they have not changed. Blocks the calling
    /// thread.
    pub fn load(
        credentials: &Credentials,
        encryption: Encryption,
        known: Option<&Self>,
    ) -> Result<Option<Self>, SecurityError> {
        match credentials {
            Credentials::None => Ok(None),
            Credentials::Secret(_) if known.is_some() => Ok(None),
            Credentials::Secret(secrets) => Self::from_secrets(secrets, Vec::new(), encryption).map(Some),
            Credentials::SecretFile(path) => {
                let text = read_small_file(path)?;
                let source_digest = digest(&[&text]);
                if known.is_some_and(|known| known.source_digest == source_digest) {
                    return Ok(None);
                }
                let secrets = Secrets::parse(&text)
                    .map_err(|error| SecurityError::SecretFile { path: path.clone(), error })?;
                Self::from_secrets(&secrets, source_digest, encryption).map(Some)
            }
            Credentials::Certificate { certificate, key, authority, clients, names } => {
                let texts =
                    [read_small_file(certificate)?, read_small_file(key)?, read_small_file(authority)?];
                let client_cas = clients.as_deref().map(read_small_file).transpose()?;
                let [chain_text, key_text, roots_text] = &texts;
                let source_digest =
                    digest(&[chain_text, key_text, roots_text, client_cas.as_deref().unwrap_or_default()]);
                if known.is_some_and(|known| known.source_digest == source_digest) {
                    return Ok(None);
                }
                let identity = load_identity(certificate, chain_text, key, key_text)?;
                let roots = read_ca_certificates(authority, roots_text)?;
                let client_cas = match (clients, client_cas) {
                    (Some(path), Some(text)) => read_ca_certificates(path, &text)?,
                    (_, _) => RootCertStore::empty(),
                };
                let membership = Membership::new(&roots, &client_cas, read_names(names)?);
                verify_own_certificate(&identity, &roots, &membership, credentials)?;
                let expiries = Some(Expiries {
                    certificate: expiries_in(certificate, chain_text),
                    authority: Some(expiries_in(authority, roots_text)),
                });
                Ok(Some(Self {
                    expiries,
                    certificate: identity.key.cert.first().map(|der| NodeCertificate::from_der(der)),
                    ..Self::new(vec![identity], membership, source_digest, encryption)?
                }))
            }
        }
    }

    fn from_secrets(
        secrets: &Secrets,
        source_digest: Vec<u8>,
        encryption: Encryption,
    ) -> Result<Self, SecurityError> {
        let mut roots = RootCertStore::empty();
        let mut identities = Vec::new();
        for secret in secrets.iter() {
            let derived = secret::derive_ca(secret).map_err(keys_error)?;
            let mut root = RootCertStore::empty();
            root.add(derived.authority).map_err(keys_error)?;
            let key = CertifiedKey::from_der(vec![derived.certificate], derived.key, &crypto());
            let key = Arc::new(key.map_err(keys_error)?);
            identities.push(Identity { key, authority: root.subjects().pop() });
            roots.extend(root.roots);
        }
        let membership = Membership::new(&roots, &RootCertStore::empty(), Vec::new());
        Self::new(identities, membership, source_digest, encryption)
    }

    fn new(
        identities: Vec<Identity>,
        membership: Membership,
        source_digest: Vec<u8>,
        encryption: Encryption,
    ) -> Result<Self, SecurityError> {
        let provider = Arc::new(crypto());
        let identities = Arc::new(Identities(identities));
        let protocols = match encryption {
            Encryption::Always => vec![ALPN_ENCRYPTED.to_vec()],
            Encryption::AuthenticateOnly => vec![ALPN_AUTH_ONLY.to_vec(), ALPN_ENCRYPTED.to_vec()],
        };
        let roots = Arc::clone(&membership.roots);
        let inner = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&provider));
        let inner = inner.build().map_err(keys_error)?;
        let algorithms = provider.signature_verification_algorithms;
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])
            .map_err(keys_error)?
            .with_client_cert_verifier(Arc::new(ClientVerifier {
                membership: membership.clone(),
                inner,
                algorithms,
            }))
            .with_cert_resolver(Arc::clone(&identities) as Arc<_>);
        server.alpn_protocols.clone_from(&protocols);
        // Without session tickets every connection authenticates again, so a revoked secret stops working at once.
        server.send_tls13_tickets = 0;
        let members = ServerVerifier::new(membership, &provider);
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(keys_error)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(members))
            .with_client_cert_resolver(identities);
        client.alpn_protocols = protocols;
        client.resumption = Resumption::disabled();
        // SNI is useless here, because any member may respond at an address.
        client.enable_sni = false;
        Ok(Self {
            source_digest,
            server: Arc::new(server),
            client: Arc::new(client),
            expiries: None,
            certificate: None,
        })
    }
}

fn load_identity(
    certificate: &Path,
    chain_text: &[u8],
    key: &Path,
    key_text: &[u8],
) -> Result<Identity, SecurityError> {
    let (chain, key) = (read_certificates(certificate, chain_text)?, read_key(key, key_text)?);
    let key = CertifiedKey::from_der(chain, key, &crypto()).map_err(keys_error)?;
    Ok(Identity { key: Arc::new(key), authority: None })
}

fn read_names(names: &[String]) -> Result<Vec<ServerName<'static>>, SecurityError> {
    let read = |name: &String| {
        ServerName::try_from(name.clone()).map_err(|_| SecurityError::BadName { name: name.clone() })
    };
    names.iter().map(read).collect()
}

/// Verifies this node's certificate in the same way as its peers will. An error at startup is better than a
/// cluster that never forms.
///
/// # Errors
/// Fails if the certificate matches none of the configured names, or if its CA also issues client
/// certificates. The error explains how to fix the problem.
fn verify_own_certificate(
    identity: &Identity,
    authorities: &RootCertStore,
    membership: &Membership,
    credentials: &Credentials,
) -> Result<(), SecurityError> {
    let Credentials::Certificate { certificate, authority, clients, names, .. } = credentials else {
        return Ok(());
    };
    let Some((own, intermediates)) = identity.key.cert.split_first() else { return Ok(()) };
    let algorithms = crypto().signature_verification_algorithms;
    let is_node =
        |membership: &Membership| membership.check(own, intermediates, UnixTime::now(), algorithms).is_ok();
    let unrestricted = Membership::new(authorities, &RootCertStore::empty(), Vec::new());
    // A certificate that is invalid for another reason, such as expiry, is reported when it is used.
    let differs = is_node(&unrestricted) && !is_node(membership);
    match clients {
        _ if differs && !names.is_empty() => {
            Err(SecurityError::NameMismatch { certificate: certificate.clone(), names: names.join(", ") })
        }
        Some(clients) if differs || membership.roots.is_empty() => {
            Err(SecurityError::SharedCa { authority: authority.clone(), clients: clients.clone() })
        }
        Some(_) | None => Ok(()),
    }
}

/// Returns the crypto provider. It prefers AES-128, which is the fastest cipher with hardware support.
pub fn crypto() -> CryptoProvider {
    let mut provider = provider::default_provider();
    provider.cipher_suites.sort_by_key(|suite| *suite != provider::cipher_suite::TLS13_AES_128_GCM_SHA256);
    provider
}

fn digest(texts: &[&[u8]]) -> Vec<u8> {
    let mut context = ring::digest::Context::new(&ring::digest::SHA256);
    for text in texts {
        context.update(&(text.len() as u64).to_le_bytes());
        context.update(text);
    }
    context.finish().as_ref().to_vec()
}
