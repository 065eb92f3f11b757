//! Derives an authority from a secret: every node that knows the secret derives the same key, certifies its
//! own key with it, and accepts certificates that others have made in the same way. The secret never leaves
//! the node, and guessing it by means of a certificate costs [`ROUNDS`] hashes for each guess.

use std::fmt;
use std::num::NonZeroU32;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ED25519,
};
use ring::pbkdf2;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use warren_types::text::{self, EncodingError};

/// A shorter secret could be guessed.
pub const SECRET_MIN_BYTES: usize = 16;
/// Secrets that are accepted at a time: the current one, the one before, and some reserve.
const SECRETS_MAX: usize = 4;
/// Number of hashes from a secret to its key.
const ROUNDS: NonZeroU32 = NonZeroU32::new(100_000).unwrap();
/// The purpose of the key, which is part of the hash. Nodes with different values here do not accept each
/// other.
const PURPOSE: &[u8] = b"warren cluster authority 1";
/// The bytes before the 32 of an Ed25519 key in PKCS#8 (RFC 8410 §7).
const ED25519_PKCS8: [u8; 16] =
    [0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];

/// One to four secrets: this node uses the first, and accepts all. Never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Secrets(Vec<String>);

/// Why a text holds no usable secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecretError {
    /// There is no secret.
    #[error("holds no secret")]
    Missing,
    /// A secret is too short.
    #[error(
        "a secret has {0} bytes, at least {SECRET_MIN_BYTES} are needed: `openssl rand -base64 32` makes one"
    )]
    TooShort(usize),
    /// There are too many secrets.
    #[error("holds {0} secrets, at most {SECRETS_MAX} can be accepted at a time")]
    TooMany(usize),
    /// The file is no text.
    #[error(transparent)]
    NotText(#[from] EncodingError),
}

impl Secrets {
    /// Reads one secret per line, ignoring blank lines and those that begin with `#`.
    ///
    /// # Errors
    /// [`SecretError`].
    pub fn parse(octets: &[u8]) -> Result<Self, SecretError> {
        let text = text::decode(octets)?;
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
            Some(_) | None => Ok(Self(secrets.into_iter().chain(marked(octets)).collect())),
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }
}

/// The first line with the byte-order mark before it, if there is one: nodes of earlier releases take both
/// for the secret, and in a mixed cluster they and this node must accept each other.
fn marked(octets: &[u8]) -> Option<String> {
    let line =
        std::str::from_utf8(octets).ok().filter(|text| text.starts_with('\u{feff}'))?.lines().next()?;
    Some(line.trim().to_owned()).filter(|line| line.len() >= SECRET_MIN_BYTES)
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secrets({})", self.0.len())
    }
}

/// An authority, and its certificate for this node.
pub(super) struct Made {
    pub(super) authority: CertificateDer<'static>,
    pub(super) certificate: CertificateDer<'static>,
    pub(super) key: PrivateKeyDer<'static>,
}

/// Derives the secret's authority and has it certify a new key. Takes some tens of milliseconds.
pub(super) fn make(secret: &str) -> Result<Made, rcgen::Error> {
    let mut seed = [0; 32];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ROUNDS, PURPOSE, secret.as_bytes(), &mut seed);
    let key = PrivatePkcs8KeyDer::from([ED25519_PKCS8.as_slice(), &seed].concat());
    let key = KeyPair::from_pkcs8_der_and_sign_algo(&key, &PKCS_ED25519)?;

    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    // Authorities of different secrets have different names, so that a peer can say which of them it knows.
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
    Ok(Made {
        authority: certificate.der().clone(),
        certificate: leaf.der().clone(),
        key: PrivatePkcs8KeyDer::from(leaf_key.serialize_der()).into(),
    })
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
    fn one_secret_makes_one_authority_and_every_time_another_certificate() {
        let (one, two) = (make("a secret of some length").unwrap(), make("a secret of some length").unwrap());
        let other = make("another secret of some length").unwrap();
        let root = |made: &Made| webpki_anchor(&made.authority);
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
    fn a_file_of_secrets_has_one_a_line() {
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
    fn a_secret_is_the_same_with_a_byte_order_mark_and_as_earlier_releases_read_it_is_accepted_too() {
        let one = "0123456789abcdef";
        let marked = format!("\u{feff}{one}");
        assert_eq!(Secrets::parse(format!("{marked}\r\n").as_bytes()).unwrap().0, [one, &marked]);
        let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(Secrets::parse(&wide).unwrap().0, [one]);
    }

    #[test]
    fn a_secret_is_never_shown() {
        let secrets = Secrets::parse(b"0123456789abcdef").unwrap();
        assert_eq!(format!("{secrets:?}"), "Secrets(1)");
        assert_eq!(format!("{:?}", super::super::Credentials::Secret(secrets)), "Secret");
    }
}
