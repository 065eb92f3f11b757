//! The certificates with which two paired clusters authenticate each other.

use std::fmt;

use bytes::Bytes;
use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose,
    PKCS_ED25519, SerialNumber,
};
use tonic::metadata::{MetadataMap, MetadataValue};
use warren_tls::cluster::ed25519_key;

use super::stream::PinnedCertificates;

/// The headers that replace the TLS handshake on a simulated network.
const CLIENT_HEADER: &str = "warren-client-certificate-bin";
const SERVER_HEADER: &str = "warren-server-certificate-bin";

/// A cluster's certificate and private key, which all of its nodes share.
#[derive(Clone, PartialEq, Eq)]
pub struct Identity {
    /// The X.509 certificate, in DER.
    pub certificate: Bytes,
    /// The private key, in PKCS#8 DER.
    pub key: Bytes,
}

impl Identity {
    /// Generates an Ed25519 key and a self-signed certificate that never expires. Both have a fixed length.
    ///
    /// # Errors
    /// Fails if the system provides no random bytes.
    pub fn generate() -> Result<Self, String> {
        let failed = |error: &dyn fmt::Display| format!("failed to generate a certificate: {error}");
        // The simulator controls this source of randomness, but not ring's.
        let mut seed = [0; 32];
        getrandom::fill(&mut seed).map_err(|error| failed(&error))?;
        let key = ed25519_key(&seed);
        let pair =
            KeyPair::from_pkcs8_der_and_sign_algo(&key, &PKCS_ED25519).map_err(|error| failed(&error))?;

        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, "warren cluster");
        // The default serial number is derived from the key, and its length varies.
        params.serial_number = Some(SerialNumber::from(1_u64));
        params.not_after = rcgen::date_time_ymd(9999, 12, 31);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params.self_signed(&pair).map_err(|error| failed(&error))?;
        Ok(Self {
            certificate: Bytes::copy_from_slice(certificate.der()),
            key: Bytes::copy_from_slice(key.secret_pkcs8_der()),
        })
    }
}

/// Formats the certificate's SHA-256 fingerprint, and never the key.
impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fingerprint = ring::digest::digest(&ring::digest::SHA256, &self.certificate);
        f.debug_struct("Identity").field("certificate", &fingerprint).finish_non_exhaustive()
    }
}

/// The credentials of one side of a pairing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keys {
    /// This cluster's identity.
    pub identity: Identity,
    /// The only certificate that is accepted from the other cluster, in DER.
    pub peer_certificate: Bytes,
}

impl Keys {
    /// Writes the certificates of a caller on a simulated network, which has no TLS.
    pub(crate) fn write_headers(&self, metadata: &mut MetadataMap) {
        metadata.insert_bin(CLIENT_HEADER, MetadataValue::from_bytes(&self.identity.certificate));
        metadata.insert_bin(SERVER_HEADER, MetadataValue::from_bytes(&self.peer_certificate));
    }
}

/// Reads the headers that [`Keys::write_headers`] wrote. They prove nothing on a real network.
pub(crate) fn read_headers(metadata: &MetadataMap) -> Option<PinnedCertificates> {
    let read = |name| metadata.get_bin(name)?.to_bytes().ok();
    Some(PinnedCertificates { client: read(CLIENT_HEADER)?, server: read(SERVER_HEADER)? })
}
