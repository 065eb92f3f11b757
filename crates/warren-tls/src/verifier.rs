//! Verifies a server's certificate as RabbitMQ's client does. rustls verifies the chain. Beyond what rustls
//! accepts, a private CA may identify a host by its common name, and may issue X.509 v1 certificates, which
//! `openssl x509 -req` produced by default before OpenSSL 3.2. A certificate that is itself in `cacertfile` needs
//! no chain.

use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error, RootCertStore};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

use crate::v1::{self, V1Certificate, check_validity};
use crate::{Options, ServerNameIndication};

/// Verifies a server's certificate, and that the server holds the matching private key.
#[derive(Debug)]
pub(super) struct Verifier {
    /// The trust settings, or `None` for `verify=verify_none`, which accepts every certificate.
    pub(super) trust: Option<Trust>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

/// The trust anchors and checks for `verify=verify_peer`.
#[derive(Debug)]
pub(super) struct Trust {
    roots: RootCertStore,
    /// The certificates in `cacertfile`. Empty when the system's CAs are used.
    private_cas: Vec<CertificateDer<'static>>,
    /// Maximum number of intermediate certificates.
    depth: usize,
    checks_name: bool,
    accepts_wildcards: bool,
    /// Whether a certificate that is itself in `cacertfile` is valid for every name.
    pins: bool,
    /// The name to check instead of the host's.
    name: Option<ServerName<'static>>,
}

impl Trust {
    /// Builds the trust settings. Returns `None` if none of the certificates is a usable trust anchor.
    pub(super) fn new(ca_certificates: Vec<CertificateDer<'static>>, options: Options<'_>) -> Option<Self> {
        let mut roots = RootCertStore::empty();
        let (added, _) = roots.add_parsable_certificates(ca_certificates.iter().cloned());
        (added > 0).then(|| Self {
            roots,
            private_cas: if options.cacertfile.is_some() { ca_certificates } else { Vec::new() },
            depth: options.depth.unwrap_or(usize::MAX),
            checks_name: *options.server_name != ServerNameIndication::Disabled,
            accepts_wildcards: options.accepts_wildcards,
            pins: false,
            name: match options.server_name {
                ServerNameIndication::Name(name) => name.clone().try_into().ok(),
                ServerNameIndication::Host | ServerNameIndication::Disabled => None,
            },
        })
    }

    /// Trusts these certificates as CAs and as servers. Returns `None` if none of them is usable.
    pub(super) fn pinning(certificates: Vec<CertificateDer<'static>>) -> Option<Self> {
        let mut roots = RootCertStore::empty();
        let (added, _) = roots.add_parsable_certificates(certificates.iter().cloned());
        (added > 0).then_some(Self {
            roots,
            private_cas: certificates,
            depth: usize::MAX,
            checks_name: true,
            accepts_wildcards: true,
            pins: true,
            name: None,
        })
    }

    /// Whether the host may be identified by the certificate's common name. This requires a private CA and no
    /// name constraints, because those are only enforced on subject alternative names.
    fn accepts_common_name(&self, intermediates: &[CertificateDer<'_>]) -> bool {
        let is_unconstrained = |ca| parse(ca).is_ok_and(|ca| matches!(ca.name_constraints(), Ok(None)));
        !self.private_cas.is_empty() && self.private_cas.iter().chain(intermediates).all(is_unconstrained)
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(trust) = &self.trust else { return Ok(ServerCertVerified::assertion()) };
        let (leaf, name) = (parse(certificate)?, trust.name.as_ref().unwrap_or(name));
        let intermediates = intermediates.get(..trust.depth).unwrap_or(intermediates);
        let name_check = if let Some(v1) = V1Certificate::parse(certificate) {
            v1.verify(&trust.private_cas, now, &self.algorithms)?;
            Err(CertificateError::NotValidForName.into())
        } else if trust.private_cas.iter().any(|trusted| trusted == certificate) {
            // `openssl req -x509` marks a self-signed certificate as a CA, which rustls refuses for a server.
            check_validity(&leaf, now)?;
            if !leaf.extended_key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.server_auth))
            {
                return Err(CertificateError::InvalidPurpose.into());
            }
            if trust.pins {
                return Ok(ServerCertVerified::assertion());
            }
            verify_server_name(&ParsedCertificate::try_from(certificate)?, name)
        } else {
            let parsed = ParsedCertificate::try_from(certificate)?;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &trust.roots,
                intermediates,
                now,
                self.algorithms.all,
            )?;
            verify_server_name(&parsed, name)
        };
        let name_check =
            name_check.and_then(|()| match trust.accepts_wildcards || has_exact_name(&leaf, name) {
                true => Ok(()),
                false => Err(CertificateError::NotValidForName.into()),
            });
        let is_exempt =
            || !trust.checks_name || has_common_name(&leaf, name) && trust.accepts_common_name(intermediates);
        match name_check {
            Err(error) if !is_exempt() => Err(error),
            Ok(()) | Err(_) => Ok(ServerCertVerified::assertion()),
        }
    }

    crate::verify_signatures_with!(v1);
}

pub(super) fn parse<'a>(
    certificate: &'a CertificateDer<'_>,
) -> Result<X509Certificate<'a>, CertificateError> {
    v1::parse(certificate).ok_or(CertificateError::BadEncoding)
}

/// Whether a certificate that is valid for `name` lists it without a wildcard.
fn has_exact_name(leaf: &X509Certificate<'_>, name: &ServerName<'_>) -> bool {
    let ServerName::DnsName(host) = name else { return true };
    let host = host.as_ref().trim_end_matches('.');
    let is_host =
        |one: &GeneralName<'_>| matches!(one, GeneralName::DNSName(one) if one.eq_ignore_ascii_case(host));
    matches!(leaf.subject_alternative_name(), Ok(Some(names)) if names.value.general_names.iter().any(is_host))
}

/// Whether the certificate has no subject alternative name, and a common name that matches (RFC 6125, 6.4.4).
fn has_common_name(leaf: &X509Certificate<'_>, name: &ServerName<'_>) -> bool {
    let host = name.to_str();
    let parent =
        host.split_once('.').map(|(_, parent)| parent).filter(|_| matches!(name, ServerName::DnsName(_)));
    let is_match = |common_name: &str| match common_name.strip_prefix("*.") {
        Some(domain) => parent.is_some_and(|parent| parent.eq_ignore_ascii_case(domain)),
        None => common_name.eq_ignore_ascii_case(&host),
    };
    matches!(leaf.subject_alternative_name(), Ok(None))
        && leaf.subject().iter_common_name().filter_map(|entry| entry.as_str().ok()).any(is_match)
}
