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
pub struct V1Certificate<'a>(X509Certificate<'a>);

impl<'a> V1Certificate<'a> {
    /// Parses a DER-encoded certificate. Returns `None` if it is malformed or is not version 1.
    #[must_use]
    pub fn parse(der: &'a [u8]) -> Option<Self> {
        parse(der).filter(|parsed| parsed.version() == X509Version::V1).map(Self)
    }

    /// Checks the validity period, and that one of `cas` has signed the certificate directly. A CA with name
    /// constraints does not count, because a v1 certificate has no names to check them against.
    ///
    /// # Errors
    /// Returns a [`CertificateError`] if the certificate has expired, is not valid yet, or has no trusted
    /// issuer.
    pub fn verify(
        &self,
        cas: &[CertificateDer<'_>],
        now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), CertificateError> {
        let (leaf, now) = (&self.0, i64::try_from(now.as_secs()).unwrap_or(i64::MAX));
        if now < leaf.validity().not_before.timestamp() {
            return Err(CertificateError::NotValidYet);
        }
        if now > leaf.validity().not_after.timestamp() {
            return Err(CertificateError::Expired);
        }
        let has_signed = |ca: X509Certificate<'_>| {
            matches!(ca.name_constraints(), Ok(None)) && is_issued_by(leaf, &ca, algorithms)
        };
        let is_trusted = cas.iter().filter_map(|ca| parse(ca)).any(has_signed);
        if is_trusted { Ok(()) } else { Err(CertificateError::UnknownIssuer) }
    }

    /// Checks the signature of a TLS 1.2 handshake.
    ///
    /// # Errors
    /// Returns an [`Error`] if the signature was not made with the certificate's key.
    pub fn verify_tls12_signature(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        let mut of_scheme = algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        if of_scheme.any(|(_, algorithms)| is_signed_by(&self.0, message, signed.signature(), algorithms)) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    /// Checks the signature of a TLS 1.3 handshake.
    ///
    /// # Errors
    /// Returns an [`Error`] if the signature was not made with the certificate's key.
    pub fn verify_tls13_signature(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &self.0.public_key().raw.into(), signed, algorithms)
    }
}

/// Parses a certificate of any version.
pub(super) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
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
