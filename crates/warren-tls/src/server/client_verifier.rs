//! Verifies the certificates of clients.

use std::sync::Arc;

use rustls::DistinguishedName;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};

use crate::v1::{self, V1Certificate};

/// Wraps rustls's verifier to limit the chain length and to accept X.509 v1 certificates.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub(super) inner: Arc<dyn ClientCertVerifier>,
    /// Maximum number of intermediate certificates. Any further certificates are not passed to `inner`.
    pub(super) depth: usize,
    /// The certificates that `inner` trusts.
    pub(super) cas: Vec<CertificateDer<'static>>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl ClientCertVerifier for ClientVerifier {
    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        if let Some(v1) = V1Certificate::parse(end_entity) {
            v1.verify(&self.cas, now, &self.algorithms)?;
            return Ok(ClientCertVerified::assertion());
        }
        self.inner.verify_client_cert(
            end_entity,
            intermediates.get(..self.depth).unwrap_or(intermediates),
            now,
        )
    }

    fn client_auth_mandatory(&self) -> bool {
        self.inner.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    crate::verify_signatures_with!(v1);
}

#[cfg(test)]
mod tests {
    use rustls::server::WebPkiClientVerifier;

    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

    #[test]
    fn a_chain_with_more_intermediates_than_the_depth_is_refused() {
        let params = |name: &str, is_ca| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            params.is_ca = is_ca;
            params
        };
        let (ca, key) = (IsCa::Ca(BasicConstraints::Unconstrained), || KeyPair::generate().unwrap());
        let root = CertifiedIssuer::self_signed(params("root", ca), key()).unwrap();
        let middle = CertifiedIssuer::signed_by(params("middle", ca), key(), &root).unwrap();
        let client = params("client", IsCa::NoCa).signed_by(&key(), &middle).unwrap();
        let mut roots = rustls::RootCertStore::empty();
        roots.add(root.der().clone()).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let algorithms = provider.signature_verification_algorithms;
        let inner = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build().unwrap();
        for (depth, accepted) in [(0, false), (1, true), (9, true)] {
            let verifier = ClientVerifier { inner: Arc::clone(&inner), depth, cas: Vec::new(), algorithms };
            let verified =
                verifier.verify_client_cert(client.der(), &[middle.der().clone()], UnixTime::now());
            assert_eq!(verified.is_ok(), accepted, "depth {depth}");
        }
    }
}
