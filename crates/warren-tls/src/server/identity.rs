//! The certificate chain and private key that a listener presents.

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::v1::parse;

/// Combines a chain with its key. Unlike `CertifiedKey::from_der`, it accepts an X.509 v1 certificate.
pub(super) fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, &'static str> {
    let key = provider.key_provider.load_private_key(key).map_err(
        |_| "the key is not supported; use RSA with 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519",
    )?;
    let leaf = chain.first().and_then(|leaf| parse(leaf)).ok_or("the certificate is malformed")?;
    if key.public_key().is_some_and(|public| public.as_ref() != leaf.public_key().raw) {
        return Err("the key does not match the certificate");
    }
    Ok(CertifiedKey::new(chain, key))
}

/// Appends missing intermediate certificates from the CA file to the chain, as Erlang does. RabbitMQ users
/// often keep their intermediate certificates only in that file.
pub(super) fn complete_chain(chain: &mut Vec<CertificateDer<'static>>, cas: &[CertificateDer<'static>]) {
    loop {
        let Some(last) = chain.last().and_then(|last| parse(last)) else { return };
        let is_next = |ca: &&CertificateDer<'static>| {
            parse(ca).is_some_and(|parsed| {
                let subject = parsed.subject().as_raw();
                // Clients must already have the root. Skipping known certificates ends a cross-signing cycle.
                subject == last.issuer().as_raw()
                    && subject != parsed.issuer().as_raw()
                    && !chain.contains(ca)
            })
        };
        let Some(next) = cas.iter().find(is_next) else { return };
        chain.push(next.clone());
    }
}
