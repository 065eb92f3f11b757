//! Verifies that a certificate belongs to a cluster node, and selects the certificate that this node
//! presents. It checks the CA and the configured names. Without such names, the cluster port compares the
//! certificate with the cluster's hosts after the handshake.

use std::sync::Arc;

use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{DistinguishedName, Error, RootCertStore, SignatureScheme};

/// The rules that decide whether a certificate belongs to a cluster node.
#[derive(Clone, Debug)]
pub(super) struct Membership {
    /// The trusted CAs.
    pub(super) roots: Arc<RootCertStore>,
    /// The public keys of the clients' CAs. A chain through one of them does not identify a node.
    client_cas: Vec<Vec<u8>>,
    /// If not empty, a node's certificate must match one of these names, and `client_cas` is empty.
    names: Vec<ServerName<'static>>,
}

impl Membership {
    /// Trusts `authorities`. Unless `names` distinguishes nodes from clients, the CAs in `clients` are excluded.
    pub(super) fn new(
        authorities: &RootCertStore,
        clients: &RootCertStore,
        names: Vec<ServerName<'static>>,
    ) -> Self {
        let client_cas: Vec<Vec<u8>> = match names.is_empty() {
            true => clients.roots.iter().map(|root| root.subject_public_key_info.to_vec()).collect(),
            false => Vec::new(),
        };
        let mut roots = RootCertStore::empty();
        let is_own = |key: &[u8]| !client_cas.iter().any(|other| other == key);
        roots.extend(authorities.roots.iter().filter(|root| is_own(&root.subject_public_key_info)).cloned());
        Self { roots: Arc::new(roots), client_cas, names }
    }

    /// Returns the presented intermediate certificates, excluding the clients' CAs.
    fn trusted_intermediates<'a>(&self, presented: &[CertificateDer<'a>]) -> Vec<CertificateDer<'a>> {
        let is_own = |certificate: &&CertificateDer<'_>| {
            let mut alone = RootCertStore::empty();
            // Exclude certificates that cannot be parsed.
            alone.add((*certificate).clone().into_owned()).is_ok()
                && alone
                    .roots
                    .iter()
                    .all(|root| !self.client_cas.contains(&root.subject_public_key_info.to_vec()))
        };
        match self.client_cas.is_empty() {
            true => presented.to_vec(),
            false => presented.iter().filter(is_own).cloned().collect(),
        }
    }

    /// Checks the certificate against the configured node names.
    ///
    /// # Errors
    /// Fails if node names are configured and the certificate matches none of them.
    pub(super) fn check_name(&self, certificate: &ParsedCertificate<'_>) -> Result<(), Error> {
        let mut last = Ok(());
        for name in &self.names {
            last = verify_server_name(certificate, name);
            if last.is_ok() {
                break;
            }
        }
        last
    }

    /// Checks that the certificate belongs to a cluster node.
    ///
    /// # Errors
    /// Fails if the certificate has no valid chain to a trusted CA, or matches none of the configured node
    /// names.
    pub(super) fn check(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<(), Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let trusted_intermediates = self.trusted_intermediates(intermediates);
        verify_server_cert_signed_by_trust_anchor(
            &certificate,
            &self.roots,
            &trusted_intermediates,
            now,
            algorithms.all,
        )?;
        self.check_name(&certificate)
    }
}

/// Verifies the certificates of the nodes that this node connects to.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    membership: Membership,
    authorities: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerVerifier {
    pub(super) fn new(membership: Membership, provider: &CryptoProvider) -> Self {
        let authorities = membership.roots.subjects();
        Self { membership, authorities, algorithms: provider.signature_verification_algorithms }
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.membership.check(end_entity, intermediates, now, self.algorithms)?;
        Ok(ServerCertVerified::assertion())
    }

    crate::verify_signatures_with!(rustls::crypto);

    /// Returns the trusted CAs, so that the server can choose a certificate that this node accepts.
    fn root_hint_subjects(&self) -> Option<&[DistinguishedName]> {
        Some(&self.authorities)
    }
}

/// Verifies the certificates of nodes that connect to this node. A certificate must pass `inner`, which
/// trusts the same CAs, and belong to a member.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub(super) membership: Membership,
    pub(super) inner: Arc<dyn ClientCertVerifier>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let trusted_intermediates = self.membership.trusted_intermediates(intermediates);
        let verified = self.inner.verify_client_cert(end_entity, &trusted_intermediates, now)?;
        self.membership.check_name(&ParsedCertificate::try_from(end_entity)?)?;
        Ok(verified)
    }

    crate::verify_signatures_with!(rustls::crypto);
}

/// A certificate to present, with the name of its CA if known.
#[derive(Debug)]
pub(super) struct Identity {
    pub(super) key: Arc<CertifiedKey>,
    pub(super) authority: Option<DistinguishedName>,
}

/// The certificates to present, the preferred one first.
#[derive(Debug)]
pub(super) struct Identities(pub(super) Vec<Identity>);

impl Identities {
    /// Returns the first certificate whose CA the peer trusts. Falls back to the preferred one, so that the
    /// peer's error explains the problem.
    fn choose(&self, known: impl Fn(&[u8]) -> bool) -> Option<Arc<CertifiedKey>> {
        let fits =
            |identity: &&Identity| identity.authority.as_ref().is_some_and(|name| known(name.as_ref()));
        self.0.iter().find(fits).or(self.0.first()).map(|identity| Arc::clone(&identity.key))
    }
}

impl ResolvesServerCert for Identities {
    fn resolve(&self, client_hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let names = client_hello.certificate_authorities().unwrap_or_default();
        self.choose(|wanted| names.iter().any(|name| name.as_ref() == wanted))
    }
}

impl ResolvesClientCert for Identities {
    fn resolve(
        &self,
        root_hint_subjects: &[&[u8]],
        _schemes: &[SignatureScheme],
    ) -> Option<Arc<CertifiedKey>> {
        self.choose(|wanted| root_hint_subjects.contains(&wanted))
    }

    fn has_certs(&self) -> bool {
        !self.0.is_empty()
    }
}
