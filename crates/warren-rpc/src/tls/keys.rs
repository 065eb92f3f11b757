//! Converts credentials to TLS configurations for both sides.

use std::path::Path;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, ring as provider};
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use super::files::{read_authorities, read_certificates, read_key, read_small};
use super::secret::{self, Secrets};
use super::verify::{Arriving, Members, Membership, Proof, Proofs};
use super::{Credentials, Encryption, SecurityError};

/// The protocols that the two sides negotiate (ALPN): continue encrypted, or plain.
pub(super) const ENCRYPTED: &[u8] = b"warren/1";
pub(super) const PROOF_ONLY: &[u8] = b"warren-proof-only/1";

/// The TLS configurations of both sides, and a digest of the credentials that they were made from.
pub(crate) struct Keys {
    made_from: Vec<u8>,
    pub(super) server: Arc<ServerConfig>,
    pub(super) client: Arc<ClientConfig>,
}

fn keys_error(error: impl ToString) -> SecurityError {
    SecurityError::Keys(error.to_string())
}

impl Keys {
    /// Makes keys from the present content of the credentials; `None` when there are none, or they have not
    /// changed. Blocks.
    pub(super) fn load(
        credentials: &Credentials,
        encryption: Encryption,
        known: Option<&Self>,
    ) -> Result<Option<Self>, SecurityError> {
        match credentials {
            Credentials::None => Ok(None),
            Credentials::Secret(_) if known.is_some() => Ok(None),
            Credentials::Secret(secrets) => Self::of_secrets(secrets, Vec::new(), encryption).map(Some),
            Credentials::SecretFile(path) => {
                let text = read_small(path)?;
                let made_from = digest(&[&text]);
                if known.is_some_and(|known| known.made_from == made_from) {
                    return Ok(None);
                }
                let secrets = Secrets::parse(&text)
                    .map_err(|error| SecurityError::SecretFile { path: path.clone(), error })?;
                Self::of_secrets(&secrets, made_from, encryption).map(Some)
            }
            Credentials::Certificate { certificate, key, authority, clients, names } => {
                let texts = [read_small(certificate)?, read_small(key)?, read_small(authority)?];
                let of_clients = clients.as_deref().map(read_small).transpose()?;
                let [chain_text, key_text, roots_text] = &texts;
                let made_from =
                    digest(&[chain_text, key_text, roots_text, of_clients.as_deref().unwrap_or_default()]);
                if known.is_some_and(|known| known.made_from == made_from) {
                    return Ok(None);
                }
                let proof = given(certificate, chain_text, key, key_text)?;
                let roots = read_authorities(authority, roots_text)?;
                let of_clients = match (clients, of_clients) {
                    (Some(path), Some(text)) => read_authorities(path, &text)?,
                    (_, _) => RootCertStore::empty(),
                };
                let membership = Membership::new(&roots, &of_clients, read_names(names)?);
                check_own(&proof, &roots, &membership, credentials)?;
                Self::new(vec![proof], membership, made_from, encryption).map(Some)
            }
        }
    }

    fn of_secrets(
        secrets: &Secrets,
        made_from: Vec<u8>,
        encryption: Encryption,
    ) -> Result<Self, SecurityError> {
        let mut roots = RootCertStore::empty();
        let mut proofs = Vec::new();
        for secret in secrets.iter() {
            let made = secret::make(secret).map_err(keys_error)?;
            let mut root = RootCertStore::empty();
            root.add(made.authority).map_err(keys_error)?;
            let key = CertifiedKey::from_der(vec![made.certificate], made.key, &crypto());
            let key = Arc::new(key.map_err(keys_error)?);
            proofs.push(Proof { key, authority: root.subjects().pop() });
            roots.extend(root.roots);
        }
        let membership = Membership::new(&roots, &RootCertStore::empty(), Vec::new());
        Self::new(proofs, membership, made_from, encryption)
    }

    fn new(
        proofs: Vec<Proof>,
        membership: Membership,
        made_from: Vec<u8>,
        encryption: Encryption,
    ) -> Result<Self, SecurityError> {
        let provider = Arc::new(crypto());
        let proofs = Arc::new(Proofs(proofs));
        let protocols = match encryption {
            Encryption::Always => vec![ENCRYPTED.to_vec()],
            Encryption::ProofOnly => vec![PROOF_ONLY.to_vec(), ENCRYPTED.to_vec()],
        };
        let roots = Arc::clone(&membership.roots);
        let general = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&provider));
        let general = general.build().map_err(keys_error)?;
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])
            .map_err(keys_error)?
            .with_client_cert_verifier(Arc::new(Arriving { membership: membership.clone(), general }))
            .with_cert_resolver(Arc::clone(&proofs) as Arc<_>);
        server.alpn_protocols.clone_from(&protocols);
        // Without session tickets every connection authenticates again, so a revoked secret cannot live on in
        // one.
        server.send_tls13_tickets = 0;
        let members = Members::new(membership, &provider);
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(keys_error)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(members))
            .with_client_cert_resolver(proofs);
        client.alpn_protocols = protocols;
        client.resumption = Resumption::disabled();
        // There is no host to name, since any member may answer.
        client.enable_sni = false;
        Ok(Self { made_from, server: Arc::new(server), client: Arc::new(client) })
    }
}

fn given(certificate: &Path, chain_text: &[u8], key: &Path, key_text: &[u8]) -> Result<Proof, SecurityError> {
    let (chain, key) = (read_certificates(certificate, chain_text)?, read_key(key, key_text)?);
    let key = CertifiedKey::from_der(chain, key, &crypto()).map_err(keys_error)?;
    Ok(Proof { key: Arc::new(key), authority: None })
}

fn read_names(names: &[String]) -> Result<Vec<ServerName<'static>>, SecurityError> {
    let read = |name: &String| {
        ServerName::try_from(name.clone()).map_err(|_| SecurityError::BadName { name: name.clone() })
    };
    names.iter().map(read).collect()
}

/// Checks this node's own certificate as the others will: an error here is better than a cluster that does
/// not form.
///
/// # Errors
/// The error with the remedy.
fn check_own(
    proof: &Proof,
    authorities: &RootCertStore,
    membership: &Membership,
    credentials: &Credentials,
) -> Result<(), SecurityError> {
    let Credentials::Certificate { certificate, authority, clients, names, .. } = credentials else {
        return Ok(());
    };
    let Some((own, between)) = proof.key.cert.split_first() else { return Ok(()) };
    let algorithms = crypto().signature_verification_algorithms;
    let is_node =
        |membership: &Membership| membership.check(own, between, UnixTime::now(), algorithms).is_ok();
    let anybody = Membership::new(authorities, &RootCertStore::empty(), Vec::new());
    // A certificate that no node accepts for another reason, such as its age, is reported when it is used.
    let differs = is_node(&anybody) && !is_node(membership);
    match clients {
        _ if differs && !names.is_empty() => {
            Err(SecurityError::Nameless { certificate: certificate.clone(), names: names.join(", ") })
        }
        Some(clients) if differs || membership.roots.is_empty() => {
            Err(SecurityError::Shared { authority: authority.clone(), clients: clients.clone() })
        }
        Some(_) | None => Ok(()),
    }
}

/// AES with 128-bit keys is preferred: it is the fastest with hardware support.
fn crypto() -> CryptoProvider {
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
