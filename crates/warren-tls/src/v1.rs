//! Verifies X.509 v1 certificates, which rustls rejects and RabbitMQ accepts. `openssl x509 -req` produced them by
//! default before OpenSSL 3.2.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error};
use x509_parser::certificate::X509Certificate;
use x509_parser::x509::X509Version;

/// An X.509 v1 certificate.
#[derive(Debug)]
pub(crate) struct V1Certificate<'a>(X509Certificate<'a>);

impl<'a> V1Certificate<'a> {
    /// Parses a DER-encoded certificate. Returns `None` if it is malformed or is not version 1.
    #[must_use]
    pub(crate) fn parse(der: &'a [u8]) -> Option<Self> {
        parse(der).filter(|parsed| parsed.version() == X509Version::V1).map(Self)
    }

    /// Checks the validity period, and that one of `cas` has signed the certificate directly. A CA with name
    /// constraints does not count, because a v1 certificate has no names to check them against.
    ///
    /// # Errors
    /// Returns a [`CertificateError`] if the certificate has expired, is not valid yet, or has no trusted
    /// issuer.
    pub(crate) fn verify(
        &self,
        cas: &[CertificateDer<'_>],
        now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), CertificateError> {
        let leaf = &self.0;
        check_validity(leaf, now)?;
        let has_signed = |ca: X509Certificate<'_>| {
            matches!(ca.name_constraints(), Ok(None)) && is_issued_by(leaf, &ca, algorithms)
        };
        let is_trusted = cas.iter().filter_map(|ca| parse(ca)).any(has_signed);
        if is_trusted { Ok(()) } else { Err(CertificateError::UnknownIssuer) }
    }
}

/// Like rustls's function of this name, but also accepts a v1 certificate.
pub(crate) fn verify_tls12_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let Some(V1Certificate(signer)) = V1Certificate::parse(certificate) else {
        return rustls::crypto::verify_tls12_signature(message, certificate, signed, algorithms);
    };
    let mut of_scheme = algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
    if of_scheme.any(|(_, algorithms)| is_signed_by(&signer, message, signed.signature(), algorithms)) {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}

/// Like rustls's function of this name, but also accepts a v1 certificate.
pub(crate) fn verify_tls13_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let Some(V1Certificate(signer)) = V1Certificate::parse(certificate) else {
        return rustls::crypto::verify_tls13_signature(message, certificate, signed, algorithms);
    };
    verify_tls13_signature_with_raw_key(message, &signer.public_key().raw.into(), signed, algorithms)
}

pub(crate) fn check_validity(leaf: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < leaf.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now > leaf.validity().not_after.timestamp() {
        return Err(CertificateError::Expired);
    }
    Ok(())
}

/// Parses a certificate of any version.
pub(crate) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    match x509_parser::parse_x509_certificate(der) {
        Ok(([], parsed)) => Some(parsed),
        Ok(_) | Err(_) => None,
    }
}

fn is_issued_by(
    certificate: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
    algorithms: &WebPkiSupportedAlgorithms,
) -> bool {
    let (signed, signature) = (certificate.tbs_certificate.as_ref(), &certificate.signature_value.data);
    issuer.subject().as_raw() == certificate.issuer().as_raw()
        && is_signed_by(issuer, signed, signature, algorithms.all)
}

fn is_signed_by(
    signer: &X509Certificate<'_>,
    message: &[u8],
    signature: &[u8],
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> bool {
    let key = &signer.public_key().subject_public_key.data;
    algorithms.iter().any(|algorithm| algorithm.verify_signature(key, message, signature).is_ok())
}
