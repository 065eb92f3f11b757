//! Derives a CA from the cluster secret. Every node that knows the secret derives the same CA key, signs its own
//! certificate with it, and trusts the certificates that its peers sign in the same way. The secret never leaves the
//! node, and each offline guess against a certificate costs [`PBKDF2_ITERATIONS`] hashes.

use std::fmt;
use std::num::NonZeroU32;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ED25519,
};
use ring::pbkdf2;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use warren_types::text::{self, EncodingError};

/// Minimum length of a secret in bytes. A shorter secret could be guessed.
pub const SECRET_MIN_BYTES: usize = 16;
/// Maximum number of secrets accepted at the same time, during a rotation.
const SECRETS_MAX: usize = 4;
/// Number of PBKDF2 iterations.
const PBKDF2_ITERATIONS: NonZeroU32 = NonZeroU32::new(100_000).unwrap();
/// The PBKDF2 salt. Nodes with different salts reject each other.
const SALT: &[u8] = b"warren cluster authority 1";
/// The PKCS#8 prefix of an Ed25519 key (RFC 8410 §7).
const ED25519_PKCS8: [u8; 16] =
    [0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];

/// A list of one to four cluster secrets. This node uses the first and accepts all of them. The `Debug`
/// output never includes them.
#[derive(Clone, PartialEq, Eq)]
pub struct Secrets(Vec<String>);

/// An error returned when the input contains no usable secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecretError {
    /// There is no secret.
    #[error("contains no secret")]
    Missing,
    /// A secret is too short.
    #[error(
        "a secret has {0} bytes, but at least {SECRET_MIN_BYTES} are required; generate one with `openssl rand -base64 32`"
    )]
    TooShort(usize),
    /// There are too many secrets.
    #[error("contains {0} secrets, but at most {SECRETS_MAX} are allowed")]
    TooMany(usize),
    /// The file is not text.
    #[error(transparent)]
    NotText(#[from] EncodingError),
}

impl Secrets {
    /// Parses one secret per line, ignoring blank lines and lines that begin with `#`.
    ///
    /// # Errors
    /// Returns [`SecretError`] if the input is not text, contains no secret or too many, or a secret is too
    /// short.
    pub fn parse(bytes: &[u8]) -> Result<Self, SecretError> {
        let text = text::decode(bytes)?;
        let secrets: Vec<String> = text
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
            .map(str::to_owned)
            .collect();
        if secrets.is_empty() {
            return Err(SecretError::Missing);
        }
        if secrets.len() > SECRETS_MAX {
            return Err(SecretError::TooMany(secrets.len()));
        }
        match secrets.iter().map(String::len).min() {
            Some(shortest) if shortest < SECRET_MIN_BYTES => Err(SecretError::TooShort(shortest)),
            Some(_) | None => Ok(Self(secrets)),
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secrets({})", self.0.len())
    }
}

/// A CA, and the certificate that it issued to this node.
pub(super) struct DerivedIdentity {
    pub(super) authority: CertificateDer<'static>,
    pub(super) certificate: CertificateDer<'static>,
    pub(super) key: PrivateKeyDer<'static>,
}

/// Derives the secret's CA and issues a certificate for a new key. Takes tens of milliseconds.
pub(super) fn derive_ca(secret: &str) -> Result<DerivedIdentity, rcgen::Error> {
    let mut seed = [0; 32];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, PBKDF2_ITERATIONS, SALT, secret.as_bytes(), &mut seed);
    let key = KeyPair::from_pkcs8_der_and_sign_algo(&ed25519_key(&seed), &PKCS_ED25519)?;

    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    // Each secret's CA has a distinct name, so that a peer can indicate which ones it trusts.
    let fingerprint = ring::digest::digest(&ring::digest::SHA256, key.public_key_raw());
    let fingerprint: String = fingerprint.as_ref().iter().take(8).map(|byte| format!("{byte:02x}")).collect();
    authority.distinguished_name = name(&format!("warren cluster {fingerprint}"));
    let certificate = authority.self_signed(&key)?;
    let issuer = Issuer::new(authority, key);

    let leaf_key = KeyPair::generate_for(&PKCS_ED25519)?;
    let mut leaf = CertificateParams::default();
    leaf.distinguished_name = name("warren node");
    leaf.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let leaf = leaf.signed_by(&leaf_key, &issuer)?;
    Ok(DerivedIdentity {
        authority: certificate.der().clone(),
        certificate: leaf.der().clone(),
        key: PrivatePkcs8KeyDer::from(leaf_key.serialize_der()).into(),
    })
}

/// Encodes the Ed25519 key with this seed.
pub fn ed25519_key(seed: &[u8; 32]) -> PrivatePkcs8KeyDer<'static> {
    PrivatePkcs8KeyDer::from([ED25519_PKCS8.as_slice(), seed].concat())
}

fn name(common: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common);
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_always_yields_the_same_ca_and_a_new_certificate() {
        let (one, two) =
            (derive_ca("a secret of some length").unwrap(), derive_ca("a secret of some length").unwrap());
        let other = derive_ca("another secret of some length").unwrap();
        let root = |derived: &DerivedIdentity| webpki_anchor(&derived.authority);
        assert_eq!(root(&one), root(&two));
        assert_ne!(root(&one), root(&other));
        assert_ne!(one.certificate, two.certificate);
    }

    fn webpki_anchor(certificate: &CertificateDer<'static>) -> (Vec<u8>, Vec<u8>) {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(certificate.clone()).unwrap();
        let root = roots.roots.remove(0);
        (root.subject.to_vec(), root.subject_public_key_info.to_vec())
    }

    #[test]
    fn a_secret_file_has_one_secret_per_line() {
        let (one, two) = ("0123456789abcdef", "fedcba9876543210");
        let parse = |text: &str| Secrets::parse(text.as_bytes()).map(|secrets| secrets.0);
        assert_eq!(parse(one).unwrap(), [one]);
        assert_eq!(parse(&format!("# new\n  {one} \r\n\n# old\n{two}\n")).unwrap(), [one, two]);
        assert_eq!(parse("# nothing\n"), Err(SecretError::Missing));
        assert_eq!(parse("short"), Err(SecretError::TooShort(5)));
        assert_eq!(parse(&format!("{one}\nshort")), Err(SecretError::TooShort(5)));
        assert_eq!(parse(&[one; 5].join("\n")), Err(SecretError::TooMany(5)));
        assert_eq!(Secrets::parse(&[0xff; 20]), Err(SecretError::NotText(EncodingError::NotUtf8(1))));
    }

    #[test]
    fn a_bom_is_not_part_of_the_secret() {
        let one = "0123456789abcdef";
        let marked = format!("\u{feff}{one}");
        assert_eq!(Secrets::parse(format!("{marked}\r\n").as_bytes()).unwrap().0, [one]);
        let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(Secrets::parse(&wide).unwrap().0, [one]);
    }

    #[test]
    fn debug_output_redacts_secrets() {
        let secrets = Secrets::parse(b"0123456789abcdef").unwrap();
        assert_eq!(format!("{secrets:?}"), "Secrets(1)");
        assert_eq!(format!("{:?}", super::super::Credentials::Secret(secrets)), "Secret");
    }
}
