//! Encrypts the credentials of an external user's session.
//!
//! Any node may have to repeat the login, because a backend decides the user's permissions and LDAP needs the
//! password for that. The key is derived from the session cookie, which no node stores.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;

use crate::credentials::Credentials;

/// The plaintext is padded to a multiple of this size, which hides the length of a password.
const PADDING_BYTES: usize = 128;

/// Encrypts credentials. Returns `None` if no random nonce is available.
pub(super) fn seal(cookie: &str, credentials: &Credentials) -> Option<String> {
    let mut nonce = [0; NONCE_LEN];
    getrandom::fill(&mut nonce).ok()?;
    let mut bytes = serde_json::to_vec(&(&credentials.name, &credentials.secret)).ok()?;
    bytes.resize(bytes.len().next_multiple_of(PADDING_BYTES), b' ');
    key(cookie)?
        .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut bytes)
        .ok()?;
    Some(URL_SAFE_NO_PAD.encode([&nonce[..], &bytes].concat()))
}

/// Decrypts the result of [`seal`].
pub(super) fn open(cookie: &str, sealed: &str) -> Option<Credentials> {
    let mut bytes = URL_SAFE_NO_PAD.decode(sealed).ok()?;
    let (nonce, ciphertext) = bytes.split_at_mut_checked(NONCE_LEN)?;
    let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
    let plaintext = key(cookie)?.open_in_place(nonce, Aad::empty(), ciphertext).ok()?;
    let (name, secret) = serde_json::from_slice(plaintext).ok()?;
    Some(Credentials { name, secret, vhost: None })
}

/// The key must not be derivable from the cookie's plain digest, which is in the catalogue.
fn key(cookie: &str) -> Option<LessSafeKey> {
    let key =
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, cookie.as_bytes()), b"warren session credentials");
    UnboundKey::new(&CHACHA20_POLY1305, key.as_ref()).ok().map(LessSafeKey::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_cookie_opens_the_credentials() {
        let sealed = seal("cookie", &Credentials::password("ann", "pass word ")).unwrap();
        let opened = open("cookie", &sealed).unwrap();
        assert_eq!((opened.name.as_deref(), opened.secret.as_str()), (Some("ann"), "pass word "));
        assert!(open("another cookie", &sealed).is_none());
        for length in [0, 8, 16, sealed.len() - 4] {
            assert!(open("cookie", &sealed[..length]).is_none());
        }
        assert_eq!(seal("cookie", &Credentials::password("ann", "p")).unwrap().len(), sealed.len());
    }
}
